//! Compares decimal numbers by their digits.

use super::tree::Node;

/// JavaScript holds each integer up to this one exactly. A greater number may have been rounded on its way.
pub(in crate::schema) const MAX_EXACT: u64 = (1 << 53) - 1;
/// The most digits that tools print for an `f64`.
const FLOAT_DIGITS: usize = 17;

pub(super) fn rounded(number: &str) -> String {
    let advice = match number.starts_with('"') {
        true => "give fewer digits",
        false => "write it as a string if its type takes one, or give fewer digits",
    };
    format!("the number {number:.60} would be rounded: {advice}")
}

pub(super) fn fits_f64(number: &str) -> bool {
    is_float(number, number)
}

pub(super) fn nearest_f32(number: &str) -> Option<String> {
    Some(format!("{:e}", number.parse::<f32>().ok()?))
}

pub(super) fn nearest_f64(number: &str) -> Option<String> {
    Some(format!("{:e}", number.parse::<f64>().ok()?))
}

/// Whether `number` is a usual way to print the `f64` in `text`.
pub(super) fn is_float(text: &str, number: &str) -> bool {
    let Ok(float) = text.parse::<f64>() else {
        return false;
    };
    let Some(wanted) = normal_form(number) else {
        return false;
    };
    let forms = [
        format!("{float:e}"),
        format!("{float:.*e}", FLOAT_DIGITS - 1),
    ];
    forms
        .iter()
        .any(|form| normal_form(form).as_ref() == Some(&wanted))
}

/// Rewrites a float without a fraction, such as `5.0` or `1e3`, as an integer. Many languages write integers so.
///
/// Above `most`, the sender's float may have been rounded, so such a number is not rewritten.
pub(in crate::schema) fn whole_number(number: &str, most: u64) -> Option<String> {
    if !number.contains(['.', 'e', 'E']) {
        return None;
    }
    let whole = number.parse::<f64>().ok()? as i64;
    let text = whole.to_string();
    let is_exact = whole.unsigned_abs() <= most && normal_form(&text) == normal_form(number);
    is_exact.then_some(text)
}

/// The text of a value without its quotes, in which a number may stand.
pub(super) fn digits<'t>(node: &Node<'t>) -> &'t str {
    node.text.trim_matches('"')
}

/// Gives equal decimal numbers the same text.
pub(super) fn normal_form(text: &str) -> Option<String> {
    let (sign, unsigned) = text.split_at(text.starts_with('-').into());
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let shift = whole.len() as f64 - digits.trim_end_matches('0').len() as f64;
    // A float takes an exponent of any length.
    let exponent = exponent.parse::<f64>().ok()? + shift;
    Some(match digits.trim_matches('0') {
        "" => "0".into(),
        significant => format!("{sign}{significant}e{exponent}"),
    })
}
