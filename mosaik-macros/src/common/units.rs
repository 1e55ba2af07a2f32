//! Parses durations and sizes, so that a value is written alike in an attribute and on the command line.
//!
//! A crate of procedural macros can export nothing but macros. The CLI therefore compiles this
//! file too, through the symbolic link `mosaik/src/cli/units.rs`, and its tests run with those of
//! the library. Each caller adds its own limits and error messages.

use std::time::Duration;

/// The units of time in milliseconds, largest first. `min` is another spelling of `m`.
pub(crate) const TIME_UNITS: [(&str, u64); 6] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("min", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// The units of size in bytes, largest first.
pub(crate) const SIZE_UNITS: [(&str, u64); 5] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("B", 1),
];

/// Parses a number with a unit of time, such as `250ms`, `1.5s` or `7d`.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let (number, unit_millis) = split_unit(text, &TIME_UNITS)?;

    // Whole numbers stay exact, whereas a float would round the large ones.
    if let Ok(count) = number.parse::<u64>()
        && let Some(millis) = count.checked_mul(unit_millis)
    {
        return Some(Duration::from_millis(millis));
    }

    let count: f64 = number.parse().ok()?;
    let unit_seconds = Duration::from_millis(unit_millis).as_secs_f64();
    Duration::try_from_secs_f64(count * unit_seconds).ok()
}

/// Like [`duration`], but rounds to the nearest millisecond.
pub(crate) fn millis(text: &str) -> Option<u64> {
    let duration = duration(text)?;
    let millis = (duration.as_micros() + 500) / 1000;
    if millis == 0 && !duration.is_zero() {
        // Zero has a meaning of its own for most settings, so rounding must not produce it.
        return None;
    }
    millis.try_into().ok()
}

/// Parses a whole number with a unit of size, such as `512MiB` or `50 GiB`.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    let (number, unit_bytes) = split_unit(text, &SIZE_UNITS)?;
    let count: u64 = number.trim_end().parse().ok()?;
    count.checked_mul(unit_bytes)
}

/// Returns the text before the unit, and the value of that unit.
fn split_unit<'a>(text: &'a str, units: &[(&str, u64)]) -> Option<(&'a str, u64)> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[number.len()..];
    let (_, scale) = units.iter().find(|(name, _)| *name == unit)?;
    Some((number, *scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_take_all_units_and_fractions() {
        for (text, expected) in [
            ("0s", 0),
            ("250ms", 250),
            ("+2s", 2000),
            ("1.5s", 1500),
            (".5s", 500),
            ("1e3ms", 1000),
            ("2m", 120_000),
            ("2min", 120_000),
            ("0.25h", 900_000),
            ("1d", 86_400_000),
            ("1.5d", 129_600_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(
                duration(text),
                Some(Duration::from_millis(expected)),
                "{text}"
            );
            assert_eq!(millis(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn malformed_durations_are_rejected() {
        for text in [
            "", "7", "s", "-1s", "1 s", "1S", "1w", "1m30s", "NaNs", "infs", "1e30s", "1µs",
        ] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn millis_round_but_neither_vanish_nor_overflow() {
        for (text, expected) in [
            ("1.4ms", Some(1)),
            ("1.6ms", Some(2)),
            ("365.1d", Some(31_544_640_000)),
            ("0.1ms", None),
            ("1000000000000d", None),
        ] {
            assert!(duration(text).is_some(), "{text}");
            assert_eq!(millis(text), expected, "{text}");
        }
    }

    #[test]
    fn sizes_need_a_whole_number_and_a_binary_unit() {
        for (text, expected) in [
            ("0B", Some(0)),
            ("65536B", Some(65_536)),
            ("64KiB", Some(65_536)),
            ("+1MiB", Some(1 << 20)),
            ("50 GiB", Some(50 << 30)),
            ("1TiB", Some(1 << 40)),
            ("50", None),
            ("50GB", None),
            ("1.5GiB", None),
            ("GiB", None),
            ("16777216TiB", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
