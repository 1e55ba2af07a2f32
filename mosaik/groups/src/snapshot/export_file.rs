//! The file format of an exported state.
//!
//! A file holds eight magic bytes, the header length as a little-endian `u32`, and the header. The
//! state fills the rest of the file.
//!
//! The charter id usually implies the floor for fencing tokens. Only if it does not, the header ends
//! with the floor and has format 2.

use std::{
    fmt,
    io::{self, Read as _},
};

use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use crate::proto::{fencing, founding::charter::CharterId};

const MAGIC: [u8; 8] = *b"mosaik-x";
/// The newest file format, whose header ends with a floor.
const EXPORT_FORMAT: u16 = 2;
/// The format without a floor.
const PLAIN_FORMAT: u16 = 1;
/// Domain separation for export digests.
const DIGEST_CONTEXT: &str = "mosaik/group/export/1";
/// Maximum size of an encoded header, in bytes.
const MAX_HEADER: usize = 4 * 1024;

/// Identifies an exported state: its group, charter, version and layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportHeader {
    /// The group's name.
    pub group: String,
    /// The id of the charter whose log produced the state.
    pub charter: [u8; 16],
    /// The index of the last entry that the state has applied.
    pub version: u64,
    /// The fingerprint of the state's layout, as members compare it.
    pub layout: [u8; 32],
    /// The size of the encoded state, in bytes.
    pub length: u64,
    /// The [epoch](fencing) of the exported group, if the charter id implies a lower epoch.
    #[serde(skip)]
    #[doc(hidden)]
    pub floor: Option<u64>,
    /// Stands for the attribute of this name, which would keep the crate `mosaik` from making a value.
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

#[derive(Serialize, Deserialize)]
struct FileHeader {
    format: u16,
    header: ExportHeader,
    /// The BLAKE3 digest of the encoded `header`, followed by the state.
    digest: [u8; 32],
}

impl ExportHeader {
    /// The [epoch](fencing) of the exported group.
    #[doc(hidden)]
    pub fn epoch(&self) -> u64 {
        let implied = fencing::epoch_of_id(CharterId::from_bytes(self.charter));
        implied.max(self.floor.unwrap_or(0))
    }

    /// Starts the digest of a file. The caller must add the state.
    #[doc(hidden)]
    pub fn hasher(&self) -> io::Result<blake3::Hasher> {
        let mut hasher = blake3::Hasher::new_derive_key(DIGEST_CONTEXT);
        hasher.update(&wire::encode(self).map_err(io::Error::other)?);
        if let Some(floor) = self.floor {
            hasher.update(&floor.to_le_bytes());
        }
        Ok(hasher)
    }

    /// Encodes the part of a file that precedes the state. The length does not depend on `digest`.
    #[doc(hidden)]
    pub fn encode(&self, digest: [u8; 32]) -> io::Result<Vec<u8>> {
        let header = FileHeader {
            format: self.floor.map_or(PLAIN_FORMAT, |_| EXPORT_FORMAT),
            header: self.clone(),
            digest,
        };
        let mut header = wire::encode(&header).map_err(io::Error::other)?;
        header.extend(self.floor.iter().flat_map(|floor| floor.to_le_bytes()));
        let len = u32::try_from(header.len()).map_err(|_| io::ErrorKind::FileTooLarge)?;
        Ok([&MAGIC[..], &len.to_le_bytes(), &header].concat())
    }
}

/// The exported state of a member. `mosaik group export` writes it to a file.
#[doc(alias = "backup")]
#[derive(Clone, PartialEq, Eq)]
pub struct Export {
    /// Identifies the state.
    pub header: ExportHeader,
    /// The state, encoded with [postcard](https://postcard.jamesmunns.com/wire-format): see [`decode`](Self::decode).
    /// If the group has timer methods, its pending timers follow the state.
    pub state: Vec<u8>,
    /// Stands for the attribute of this name, which would keep the crate `mosaik` from making a value.
    #[doc(hidden)]
    pub non_exhaustive: (),
}

/// Why an export file could not be read or decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportFileError {
    /// Reading failed. Check the disk.
    #[error("an export cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file is not an export. Check that it is the right file.
    #[error("this is not an export of a group")]
    Foreign,
    /// A newer version wrote the file. Read it with that version.
    #[error("an export has format {found}, this version knows {EXPORT_FORMAT}")]
    Format {
        /// The format number of the file.
        found: u16,
    },
    /// The file is truncated or was modified. Export the state again.
    #[error("an export is damaged: {0}")]
    Damaged(&'static str),
    /// The state has a different type. Compare the layout in the header.
    #[error("the state of an export is not of this type: {0}")]
    Type(String),
}

impl Export {
    /// Reads a whole export and verifies its digest.
    ///
    /// # Errors
    /// If reading fails, or the data is damaged or not an export.
    pub fn read(mut from: impl io::Read) -> Result<Self, ExportFileError> {
        // The length in the header is untrusted, so the buffer grows only as data arrives.
        let mut state = Vec::new();
        let (header, _) = Self::scan(&mut from, &mut state)?;
        Ok(Self {
            header,
            state,
            non_exhaustive: (),
        })
    }

    /// Writes the export in the format that [`read`](Self::read) and `mosaik group import` take.
    ///
    /// # Errors
    /// If writing fails.
    pub fn write(&self, mut to: impl io::Write) -> io::Result<()> {
        let digest = self.header.hasher()?.update(&self.state).finalize();
        to.write_all(&self.header.encode(digest.into())?)?;
        to.write_all(&self.state)?;
        to.flush()
    }

    /// Copies the state of an export to `state`, and verifies it. Returns the header and the file's digest.
    #[doc(hidden)]
    pub fn scan(
        from: &mut dyn io::Read,
        state: &mut dyn io::Write,
    ) -> Result<(ExportHeader, [u8; 32]), ExportFileError> {
        let mut start = [0; MAGIC.len() + 4];
        exact(from, &mut start)?;
        let (magic, len) = start.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(ExportFileError::Foreign);
        }
        let len = len.first_chunk().copied().map_or(0, u32::from_le_bytes) as usize;
        if len > MAX_HEADER {
            return Err(ExportFileError::Damaged("its header is too long"));
        }
        let mut header = vec![0; len];
        exact(from, &mut header)?;
        let unsound = |_| ExportFileError::Damaged("its header cannot be read");
        // The format number comes first in every version.
        let (found, _) = wire::decode_first::<u16>(&header).map_err(unsound)?;
        let decoded = match found {
            PLAIN_FORMAT => wire::decode(&header).map(|file| (file, None)),
            EXPORT_FORMAT => {
                wire::decode(&header).map(|(file, floor)| (file, Some(u64::from_le_bytes(floor))))
            }
            _ => return Err(ExportFileError::Format { found }),
        };
        let (FileHeader { header, digest, .. }, floor) = decoded.map_err(unsound)?;
        let header = ExportHeader { floor, ..header };
        let mut hashing = Hashing {
            hasher: header.hasher()?,
            state,
        };
        let limit = header.length.saturating_add(1);
        if io::copy(&mut from.take(limit), &mut hashing)? != header.length {
            return Err(ExportFileError::Damaged(
                "it is not as long as its header says",
            ));
        }
        if hashing.hasher.finalize() != blake3::Hash::from_bytes(digest) {
            return Err(ExportFileError::Damaged("its digest does not match"));
        }
        Ok((header, digest))
    }
}

/// Adds all bytes to a digest on their way to `state`.
struct Hashing<'a> {
    hasher: blake3::Hasher,
    state: &'a mut dyn io::Write,
}

impl io::Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.hasher.update(bytes);
        self.state.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.state.flush()
    }
}

fn exact(from: &mut dyn io::Read, out: &mut [u8]) -> Result<(), ExportFileError> {
    from.read_exact(out).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => ExportFileError::Foreign,
        _ => ExportFileError::Io(error),
    })
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export")
            .field("header", &self.header)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn file(state: &[u8]) -> (ExportHeader, Vec<u8>) {
        let header = ExportHeader {
            group: "orders".into(),
            charter: [3; 16],
            version: 4711,
            layout: [5; 32],
            length: state.len() as u64,
            floor: None,
            non_exhaustive: (),
        };
        let digest = header.hasher().unwrap().update(state).finalize();
        let start = header.encode(*digest.as_bytes()).unwrap();
        assert_eq!(start.len(), header.encode([0xff; 32]).unwrap().len());
        (header, [&start[..], state].concat())
    }

    #[test]
    fn export_file_round_trips() {
        let state = wire::encode(&(7_u64, "seven".to_owned())).unwrap();
        let (header, file) = file(&state);
        let export = Export::read(&file[..]).unwrap();
        assert_eq!((&export.header, &export.state), (&header, &state));
        assert_eq!(export.decode::<(u64, String)>().unwrap().0, 7);
        let wrong = export.decode::<u64>().unwrap_err().to_string();
        assert!(wrong.contains("not of this type"), "{wrong}");
    }

    #[test]
    fn floor_is_stored_and_digested() {
        let (mut header, _) = file(b"");
        header.floor = Some(1 << 41);
        let digest = header.hasher().unwrap().finalize();
        let mut file = header.encode(*digest.as_bytes()).unwrap();
        assert_eq!(Export::read(&file[..]).unwrap().header, header);
        *file.last_mut().unwrap() ^= 1;
        assert!(Export::read(&file[..]).is_err());
    }

    #[test]
    fn damaged_export_is_rejected() {
        let (_, file) = file(b"some state");
        for at in 0..file.len() {
            assert!(Export::read(&file[..at]).is_err(), "cut at {at}");
            let mut bad = file.clone();
            bad[at] ^= 1;
            assert!(Export::read(&bad[..]).is_err(), "changed at {at}");
        }
        let longer = [&file[..], b"!"].concat();
        let error = Export::read(&longer[..]).unwrap_err();
        assert!(matches!(error, ExportFileError::Damaged(_)), "{error}");
        assert_matches!(
            Export::read(&b"something else entirely"[..]),
            Err(ExportFileError::Foreign)
        );
    }

    #[test]
    fn false_header_length_allocates_nothing() {
        let (mut header, _) = file(b"");
        header.length = u64::MAX;
        let bytes = header.encode([0; 32]).unwrap();
        assert_matches!(Export::read(&bytes[..]), Err(ExportFileError::Damaged(_)));
        let long = [&MAGIC[..], &u32::MAX.to_le_bytes()].concat();
        assert_matches!(Export::read(&long[..]), Err(ExportFileError::Damaged(_)));
        let newer = [&MAGIC[..], &1_u32.to_le_bytes(), &[9]].concat();
        assert_matches!(
            Export::read(&newer[..]),
            Err(ExportFileError::Format { found: 9 })
        );
    }
}
