//! Images: the user's state as of one log entry, for readers outside the replica.

use std::{fmt, io, sync::Arc};

use bytes::Bytes;

use super::{scratch::Scratch, store::SnapshotStore};
use crate::{
    groups::{
        machine::{
            captured::{Captured, RoundTrip, check_readable},
            erased_machine::{Encode, ReadBack, dropping},
        },
        proto::log_id::LogId,
    },
    rt,
    wire::Window,
};

/// Minimum size of the parts in which an image is read: 8 MiB.
const MIN_PART: u64 = 8 * 1024 * 1024;
/// Maximum number of parts of a copy, which is encoded once per part.
const MAX_PARTS: u64 = 8;
/// The same limit for reading a store back. These parts are larger, because no slow reader holds them.
const CHECKED_PARTS: u64 = 4;

/// A frozen copy of the user's state, without the other replicated data.
pub(crate) struct Image {
    /// The last entry that the state has applied.
    last: LogId,
    encode: Encode,
    /// The floor for fencing tokens that the last import has set, or 0.
    pub(crate) floor: u64,
    /// The check before the first part is read.
    check: Option<(ReadBack, Arc<RoundTrip>)>,
}

/// Reads an image part by part.
pub(crate) struct ImageReader {
    /// `None` while a part is being read, after a read has failed, and at the end.
    source: Option<Source>,
    len: u64,
    next: u64,
}

/// The form in which an image waits for its reader.
enum Source {
    /// Each read encodes the copy from the start, and keeps only the requested part. This needs no disk.
    Copy { encode: Encode, len: u64 },
    /// The copy has left the memory.
    File(Scratch),
}

impl Image {
    /// `state` must be the state as of `last`.
    pub(crate) fn of(last: LogId, state: Captured) -> Self {
        Self {
            check: Some((state.read_back, state.round_trip)),
            ..Self::new(last, state.encode)
        }
    }

    /// `encode` must give identical output on every call.
    fn new(last: LogId, encode: Encode) -> Self {
        Self {
            last,
            encode,
            floor: 0,
            check: None,
        }
    }

    /// The last entry that the state has applied.
    pub(crate) fn last(&self) -> LogId {
        self.last
    }

    /// Returns a reader, and reads the state back only if its type needs a comparison. That suits the last
    /// copy of a state, which a corrected program can import.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded, or fails that comparison.
    pub(crate) async fn read(self) -> io::Result<ImageReader> {
        self.into_reader(false, None).await
    }

    /// Returns a reader, and reads the state back. A large state first moves to the disk of `store`, if that disk has room.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded or read back.
    pub(crate) async fn read_importable(self, store: &SnapshotStore) -> io::Result<ImageReader> {
        self.into_reader(true, Some(store)).await
    }

    async fn into_reader(
        self,
        must_decode: bool,
        store: Option<&SnapshotStore>,
    ) -> io::Result<ImageReader> {
        let Self { encode, check, .. } = self;
        let (encode, len) = rt::blocking(move || {
            let mut measured = Part::at(0, 0);
            encode(&mut measured).map(|()| (encode, measured.seen))
        })
        .await?;
        let is_large = len >= rt::LARGE_ENCODING;
        let scratch = match store.filter(|_| is_large) {
            Some(store) => Scratch::create(store).await,
            None => None,
        };
        let check = check.filter(|(_, round_trip)| must_decode || round_trip.is_compared());
        rt::blocking(move || {
            let mut source = Source::new(encode, len, scratch);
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
    fn new(encode: Encode, len: u64, scratch: Option<io::Result<Scratch>>) -> Self {
        match scratch.map(|scratch| scratch?.fill(len, &encode)) {
            Some(Ok(scratch)) => {
                dropping(|| drop(encode));
                return Self::File(scratch);
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "an export cannot use the disk, so it holds a further copy of the state in memory");
            }
            None => {}
        }
        Self::Copy { encode, len }
    }

    fn len(&self) -> u64 {
        match self {
            Self::Copy { len, .. } => *len,
            Self::File(scratch) => scratch.len(),
        }
    }

    fn check(&self, read_back: ReadBack) -> io::Result<()> {
        let mut next = 0;
        let mut fetch = |wanted: u64, bytes: &mut Vec<u8>| {
            next = self.read(next, wanted, CHECKED_PARTS, bytes)?;
            Ok(self.len() - next)
        };
        check_readable(read_back, Window::fetching(self.len(), &mut fetch))
    }

    /// Appends at least `wanted` bytes at `from`, or the rest, and returns their end. A copy is read in at most `max_parts` parts.
    fn read(&self, from: u64, wanted: u64, max_parts: u64, bytes: &mut Vec<u8>) -> io::Result<u64> {
        let (encode, len) = match self {
            Self::Copy { encode, len } => (encode, *len),
            Self::File(scratch) => return scratch.read(from, wanted, bytes),
        };
        let wanted = wanted.max(len.div_ceil(max_parts)).min(len - from);
        bytes.shrink_to_fit();
        let mut part = Part::at(from, wanted);
        let encoded = encode(&mut part);
        // A full `Part` aborts the encoder with an error, so errors only matter for a short part.
        if !part.is_full() {
            encoded?;
            let text = "a state is shorter than when it was encoded before";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        // The part is the larger buffer, so it is the one to keep.
        part.bytes.splice(..0, bytes.iter().copied());
        *bytes = part.bytes;
        Ok(from + wanted)
    }
}

impl ImageReader {
    /// Total size of all parts, in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// The next part; `None` at the end.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded or read. After an error or a cancelled call, all later calls
    /// fail.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.next == self.len {
            return Ok(None);
        }
        let from = self.next;
        let source = self.source.take().ok_or(io::ErrorKind::UnexpectedEof)?;
        let part;
        (self.source, self.next, part) = rt::blocking(move || {
            let mut part = Vec::new();
            let next = source.read(from, MIN_PART, MAX_PARTS, &mut part)?;
            // It takes a while to free a large copy or file.
            let source = (next < source.len()).then_some(source);
            io::Result::Ok((source, next, part))
        })
        .await?;
        Ok(Some(part.into()))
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

/// A writer that keeps only one byte range of its input.
struct Part {
    from: u64,
    len: u64,
    seen: u64,
    bytes: Vec<u8>,
}

impl Part {
    fn at(from: u64, len: u64) -> Self {
        Self {
            from,
            len,
            seen: 0,
            bytes: Vec::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.bytes.len() as u64 == self.len
    }
}

impl io::Write for Part {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.len > 0 && self.is_full() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let skip = self.from.saturating_sub(self.seen);
        let remaining = self.len - self.bytes.len() as u64;
        let clamp = |n: u64| usize::try_from(n).map_or(bytes.len(), |n| n.min(bytes.len()));
        let begin = clamp(skip);
        let end = clamp(skip.saturating_add(remaining));
        self.bytes.extend_from_slice(&bytes[begin..end]);
        self.seen += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Returns an image of `len` bytes that is encoded in pieces, its content, and a counter of
    /// encoded bytes.
    fn image(len: u64, piece: usize) -> (Image, Vec<u8>, Arc<AtomicU64>) {
        let content: Vec<u8> = (0..len).map(|n| (n % 251) as u8).collect();
        let (written, count) = (content.clone(), Arc::<AtomicU64>::default());
        let counted = count.clone();
        let encode = move |write: &mut dyn io::Write| {
            for piece in written.chunks(piece) {
                counted.fetch_add(piece.len() as u64, Ordering::Relaxed);
                write.write_all(piece)?;
            }
            Ok(())
        };
        let last = LogId { term: 1, index: 7 };
        (Image::new(last, Box::new(encode)), content, count)
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn image_is_read_in_bounded_parts() {
        for (len, piece) in [
            (0, 1),
            (1, 1),
            (100_000, 7),
            (MIN_PART, 4096),
            (MIN_PART + 1, 4095),
            (12 * MIN_PART + 5, 100_001),
        ] {
            let (image, content, count) = image(len, piece);
            let mut parts = image.read().await.unwrap();
            assert_eq!(parts.len(), len);
            let (mut read, mut number) = (Vec::new(), 0);
            while let Some(part) = parts.next().await.unwrap() {
                assert!(part.len() as u64 <= MIN_PART.max(len / MAX_PARTS + 1));
                read.extend_from_slice(&part);
                number += 1;
            }
            assert!(read == content, "{len} by {piece}");
            assert!(number <= MAX_PARTS, "{number}");
            let written = count.load(Ordering::Relaxed);
            assert!(written <= (MAX_PARTS + 1) * len, "{written} of {len}");
        }
    }

    #[tokio::test]
    async fn encode_error_ends_read() {
        let last = LogId { term: 1, index: 7 };
        let encode = |_: &mut dyn io::Write| Err(io::Error::other("no"));
        let error = Image::new(last, Box::new(encode)).read().await.unwrap_err();
        assert_eq!(error.to_string(), "no");
        // An encoder whose output shrinks between calls is detected.
        let lens = AtomicU64::new(10);
        let encode = move |write: &mut dyn io::Write| {
            let len = lens.fetch_sub(5, Ordering::Relaxed);
            write.write_all(&vec![1; usize::try_from(len).unwrap()])
        };
        let mut parts = Image::new(last, Box::new(encode)).read().await.unwrap();
        let error = parts.next().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(parts.next().await.is_err());
    }
}
