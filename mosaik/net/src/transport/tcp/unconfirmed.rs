//! The bytes that a sender keeps until the receiver confirms them.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};

/// The data of one socket. Offsets count bytes since the upgrade.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    written: VecDeque<Bytes>,
    unwritten: VecDeque<Bytes>,
    /// The offset of the first byte in `written`.
    confirmed: u64,
    /// The number of bytes in `written`.
    in_flight: u64,
}

impl Unconfirmed {
    pub(super) fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.unwritten.push_back(chunk);
        }
    }

    pub(super) fn unwritten(&self) -> &VecDeque<Bytes> {
        &self.unwritten
    }

    /// Records that the socket has taken `len` more bytes.
    pub(super) fn on_written(&mut self, mut len: usize) {
        self.in_flight += len as u64;
        while let Some(chunk) = self.unwritten.pop_front_if(|chunk| chunk.len() <= len) {
            len -= chunk.len();
            self.written.push_back(chunk);
        }
        if len > 0
            && let Some(chunk) = self.unwritten.front_mut()
        {
            self.written.push_back(chunk.split_to(len));
        }
    }

    /// Frees the bytes before `offset`. Returns `false` if `offset` is outside the bytes in flight.
    pub(super) fn confirm(&mut self, offset: u64) -> bool {
        let mut len = offset.saturating_sub(self.confirmed);
        if offset < self.confirmed || len > self.in_flight {
            return false;
        }
        self.confirmed = offset;
        self.in_flight -= len;
        while let Some(chunk) = self.written.pop_front_if(|chunk| chunk.len() as u64 <= len) {
            len -= chunk.len() as u64;
        }
        if let Some(chunk) = self.written.front_mut() {
            chunk.advance(len as usize);
        }
        true
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.in_flight
    }

    pub(super) fn is_empty(&self) -> bool {
        self.written.is_empty() && self.unwritten.is_empty()
    }

    /// Returns the confirmed offset, and all bytes after that offset.
    pub(super) fn into_rest(self) -> (u64, Vec<Bytes>) {
        let rest = self.written.into_iter().chain(self.unwritten);
        (self.confirmed, rest.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rest_starts_at_last_valid_confirmation() {
        for written in 0..=6 {
            for offset in 0..=8 {
                let mut data = Unconfirmed::default();
                for chunk in ["ab", "", "cde", "f"] {
                    data.push(chunk.into());
                }
                data.on_written(written);
                let is_valid = offset <= written;
                assert_eq!(data.confirm(offset as u64), is_valid);
                let start = if is_valid { offset } else { 0 };
                assert_eq!(data.confirm(0), start == 0);
                assert_eq!(data.is_empty(), start == 6);
                let (confirmed, rest) = data.into_rest();
                assert_eq!(
                    (confirmed, &rest.concat()[..]),
                    (start as u64, &b"abcdef"[start..])
                );
            }
        }
    }
}
