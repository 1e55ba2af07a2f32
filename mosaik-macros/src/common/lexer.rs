//! Splits source text into trees of tokens.
//!
//! The compiler's own tokens end with one expansion, so no cache can hold them. The compiler would also read the
//! text by the rules of this crate's edition, and report what the user's edition allows.

/// A line and a column in characters, both from 1.
pub(super) type Place = (usize, usize);

/// A word, a literal, one punctuation mark or a group.
pub(super) struct Token {
    /// For a group, the opening delimiter.
    pub(super) text: String,
    pub(super) inner: Vec<Self>,
    pub(super) place: Place,
}

/// Returns `None` if a group, a comment or a literal is not closed.
pub(super) fn tokens(mut text: &str) -> Option<Vec<Token>> {
    let mut current = Vec::<Token>::new();
    let mut outer = Vec::new();
    let mut place = (1, 1);
    while !text.is_empty() {
        let (piece, rest) = text.split_at(length(text)?);
        match piece.as_bytes() {
            [b')' | b']' | b'}'] => {
                let inner = std::mem::replace(&mut current, outer.pop()?);
                current.last_mut()?.inner = inner;
            }
            [b'/', b'/' | b'*', ..] => {}
            _ if piece.starts_with(char::is_whitespace) => {}
            bytes => {
                current.push(Token {
                    text: piece.into(),
                    inner: Vec::new(),
                    place,
                });
                if matches!(bytes, [b'(' | b'[' | b'{']) {
                    outer.push(std::mem::take(&mut current));
                }
            }
        }
        for character in piece.chars() {
            place = match character {
                '\n' => (place.0 + 1, 1),
                _ => (place.0, place.1 + 1),
            };
        }
        text = rest;
    }
    outer.is_empty().then_some(current)
}

/// The text of `tokens`, without white space and comments.
pub(super) fn text(tokens: &[Token]) -> String {
    let mut all = String::new();
    for token in tokens {
        let close = match &*token.text {
            "(" => ")",
            "[" => "]",
            "{" => "}",
            _ => "",
        };
        all.extend([&token.text, &text(&token.inner), close]);
    }
    all
}

/// The length of the first token, comment or white space.
fn length(text: &str) -> Option<usize> {
    let word = text
        .find(|c: char| !c.is_alphanumeric() && c != '_')
        .unwrap_or(text.len());
    let rest = &text[word..];
    if matches!(&text[..word], "r" | "br" | "cr") {
        let (hashes, quoted) = rest.split_at(rest.find(|c| c != '#')?);
        if let Some(content) = quoted.strip_prefix('"') {
            return Some(word + content.find(&format!("\"{hashes}"))? + 2 * (hashes.len() + 1));
        }
        if hashes == "#" {
            return Some(word + 1 + length(quoted)?);
        }
    }
    match text.as_bytes() {
        _ if word > 0 => Some(word),
        [b'/', b'/', ..] => Some(text.find('\n').unwrap_or(text.len())),
        [b'/', b'*', ..] => comment_length(text),
        [b'"', ..] | [b'\'', b'\\', ..] => literal_length(text),
        [b'\'', ..] if text.chars().nth(2) == Some('\'') => literal_length(text),
        _ => text.chars().next().map(char::len_utf8),
    }
}

fn comment_length(text: &str) -> Option<usize> {
    let mut at = 2;
    loop {
        at += match text.as_bytes().get(at..at + 2)? {
            b"*/" => return Some(at + 2),
            b"/*" => comment_length(&text[at..])?,
            _ => 1,
        };
    }
}

fn literal_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 1;
    while *bytes.get(at)? != bytes[0] {
        at += 1 + usize::from(bytes[at] == b'\\');
    }
    Some(at + 1)
}
