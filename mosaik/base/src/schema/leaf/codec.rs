//! Reads the text of a leaf, and checks that a written text is read back.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    content::Rewrite,
    log::locate,
    tree::Node,
    writer::{Text, to_text},
};
use crate::{
    error_text::ErrorText,
    schema::reader::{Read, Reader, Source},
    wire,
};

/// Reads a value through the deserializer that each declared type has already met in its trace.
///
/// A command may store the error of a `Json::get`, so all versions must give it the same text.
pub(crate) fn read<T: DeserializeOwned>(text: &str) -> Result<T, ErrorText> {
    read_with(text, |source| Reader::read(source))
}

fn read_with<T>(text: &str, read: Read<T>) -> Result<T, ErrorText> {
    // Each `match` saves copies of the functions of `Result` for each type.
    match Node::parse(text) {
        Ok(node) => match read(&mut *node.source()) {
            Ok(value) => Ok(value),
            Err(error) => Err(error.into_text()),
        },
        Err(error) => Err(error),
    }
}

/// Reads a message that consists of one leaf. An error names the rejected field.
pub fn read_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ErrorText> {
    read_message_with(bytes, |source| Reader::read(source))
}

pub fn read_message_with<T>(bytes: &[u8], read: Read<T>) -> Result<T, ErrorText> {
    match text_of(bytes) {
        Ok(text) => match read_with(text, read) {
            Ok(value) => Ok(value),
            Err(error) => Err(locate(text, error, &|source| match read(source) {
                Ok(_) => None,
                Err(error) => Some(error.into_text()),
            })),
        },
        Err(error) => Err(error),
    }
}

/// Whether a `Result` that consists of one leaf is an `Err`.
pub fn is_err(bytes: &[u8]) -> bool {
    wire::decode::<&[u8]>(bytes).is_ok_and(|text| text.starts_with(br#"{"Err""#))
}

pub(super) fn text_of(bytes: &[u8]) -> Result<&str, ErrorText> {
    wire::decode(bytes).map_err(ErrorText::of)
}

/// Reads a value, and writes it again.
pub fn rewrite<T: Serialize + DeserializeOwned>(
    source: &mut dyn Source<'_>,
) -> Result<Text, ErrorText> {
    match Reader::read::<T>(source) {
        Ok(value) => to_text(&value),
        Err(error) => Err(error.into_text()),
    }
}

/// Returns `text` if readers get the value that it was written from.
pub fn verified(text: Text, rewrite: Rewrite) -> Result<String, ErrorText> {
    verified_with(text, &rewrite)
}

pub fn verified_with(
    text: Text,
    rewrite: &dyn Fn(&mut dyn Source<'_>) -> Result<Text, ErrorText>,
) -> Result<String, ErrorText> {
    let again = rewrite(&mut *Node::parse(&text.json)?.source());
    let again = again.map_err(|why| format!("its JSON cannot be read back: {why}"))?;
    if !is_same(&text.json, &again.json)? {
        return Err(
            "its JSON is read back as another value: make `Deserialize` undo what `Serialize` does"
                .into(),
        );
    }
    if text.types != again.types {
        return Err("its JSON is read back as another variant of an `untagged` enum: send the first variant that fits, or add a tag".into());
    }
    Ok(text.json)
}

/// Equal maps and sets may list their entries in different orders.
pub(super) fn is_same(one: &str, other: &str) -> Result<bool, ErrorText> {
    let unordered = |text: &str| Node::parse(text)?.normalized(true);
    Ok(one == other || unordered(one)? == unordered(other)?)
}
