//! Recovers the names, kinds and types of a store's collections from its schema.
//!
//! The CLI and the `dynamic` client need this, because they work with stores whose Rust types they were not compiled
//! with.

use std::{fmt, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    schema::Schema,
    wire::{self, DecodeError, EncodeError},
};
use mosaik_net::declare::EncodedMessage;

use super::{
    cell::state::{CellWrite, CellWrote},
    map::state::{MapWrite, MapWrote},
    queue::state::QueueWrote,
    set::state::SetWrote,
    state::{stamp::Mark, ttl::millis},
    vec::state::VecWrote,
};
use crate::groups::GroupSchema;

/// One collection of a store whose types this program lacks.
#[derive(Debug)]
pub(crate) struct Outline {
    /// The name of the field, or empty for a collection that stands alone.
    pub(crate) name: String,
    /// `None` if the store's schema is stated by hand, or the kind is newer than this program.
    pub(crate) kind: Option<Kind>,
    /// The type of the keys, or of the elements of a set.
    pub(crate) key: Option<Schema>,
    pub(crate) value: Option<Schema>,
    pub(crate) priority: Option<Schema>,
}

/// The kind of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A [`Map`](crate::collections::Map).
    Map,
    /// A [`SortedMap`](crate::collections::SortedMap).
    SortedMap,
    /// A [`Set`](crate::collections::Set).
    Set,
    /// A [`Vec`](crate::collections::Vec).
    Vec,
    /// A [`Cell`](crate::collections::Cell).
    Cell,
    /// A [`Once`](crate::collections::Once).
    Once,
    /// A [`PriorityQueue`](crate::collections::PriorityQueue).
    PriorityQueue,
    /// A [`Counter`](crate::collections::Counter).
    Counter,
    /// A [`Lock`](crate::collections::Lock).
    Lock,
}

impl Outline {
    /// Lists the collections in the store's order. A group that is no store has none.
    pub(crate) fn of(store: &GroupSchema) -> Vec<Self> {
        let commands = store.store_commands().iter().enumerate();
        commands
            .map(|(index, command)| Self::new(store, index, command))
            .collect()
    }

    /// Describes the collection at `index`. `command` is the name of its write command, such as `prices.write`.
    fn new(store: &GroupSchema, index: usize, command: &str) -> Self {
        // The store's keys and its state are both nested pairs of the form `(first, rest)`, with one item for each
        // collection. The state has the store's stamps as an extra first item, hence `index + 1`.
        let keys = store.keys().and_then(|keys| keys.list_item(index));
        let snapshot = store
            .state()
            .and_then(|state| state.schema.list_item(index + 1));
        // A collection's `State::Keys` is a marker type that names its kind, or a tuple that begins with that marker.
        let marker = keys.map(|keys| keys.part(&[0]).unwrap_or(keys));
        let kind = match marker {
            Some(marker) if snapshot.is_some() => marker.name().and_then(Kind::marked),
            _ => None,
        };
        let part = |path: &[usize]| snapshot.as_ref()?.part(path);
        // The paths lead into each kind's `State::Snapshot`. A step selects a field of a tuple, or with 0 the item of a
        // `Vec` or an `Option`. For example, a set is `(Stamp, Vec<T>)`, so `[1, 0]` is `T`.
        let (key, value, priority) = match kind {
            Some(Kind::Map | Kind::SortedMap) => (part(&[1, 0, 0]), part(&[1, 0, 2]), None),
            Some(Kind::Set) => (part(&[1, 0]), None, None),
            Some(Kind::Vec) => (None, part(&[1, 0, 1]), None),
            Some(Kind::Cell | Kind::Once) => (None, part(&[0, 1]), None),
            Some(Kind::PriorityQueue) => (part(&[2, 0, 2]), part(&[2, 0, 3]), part(&[2, 0, 0])),
            Some(Kind::Counter | Kind::Lock) | None => (None, None, None),
        };
        Self {
            name: command.strip_suffix(".write").unwrap_or_default().into(),
            kind,
            key,
            value,
            priority,
        }
    }
}

impl Kind {
    /// Decodes the result of removing one item, and returns whether that item existed.
    ///
    /// The old item comes last in each result. So `()` can stand in for its unknown type, and its bytes stay unread.
    pub(crate) fn has_removed(self, result: &[u8]) -> Result<bool, DecodeError> {
        Ok(match self {
            Self::Map | Self::SortedMap => {
                let (wrote, _) = wire::decode_first::<MapWrote<()>>(result)?;
                matches!(wrote, MapWrote::Old(Some(())))
            }
            Self::Set => wire::decode::<SetWrote>(result)? == SetWrote::Did(true),
            Self::Vec => {
                let (wrote, _) = wire::decode_first::<VecWrote<()>>(result)?;
                matches!(wrote, VecWrote::Old(Some(())))
            }
            Self::Cell => {
                let (wrote, _) = wire::decode_first::<CellWrote<()>>(result)?;
                matches!(wrote, CellWrote::Old(Some(())))
            }
            Self::PriorityQueue => {
                let (wrote, _) = wire::decode_first::<QueueWrote<(), (), ()>>(result)?;
                matches!(wrote, QueueWrote::Removed(Some(_)))
            }
            Self::Once | Self::Counter | Self::Lock => false,
        })
    }

    /// Encodes the `CompareExchange` of a cell, or else of a map, from its encoded key and value.
    pub(crate) fn encode_exchange(
        self,
        key: Bytes,
        current: Option<Mark>,
        new: Option<Bytes>,
    ) -> Result<Vec<u8>, EncodeError> {
        let verbatim = |payload| EncodedMessage { key: None, payload };
        let key = verbatim(key);
        let new = new.map(verbatim);
        match self {
            Self::Cell => wire::encode(&CellWrite::CompareExchange { current, new }),
            _ => wire::encode(&MapWrite::CompareExchange { key, current, new }),
        }
    }

    /// Decodes the result of that exchange, which has the actual mark if it has failed. Returns `None` for any
    /// other bytes. As in [`has_removed`](Self::has_removed), the value stays unread.
    pub(crate) fn decode_exchange(self, result: &[u8]) -> Option<Result<(), Option<Mark>>> {
        let exchanged = match self {
            Self::Cell => match wire::decode_first::<CellWrote<()>>(result).ok()? {
                (CellWrote::Exchanged(exchanged), _) => exchanged,
                _ => return None,
            },
            _ => match wire::decode_first::<MapWrote<()>>(result).ok()? {
                (MapWrote::Exchanged(exchanged), _) => exchanged,
                _ => return None,
            },
        };
        Some(match exchanged {
            Ok(_) => Ok(()),
            Err(actual) => Err(actual.map(|(mark, ())| mark)),
        })
    }

    /// The kind whose `State::Keys` begin with a type of this name.
    fn marked(marker: &str) -> Option<Self> {
        Some(match marker {
            "ByHash" => Self::Map,
            "ByOrder" => Self::SortedMap,
            "EachOnce" => Self::Set,
            "InARow" => Self::Vec,
            "SetAgain" => Self::Cell,
            "SetOnce" => Self::Once,
            "ByPriority" => Self::PriorityQueue,
            "Counter" => Self::Counter,
            "Lock" => Self::Lock,
            _ => return None,
        })
    }
}

/// Encodes the `InsertFor` of a map. `entry` is the encoded key, followed by the encoded value.
pub(crate) fn encode_insert_for(entry: Bytes, time: Duration) -> Result<Vec<u8>, EncodeError> {
    let entry = EncodedMessage {
        key: None,
        payload: entry,
    };
    wire::encode(&MapWrite::InsertFor(entry, (), millis(time)))
}

/// Shows the declaration, as in `prices: Map<str, Price>`.
impl fmt::Display for Outline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.name.is_empty() {
            write!(f, "{}: ", self.name)?;
        }
        let Some(kind) = self.kind else {
            return f.write_str("a collection that the schema does not describe");
        };
        let types = [&self.priority, &self.key, &self.value].into_iter();
        let types: Vec<_> = types.flatten().map(Schema::expression).collect();
        match types.is_empty() {
            true => write!(f, "{kind:?}"),
            false => write!(f, "{kind:?}<{}>", types.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_item_is_recognized_even_if_its_value_is_none() {
        for old in [None, Some(None), Some(Some("value"))] {
            let queued = QueueWrote::<u8, (), _>::Removed(old.map(|value| (7, value)));
            for (kind, result) in [
                (Kind::Map, wire::encode(&MapWrote::Old(old))),
                (Kind::Set, wire::encode(&SetWrote::Did(old.is_some()))),
                (Kind::Vec, wire::encode(&VecWrote::Old(old))),
                (Kind::Cell, wire::encode(&CellWrote::Old(old))),
                (Kind::PriorityQueue, wire::encode(&queued)),
            ] {
                let has_removed = kind.has_removed(&result.unwrap());
                assert_eq!(has_removed, Ok(old.is_some()), "{kind:?} {old:?}");
            }
        }
    }
}
