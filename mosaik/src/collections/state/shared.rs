//! Reference-counted values with a version stamp.

use std::{fmt, ops::Deref, sync::Arc};

use serde::{Serialize, Serializer};

use super::stamp::Stamp;

/// A value with the version stamp of the write that stored it.
///
/// The state, its snapshots, write results and change feeds all share the value without copying it.
/// Cloning takes constant time. Only the value is encoded, because results carry no stamp.
pub struct Stamped<V>(Arc<Entry<V>>);

struct Entry<V> {
    stamp: Stamp,
    value: V,
}

impl<V> Stamped<V> {
    pub(crate) fn new(stamp: Stamp, value: V) -> Self {
        Self(Arc::new(Entry { stamp, value }))
    }

    pub(crate) fn stamp(&self) -> Stamp {
        self.0.stamp
    }

    pub(crate) fn value(&self) -> &V {
        &self.0.value
    }
}

impl<V> Deref for Stamped<V> {
    type Target = V;

    fn deref(&self) -> &V {
        self.value()
    }
}

impl<V> Clone for Stamped<V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<V: fmt::Debug> fmt::Debug for Stamped<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value().fmt(f)
    }
}

impl<V: Serialize> Serialize for Stamped<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}
