//! Removes the fields from a message that its reader lacks, if no value is lost with them.

use std::collections::BTreeSet;

use super::{
    codec::{is_same, text_of},
    content::Rewrite,
    outline::{Cursor, Outline},
    tree::{Content, Node, quoted},
};
use crate::{
    error_text::{ErrorText, error_text},
    schema::model::Table,
    wire,
};

/// Encodes a message that consists of one leaf again, with only the fields that `reader` has.
///
/// Fails unless the writer's type makes the same value of the shorter text, which shows that each removed field held
/// its default.
pub fn without_unknown(
    bytes: &[u8],
    reader: &Outline,
    writer: Rewrite,
) -> Result<Vec<u8>, ErrorText> {
    let text = text_of(bytes)?;
    let mut removed = BTreeSet::new();
    let known = known_part(
        &Node::parse(text)?,
        reader.cursor(Table::ROOT),
        &mut removed,
    );
    if !removed.is_empty() {
        let again = writer(&mut *Node::parse(&known)?.source());
        if !again.is_ok_and(|again| is_same(&again.json, text) == Ok(true)) {
            let names = Vec::from_iter(removed).join("` or `");
            return Err(error_text!("`{names}` is unknown, and has a value"));
        }
    }
    wire::encode(&known).map_err(ErrorText::of)
}

fn known_part(node: &Node<'_>, at: Option<Cursor<'_>>, removed: &mut BTreeSet<String>) -> String {
    let mut parts = Vec::new();
    match (&node.content, at) {
        (Content::Array(items, _), Some(at)) => {
            for (index, item) in items.iter().enumerate() {
                parts.push(known_part(item, at.item(index), removed));
            }
            format!("[{}]", parts.join(","))
        }
        (Content::Object(entries), Some(at)) => {
            for (key, value) in entries {
                if at.lacks(key) {
                    removed.insert(key.to_string());
                } else {
                    let value = known_part(value, at.member(key), removed);
                    parts.push(format!("{}:{value}", quoted(key)));
                }
            }
            format!("{{{}}}", parts.join(","))
        }
        _ => node.text.into(),
    }
}
