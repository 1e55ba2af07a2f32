//! Identifies the running executable, so that nodes can tell whether they run the same code.

use std::{
    fs::File,
    io::{self, Read as _},
};

use tokio::sync::OnceCell;

/// The number of leading bytes that hold the headers and notes of an ELF file.
const HEAD: u64 = 4096;
/// The type and the owner of the note in which a linker stores its digest of the file (`NT_GNU_BUILD_ID`).
const BUILD_ID_NOTE: &[u8] = b"\x03\0\0\0GNU\0";

static DIGEST: OnceCell<[u8; 32]> = OnceCell::const_new();

/// A value that is equal in all processes of one executable. All simulated machines run one executable.
pub async fn executable_digest() -> [u8; 32] {
    #[cfg(any(test, feature = "sim"))]
    if super::Machine::current().is_some() {
        return [0; 32];
    }
    *DIGEST.get_or_init(read).await
}

async fn read() -> [u8; 32] {
    let read = super::retry_blocking(|| digest(open()?)).await;
    read.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the executable, so this node counts as a build of its own");
        super::random_bytes()
    })
}

fn open() -> io::Result<File> {
    // On Linux, this link leads to the running file even after a deployment has replaced it.
    File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))
}

fn digest(mut file: impl io::Read) -> io::Result<[u8; 32]> {
    let mut head = Vec::new();
    file.by_ref().take(HEAD).read_to_end(&mut head)?;
    let mut hasher = blake3::Hasher::new();
    hasher.update(&head);
    let has_build_id = head
        .windows(BUILD_ID_NOTE.len())
        .take(head.len() / 2)
        .any(|bytes| bytes == BUILD_ID_NOTE);
    // The linker's digest covers the rest of the file, which may take seconds to read.
    if !has_build_id {
        hasher.update_reader(file)?;
    }
    Ok(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_covers_the_build_id_or_the_whole_file() {
        let of = |note: &[u8], id: u8, last: u8| {
            let file = [note, &[id; 20], &[0; 8192], &[last]].concat();
            digest(&file[..]).unwrap()
        };
        assert_eq!(of(BUILD_ID_NOTE, 1, 1), of(BUILD_ID_NOTE, 1, 2));
        assert_ne!(of(BUILD_ID_NOTE, 1, 1), of(BUILD_ID_NOTE, 2, 1));
        assert_ne!(of(b"", 1, 1), of(b"", 1, 2));
    }
}
