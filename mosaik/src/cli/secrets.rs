//! The options that hold secrets. Each secret can come from a file, so that it appears in no list of processes.

use std::{fs::File, io::Read as _};

use clap::Args;

/// The largest file with a secret, in bytes.
const MAX_FILE: u64 = 64 * 1024;

#[derive(Debug, Args)]
pub(super) struct SharedSecret {
    /// Secret that peers must prove they know before they may connect
    #[arg(
        long,
        value_name = "SECRET",
        env = "MOSAIK_SHARED_SECRET",
        hide_env_values = true
    )]
    shared_secret: Option<String>,
    /// File that holds the shared secret
    #[arg(long, value_name = "FILE", env = "MOSAIK_SHARED_SECRET_FILE", value_parser = read, conflicts_with = "shared_secret")]
    shared_secret_file: Option<String>,
}

impl SharedSecret {
    pub(super) fn get(&self) -> Option<&str> {
        self.shared_secret
            .as_deref()
            .or(self.shared_secret_file.as_deref())
    }
}

#[derive(Debug, Args)]
pub(super) struct GroupKey {
    /// Key of the group, as its members were given it; not needed if they were given none
    #[arg(
        long,
        value_name = "KEY",
        env = "MOSAIK_GROUP_KEY",
        hide_env_values = true
    )]
    key: Option<String>,
    /// File that holds the key of the group
    #[arg(long, value_name = "FILE", env = "MOSAIK_GROUP_KEY_FILE", value_parser = read, conflicts_with = "key")]
    key_file: Option<String>,
}

impl GroupKey {
    pub(super) fn get(&self) -> Option<&str> {
        self.key.as_deref().or(self.key_file.as_deref())
    }
}

/// Reads a secret. A byte-order mark and the last line end come from the editor, and are no part of the secret.
pub(super) fn read(path: &str) -> Result<String, String> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_string(&mut text));
    if read.map_err(|error| format!("cannot read the file: {error}"))? as u64 > MAX_FILE {
        return Err(format!("the file has more than {MAX_FILE} bytes"));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    match text
        .strip_suffix("\r\n")
        .or(text.strip_suffix('\n'))
        .unwrap_or(text)
    {
        "" => Err("the file is empty".into()),
        secret => Ok(secret.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_end_is_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let check = |bytes: &[u8], expected: Option<&str>| {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(
                read(file.path().to_str().unwrap()).ok().as_deref(),
                expected
            );
        };
        check(b" s ", Some(" s "));
        check(b"s\n\n", Some("s\n"));
        check(b"\xef\xbb\xbfs\r\n", Some("s"));
        check(b"\n", None);
        check(b"\xff\xfes\0", None);
        check(&vec![b's'; MAX_FILE as usize + 1], None);
    }
}
