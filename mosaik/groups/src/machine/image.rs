//! Images: the user's state as of one log entry, for readers outside the replica.

use std::{fmt, io, sync::Arc};

use bytes::Bytes;
use mosaik_base::{rt, wire::Window};

use super::captured::{Captured, ReadBack, RoundTrip, check_readable};
use crate::{
    common::guard::dropping,
    proto::log_id::LogId,
    snapshot::{
        scratch::{Scratch, ScratchPlace},
        state_image::Encode,
    },
};

/// The size of the parts in which an image is read from a file: 8 MiB.
const PART: u64 = 8 << 20;

/// A frozen copy of the user's state, without the other replicated data.
pub struct Image {
    /// The last entry that the state has applied.
    last: LogId,
    encode: Encode,
    /// The floor for fencing tokens that the last import has set, or 0.
    pub floor: u64,
    /// The check before the first part is read.
    check: Option<(ReadBack, Arc<RoundTrip>)>,
}

/// Reads an image part by part.
pub struct ImageReader {
    /// `None` while a part is being read, after a read has failed, and at the end.
    source: Option<Source>,
    len: u64,
    next: u64,
}

/// One whole encoding of an image. Parts of several encodings may not fit together, since a value can change by itself.
enum Source {
    Memory(Bytes),
    File(Box<Scratch>),
}

impl Image {
    /// `state` must be the state as of `last`.
    pub(crate) fn of(last: LogId, state: Captured) -> Self {
        Self {
            check: Some((state.read_back, state.round_trip)),
            ..Self::new(last, state.encode)
        }
    }

    fn new(last: LogId, encode: Encode) -> Self {
        Self {
            last,
            encode,
            floor: 0,
            check: None,
        }
    }

    /// The last entry that the state has applied.
    pub fn last(&self) -> LogId {
        self.last
    }

    /// Returns a reader, and reads the state back only if its type needs a comparison. That suits the last
    /// copy of a state, which a corrected program can import.
    ///
    /// The encoding waits in memory, because a last copy must not depend on the disk.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded, or fails that comparison.
    pub async fn read(self) -> io::Result<ImageReader> {
        self.into_reader(false, None).await
    }

    /// Returns a reader, and reads the state back. A large encoding waits at `place`, if that disk has room.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded or read back.
    pub async fn read_importable(self, place: Option<ScratchPlace>) -> io::Result<ImageReader> {
        self.into_reader(true, place).await
    }

    async fn into_reader(
        self,
        must_decode: bool,
        place: Option<ScratchPlace>,
    ) -> io::Result<ImageReader> {
        let Self { encode, check, .. } = self;
        let (encode, measured) = rt::blocking(move || {
            let mut measured = Measured::default();
            encode(&mut measured).map(|()| (encode, measured))
        })
        .await?;
        let is_large = measured.is_large();
        let scratch = match place.filter(|_| is_large) {
            Some(place) => Some(Scratch::create(place).await),
            None => None,
        };
        let check = check.filter(|(_, round_trip)| must_decode || round_trip.is_compared());
        rt::blocking(move || {
            let source = Source::new(&encode, measured, scratch);
            dropping(|| drop(encode));
            let mut source = source?;
            if let Some((read_back, _)) = check {
                source = rt::copying(is_large, move || source.check(read_back).map(|()| source))?;
            }
            Ok(ImageReader {
                len: source.len(),
                source: Some(source),
                next: 0,
            })
        })
        .await
    }
}

impl Source {
    fn new(
        encode: &Encode,
        measured: Measured,
        scratch: Option<io::Result<Scratch>>,
    ) -> io::Result<Self> {
        if !measured.is_large() {
            return Ok(Self::Memory(measured.small.into()));
        }
        match scratch.map(|scratch| scratch?.fill(measured.len, encode)) {
            Some(Ok(scratch)) => return Ok(Self::File(Box::new(scratch))),
            Some(Err(error)) => {
                tracing::warn!(%error, "an export cannot use the disk, so it holds the encoded state in memory");
            }
            None => {}
        }
        let mut bytes =
            Vec::with_capacity(usize::try_from(measured.len).map_err(io::Error::other)?);
        encode(&mut bytes)?;
        Ok(Self::Memory(bytes.into()))
    }

    fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File(scratch) => scratch.len(),
        }
    }

    fn check(&self, read_back: ReadBack) -> io::Result<()> {
        let scratch = match self {
            Self::Memory(bytes) => return check_readable(read_back, Window::of(bytes)),
            Self::File(scratch) => scratch,
        };
        let mut next = 0;
        let mut fetch = |wanted: u64, bytes: &mut Vec<u8>| {
            next = scratch.read(next, wanted, bytes)?;
            Ok(scratch.len() - next)
        };
        check_readable(read_back, Window::fetching(scratch.len(), &mut fetch))
    }

    /// Returns the part at `from`. An encoding in memory is one part.
    fn part(&self, from: u64) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File(scratch) => {
                let mut part = Vec::new();
                scratch.read(from, PART, &mut part)?;
                Ok(part.into())
            }
        }
    }
}

impl ImageReader {
    /// Total size of all parts, in bytes.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The next part; `None` at the end.
    ///
    /// # Errors
    /// Fails on a disk error. After an error or a cancelled call, all later calls fail.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.next == self.len {
            return Ok(None);
        }
        let from = self.next;
        let source = self.source.take().ok_or(io::ErrorKind::UnexpectedEof)?;
        let part;
        (self.source, self.next, part) = rt::blocking(move || {
            let part = source.part(from)?;
            let next = from + part.len() as u64;
            // It takes a while to free a large file.
            let source = (next < source.len()).then_some(source);
            io::Result::Ok((source, next, part))
        })
        .await?;
        Ok(Some(part))
    }
}

impl fmt::Debug for ImageReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("ImageReader");
        debug.field("len", &self.len).finish_non_exhaustive()
    }
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Image");
        debug.field("last", &self.last).finish_non_exhaustive()
    }
}

/// A writer that counts its input, and keeps it only while it is small.
#[derive(Default)]
struct Measured {
    len: u64,
    small: Vec<u8>,
}

impl Measured {
    fn is_large(&self) -> bool {
        self.len >= rt::LARGE_ENCODING
    }
}

impl io::Write for Measured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len() as u64;
        match self.is_large() {
            true => self.small = Vec::new(),
            false => self.small.extend_from_slice(bytes),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    const LAST: LogId = LogId { term: 1, index: 7 };

    #[tokio::test]
    async fn state_that_changes_by_itself_is_read_from_one_encoding() {
        let lens = [1, rt::LARGE_ENCODING - 1, rt::LARGE_ENCODING, 2 * PART];
        for (first, step) in lens.into_iter().flat_map(|len| [(len, -1_i64), (len, 1)]) {
            let next = AtomicU64::new(first);
            // Each encoding starts with its own length.
            let encode = move |write: &mut dyn io::Write| {
                let len = next.fetch_add(step.cast_unsigned(), Relaxed);
                write.write_all(&len.to_le_bytes())?;
                write.write_all(&vec![1; usize::try_from(len).unwrap()])
            };
            let mut parts = Image::new(LAST, Box::new(encode)).read().await.unwrap();
            let mut read = Vec::new();
            while let Some(part) = parts.next().await.unwrap() {
                read.extend_from_slice(&part);
            }
            assert_eq!(read.len() as u64, parts.len());
            let (len, rest) = read.split_first_chunk().unwrap();
            assert_eq!(rest.len() as u64, u64::from_le_bytes(*len));
        }
    }

    #[tokio::test]
    async fn encode_error_ends_read() {
        let encode = |_: &mut dyn io::Write| Err(io::Error::other("no"));
        let error = Image::new(LAST, Box::new(encode)).read().await.unwrap_err();
        assert_eq!(error.to_string(), "no");
    }
}
