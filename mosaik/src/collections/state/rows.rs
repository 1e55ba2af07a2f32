//! The contents and changes of any collection, in one form for a reader that lacks its types.

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire::{self, DecodeError, Encodable, Rules},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// An item of a collection, or a change. A part that the row does not have is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub(crate) verb: Verb,
    /// The encoded key, element of a set, or index.
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) priority: Bytes,
}

/// The meaning of a row. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verb {
    /// The items of the whole collection follow, and replace all earlier items.
    Reset,
    /// The last item after a reset has been sent.
    Listed,
    Set,
    Removed,
    Expired,
    Evicted,
    Cleared,
    /// Later elements of a vector have moved up.
    Inserted,
    /// The value is the other index.
    Swapped,
    /// The elements from the index on were removed.
    Truncated,
}

/// A row, or the reason why it cannot be encoded.
pub(crate) type Written = Result<Row, ErrorText>;
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Written> + Send + 'a>;

impl Row {
    pub(crate) fn bare(verb: Verb) -> Self {
        Self {
            verb,
            key: Bytes::new(),
            value: Bytes::new(),
            priority: Bytes::new(),
        }
    }

    pub(crate) fn new(
        verb: Verb,
        key: &dyn Encodable,
        value: &dyn Encodable,
        rules: &Rules,
    ) -> Written {
        Ok(Self {
            key: encode(key, rules)?,
            value: encode(value, rules)?,
            ..Self::bare(verb)
        })
    }

    pub(crate) fn with_priority(self, priority: &dyn Encodable, rules: &Rules) -> Written {
        let priority = encode(priority, rules)?;
        Ok(Self { priority, ..self })
    }

    /// The encoded size without overhead, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.len() + self.priority.len()
    }
}

/// Decodes a key, and finds its row. Also returns the key in the encoding that rows have.
pub(crate) fn look_up<K: Serialize + DeserializeOwned>(
    key: &[u8],
    rules: &Rules,
    find: impl Fn(&K) -> Option<Written>,
) -> Found {
    match wire::decode::<K>(key) {
        Ok(key) => found(&key, rules, &|| find(&key)),
        Err(error) => invalid_key(error),
    }
}

fn found(key: &dyn Encodable, rules: &Rules, find: &dyn Fn() -> Option<Written>) -> Found {
    Ok((encode(key, rules)?, find().transpose()?))
}

fn invalid_key(error: DecodeError) -> Found {
    Err(error_text!("the key is invalid: {error}"))
}

/// Boxes rows through a closure, whose table of methods is smaller than that of an iterator.
pub(crate) fn boxed<'a>(mut rows: impl Iterator<Item = Written> + Send + 'a) -> Rows<'a> {
    fn from_fn<'a>(next: Box<dyn FnMut() -> Option<Written> + Send + 'a>) -> Rows<'a> {
        Box::new(std::iter::from_fn(next))
    }
    from_fn(Box::new(move || rows.next()))
}

pub(crate) type Found = Result<(Bytes, Option<Row>), ErrorText>;

pub(super) fn encode(value: &dyn Encodable, rules: &Rules) -> Result<Bytes, ErrorText> {
    let mut bytes = Vec::new();
    wire::write_erased(value, rules, &mut bytes).map_err(ErrorText::of)?;
    Ok(bytes.into())
}
