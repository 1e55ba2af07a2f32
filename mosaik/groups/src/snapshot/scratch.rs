//! Keeps the encoding of an export in a file without a name, so that the copy of the state can leave the memory.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{
        self,
        claims::{Claim, Claims},
        fs::{self, File},
    },
};

use super::{
    file::{chunk_offset, create_nameless, read_sized_chunk, write_chunk},
    format::{CHUNK, Chunker, check},
    state_image::Encode,
};

/// A disk that takes longer for an empty file counts as stuck.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The place for a group's [`Scratch`]. `compact` waits for this value, so create it before the state is copied.
pub struct ScratchPlace {
    /// The directory of the snapshots.
    dir: PathBuf,
    group: GroupId,
    _claim: Claim,
}

impl ScratchPlace {
    /// `me` is the local node.
    pub fn new(dir: &Path, me: PeerId, group: GroupId) -> Self {
        Self {
            dir: dir.into(),
            group,
            _claim: Claims::of_process().claim(&subject(me, group)),
        }
    }

    /// Waits until the present places of a member are gone, with their files.
    pub async fn until_released(me: PeerId, group: GroupId) {
        Claims::of_process()
            .until_released(&subject(me, group))
            .await;
    }
}

/// A directory has many spellings, but it keeps the id of its node.
fn subject(me: PeerId, group: GroupId) -> String {
    format!("{me}/{group}")
}

/// An encoded state, in the chunks of a snapshot.
pub(crate) struct Scratch {
    file: File,
    len: u64,
    /// Dropped after the file.
    place: ScratchPlace,
}

impl Scratch {
    /// Creates an empty file.
    pub(crate) async fn create(place: ScratchPlace) -> io::Result<Self> {
        let created = rt::blocking(move || {
            let mut file = create_nameless(&place.dir, place.group)?;
            file.sync()?;
            Ok(Self {
                file,
                len: 0,
                place,
            })
        });
        let created = rt::timeout(CREATION_TIMEOUT, created).await;
        created.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Writes an encoding of about `estimate` bytes. Leaves room for a snapshot of that size.
    ///
    /// # Errors
    /// Fails if the disk has too little room, on a disk error, or if the state cannot be encoded.
    pub(crate) fn fill(mut self, estimate: u64, encode: &Encode) -> io::Result<Self> {
        let mut chunker = Chunker::new(|n, chunk: Bytes| {
            // The exports of other groups may take space meanwhile.
            let needed = fs::COPY_RESERVE + estimate + estimate.saturating_sub(chunk_offset(n));
            match fs::space(&self.place.dir)?.is_some_and(|(free, _)| free < needed) {
                true => Err(io::ErrorKind::StorageFull.into()),
                false => write_chunk(&self.file, n, &chunk),
            }
        });
        encode(&mut chunker)?;
        (_, self.len, _) = chunker.finish()?;
        Ok(self)
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Appends the whole chunks that hold the `wanted` bytes at `from`, which must be the start of a chunk. Returns their end.
    pub(crate) fn read(&self, from: u64, wanted: u64, bytes: &mut Vec<u8>) -> io::Result<u64> {
        let mut next = from;
        while next < self.len.min(from.saturating_add(wanted)) {
            let n = next / CHUNK as u64;
            let len = usize::try_from(self.len - next).map_or(CHUNK, |rest| rest.min(CHUNK));
            let chunk = read_sized_chunk(&self.file, n, len)?;
            let (payload, stored) = chunk.split_at(len);
            if check(n, payload) != stored {
                let text = "the disk has damaged the encoded state";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            bytes.extend_from_slice(payload);
            next += len as u64;
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_read_back_until_the_disk_damages_it() {
        rt::simulated(1, async |_| {
            let dir = Path::new("data");
            fs::create_dir_all(dir).unwrap();
            let me = PeerId::from_bytes([1; 32]);
            let place = ScratchPlace::new(dir, me, GroupId::from_name("orders"));
            let content: Vec<u8> = (0..2 * CHUNK + 5).map(|n| (n % 251) as u8).collect();
            let written = content.clone();
            let encode: Encode = Box::new(move |write| write.write_all(&written));
            let empty = Scratch::create(place).await.unwrap();
            let scratch = empty.fill(0, &encode).unwrap();
            assert!(fs::list(dir).unwrap().is_empty());

            let mut read = Vec::new();
            let next = scratch.read(0, 1, &mut read).unwrap();
            assert_eq!(next, CHUNK as u64);
            let end = scratch.read(next, u64::MAX, &mut read).unwrap();
            assert!(end == scratch.len() && read == content);

            scratch.file.write_at(chunk_offset(2), &[0xff]).unwrap();
            let error = scratch.read(0, u64::MAX, &mut read).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        });
    }
}
