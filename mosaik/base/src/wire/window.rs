//! Decodes a large encoding value by value, with only a part of it in memory.

use std::{any::type_name, borrow::Cow, fmt, io};

use postcard::de_flavors::Flavor;
use serde::de::DeserializeOwned;

use super::{DecodeError, decode_first};
use crate::error_text::{ErrorText, error_text};

/// The number of bytes that are in memory before a value is decoded: 4 MiB. An item of a collection is
/// no larger, so a user's `Deserialize` never meets the end of the window.
const LOOKAHEAD: usize = 4 * 1024 * 1024;

/// The least size of a [`Loan`]: 64 KiB.
const MIN_LOAN: usize = 64 * 1024;

/// Also stands for a failed fetch, whose error the window keeps.
const ENDED: postcard::Error = postcard::Error::DeserializeUnexpectedEnd;

/// Appends the next bytes of an encoding, about the given number. Returns the number of bytes that follow.
///
/// The result may be an estimate, but is 0 exactly at the end.
type Fetch<'a> = &'a mut dyn FnMut(u64, &mut Vec<u8>) -> io::Result<u64>;
/// Decodes one value, and returns the remaining bytes.
type Decode<'a> = &'a mut dyn FnMut(&[u8]) -> Result<&[u8], DecodeError>;

/// A sliding window over an encoding. Each error says which value cannot be read.
pub struct Window<'a> {
    bytes: Cow<'a, [u8]>,
    /// The start of the next value in `bytes`.
    at: usize,
    /// The number of bytes that follow `bytes`, as the last fetch has estimated it.
    unfetched: u64,
    fetch: Option<Fetch<'a>>,
    failure: Option<io::Error>,
    /// Accepts the bytes after the last value. Without this check, no byte may remain.
    is_trailer: Option<fn(&[u8]) -> bool>,
}

impl<'a> Window<'a> {
    #[doc(hidden)]
    pub fn of(bytes: &'a [u8]) -> Self {
        Self {
            bytes: bytes.into(),
            at: 0,
            unfetched: 0,
            fetch: None,
            failure: None,
            is_trailer: None,
        }
    }

    /// Creates a window over about `len` bytes that `fetch` supplies.
    #[doc(hidden)]
    pub fn fetching(len: u64, fetch: Fetch<'a>) -> Self {
        Self {
            unfetched: len,
            fetch: Some(fetch),
            ..Self::of(&[])
        }
    }

    /// The error of a fetch. If there is one, a failed read says nothing about the encoding.
    #[doc(hidden)]
    pub fn into_failure(self) -> Option<io::Error> {
        self.failure
    }

    /// Decodes the next value.
    #[doc(hidden)]
    pub fn value<T: DeserializeOwned>(&mut self) -> Result<T, ErrorText> {
        let mut value = None;
        self.advance(type_name::<T>(), &mut |bytes| {
            let (decoded, rest) = decode_first(bytes)?;
            value = Some(decoded);
            Ok(rest)
        })?;
        Ok(value.expect("the window advances only over a value"))
    }

    /// Demands a trailer after the last value. The [rest](Self::rest) is then that trailer.
    #[doc(hidden)]
    pub fn expect_trailer(&mut self, is_trailer: fn(&[u8]) -> bool) {
        self.is_trailer = Some(is_trailer);
    }

    /// Decodes one value of any size, which fills the rest of the encoding.
    #[doc(hidden)]
    pub fn last_value<T: DeserializeOwned>(&mut self) -> Result<T, DecodeError> {
        let mut loans = None;
        let mut deserializer = postcard::Deserializer::from_flavor(Input {
            window: self,
            unused: &mut [],
            next_loan: Some(&mut loans),
            lent: 0,
        });
        let value = T::deserialize(&mut deserializer).map_err(DecodeError::Malformed)?;
        deserializer.finalize().map_err(DecodeError::Malformed)?;
        self.check_end().map(|()| value)
    }

    /// Calls `item` for each item of the next sequence.
    #[doc(hidden)]
    pub fn sequence(
        &mut self,
        item: &mut dyn FnMut(&mut Self) -> Result<(), ErrorText>,
    ) -> Result<(), ErrorText> {
        for index in 0..self.value::<u64>()? {
            item(self).map_err(|why| format!("item {index}: {why}"))?;
        }
        Ok(())
    }

    /// Passes over the next value, whose type has this name.
    #[doc(hidden)]
    pub fn advance(&mut self, name: &str, decode: Decode<'_>) -> Result<(), ErrorText> {
        if self.bytes.len() - self.at < LOOKAHEAD {
            self.fetch(2 * LOOKAHEAD as u64)?;
        }
        loop {
            match decode(&self.bytes[self.at..]).map(<[u8]>::len) {
                Ok(rest) => {
                    self.at = self.bytes.len() - rest;
                    return Ok(());
                }
                Err(DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd))
                    if self.unfetched > 0 =>
                {
                    self.fetch(self.bytes.len() as u64)?;
                }
                Err(error) => return Err(undecodable(name, &error).into()),
            }
        }
    }

    /// Gives `read` up to `most` bytes, and says whether those are the last bytes. `read` returns how many it has used.
    #[doc(hidden)]
    pub fn part(
        &mut self,
        most: usize,
        read: impl FnOnce(&[u8], bool) -> Result<usize, ErrorText>,
    ) -> Result<(), ErrorText> {
        if self.bytes.len() - self.at < most {
            self.fetch(most.max(LOOKAHEAD) as u64)?;
        }
        let end = self.bytes.len().min(self.at + most);
        let is_last = end == self.bytes.len() && self.unfetched == 0;
        self.at += read(&self.bytes[self.at..end], is_last)?;
        Ok(())
    }

    /// Brings all remaining bytes into memory.
    #[doc(hidden)]
    pub fn rest(&mut self) -> Result<&[u8], ErrorText> {
        self.fetch(u64::MAX)?;
        Ok(&self.bytes[self.at..])
    }

    /// Fails if other bytes than the expected trailer remain.
    #[doc(hidden)]
    pub fn end(&mut self) -> Result<(), ErrorText> {
        self.check_end().map_err(|error| match error {
            DecodeError::Trailing { extra } => error_text!("{extra} bytes are left over"),
            error => ErrorText::of(error),
        })
    }

    fn check_end(&mut self) -> Result<(), DecodeError> {
        // An estimate may promise bytes that do not exist.
        if self.at == self.bytes.len() && self.fetch(1).is_err() {
            return Err(DecodeError::Malformed(ENDED));
        }
        let extra = self.remaining();
        let is_sound = match self.is_trailer {
            Some(is_trailer) => self.rest().is_ok_and(is_trailer),
            None => extra == 0,
        };
        // A `Deserialize` may have replaced the error of a fetch with a default.
        if self.failure.is_some() || (!is_sound && extra == 0) {
            return Err(DecodeError::Malformed(ENDED));
        }
        if is_sound {
            Ok(())
        } else {
            Err(DecodeError::Trailing { extra })
        }
    }

    /// The number of unread bytes, which may be an estimate.
    #[doc(hidden)]
    pub fn remaining(&self) -> usize {
        let unfetched = usize::try_from(self.unfetched).unwrap_or(usize::MAX);
        (self.bytes.len() - self.at).saturating_add(unfetched)
    }

    /// Passes over the next bytes, and returns them.
    fn take(&mut self, count: usize) -> postcard::Result<&[u8]> {
        if self.bytes.len() - self.at < count {
            self.fetch(count.max(LOOKAHEAD) as u64).map_err(|_| ENDED)?;
        }
        let taken = self.bytes[self.at..].get(..count).ok_or(ENDED)?;
        self.at += count;
        Ok(taken)
    }

    fn fetch(&mut self, wanted: u64) -> Result<(), ErrorText> {
        if let Some(error) = &self.failure {
            return Err(ErrorText::of(error));
        }
        if self.unfetched == 0 {
            return Ok(());
        }
        let Some(fetch) = &mut self.fetch else {
            return Ok(());
        };
        let bytes = self.bytes.to_mut();
        bytes.drain(..std::mem::take(&mut self.at));
        let goal = wanted.saturating_add(bytes.len() as u64);
        while (bytes.len() as u64) < goal && self.unfetched > 0 {
            let wanted = self.unfetched.min(goal - bytes.len() as u64);
            bytes.reserve(usize::try_from(wanted).unwrap_or_default());
            match fetch(wanted, bytes) {
                Ok(unfetched) => self.unfetched = unfetched,
                Err(error) => return Err(ErrorText::of(self.failure.insert(error))),
            }
        }
        Ok(())
    }
}

/// Feeds postcard from a window.
///
/// Bytes that a `Deserialize` borrows must outlive the decoding, as those of a `Uuid` or a date do. So they are copied to loans.
struct Input<'de, 'a> {
    window: &'de mut Window<'a>,
    /// The free part of the last loan.
    unused: &'de mut [u8],
    /// The place of the next loan. It is `None` only while that loan is made.
    next_loan: Option<&'de mut Option<Box<Loan>>>,
    /// The size of all loans, in bytes.
    lent: usize,
}

/// Memory for borrowed bytes. The loans grow by an eighth of their total, so their list stays short.
struct Loan {
    bytes: Vec<u8>,
    next: Option<Box<Loan>>,
}

impl<'de, 'a: 'de> Flavor<'de> for Input<'de, 'a> {
    type Remainder = ();
    type Source = ();

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        if let Some(byte) = self.window.bytes.get(self.window.at) {
            self.window.at += 1;
            return Ok(*byte);
        }
        Ok(self.window.take(1)?[0])
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.window.remaining())
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'de [u8]> {
        let remaining = self.window.remaining();
        let taken = self.window.take(count)?;
        if self.unused.len() < count {
            let size = (self.lent / 8).max(MIN_LOAN).min(remaining).max(count);
            let loan = Loan {
                bytes: vec![0; size],
                next: None,
            };
            let place = self.next_loan.take().ok_or(ENDED)?;
            let Loan { bytes, next } = &mut **place.insert(Box::new(loan));
            self.unused = bytes;
            self.next_loan = Some(next);
            self.lent += size;
        }
        let (copy, unused) = std::mem::take(&mut self.unused).split_at_mut(count);
        copy.copy_from_slice(taken);
        self.unused = unused;
        Ok(copy)
    }

    fn try_take_n_temp<'t>(&'t mut self, count: usize) -> postcard::Result<&'t [u8]>
    where
        'de: 't,
    {
        self.window.take(count)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Says why a value does not decode as the type that wrote it.
pub fn undecodable(type_name: &str, error: &DecodeError) -> String {
    match error {
        // postcard discards the message of such an error.
        DecodeError::Malformed(postcard::Error::SerdeDeCustom) => format!(
            "`{type_name}` holds a value that its `Deserialize` refuses, such as by `try_from`"
        ),
        _ => format!("`Serialize` and `Deserialize` of `{type_name}` disagree: {error}"),
    }
}

impl fmt::Debug for Window<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Window").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::wire::encode;

    /// Reads strings of these lengths, and returns the greatest size of the window.
    fn peak(lens: &[usize]) -> usize {
        let items = Vec::from_iter(lens.iter().map(|len| "x".repeat(*len)));
        let encoded = encode(&items).unwrap();
        let mut source = &encoded[..];
        let mut peak = 0;
        let mut fetch = |wanted, bytes: &mut Vec<u8>| {
            (&mut source).take(wanted).read_to_end(bytes)?;
            peak = peak.max(bytes.len());
            Ok(source.len() as u64)
        };
        let mut window = Window::fetching(encoded.len() as u64, &mut fetch);
        assert!(window.end().is_err());
        let mut read = Vec::new();
        let all =
            window.sequence(&mut |window| window.value().map(|item: String| read.push(item.len())));
        assert_eq!(all.and(window.end()), Ok(()));
        assert_eq!(read, lens);
        peak
    }

    #[test]
    fn window_grows_only_for_a_large_value() {
        assert!(peak(&[100_003; 300]) <= 3 * LOOKAHEAD);
        assert!(peak(&[1, 5 * LOOKAHEAD, 1]) > 5 * LOOKAHEAD);
    }

    #[test]
    fn failed_fetch_keeps_its_error() {
        let mut fetch = |_, _: &mut Vec<u8>| Err(io::ErrorKind::TimedOut.into());
        let mut window = Window::fetching(1, &mut fetch);
        assert!(window.value::<u8>().is_err());
        let failure = window.into_failure().unwrap();
        assert_eq!(failure.kind(), io::ErrorKind::TimedOut);
    }

    /// Decodes `value`, and returns the most bytes that were in memory.
    fn peak_of<T: serde::Serialize + DeserializeOwned + PartialEq>(value: &T) -> usize {
        let encoded = encode(value).unwrap();
        let mut rest = &encoded[..];
        let mut peak = 0;
        let mut fetch = |wanted: u64, bytes: &mut Vec<u8>| {
            bytes.extend_from_slice(rest.split_off(..wanted as usize).unwrap());
            peak = peak.max(bytes.len());
            Ok(rest.len() as u64)
        };
        let decoded = Window::fetching(encoded.len() as u64, &mut fetch).last_value::<T>();
        assert!(decoded.as_ref() == Ok(value));
        assert!(
            Window::of(&encoded[..encoded.len() - 1])
                .last_value::<T>()
                .is_err()
        );
        let longer = [&encoded[..], &[0]].concat();
        let error = Window::of(&longer).last_value::<T>().err();
        assert_eq!(error, Some(DecodeError::Trailing { extra: 1 }));
        peak
    }

    #[test]
    fn last_value_is_streamed_although_it_borrows() {
        #[derive(PartialEq, serde::Serialize)]
        struct Borrowing(String);

        impl<'de> serde::Deserialize<'de> for Borrowing {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <&str>::deserialize(input).map(|text| Self(text.into()))
            }
        }

        let rows = Vec::from_iter((0..130).map(|row| (f64::from(row), "x".repeat(99_999))));
        assert!(peak_of(&rows) < 2 * LOOKAHEAD);
        let borrowing = rows
            .into_iter()
            .map(|(row, text)| (Borrowing(row.to_string()), text));
        assert!(peak_of(&Vec::from_iter(borrowing)) < 2 * LOOKAHEAD);
        let lengths = [0, 1, MIN_LOAN, 3, 9 * MIN_LOAN, 0, 7];
        peak_of(&lengths.map(|len| Borrowing("y".repeat(len))));
    }

    #[test]
    fn expected_trailer_must_follow_the_last_value() {
        for (bytes, is_sound) in [
            (&b"\x07end"[..], true),
            (b"\x07", false),
            (b"\x07\x07end", false),
        ] {
            let mut window = Window::of(bytes);
            window.expect_trailer(|rest| rest == b"end");
            assert_eq!(window.last_value::<u8>().is_ok(), is_sound, "{bytes:?}");
            assert_eq!(window.end().is_ok(), is_sound, "{bytes:?}");
        }
    }
}
