//! Copies and parses JSON in one pass. A [`Node`] for each value would take many times the memory of a large text.

use serde_json::{Map, Value};

use super::{
    marked::Marked,
    outline::{Cursor, Outline},
    tree::{self, Content, MAX_DEPTH, Node, skip_separators, take_end, take_string, take_word},
};
use crate::{
    error_text::ErrorText,
    schema::model::{Table, Type},
};

/// Takes the JSON of a scalar, and its type if the outline has one. Returns other JSON for it, or `None` to keep it.
///
/// A [marked](super::marked) number counts as a scalar.
pub(in crate::schema) type Respell<'a> = &'a dyn Fn(&str, Option<&Type>) -> Option<String>;

/// Appends `text` to `out`, without spaces and with the members in their order.
///
/// The text need not fit the outline, because another version of the type may have written it.
pub(in crate::schema) fn copy(
    mut text: &str,
    outline: Option<&Outline>,
    respell: Respell<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorText> {
    tree::check_grammar(text)?;
    let root = outline.and_then(|outline| outline.cursor(Table::ROOT));
    copy_value(&mut text, root, 0, respell, out)
}

fn copy_value(
    rest: &mut &str,
    at: Option<Cursor<'_>>,
    depth: usize,
    respell: Respell<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ErrorText> {
    skip_separators(rest);
    let start = *rest;
    let marked = Marked::parse(start);
    let [opening, closing] = match start.bytes().next() {
        Some(b'[' | b'{') if marked.is_none() && depth == MAX_DEPTH => {
            return Err(tree::too_deep().into());
        }
        Some(b'[') => *b"[]",
        Some(b'{') if marked.is_none() => *b"{}",
        first => {
            match (first, marked) {
                (_, Some(marked)) => *rest = marked.rest,
                (Some(b'"'), _) => drop(take_string(rest)?),
                _ => take_word(rest),
            }
            let scalar = &start[..start.len() - rest.len()];
            let respelled = respell(scalar, at.map(Cursor::ty));
            out.extend_from_slice(respelled.as_deref().unwrap_or(scalar).as_bytes());
            return Ok(());
        }
    };
    *rest = &start[1..];
    out.push(opening);
    let mut index = 0;
    while !take_end(rest) {
        if index > 0 {
            out.push(b',');
        }
        let inner = if opening == b'{' {
            let member = *rest;
            let key = take_string(rest)?;
            out.extend_from_slice(&member.as_bytes()[..member.len() - rest.len()]);
            out.push(b':');
            at.and_then(|at| at.member(&key))
        } else {
            at.and_then(|at| at.item(index))
        };
        copy_value(rest, inner, depth + 1, respell, out)?;
        index += 1;
    }
    out.push(closing);
    Ok(())
}

/// Parses JSON that this program has written, so that its grammar and its depth need no check.
///
/// Unlike serde_json, this rounds no float. A number beyond the range of a `Value` becomes a string.
pub(in crate::schema) fn to_value(mut text: &str) -> Value {
    take_value(&mut text)
}

fn take_value(rest: &mut &str) -> Value {
    let string = |rest: &mut &str| take_string(rest).unwrap_or_default().into_owned();
    skip_separators(rest);
    let start = *rest;
    match start.bytes().next() {
        Some(b'[') => {
            *rest = &start[1..];
            let mut items = Vec::new();
            while !take_end(rest) {
                items.push(take_value(rest));
            }
            items.into()
        }
        Some(b'{') => {
            *rest = &start[1..];
            let mut object = Map::new();
            while !take_end(rest) {
                object.insert(string(rest), take_value(rest));
            }
            object.into()
        }
        Some(b'"') => string(rest).into(),
        _ => {
            take_word(rest);
            let text = &start[..start.len() - rest.len()];
            let content = Content::Word;
            serde_json::to_value(Node { text, content }).unwrap_or_else(|_| text.into())
        }
    }
}
