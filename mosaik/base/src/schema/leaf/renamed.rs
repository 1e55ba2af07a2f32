//! Finds a renamed field in a message whose writer has left no [outline](super::outline).
//!
//! Two outlines show a rename before any message is read. A topic's layouts from before version 0.2.0 have none, so
//! each of their messages is the only evidence of what its writer's type was.

use super::{
    codec::text_of,
    outline::{Cursor, Outline},
    tree::{Content, Node},
};
use crate::{
    error_text::{ErrorText, error_text},
    schema::model::Table,
};

/// Fails if an object in the message has a value that `reader` ignores, and lacks one of the reader's fields. The
/// reader would take that field's default, although the ignored value may be meant for it.
pub fn check_renames_in(bytes: &[u8], reader: &Outline) -> Result<(), ErrorText> {
    check(&Node::parse(text_of(bytes)?)?, reader.cursor(Table::ROOT))
}

fn check(node: &Node<'_>, at: Option<Cursor<'_>>) -> Result<(), ErrorText> {
    let Some(at) = at else {
        return Ok(());
    };
    match &node.content {
        Content::Array(items, _) => {
            let mut items = items.iter().enumerate();
            items.try_for_each(|(index, item)| check(item, at.item(index)))
        }
        Content::Object(entries) => {
            // Even a `null` counts, because the default of the reader's field may be a `Some`.
            if let Some((old, _)) = entries.iter().find(|(key, _)| at.lacks(key))
                && let Some(new) = at.field_besides(entries.iter().map(|(key, _)| &**key))
            {
                let owner = at.ty().name().unwrap_or("value");
                return Err(error_text!(
                    "`{owner}.{old}` is written, but `{owner}.{new}` is read in its place; if that is a rename, give the \
                     field its earlier name in `#[serde(alias = \"…\")]`, and otherwise keep `{old}` as an optional field \
                     until the messages from before mosaik 0.2.0 have expired"
                ));
            }
            let mut entries = entries.iter();
            entries.try_for_each(|(key, value)| check(value, at.member(key)))
        }
        Content::Word | Content::String(_) => Ok(()),
    }
}
