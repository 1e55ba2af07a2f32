//! The file of a recording.
//!
//! A file holds eight magic bytes, its format as a little-endian `u16`, and the frames. Each frame
//! has a head with its length, the checksum of its bytes, and the checksum of those two fields. So a
//! damaged length is not mistaken for a file that ends too early. Both checksums also cover the
//! frame's offset, so frames cannot change places.
//!
//! A crash can leave a *torn* end: a part of a frame or of a snapshot, perhaps followed by zeros.
//! A reader stops there, and a writer replaces that end. Any other damage is an error, even in the last frame.

use std::io::{self, BufRead as _, BufReader, Read};

use mosaik_base::wire::{self, MAX_FRAME};

use super::{
    error::ReplayError,
    frame::{Assembler, Frame, Part},
};

const MAGIC: [u8; 8] = *b"mosaik-r";
const FORMAT: u16 = 1;
/// The length of a checksum, in bytes.
const CHECK_LEN: usize = 8;
/// The length of a frame's head without its own checksum, in bytes.
const FIELDS_LEN: usize = size_of::<u32>() + CHECK_LEN;
/// The smallest unit in which a disk loses data, in bytes.
const SECTOR: u64 = 512;

/// Reads the parts of a recording, and holds only one of them in memory.
pub struct Reader {
    source: BufReader<Box<dyn Read + Send>>,
    assembler: Assembler,
    /// The offset of the next frame.
    offset: u64,
    /// The offset at which the last whole part ends.
    whole_len: u64,
    is_torn: bool,
}

impl Reader {
    pub fn new(source: Box<dyn Read + Send>, assembler: Assembler) -> Result<Self, ReplayError> {
        let mut reader = Self {
            source: BufReader::new(source),
            assembler,
            offset: 0,
            whole_len: 0,
            is_torn: false,
        };
        let prefix = reader.take(MAGIC.len() + size_of_val(&FORMAT))?;
        let Some(&[low, high]) = prefix.strip_prefix(&MAGIC) else {
            return Err(ReplayError::Foreign);
        };
        let found = u16::from_le_bytes([low, high]);
        if found != FORMAT {
            return Err(ReplayError::Format { found });
        }
        reader.offset = prefix.len() as u64;
        reader.whole_len = reader.offset;
        Ok(reader)
    }

    /// Returns the next part, or `None` at the end of the file and at a torn end.
    pub fn next_part(&mut self) -> Result<Option<Part>, ReplayError> {
        while let Some(frame) = self.next_frame()? {
            if let Some(part) = self.assembler.add(frame)? {
                self.whole_len = self.offset;
                return Ok(Some(part));
            }
        }
        self.is_torn |= self.assembler.is_within_snapshot();
        Ok(None)
    }

    /// Whether the reader has reached a torn end.
    pub fn is_torn(&self) -> bool {
        self.is_torn
    }

    fn next_frame(&mut self) -> Result<Option<Frame>, ReplayError> {
        let offset = self.offset;
        let head = self.take(FIELDS_LEN + CHECK_LEN)?;
        if head.is_empty() {
            return Ok(None);
        }
        // A short read settles the matter. A running writer may append more bytes, which must not count as damage.
        if head.len() < FIELDS_LEN + CHECK_LEN {
            self.is_torn = true;
            return Ok(None);
        }
        let fields = head.split_first_chunk::<FIELDS_LEN>();
        let fields = fields.filter(|(fields, found)| *found == checksum(offset, *fields));
        let Some(([a, b, c, d, expected @ ..], _)) = fields else {
            return self.failed_checksum(&head);
        };
        let len = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
        if len > MAX_FRAME {
            let why = format!("the frame at byte {offset} is larger than {MAX_FRAME} bytes");
            return Err(ReplayError::Damaged(why));
        }
        let body = self.take(len)?;
        if body.len() < len {
            self.is_torn = true;
            return Ok(None);
        }
        if *expected != checksum(offset, &body) {
            return self.failed_checksum(&[head, body].concat());
        }
        self.offset += (head.len() + body.len()) as u64;
        wire::decode(&body).map(Some).map_err(|error| {
            ReplayError::Damaged(format!("the frame at byte {offset} is invalid: {error}"))
        })
    }

    /// Decides whether a frame that fails its checksum is a torn end, or damage. `read` is the frame so far.
    ///
    /// After a crash, zeros begin within the frame and last to the end of the file. A sound frame may
    /// end in zeros too, so they count only if they include the start of the frame or of a sector.
    fn failed_checksum(&mut self, read: &[u8]) -> Result<Option<Frame>, ReplayError> {
        let why = format!("the frame at byte {} fails its checksum", self.offset);
        if read.last() != Some(&0) {
            return Err(ReplayError::Damaged(why));
        }
        let mut end = self.offset + read.len() as u64;
        let zeros = read.iter().rev().take_while(|byte| **byte == 0).count();
        let first_zero = end - zeros as u64;
        loop {
            let rest = self.source.fill_buf()?;
            if rest.iter().any(|byte| *byte != 0) {
                return Err(ReplayError::Damaged(why));
            }
            let len = rest.len();
            if len == 0 {
                break;
            }
            self.source.consume(len);
            end += len as u64;
        }
        if first_zero != self.offset && first_zero.next_multiple_of(SECTOR) >= end {
            return Err(ReplayError::Damaged(why));
        }
        self.is_torn = true;
        Ok(None)
    }

    /// Reads up to `len` bytes. The length is untrusted, so the buffer grows only as data arrives.
    fn take(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&mut self.source)
            .take(len as u64)
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

fn checksum(offset: u64, bytes: &[u8]) -> [u8; CHECK_LEN] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&offset.to_le_bytes()).update(bytes);
    let mut checksum = [0; CHECK_LEN];
    hasher.finalize_xof().fill(&mut checksum);
    checksum
}

/// The bytes with which each file begins.
pub(super) fn prefix() -> Vec<u8> {
    [&MAGIC[..], &FORMAT.to_le_bytes()].concat()
}

/// Puts the head in front of an encoded frame that will lie at `offset`.
pub(super) fn seal(offset: u64, body: &[u8]) -> Vec<u8> {
    let len = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let fields = [&len.to_le_bytes()[..], &checksum(offset, body)].concat();
    [&fields[..], &checksum(offset, &fields), body].concat()
}

/// Appends frames to a recording.
#[derive(Debug)]
pub struct Writer {
    file: std::fs::File,
    assembler: Assembler,
    len: u64,
    /// The offset at which the last whole part ends.
    whole_len: u64,
}

impl Writer {
    /// Checks an empty file or a recording of `group` to its end. The file must be open for reading and appending.
    pub fn new(mut file: std::fs::File, group: &str) -> anyhow::Result<Self> {
        use std::io::{Seek as _, Write as _};

        if file.metadata()?.len() == 0 {
            file.write_all(&prefix())?;
            file.rewind()?;
        }
        let mut reader = Reader::new(Box::new(file.try_clone()?), Assembler::default())?;
        while let Some(part) = reader.next_part()? {
            if let Part::Beginning(beginning) = part {
                let recorded = beginning.start.group;
                anyhow::ensure!(recorded == group, "it records the group {recorded:?}");
            }
        }
        Ok(Self {
            len: file.metadata()?.len(),
            file,
            assembler: reader.assembler,
            whole_len: reader.whole_len,
        })
    }

    pub fn position(&self) -> Option<super::Position> {
        self.assembler.position()
    }

    /// Appends a frame unless it says nothing new, and returns the part that it completes.
    pub fn append(&mut self, frame: Frame) -> anyhow::Result<Option<Part>> {
        use std::io::Write as _;

        // The bytes after the last whole part are a torn end, or a snapshot that this frame abandons.
        if self.len > self.whole_len && !matches!(frame, Frame::Chunk(_)) {
            self.file.set_len(self.whole_len)?;
            self.len = self.whole_len;
        }
        let sealed = seal(self.len, &wire::encode(&frame)?);
        let part = self.assembler.add(frame)?;
        if part.is_some() || self.assembler.is_within_snapshot() {
            self.file.write_all(&sealed)?;
            self.len += sealed.len() as u64;
        }
        if part.is_some() {
            self.whole_len = self.len;
        }
        Ok(part)
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
