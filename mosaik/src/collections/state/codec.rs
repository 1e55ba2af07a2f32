//! Snapshot encoding and validation for collection states.
//!
//! Encoding and decoding work item by item, so neither holds a second copy of a collection in
//! memory. A decoded length is not trusted until its items have arrived.

use std::{fmt, marker::PhantomData};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser::SerializeSeq as _};

use super::stamp::Stamp;

/// Returns the encoded size of the largest item, in bytes. An item that cannot be encoded counts as
/// too large.
pub(crate) fn largest<T: Serialize>(items: &[T]) -> usize {
    let mut largest = 0;
    let mut encoded = Vec::new();
    for item in items {
        encoded.clear();
        if wire::write_released(item, &mut encoded).is_err() {
            return usize::MAX;
        }
        largest = largest.max(encoded.len());
    }
    largest
}

/// Encodes as the sequence of the items that the function's iterators yield.
pub(crate) struct Each<F>(pub(crate) F);

impl<F, I> Serialize for Each<F>
where
    F: Fn() -> I,
    I: ExactSizeIterator,
    I::Item: Serialize,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let items = (self.0)();
        let mut sequence = serializer.serialize_seq(Some(items.len()))?;
        for item in items {
            sequence.serialize_element(&item)?;
        }
        sequence.end()
    }
}

/// A value that is built item by item while a sequence is decoded.
pub(crate) trait Gather: Default {
    type Item;

    /// Takes the next item.
    ///
    /// # Errors
    /// Fails if the item is inconsistent with the earlier items.
    fn gather(&mut self, item: Self::Item) -> Result<(), InvalidSnapshot>;
}

/// Decodes a sequence of `G`'s items.
pub(crate) struct Gathered<G>(pub(crate) G);

impl<'de, G: Gather> Deserialize<'de> for Gathered<G>
where
    G::Item: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Items<G>(PhantomData<G>);
        impl<'de, G: Gather> de::Visitor<'de> for Items<G>
        where
            G::Item: Deserialize<'de>,
        {
            type Value = Gathered<G>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the items of a collection")
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Gathered<G>, A::Error> {
                let mut gathered = G::default();
                while let Some(item) = seq.next_element()? {
                    gathered.gather(item).map_err(de::Error::custom)?;
                }
                Ok(Gathered(gathered))
            }
        }
        deserializer.deserialize_seq(Items(PhantomData))
    }
}

/// Checks that keys ascend.
pub(crate) struct Ascending<K> {
    last: Option<K>,
}

impl<K: Ord + Clone> Ascending<K> {
    /// Fails unless `key` is greater than the previous key.
    pub(crate) fn check(&mut self, key: &K) -> Result<(), InvalidSnapshot> {
        if self.last.as_ref().is_some_and(|last| last >= key) {
            return Err(InvalidSnapshot::Disordered);
        }
        self.last = Some(key.clone());
        Ok(())
    }
}

impl<K> Default for Ascending<K> {
    fn default() -> Self {
        Self { last: None }
    }
}

/// Validates decoded stamps and tracks the greatest.
#[derive(Default)]
pub(crate) struct Newest(Stamp);

impl Newest {
    /// Fails if `stamp` is a sentinel that is never issued.
    pub(crate) fn check(&mut self, stamp: Stamp) -> Result<(), InvalidSnapshot> {
        if stamp == Stamp::NEVER || stamp == Stamp::MAX {
            return Err(InvalidSnapshot::Stamps);
        }
        self.0 = self.0.max(stamp);
        Ok(())
    }

    /// Checks that the last change of a collection is no older than its newest value.
    pub(crate) fn check_changed(&self, changed: Stamp) -> Result<(), InvalidSnapshot> {
        if changed < self.0 || changed == Stamp::MAX {
            return Err(InvalidSnapshot::Stamps);
        }
        Ok(())
    }
}

/// Checks that all stamps are distinct.
pub(crate) fn check_differ(mut stamps: Vec<Stamp>) -> Result<(), InvalidSnapshot> {
    stamps.sort_unstable();
    if stamps.is_sorted_by(|one, next| one < next) {
        Ok(())
    } else {
        Err(InvalidSnapshot::Stamps)
    }
}

/// The error of a read-back whose keys are out of order or repeated.
pub(crate) fn changed_key(why: InvalidSnapshot) -> ErrorText {
    error_text!("a key changes when it is encoded and decoded, so {why}")
}

/// The reason why a decoded state is invalid. The snapshot is corrupt and must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum InvalidSnapshot {
    /// Items are out of order or duplicated.
    #[error("the items are not in ascending order")]
    Disordered,
    #[error("a key occurs twice")]
    Repeated,
    /// Stamps are duplicated or newer than the last change.
    #[error("the stamps contradict each other")]
    Stamps,
    /// A deadline refers to an absent key, is duplicated or is out of order.
    #[error("the deadlines contradict the entries")]
    Deadlines,
    #[error("the holder's token is not the last token issued")]
    Token,
    #[error("there are more items than the limit allows")]
    OverLimit,
}
