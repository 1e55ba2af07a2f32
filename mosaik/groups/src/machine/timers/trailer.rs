//! The encoding of the pending timers at the end of an encoded state.
//!
//! The trailer holds the encoded timers, their length as a little-endian `u64`, and eight magic bytes. It is
//! found from the end, so a reader needs no knowledge of the state's type.

use std::io;

use crate::proto::timers::Timers;

const MAGIC: [u8; 8] = *b"timers/1";

pub(crate) fn write(timers: &Timers, to: &mut dyn io::Write) -> io::Result<()> {
    let bytes = postcard::to_stdvec(timers).map_err(io::Error::other)?;
    to.write_all(&bytes)?;
    to.write_all(&(bytes.len() as u64).to_le_bytes())?;
    to.write_all(&MAGIC)
}

/// Returns the user's state and the timers, or `None` if the bytes do not end with a sound trailer.
pub(crate) fn read(bytes: &[u8]) -> Option<(&[u8], Timers)> {
    let (state, timers) = split(bytes)?;
    Some((state, postcard::from_bytes(timers).ok()?))
}

/// Like `read`, and leaves the timers encoded.
pub(crate) fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (both, len) = bytes.strip_suffix(&MAGIC)?.split_last_chunk()?;
    let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
    Some(both.split_at(both.len().checked_sub(len)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::timers::AnyKey;

    const STORED: &[u8] = b"state\x01\x01a\x02\x05\x00\x07\x06\x01\x01k\x0b\0\0\0\0\0\0\0timers/1";

    #[test]
    fn trailer_keeps_its_format() {
        let (state, timers) = read(STORED).unwrap();
        assert_eq!(timers.due("a", &AnyKey::Number(7)), Some(5));
        assert_eq!(timers.due("a", &AnyKey::Text("k".into())), Some(6));
        let mut bytes = state.to_vec();
        write(&timers, &mut bytes).unwrap();
        assert_eq!(bytes, STORED);
    }

    #[test]
    fn cut_trailer_is_refused() {
        for at in b"state".len() + 1..STORED.len() {
            assert!(read(&STORED[at..]).is_none() && read(&STORED[..at]).is_none());
        }
    }
}
