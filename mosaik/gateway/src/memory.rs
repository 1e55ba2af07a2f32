//! Counts the bytes of all requests, answers and events that the process holds.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

/// Beyond this size, the gateway refuses requests: 256 MiB.
pub(crate) const MAX_BUFFERS: usize = 256 * 1024 * 1024;
/// The estimated cost of a buffer besides its content, in bytes.
const OVERHEAD: usize = 128;

static USED: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn used() -> usize {
    USED.load(Relaxed)
}

/// A number of bytes that count until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct Charge(usize);

impl Charge {
    pub(crate) fn add(&mut self, bytes: usize) {
        self.0 += bytes;
        USED.fetch_add(bytes, Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        USED.fetch_sub(self.0, Relaxed);
    }
}

/// Returns bytes that count until their last clone is dropped.
pub(crate) fn charged(content: impl Into<Vec<u8>>) -> Bytes {
    let content = content.into();
    let mut charge = Charge::default();
    charge.add(content.capacity() + OVERHEAD);
    Bytes::from_owner(Charged {
        content,
        _charge: charge,
    })
}

struct Charged {
    content: Vec<u8>,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}
