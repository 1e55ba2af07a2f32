//! Input encodings of `mosaik pub`: byte-order marks, line endings and decoding.

use std::io::{self, Read};

use mosaik_base::error_text::{ErrorText, error_text};

/// Byte-order marks, and the encodings that they choose.
const MARKS: [(&[u8], Encoding); 3] = [
    (b"\xef\xbb\xbf", Encoding::Utf8),
    (b"\xff\xfe", Encoding::Utf16),
    (b"\xfe\xff", Encoding::Utf16BigEndian),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// The default.
    Utf8,
    /// Little-endian UTF-16, as Windows writes it.
    Utf16,
    /// Big-endian UTF-16. Only a byte-order mark chooses it.
    Utf16BigEndian,
    /// ISO 8859-1: each byte is a code point.
    Latin1,
}

impl Encoding {
    /// The names that the command line takes.
    pub(super) const NAMES: [&'static str; 3] = ["utf-8", "utf-16", "latin-1"];

    /// The encoding of one of the [names](Self::NAMES).
    pub(super) fn named(name: &str) -> Self {
        match name {
            "utf-16" => Self::Utf16,
            "latin-1" => Self::Latin1,
            _ => Self::Utf8,
        }
    }

    /// Reads a byte-order mark and returns its encoding. If there is no mark, returns `self` and
    /// the bytes already consumed. Latin-1 text has no mark.
    pub(super) fn read_mark(self, mut text: impl Read) -> io::Result<(Self, Vec<u8>)> {
        let mut start = Vec::new();
        if self == Self::Latin1 {
            return Ok((self, start));
        }
        let may_follow = |start: &[u8]| {
            let mut marks = MARKS.iter();
            marks.any(|(mark, _)| mark.len() > start.len() && mark.starts_with(start))
        };
        while may_follow(&start) && text.by_ref().take(1).read_to_end(&mut start)? > 0 {}
        match MARKS.iter().find(|(mark, _)| *mark == start) {
            Some((_, encoding)) => Ok((*encoding, Vec::new())),
            None => Ok((self, start)),
        }
    }

    /// The newline in this encoding: two bytes in UTF-16, otherwise one.
    pub(super) fn newline(self) -> &'static [u8] {
        match self {
            Self::Utf8 | Self::Latin1 => b"\n",
            Self::Utf16 => b"\n\0",
            Self::Utf16BigEndian => b"\0\n",
        }
    }

    /// Decodes one line.
    ///
    /// # Errors
    /// Returns a message that completes the sentence "line N is not …".
    pub(super) fn decode(self, line: Vec<u8>) -> Result<String, ErrorText> {
        match self {
            Self::Utf8 => String::from_utf8(line).map_err(|error| {
                let at = error.utf8_error().valid_up_to() + 1;
                error_text!(
                    "UTF-8: byte {at} is invalid; give `--encoding latin-1` or `--encoding utf-16` for other \
                     encodings, or `--bytes` for binary data"
                )
            }),
            Self::Utf16 => utf16(&line, u16::from_le_bytes),
            Self::Utf16BigEndian => utf16(&line, u16::from_be_bytes),
            Self::Latin1 => Ok(line.into_iter().map(char::from).collect()),
        }
    }
}

fn utf16(line: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, ErrorText> {
    let (units, odd) = line.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if odd.is_empty() => Ok(text),
        _ => Err("UTF-16: a character is incomplete".into()),
    }
}
