//! The key and the size of each kind of change.

use mosaik_base::wire;
use serde::Serialize;

use crate::collections::{
    cell::state::CellChange,
    counter::state::CounterChange,
    lock::state::LockChange,
    map::state::MapChange,
    once::state::OnceChange,
    queue::state::{QueueChange, Queued},
    set::state::SetChange,
    state::{
        Key, Value,
        changes::{AnyKey, Recorded},
        pager::PageError,
        probe_key,
    },
    vec::state::VecChange,
};

impl<K: Key, V: Value> Recorded for MapChange<K, V> {
    fn key(&self) -> Option<&dyn AnyKey> {
        match self {
            Self::Inserted { key, .. }
            | Self::Updated { key, .. }
            | Self::Removed { key, .. }
            | Self::Expired { key, .. } => Some(key),
            Self::Cleared => None,
        }
    }

    fn decode_key(key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
        decode::<K>(key)
    }

    fn size(&self) -> usize {
        match self {
            Self::Updated { key, old, new } => size(key) + size(old) + size(new),
            Self::Inserted { key, value }
            | Self::Removed { key, old: value }
            | Self::Expired { key, old: value } => size(key) + size(value),
            Self::Cleared => 0,
        }
    }
}

impl<T: Key> Recorded for SetChange<T> {
    fn key(&self) -> Option<&dyn AnyKey> {
        Some(element(self)?)
    }

    fn decode_key(key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
        decode::<T>(key)
    }

    fn size(&self) -> usize {
        element(self).map_or(0, size)
    }
}

fn element<T>(change: &SetChange<T>) -> Option<&T> {
    match change {
        SetChange::Inserted(element) | SetChange::Removed(element) => Some(element),
        SetChange::Cleared => None,
    }
}

impl<P: Key, K: Key, V: Value> Recorded for QueueChange<P, K, V> {
    fn key(&self) -> Option<&dyn AnyKey> {
        match self {
            Self::Inserted(item)
            | Self::Updated { new: item, .. }
            | Self::Removed(item)
            | Self::Evicted(item) => Some(&item.key),
            Self::Cleared | Self::Limited(_) => None,
        }
    }

    fn decode_key(key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
        decode::<K>(key)
    }

    fn size(&self) -> usize {
        let of =
            |item: &Queued<P, K, V>| size(&item.key) + size(&item.priority) + size(&item.value);
        match self {
            Self::Updated { old, new } => of(old) + of(new),
            Self::Inserted(item) | Self::Removed(item) | Self::Evicted(item) => of(item),
            Self::Cleared | Self::Limited(_) => 0,
        }
    }
}

impl<T: Value> Recorded for VecChange<T> {
    fn size(&self) -> usize {
        match self {
            Self::Updated { old, new, .. } => size(old) + size(new),
            Self::Inserted { value, .. } | Self::Removed { old: value, .. } => size(value),
            Self::Swapped(..) | Self::Truncated(_) => 0,
        }
    }
}

impl<T: Value> Recorded for CellChange<T> {
    fn size(&self) -> usize {
        match self {
            Self::Set { old, new } => old.as_ref().map_or(0, size) + size(new),
            Self::Cleared { old } => size(old),
        }
    }
}

/// The value stays in the state, so the change keeps nothing else in memory.
impl<T: Value> Recorded for OnceChange<T> {}

impl Recorded for CounterChange {}

impl Recorded for LockChange {}

fn decode<K: Key>(key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
    let key: K = wire::decode(key).map_err(|error| PageError::invalid("the key", &error))?;
    // A key that panics must do so in its watcher's request, and not when a write is published.
    probe_key(&key);
    Ok(Box::new(key))
}

/// Counts the encoded bytes of a value without writing them.
fn size<T: Serialize>(value: &T) -> usize {
    let counted = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default());
    counted.unwrap_or_else(|_| written_size(value))
}

/// The size of a value that plain postcard rejects, such as one with a flattened field.
#[cold]
fn written_size(value: &dyn wire::Encodable) -> usize {
    let mut bytes = Vec::new();
    // A watcher gets the error when the change is encoded for it. Here the bytes so far are estimate enough.
    wire::write_released(value, &mut bytes).ok();
    bytes.len()
}
