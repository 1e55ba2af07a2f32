//! Commands that an operator can paste into a shell.
//!
//! A printed command holds no backtick and no control character. So its end is certain, and no later escaping changes it.

use std::{fmt, ops::Range};

use super::text::needs_escape;

const OPENING: &str = "`mosaik ";

/// The arguments of a `mosaik` command, quoted for a shell. Prints as the whole command, in backticks.
pub struct Suggestion(Vec<String>);

/// Fills each `{}` of the template with a name. Options come first, and take a name as in `--share={}`.
///
/// A word in capitals is for the operator to replace. A test finds each template in the sources, and parses it.
pub fn suggest(template: &'static str, names: &[&str]) -> Suggestion {
    debug_assert_eq!(template.matches("{}").count(), names.len());
    let mut names = names.iter();
    let mut words = Vec::new();
    let mut takes_options = true;
    for word in template.split(' ') {
        if let Some(option) = word.strip_suffix("{}")
            && let Some(name) = names.next()
        {
            // Quotes do not keep a name from being read as an option.
            if takes_options && option.is_empty() && name.starts_with('-') {
                words.push("--".into());
                takes_options = false;
            }
            words.push(format!("{option}{}", quoted(name)));
        } else {
            words.push(word.into());
        }
    }
    Suggestion(words)
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{OPENING}{}`", self.0.join(" "))
    }
}

/// Finds the commands in a finished text. No command may be cut, because its start could name something else.
pub fn commands_in(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(OPENING).filter_map(|(start, _)| {
        let length = text[start + 1..].find('`')?;
        Some(start..start + length + 2)
    })
}

/// Shortens a text to at most `limit` bytes. A command stays whole, or goes.
pub fn shorten(text: &mut String, limit: usize) {
    let end = text.floor_char_boundary(limit);
    let cut = commands_in(text).find(|command| command.contains(&end));
    text.truncate(cut.map_or(end, |command| command.start));
}

fn quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:".contains(c);
    if !name.is_empty() && name.chars().all(is_plain) {
        return name.into();
    }
    let inside = name.chars().map(|c| match c {
        // Unlike other shells, fish reads a backslash within quotes as an escape.
        '\'' | '\\' => format!(r"'\{c}'"),
        // A substitution would drop a line end.
        '\n' => r"'$'\n''".into(),
        // No argument can hold this byte. A shell would drop it, and leave another valid name.
        '\0' => char::REPLACEMENT_CHARACTER.into(),
        _ if c == '`' || needs_escape(c) => {
            let bytes = c.to_string().into_bytes();
            let octal = Vec::from_iter(bytes.iter().map(|byte| format!(r"\{byte:03o}")));
            format!(r#"'"$(printf '{}')"'"#, octal.concat())
        }
        _ => c.into(),
    });
    format!("'{}'", String::from_iter(inside))
}
