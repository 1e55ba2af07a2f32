//! Reads and writes sizes, long times and places.

use std::time::{Duration, UNIX_EPOCH};

use mosaik_base::rt;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    cli::units::{self, SIZE_UNITS, TIME_UNITS},
    topics::operator::Place,
};

const FOREVER: &str = "forever";

pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    units::bytes(text).ok_or("give a size as `512MiB` or `50GiB`")
}

/// Returns milliseconds. The unit is required, because `7` in place of `7d` would erase a topic.
pub(super) fn parse_span(text: &str) -> Result<u64, &'static str> {
    if text == FOREVER {
        return Ok(u64::MAX);
    }
    units::millis(text).ok_or("give a time as `90s`, `30m`, `12h`, `7d` or `forever`")
}

pub(super) fn parse_since(text: &str) -> Result<Place, &'static str> {
    /// About 31 years. Such an age in `s` or `ms` is a Unix time with a unit, and would go back to 1970.
    const UNIX_TIME: u64 = 1_000_000_000_000;
    let millis = match units::millis(text) {
        Some(UNIX_TIME..) if text.ends_with('s') => None,
        Some(age) => Some(rt::unix_millis().saturating_sub(age)),
        None => parse_time(text),
    };
    let millis = millis.ok_or("give an age such as `30m` or `2d`, or a time with its zone, such as `2026-03-01T08:00:00Z`")?;
    Ok(Place::Since(UNIX_EPOCH + Duration::from_millis(millis)))
}

pub(super) fn parse_after(text: &str) -> Result<Place, &'static str> {
    let place = text
        .parse()
        .map(Place::AfterOffset)
        .or_else(|_| text.parse().map(Place::After));
    place.or(Err(
        "give a position as `--positions` prints it, or an offset",
    ))
}

pub(super) fn size(bytes: u64) -> String {
    let (unit, scale) = SIZE_UNITS
        .into_iter()
        .find(|(_, scale)| bytes >= *scale)
        .unwrap_or(("B", 1));
    match bytes % scale {
        0 => format!("{}{unit}", bytes / scale),
        rest => format!("{}.{}{unit}", bytes / scale, rest * 10 / scale),
    }
}

pub(super) fn span(millis: u64) -> String {
    if millis == u64::MAX {
        return FOREVER.into();
    }
    let (unit, scale) = TIME_UNITS
        .into_iter()
        .find(|(_, scale)| millis.is_multiple_of(*scale))
        .unwrap_or(("ms", 1));
    format!("{}{unit}", millis / scale)
}

/// Parses a time of RFC 3339, such as `2026-03-01T08:00:00.5+01:00`, into milliseconds since 1970.
fn parse_time(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let seconds = u64::try_from(time.unix_timestamp()).ok()?;
    Some(seconds * 1000 + u64::from(time.millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_need_a_real_date_and_a_zone() {
        for (text, millis) in [
            ("1970-01-01T00:00:00.5Z", Some(500)),
            ("2024-03-01T00:00:00Z", Some(1_709_251_200_000)),
            ("2024-02-29 22:30:00-01:30", Some(1_709_251_200_000)),
            ("2024-03-01T02:00:00.123456+02:00", Some(1_709_251_200_123)),
            ("2024-03-01t00:00:00z", Some(1_709_251_200_000)),
            // A leap second counts as the last moment before it.
            ("2024-02-29T23:59:60Z", Some(1_709_251_199_999)),
            ("9999-12-31T23:59:59-01:00", Some(253_402_304_399_000)),
            ("1970-01-01T00:00:00+01:00", None),
            ("1969-12-31T23:59:59.9999Z", None),
            ("2024-3-1T1:0:0+1:0", None),
            ("2024-03-01T24:00:00Z", None),
            ("2024-03-01T00:00:00+24:00", None),
            ("2023-02-29T00:00:00Z", None),
            ("2024-03-01T00:00:00", None),
        ] {
            assert_eq!(parse_time(text), millis, "{text}");
        }
    }

    #[test]
    fn unix_time_is_no_age() {
        for text in ["1798761600", "1798761600s", "1798761600000ms"] {
            assert!(parse_since(text).is_err(), "{text}");
        }
    }

    #[test]
    fn limits_need_a_unit_and_print_as_given() {
        for text in ["250ms", "90s", "5m", "7d", FOREVER] {
            assert_eq!(parse_span(text).map(span).as_deref(), Ok(text));
        }
        assert_eq!(parse_size("50GiB").map(size).as_deref(), Ok("50GiB"));
        assert_eq!((parse_span("7").ok(), parse_size("50").ok()), (None, None));
    }
}
