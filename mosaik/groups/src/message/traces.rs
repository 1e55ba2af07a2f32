//! The trace contexts that travel beside an item. They end at the leader, and never enter the log.

use std::sync::Arc;

use mosaik_base::trace::TraceContext;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The most contexts of one item: one for each call of a full batch.
pub(crate) const MAX_TRACES: usize = 1024;

/// The position of a call in its item, and the context of its caller.
pub(crate) type Traced = (u32, TraceContext);

/// The traced calls of an item. An empty list is one null pointer.
#[derive(Clone, Debug, Default)]
pub struct Traces(Option<Arc<Vec<Traced>>>);

impl Traces {
    pub(crate) const NONE: Self = Self(None);

    /// The context of a call that is its own item.
    #[inline]
    pub(crate) fn current() -> Self {
        TraceContext::current_sampled().map_or(Self::NONE, |context| vec![(0, context)].into())
    }

    /// Combines the contexts of the calls in a batch.
    pub(crate) fn of_batch<'a>(calls: impl Iterator<Item = &'a Self>) -> Self {
        let traced = |(at, call): (u32, &Self)| Some((at, call.calls().first()?.1.clone()));
        (0..)
            .zip(calls)
            .filter_map(traced)
            .collect::<Vec<_>>()
            .into()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn calls(&self) -> &[Traced] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The approximate size, in bytes.
    pub fn size(&self) -> usize {
        self.calls().iter().map(|(_, context)| context.size()).sum()
    }
}

impl From<Vec<Traced>> for Traces {
    fn from(calls: Vec<Traced>) -> Self {
        Self((!calls.is_empty()).then(|| calls.into()))
    }
}

impl Serialize for Traces {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.calls().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Traces {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let calls = Vec::<Traced>::deserialize(deserializer)?;
        match calls.len() {
            ..=MAX_TRACES => Ok(calls.into()),
            _ => Err(D::Error::custom("too many trace contexts")),
        }
    }
}
