//! The values that types are deserialized from.

use std::sync::LazyLock;

use serde::Serialize;

use crate::schema::given::{Given, Value};

/// The number of odd (edge-case) values to try, one per trace.
pub(super) const ODD: usize = 16;

/// The number of traces used to distinguish positions in a value. They distinguish up to
/// `2^PLACE_BITS` positions.
pub(super) const PLACE_BITS: u32 = 8;

/// Which samples a trace takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Choice {
    /// The first of each pair, as for a schema.
    #[default]
    First,
    /// The second of each pair, which is neither empty nor zero.
    Second,
    /// The first or second of each pair, depending on this bit of the position in the value.
    Bit(u32),
    /// The odd value with this index inside omissible fields, and the first of each pair elsewhere.
    Odd(usize),
}

/// The sample selected for one position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pick {
    First,
    Second,
    Odd(usize),
}

impl Choice {
    /// Selects the sample for position `place`. `is_omissible` is true inside a field that may be
    /// omitted.
    pub(super) fn pick(self, place: usize, is_omissible: bool) -> Pick {
        match self {
            Self::Second => Pick::Second,
            Self::Bit(bit) if (place >> bit) & 1 == 1 => Pick::Second,
            Self::Odd(number) if is_omissible => Pick::Odd(number),
            Self::First | Self::Bit(_) | Self::Odd(_) => Pick::First,
        }
    }
}

/// The samples for one kind of value.
pub(super) struct Samples<S: 'static> {
    /// Two samples per format. A type that rejects a format is offered the next.
    pub(super) pairs: &'static [[S; 2]],
    /// Values that a program may treat like the empty one.
    pub(super) odd: &'static [S],
}

impl<S: Copy> Samples<S> {
    /// The number of samples to try before giving up.
    pub(super) fn count(&self, choice: Choice) -> usize {
        match choice {
            Choice::First => self.pairs.len(),
            _ => 2 * self.pairs.len(),
        }
    }

    /// Returns the sample to try after `refused` rejections.
    pub(super) fn get(&self, pick: Pick, refused: usize) -> S {
        let second = match pick {
            Pick::Odd(number) if refused == 0 && !self.odd.is_empty() => {
                return self.odd[number % self.odd.len()];
            }
            Pick::First | Pick::Odd(_) => 0,
            Pick::Second => 1,
        };
        let forms = self.pairs.len();
        match self.pairs.get(refused) {
            Some(pair) => pair[second],
            // A type may accept only the first sample of a pair.
            None => self.pairs[(refused - forms).min(forms - 1)][0],
        }
    }
}

/// Integer samples. The encoded length of `$large` differs between postcard's integer encodings.
macro_rules! integers {
    ($ty:ident, $large:literal) => {
        &Samples::<$ty> {
            pairs: &[[0, $large], [1, 2]],
            odd: &[
                $ty::MAX,
                $ty::MIN,
                !0,
                2,
                3,
                4,
                5,
                6,
                7,
                8,
                9,
                10,
                24,
                60,
                100,
                120,
            ],
        }
    };
}
pub(super) use integers;

pub(super) const UNITS: Samples<()> = Samples {
    pairs: &[[(), ()]],
    odd: &[],
};

pub(super) const BOOLS: Samples<bool> = Samples {
    pairs: &[[false, true], [true, false]],
    odd: &[true],
};

pub(super) const CHARS: Samples<char> = Samples {
    pairs: &[['a', '0'], ['0', 'b']],
    odd: &[' ', '-'],
};

/// String samples: text, numbers and the formats that common types parse.
pub(super) const TEXTS: Samples<&str> = Samples {
    pairs: &[
        ["", "a"],
        ["a", "b"],
        ["1", "2"],
        ["1970-01-01T00:00:00Z", "1970-01-02T00:00:00Z"],
        ["1970-01-01T00:00:00", "1970-01-02T00:00:00"],
        ["1970-01-01", "1970-01-02"],
        ["00:00:00", "00:00:01"],
        [
            "00000000-0000-0000-0000-000000000000",
            "00000000-0000-0000-0000-000000000001",
        ],
        ["http://a/", "http://b/"],
        ["127.0.0.1", "127.0.0.2"],
        ["127.0.0.1:1", "127.0.0.2:2"],
        ["0.0.0", "0.0.1"],
        ["en", "de"],
        ["Mon", "Tue"],
        ["January", "February"],
    ],
    odd: &[
        " ", "\n", "-", "0", "none", "None", "null", "nil", "default", "unknown", "n/a", "N/A",
        "false", "other", "*", ".",
    ],
};

/// The strings and numbers that a trace offers, including the program's own samples, as JSON.
pub(in crate::schema) fn json_samples() -> Vec<String> {
    let texts = (0..TEXTS.searched_count()).map(|index| Value::Text(TEXTS.searched(index)));
    let given = Given::default();
    let json = |sample| match sample {
        Value::Text(text) => Some(serde_json::Value::from(text).to_string()),
        Value::Char(letter) => Some(serde_json::Value::from(letter.to_string()).to_string()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Float(bits) => Some(serde_json::Value::from(f64::from_bits(bits)).to_string()),
        Value::Bytes(_) => None,
    };
    texts.chain(given.values()).filter_map(json).collect()
}

/// Byte samples: empty, and the lengths of common identifiers, digests, keys and signatures.
pub(super) const BYTES: Samples<&[u8]> = Samples {
    pairs: &[
        [b"", &[1; 16]],
        [&[0; 16], &[1; 16]],
        [&[0; 32], &[1; 32]],
        [&[0; 4], &[1; 4]],
        [&[0; 8], &[1; 8]],
        [&[0; 12], &[1; 12]],
        [&[0; 20], &[1; 20]],
        [&[0; 24], &[1; 24]],
        [&[0; 28], &[1; 28]],
        [&[0; 33], &[1; 33]],
        [&[0; 48], &[1; 48]],
        [&[0; 64], &[1; 64]],
        [&[0; 65], &[1; 65]],
        [&[0; 96], &[1; 96]],
    ],
    odd: &[&[0], &[0; 16]],
};

/// A kind of sample value. A [search](super::search) knows more values of some kinds.
pub(super) trait Sample: Copy + Serialize + 'static {
    /// Converts a sample of the program, if it is of this kind.
    fn from_given(_value: Value) -> Option<Self> {
        None
    }

    /// The samples that a search tries after the usual samples.
    fn further() -> &'static [Self] {
        &[]
    }

    /// The number of bytes, if the sample is a run of zero bytes or its hexadecimal form.
    fn length(self) -> Option<usize> {
        None
    }

    /// A sample of the same form with another [`length`](Self::length).
    fn resized(self, _len: usize) -> Self {
        self
    }
}

impl Sample for () {}

impl Sample for bool {}

macro_rules! integer_samples {
    ($($ty:ty),+) => {$(
        impl Sample for $ty {
            fn from_given(value: Value) -> Option<Self> {
                match value {
                    Value::Integer(number) => Self::try_from(number).ok(),
                    _ => None,
                }
            }
        }
    )+};
}
integer_samples! { i8, i16, i32, i64, i128, u8, u16, u32, u64, u128 }

impl Sample for f64 {
    fn from_given(value: Value) -> Option<Self> {
        match value {
            Value::Float(bits) => Some(Self::from_bits(bits)),
            Value::Integer(number) => Some(number as Self),
            _ => None,
        }
    }
}

impl Sample for f32 {
    fn from_given(value: Value) -> Option<Self> {
        f64::from_given(value).map(|number| number as Self)
    }
}

impl Sample for char {
    fn from_given(value: Value) -> Option<Self> {
        match value {
            Value::Char(letter) => Some(letter),
            _ => None,
        }
    }
}

/// The longest sample, in bytes. A measurement also tries twice that length.
const MAX_LENGTH: usize = 4096;

static ZEROS: [u8; 2 * MAX_LENGTH] = [0; 2 * MAX_LENGTH];

static HEX_ZEROS: LazyLock<String> = LazyLock::new(|| format!("0x{}", "00".repeat(ZEROS.len())));

/// The lengths that a search tries, in bytes, with the most common lengths first.
fn lengths() -> impl Iterator<Item = usize> {
    let long = [160, 192, 200, 224, 384, 512, 768, 1024, 2048, MAX_LENGTH];
    [32, 20, 256].into_iter().chain(1..=128).chain(long)
}

impl Sample for &'static [u8] {
    fn from_given(value: Value) -> Option<Self> {
        match value {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    fn further() -> &'static [Self] {
        static FURTHER: LazyLock<Vec<&[u8]>> =
            LazyLock::new(|| lengths().map(|len| &ZEROS[..len]).collect());
        &FURTHER
    }

    fn length(self) -> Option<usize> {
        if self.is_empty() {
            None
        } else {
            Some(self.len())
        }
    }

    fn resized(self, len: usize) -> Self {
        &ZEROS[..len]
    }
}

impl Sample for &'static str {
    fn from_given(value: Value) -> Option<Self> {
        match value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    fn further() -> &'static [Self] {
        static FURTHER: LazyLock<Vec<&str>> = LazyLock::new(|| {
            let words = ["A", "AAA", "0.5", "a@a.aa"].into_iter();
            let prefixed = [20, 32, 48, 64, 65].map(|len| "0x".resized(len));
            let plain = lengths().map(|len| "".resized(len));
            words.chain(plain).chain(prefixed).collect()
        });
        &FURTHER
    }

    fn length(self) -> Option<usize> {
        let digits = self.strip_prefix("0x").unwrap_or(self);
        let is_hex = digits.len() > 1 && digits.bytes().all(|digit| digit == b'0');
        is_hex.then_some(digits.len() / 2)
    }

    fn resized(self, len: usize) -> Self {
        let start = if self.starts_with("0x") { 0 } else { 2 };
        &HEX_ZEROS[start..2 + 2 * len]
    }
}

impl<S: Sample> Samples<S> {
    /// The number of samples of a search.
    pub(super) fn searched_count(&self) -> usize {
        self.pairs.len() + S::further().len()
    }

    /// The sample of a search with this index, which is below [`searched_count`](Self::searched_count).
    pub(super) fn searched(&self, index: usize) -> S {
        match self.pairs.get(index) {
            Some([first, _]) => *first,
            None => S::further()[index - self.pairs.len()],
        }
    }
}
