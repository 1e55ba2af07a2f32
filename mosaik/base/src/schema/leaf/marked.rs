//! Writes a number that JavaScript would round as `{"$number":"9007199254740993"}`, where its type is unknown.
//!
//! A bare string wouldn't do inside a `serde_json::Value` or an `untagged` enum, because it would return as a string when
//! the output is given back as input. If a value holds such an object itself, its key gains one more `$` in the output.

use super::{
    numbers::{MAX_EXACT, nearest_f64, normal_form},
    tree::check_grammar,
};

/// Returns the marked form of a number that JavaScript would round, or escapes an object that looks like that form.
pub(in crate::schema) fn mark(json: &str) -> Option<String> {
    match Marked::parse(json) {
        Some(marked) => Some(object(marked.dollars + 1, marked.number)),
        None => is_rounded(json).then(|| object(1, json)),
    }
}

/// Undoes [`mark`]. It takes any number, so that a sender needn't look at its size.
pub(in crate::schema) fn unmark(json: &str) -> Option<String> {
    let marked = Marked::parse(json)?;
    Some(match marked.dollars {
        1 => marked.number.into(),
        dollars => object(dollars - 1, marked.number),
    })
}

/// An object whose only key is `number` after some dollar signs, and whose value is a number in quotes.
pub(super) struct Marked<'t> {
    dollars: usize,
    number: &'t str,
    /// The text after the object.
    pub(super) rest: &'t str,
}

impl<'t> Marked<'t> {
    /// Parses the start of a valid text.
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        let key = text.strip_prefix('{')?.trim_start().strip_prefix("\"$")?;
        let name = key.trim_start_matches('$');
        let value = name
            .strip_prefix("number\"")?
            .trim_start()
            .strip_prefix(':')?;
        let (number, end) = value.trim_start().strip_prefix('"')?.split_once('"')?;
        let marked = Self {
            dollars: 1 + key.len() - name.len(),
            number,
            rest: end.trim_start().strip_prefix('}')?,
        };
        (normal_form(number).is_some() && check_grammar(number).is_ok()).then_some(marked)
    }
}

fn object(dollars: usize, number: &str) -> String {
    format!(r#"{{"{}number":"{number}"}}"#, "$".repeat(dollars))
}

/// Whether a scalar is an integer beyond JavaScript's safe range, or has more digits than a float keeps.
fn is_rounded(scalar: &str) -> bool {
    let digits = scalar.strip_prefix('-').unwrap_or(scalar);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return false;
    }
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return !digits.parse().is_ok_and(|number: u64| number <= MAX_EXACT);
    }
    nearest_f64(scalar).and_then(|float| normal_form(&float)) != normal_form(scalar)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rounded_numbers_are_marked_and_all_come_back() {
        for kept in [
            "9007199254740991",
            "-7",
            "0.1",
            "12.50",
            "1e300",
            "null",
            r#""9007199254740993""#,
        ] {
            assert_eq!(mark(kept), None, "{kept}");
        }
        let rounded = [
            "9007199254740992",
            "-9007199254740993",
            "0.10000000000000000001",
            "1e999",
        ];
        for json in rounded
            .into_iter()
            .chain([r#"{"$number":"1"}"#, r#"{"$$number":"1"}"#])
        {
            assert_eq!(unmark(&mark(json).unwrap()).as_deref(), Some(json));
        }
    }

    #[test]
    fn other_objects_are_not_unmarked() {
        assert_eq!(unmark(r#"{ "$number" : "1" }"#).as_deref(), Some("1"));
        for json in [
            r#"{"number":"1"}"#,
            r#"{"$number":1}"#,
            r#"{"$number":"01"}"#,
            r#"{"$number":"[]"}"#,
            r#"{"$number":"1","a":2}"#,
        ] {
            assert_eq!(unmark(json), None, "{json}");
        }
    }
}
