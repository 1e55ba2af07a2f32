//! Decodes a large encoding value by value, with only a part of it in memory.

use std::{any::type_name, borrow::Cow, cell::OnceCell, fmt, io};

use postcard::de_flavors::Flavor;
use serde::de::DeserializeOwned;

use super::{DecodeError, decode_first};

/// The number of bytes that are in memory before a value is decoded: 4 MiB. An item of a collection is
/// no larger, so a user's `Deserialize` never meets the end of the window.
const LOOKAHEAD: usize = 4 * 1024 * 1024;

/// Also stands for a failed fetch, whose error the window keeps.
const ENDED: postcard::Error = postcard::Error::DeserializeUnexpectedEnd;

/// Appends the next bytes of an encoding, at least the given number.
type Fetch<'a> = &'a mut dyn FnMut(u64, &mut Vec<u8>) -> io::Result<()>;
/// Decodes one value, and returns the remaining bytes.
type Decode<'a> = &'a mut dyn FnMut(&[u8]) -> Result<&[u8], DecodeError>;

/// A sliding window over an encoding. Each error says which value cannot be read.
pub struct Window<'a> {
    bytes: Cow<'a, [u8]>,
    /// The start of the next value in `bytes`.
    at: usize,
    /// The number of bytes that follow `bytes`.
    unfetched: u64,
    fetch: Option<Fetch<'a>>,
    failure: Option<io::Error>,
}

impl<'a> Window<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        Self {
            bytes: bytes.into(),
            at: 0,
            unfetched: 0,
            fetch: None,
            failure: None,
        }
    }

    /// Creates a window over `len` bytes that `fetch` supplies.
    pub(crate) fn fetching(len: u64, fetch: Fetch<'a>) -> Self {
        Self {
            unfetched: len,
            fetch: Some(fetch),
            ..Self::of(&[])
        }
    }

    /// The error of a fetch. If there is one, a failed read says nothing about the encoding.
    pub(crate) fn into_failure(self) -> Option<io::Error> {
        self.failure
    }

    /// Decodes the next value.
    pub(crate) fn value<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let mut value = None;
        self.advance(type_name::<T>(), &mut |bytes| {
            let (decoded, rest) = decode_first(bytes)?;
            value = Some(decoded);
            Ok(rest)
        })?;
        Ok(value.expect("the window advances only over a value"))
    }

    /// Decodes one value of any size, which fills the rest of the encoding.
    pub(crate) fn last_value<T: DeserializeOwned>(&mut self) -> Result<T, DecodeError> {
        let whole = OnceCell::new();
        let mut deserializer = postcard::Deserializer::from_flavor(Input {
            window: self,
            whole: &whole,
            lent: None,
        });
        let value = T::deserialize(&mut deserializer).map_err(DecodeError::Malformed)?;
        match deserializer.finalize().map_err(DecodeError::Malformed)? {
            0 => Ok(value),
            extra => Err(DecodeError::Trailing { extra }),
        }
    }

    /// Calls `item` for each item of the next sequence.
    pub(crate) fn sequence(
        &mut self,
        item: &mut dyn FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        for index in 0..self.value::<u64>()? {
            item(self).map_err(|why| format!("item {index}: {why}"))?;
        }
        Ok(())
    }

    /// Passes over the next value, whose type has this name.
    pub(crate) fn advance(&mut self, name: &str, decode: Decode<'_>) -> Result<(), String> {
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
                Err(error) => return Err(undecodable(name, &error)),
            }
        }
    }

    /// Brings all remaining bytes into memory.
    pub(crate) fn rest(&mut self) -> Result<&[u8], String> {
        self.fetch(self.unfetched)?;
        Ok(&self.bytes[self.at..])
    }

    /// Fails if bytes remain.
    pub(crate) fn end(&self) -> Result<(), String> {
        match (self.bytes.len() - self.at) as u64 + self.unfetched {
            0 => Ok(()),
            extra => Err(format!("{extra} bytes are left over")),
        }
    }

    fn fetch(&mut self, wanted: u64) -> Result<(), String> {
        if let Some(error) = &self.failure {
            return Err(error.to_string());
        }
        let Some(fetch) = self.fetch.as_mut().filter(|_| self.unfetched > 0) else {
            return Ok(());
        };
        let bytes = self.bytes.to_mut();
        bytes.drain(..std::mem::take(&mut self.at));
        let before = bytes.len();
        let wanted = wanted.min(self.unfetched);
        bytes.reserve(usize::try_from(wanted).unwrap_or_default());
        if let Err(error) = fetch(wanted, bytes) {
            return Err(self.failure.insert(error).to_string());
        }
        self.unfetched -= (bytes.len() - before) as u64;
        Ok(())
    }
}

/// Feeds postcard from a window.
struct Input<'de, 'a> {
    window: &'de mut Window<'a>,
    /// Borrowed bytes must outlive the decoding. So all remaining bytes move here once a `Deserialize` asks to borrow.
    whole: &'de OnceCell<Cow<'a, [u8]>>,
    /// The unread part of `whole`.
    lent: Option<&'de [u8]>,
}

impl Input<'_, '_> {
    fn remaining(&self) -> usize {
        let Window {
            bytes,
            at,
            unfetched,
            ..
        } = &*self.window;
        match self.lent {
            Some(rest) => rest.len(),
            None => (bytes.len() - at).saturating_add(*unfetched as usize),
        }
    }
}

impl<'de, 'a: 'de> Flavor<'de> for Input<'de, 'a> {
    /// The number of unread bytes.
    type Remainder = usize;
    type Source = ();

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        if let Some(byte) = self.window.bytes.get(self.window.at) {
            self.window.at += 1;
            return Ok(*byte);
        }
        Ok(self.try_take_n_temp(1)?[0])
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.remaining())
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'de [u8]> {
        let rest = match self.lent {
            Some(rest) => rest,
            None => {
                self.window.rest().map_err(|_| ENDED)?;
                let whole = self
                    .whole
                    .get_or_init(|| std::mem::take(&mut self.window.bytes));
                *self
                    .lent
                    .insert(&whole[std::mem::take(&mut self.window.at)..])
            }
        };
        let (taken, rest) = rest.split_at_checked(count).ok_or(ENDED)?;
        self.lent = Some(rest);
        Ok(taken)
    }

    fn try_take_n_temp<'t>(&'t mut self, count: usize) -> postcard::Result<&'t [u8]>
    where
        'de: 't,
    {
        if self.lent.is_some() {
            return self.try_take_n(count);
        }
        let window = &mut *self.window;
        if window.bytes.len() - window.at < count {
            window
                .fetch(count.max(LOOKAHEAD) as u64)
                .map_err(|_| ENDED)?;
        }
        let taken = window.bytes[window.at..].get(..count).ok_or(ENDED)?;
        window.at += count;
        Ok(taken)
    }

    fn finalize(self) -> postcard::Result<usize> {
        // A `Deserialize` may replace an error with a default.
        match self.window.failure {
            Some(_) => Err(ENDED),
            None => Ok(self.remaining()),
        }
    }
}

/// Says why a value does not decode as the type that wrote it.
pub(crate) fn undecodable(type_name: &str, error: &DecodeError) -> String {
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
            Ok(())
        };
        let mut window = Window::fetching(encoded.len() as u64, &mut fetch);
        assert!(window.end().is_err());
        let mut read = Vec::new();
        let all = window.sequence(&mut |it| it.value().map(|item: String| read.push(item.len())));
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
            Ok(())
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
    fn last_value_is_streamed_until_it_borrows() {
        #[derive(PartialEq, serde::Serialize)]
        struct Borrowing(String);

        impl<'de> serde::Deserialize<'de> for Borrowing {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <&str>::deserialize(input).map(|text| Self(text.into()))
            }
        }

        let rows = Vec::from_iter((0..130).map(|row| (f64::from(row), "x".repeat(99_999))));
        assert!(peak_of(&rows) < 2 * LOOKAHEAD);
        assert!(peak_of(&(rows.clone(), Borrowing("y".into()), rows)) > 3 * LOOKAHEAD);
    }
}
