//! Buffers for encoded commands. Small commands share an allocation.
//!
//! Thousands of commands at a time are allocated on one thread and freed on another, which
//! allocators handle slowly. So each command is encoded into a thread-local buffer, then appended
//! to a shared chunk.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};

/// Longest command that shares memory with others, in bytes.
const MAX_SHARED: usize = 512;
/// Size of a shared chunk: 4 KiB. A chunk is freed once all commands in it are dropped.
const CHUNK: usize = 4 * 1024;
/// Approximate capacity that a thread's scratch buffer retains: 16 KiB.
const MAX_SCRATCH: usize = 16 * 1024;

#[derive(Default)]
struct Buffers {
    /// The buffer to encode into. Empty between calls.
    scratch: Vec<u8>,
    /// The unused capacity of the current chunk. Empty between calls.
    chunk: BytesMut,
}

thread_local! {
    static BUFFERS: Cell<Buffers> = Cell::default();
}

/// Passes an empty vector to `encode` and returns the bytes that it wrote.
pub(crate) fn encode_pooled<E>(
    encode: impl FnOnce(Vec<u8>) -> Result<Vec<u8>, E>,
) -> Result<Bytes, E> {
    // Take the buffers out, because `encode` runs user code that may re-enter this function or
    // panic.
    let mut memory = BUFFERS.try_with(Cell::take).unwrap_or_default();
    let scratch = std::mem::take(&mut memory.scratch);
    let encoded = memory.pack(encode(scratch)?);
    // If the thread is exiting, the buffers are dropped.
    let _ = BUFFERS.try_with(|kept| kept.set(memory));
    Ok(encoded)
}

impl Buffers {
    fn pack(&mut self, mut bytes: Vec<u8>) -> Bytes {
        let encoded = match bytes.len() {
            len @ 0..=MAX_SHARED => {
                if self.chunk.capacity() < len {
                    self.chunk = BytesMut::with_capacity(CHUNK);
                }
                self.chunk.extend_from_slice(&bytes);
                self.chunk.split().freeze()
            }
            ..=MAX_SCRATCH => Bytes::copy_from_slice(&bytes),
            _ => return bytes.into(),
        };
        bytes.clear();
        bytes.shrink_to(MAX_SCRATCH);
        self.scratch = bytes;
        encoded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pack(byte: u8, len: usize) -> Bytes {
        let encode = |mut bytes: Vec<u8>| {
            assert!(bytes.is_empty());
            bytes.resize(len, byte);
            Ok::<_, ()>(bytes)
        };
        encode_pooled(encode).unwrap()
    }

    #[test]
    fn pooled_bytes_match_encoded_bytes() {
        let lens = [
            0,
            1,
            100,
            MAX_SHARED - 1,
            MAX_SHARED,
            MAX_SHARED + 1,
            MAX_SCRATCH,
            MAX_SCRATCH + 1,
        ];
        let lens: Vec<usize> = lens.into_iter().cycle().take(200).collect();
        let byte = |n: usize| n as u8;
        let encoded = lens.iter().enumerate();
        let encoded: Vec<Bytes> = encoded.map(|(n, len)| pack(byte(n), *len)).collect();
        for (n, (encoded, len)) in encoded.iter().zip(&lens).enumerate() {
            assert_eq!(encoded.len(), *len);
            assert!(encoded.iter().all(|each| *each == byte(n)));
        }
    }

    #[test]
    fn small_commands_share_bounded_memory() {
        let encoded: Vec<Bytes> = (0..10).map(|n| pack(n, 100)).collect();
        let follows = |pair: &&[Bytes]| pair[0].as_ptr_range().end == pair[1].as_ptr();
        // The commands are adjacent, except where an earlier chunk ran out.
        assert!(encoded.windows(2).filter(follows).count() >= 8);
        pack(0, 100 * MAX_SCRATCH);
        pack(0, MAX_SCRATCH);
        let kept = BUFFERS.take();
        assert!(kept.scratch.capacity() <= MAX_SCRATCH && kept.chunk.capacity() <= CHUNK);
    }

    #[test]
    fn encoding_may_fail_or_reenter() {
        assert_eq!(encode_pooled(|_| Err(7)), Err(7));
        let outer = encode_pooled(|mut bytes| {
            bytes.extend_from_slice(b"outer");
            assert_eq!(&*pack(b'i', 3), b"iii");
            Ok::<_, ()>(bytes)
        });
        assert_eq!(&*outer.unwrap(), b"outer");
    }
}
