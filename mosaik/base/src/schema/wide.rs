//! Converts between text and integers of any width, which are bytes in big-endian order and two's complement.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wide {
    pub(super) bits: NonZeroU16,
    pub(super) sign: Sign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Sign {
    Unsigned,
    Signed,
    /// A newtype hides the integer's type. A value with the top bit then has no decimal form.
    Unknown,
}

impl Wide {
    /// Parses decimal digits, or hexadecimal digits after `0x`.
    pub(super) fn parse(self, text: &str) -> Option<Vec<u8>> {
        let magnitude = text.strip_prefix('-').unwrap_or(text);
        let (radix, digits) = match magnitude.strip_prefix("0x") {
            Some(digits) => (16, digits),
            // Such digits may be hexadecimal without their prefix.
            None if magnitude.len() > 1 && magnitude.starts_with('0') => return None,
            None => (10, magnitude),
        };
        let mut bytes = vec![0; self.byte_count()];
        for digit in digits.chars() {
            let mut carry = digit.to_digit(radix)?;
            for byte in bytes.iter_mut().rev() {
                carry += u32::from(*byte) * radix;
                *byte = carry as u8;
                carry >>= 8;
            }
            if carry > 0 || bytes[0] > self.first_byte_mask() {
                return None;
            }
        }
        let is_negative = text.starts_with('-') && !is_zero(&bytes);
        if is_negative {
            self.negate(&mut bytes);
        }
        let fits = match self.sign {
            Sign::Unsigned => !is_negative,
            Sign::Signed => is_negative == self.has_top_bit(&bytes),
            Sign::Unknown => !is_negative && (radix == 16 || !self.has_top_bit(&bytes)),
        };
        (fits && !digits.is_empty()).then_some(bytes)
    }

    /// Returns the decimal form, if there is one.
    pub(super) fn show(self, mut bytes: Vec<u8>) -> Option<String> {
        if bytes.len() != self.byte_count() || bytes[0] > self.first_byte_mask() {
            return None;
        }
        let mut text = String::new();
        match self.sign {
            Sign::Unknown if self.has_top_bit(&bytes) => return None,
            Sign::Signed if self.has_top_bit(&bytes) => {
                self.negate(&mut bytes);
                text.push('-');
            }
            _ => {}
        }
        let mut digits = Vec::new();
        while digits.is_empty() || !is_zero(&bytes) {
            let mut rest = 0;
            for byte in &mut bytes {
                rest = rest * 256 + u32::from(*byte);
                *byte = (rest / 10) as u8;
                rest %= 10;
            }
            digits.push(char::from_digit(rest, 10)?);
        }
        text.extend(digits.iter().rev());
        Some(text)
    }

    /// Describes the accepted text, for an error.
    pub(super) fn wanted(self) -> String {
        let bits = self.bits.get();
        let range = match self.sign {
            Sign::Unsigned => format!("an unsigned integer of {bits} bits"),
            Sign::Signed => format!("a signed integer of {bits} bits"),
            Sign::Unknown => format!("an integer from 0 to 2^{} - 1", bits - 1),
        };
        format!("{range} without leading zeros, or \"0x…\"")
    }

    fn byte_count(self) -> usize {
        self.bits.get().div_ceil(8).into()
    }

    fn first_byte_mask(self) -> u8 {
        u8::MAX >> (7 - (self.bits.get() - 1) % 8)
    }

    fn has_top_bit(self, bytes: &[u8]) -> bool {
        bytes[0] > self.first_byte_mask() / 2
    }

    fn negate(self, bytes: &mut [u8]) {
        let mut carries = true;
        for byte in bytes.iter_mut().rev() {
            (*byte, carries) = (!*byte).overflowing_add(carries.into());
        }
        bytes[0] &= self.first_byte_mask();
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(bits: u16, sign: Sign) -> Wide {
        let bits = bits.try_into().unwrap();
        Wide { bits, sign }
    }

    #[test]
    fn each_sign_takes_exactly_its_range() {
        let ranges = [
            (Sign::Unsigned, 0..1024),
            (Sign::Signed, -512..512),
            (Sign::Unknown, 0..512),
        ];
        for (sign, range) in ranges {
            let wide = wide(10, sign);
            for number in -2100..2100_i16 {
                let text = number.to_string();
                let bytes = (number & 1023).to_be_bytes().to_vec();
                let fits = range.contains(&number);
                assert_eq!(wide.parse(&text), fits.then(|| bytes.clone()), "{text}");
                assert_eq!(wide.show(bytes) == Some(text), fits, "{number}");
            }
        }
    }

    #[test]
    fn doubtful_text_is_refused() {
        for text in ["", "-", "0x", "010", "ff", "1e3", "1.0", "+1", "0x10000"] {
            assert_eq!(wide(16, Sign::Unsigned).parse(text), None, "{text}");
        }
        assert_eq!(wide(8, Sign::Signed).parse("0xff"), None);
        assert_eq!(wide(8, Sign::Unknown).parse("0xfF"), Some(vec![255]));
    }
}
