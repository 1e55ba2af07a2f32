//! Decodes a large payload as a slice of the buffer in which it has arrived.
//!
//! serde gives a `Bytes` field a fresh copy, because a deserializer only knows `&[u8]`. A batch of
//! a durable topic is decoded on receipt, on admission and on each replica, so those copies add up.
//! The owner of the buffer therefore decodes inside [`sharing`], and a field with
//! `#[serde(deserialize_with = "Payload::decode")]` then refers to that buffer. The encoding is the
//! same, and outside `sharing` such a field is copied as usual.
//!
//! Gain in `tests/compare`, row "appends, many in flight", without overlapping batches: 82,000 a second with the slices
//! and the other saved copies, and 78,000 in a build without them.

use std::{cell::RefCell, fmt};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, de};

/// A smaller payload is always copied, which is cheap: 128 KiB.
pub const MIN_SHARED: usize = 128 << 10;
/// A slice keeps its whole buffer alive, but limits on memory count only the slice. So a buffer may be at most this
/// many times as large as a slice of it. Two full batches in one log entry still qualify.
const MAX_OVERHEAD: usize = 3;

thread_local! {
    /// The buffer of the innermost [`sharing`]. No `await` can come between its setting and its use.
    static SOURCE: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Calls `decode`, during which each large [`Payload`] that lies in `source` becomes a slice of it.
pub fn sharing<T>(source: &Bytes, decode: impl FnOnce() -> T) -> T {
    /// Restores the outer buffer, also after a panic.
    struct Restore(Option<Bytes>);

    impl Drop for Restore {
        fn drop(&mut self) {
            SOURCE.set(self.0.take());
        }
    }

    let is_large = source.len() >= MIN_SHARED;
    let _restore = is_large.then(|| Restore(SOURCE.replace(Some(source.clone()))));
    decode()
}

/// A field of bytes that need not be copied.
pub trait Payload<'de>: Deserialize<'de> {
    fn decode<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

impl<'de: 'a, 'a> Payload<'de> for &'a [u8] {}

impl<'de> Payload<'de> for Bytes {
    fn decode<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(SliceVisitor)
    }
}

struct SliceVisitor;

impl de::Visitor<'_> for SliceVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, payload: &[u8]) -> Result<Bytes, E> {
        Ok(slice_of_source(payload).unwrap_or_else(|| Bytes::copy_from_slice(payload)))
    }
}

fn slice_of_source(payload: &[u8]) -> Option<Bytes> {
    if payload.len() < MIN_SHARED {
        return None;
    }
    SOURCE.with_borrow(|source| {
        let source = source.as_ref()?;
        // A conversion between two schemas makes bytes that lie elsewhere.
        let is_inside = source.as_ptr_range().contains(&payload.as_ptr());
        let is_worthwhile = payload.len() >= source.len() / MAX_OVERHEAD;
        (is_inside && is_worthwhile).then(|| source.slice_ref(payload))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    /// Decodes a payload that is followed by other bytes, and returns whether it is a slice of its buffer.
    fn is_shared(len: usize, others: usize, source: fn(&Bytes) -> Bytes) -> bool {
        let payload = Bytes::from(vec![7; len]);
        let buffer = Bytes::from([wire::encode(&payload).unwrap(), vec![0; others]].concat());
        let mut deserializer = postcard::Deserializer::from_bytes(&buffer);
        let decoded = sharing(&source(&buffer), || Bytes::decode(&mut deserializer)).unwrap();
        assert_eq!(decoded, payload);
        assert!(SOURCE.with_borrow(Option::is_none));
        buffer.as_ptr_range().contains(&decoded.as_ptr())
    }

    #[test]
    fn only_large_part_of_source_is_shared() {
        assert!(is_shared(MIN_SHARED, 0, Bytes::clone));
        assert!(is_shared(MIN_SHARED, MIN_SHARED, Bytes::clone));
        assert!(!is_shared(MIN_SHARED - 1, 100, Bytes::clone));
        assert!(!is_shared(MIN_SHARED, 3 * MIN_SHARED, Bytes::clone));
        assert!(!is_shared(MIN_SHARED, 0, |buffer| buffer.to_vec().into()));
    }
}
