//! Reads and writes sizes, long times and places.

use std::time::{Duration, UNIX_EPOCH};

use crate::{
    cli::units::{self, SIZE_UNITS, TIME_UNITS},
    rt,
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
    let millis = match units::millis(text) {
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

/// Reads a time of RFC 3339 as milliseconds since 1970.
fn parse_time(text: &str) -> Option<u64> {
    fn numbers<const N: usize>(text: &str, separator: char) -> Option<[u64; N]> {
        let numbers: Option<Vec<u64>> = text.split(separator).map(|it| it.parse().ok()).collect();
        numbers?.try_into().ok()
    }
    let (date, time) = text.split_once(['T', ' '])?;
    let (time, zone) = time.split_at(time.find(['Z', '+', '-'])?);
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let shift = if zone == "Z" {
        "0:0"
    } else {
        zone.strip_prefix(['+', '-'])?
    };
    let (
        [year @ 1970..=9999, month @ 1..=12, day @ 1..=31],
        [hour @ 0..24, minute @ 0..60, second @ 0..=60],
        [hours @ 0..24, minutes @ 0..60],
    ) = (
        numbers(date, '-')?,
        numbers(time, ':')?,
        numbers(shift, ':')?,
    )
    else {
        return None;
    };
    let leap_days = |year: u64| year / 4 - year / 100 + year / 400;
    let days_of = |month: u64| match month {
        2 => 28 + leap_days(year) - leap_days(year - 1),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    let days = (day <= days_of(month)).then(|| {
        (year - 1970) * 365 + leap_days(year - 1) - leap_days(1969)
            + (1..month).map(days_of).sum::<u64>()
            + day
            - 1
    })?;
    let (local, shift) = ((days * 24 + hour) * 60 + minute, hours * 60 + minutes);
    let utc = if zone.starts_with('-') {
        local + shift
    } else {
        local.checked_sub(shift)?
    };
    Some((utc * 60 + second) * 1000 + format!("{fraction:0<3.3}").parse::<u64>().ok()?)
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
            ("2023-02-29T00:00:00Z", None),
            ("2024-03-01T00:00:00", None),
        ] {
            assert_eq!(parse_time(text), millis, "{text}");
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
