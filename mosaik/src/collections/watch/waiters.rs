//! The watchers that wait for a change, arranged so that a change wakes only those that it concerns.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::{
    collections::{
        any_state::AnyState,
        reading::Selection,
        state::{
            changes::AnyKey,
            pager::{PageError, try_map_bound},
            table::Span,
        },
    },
    groups::Cursor,
};

type SharedKey = Arc<dyn AnyKey>;

/// A [`Selection`] with decoded keys.
#[derive(Clone)]
pub(crate) enum Filter {
    All,
    Key(SharedKey),
    Range(Span<SharedKey>),
}

impl Filter {
    /// Decodes the keys as those of the collection that has this state.
    pub(crate) fn new(state: &dyn AnyState, selection: &Selection) -> Result<Self, PageError> {
        let changes = state.new_changes();
        let key = |key: &Bytes| changes.decode_key(key).map(SharedKey::from);
        Ok(match selection {
            Selection::All => Self::All,
            Selection::Key(bytes) => Self::Key(key(bytes)?),
            Selection::Range((start, end)) => {
                Self::Range((try_map_bound(start, key)?, try_map_bound(end, key)?))
            }
        })
    }

    /// Whether a change of this key concerns the watcher. A change without a key concerns everyone.
    pub(crate) fn matches(&self, key: Option<&dyn AnyKey>) -> bool {
        let Some(key) = key else {
            return true;
        };
        let order = |bound: &SharedKey| AnyKey::compare(&**bound, key);
        let (start, end) = match self {
            Self::All => return true,
            Self::Key(wanted) => return order(wanted).is_eq(),
            Self::Range(span) => span,
        };
        let is_before_start = match start {
            Bound::Included(start) => order(start).is_gt(),
            Bound::Excluded(start) => order(start).is_ge(),
            Bound::Unbounded => false,
        };
        !is_before_start
            && match end {
                Bound::Included(end) => order(end).is_ge(),
                Bound::Excluded(end) => order(end).is_gt(),
                Bound::Unbounded => true,
            }
    }
}

/// Tells a waiter the cursor up to which no change has concerned it.
type Alarm = oneshot::Sender<Cursor>;

/// The held requests for one collection, by their ids. Each belongs to a local watch, or to a request that counts
/// towards the limit of its client's stream.
#[derive(Default)]
pub(crate) struct Waiters {
    by_key: BTreeMap<SharedKey, Vec<(u64, Alarm)>>,
    /// The watchers of a range or of everything. Each of their filters is tried on the changes.
    others: BTreeMap<u64, (Filter, Alarm)>,
    last_id: u64,
}

impl Waiters {
    /// Adds a waiter, and returns its id.
    pub(crate) fn add(&mut self, filter: &Filter) -> (u64, oneshot::Receiver<Cursor>) {
        let (alarm, woken) = oneshot::channel();
        self.last_id += 1;
        let id = self.last_id;
        if let Filter::Key(key) = filter {
            let waiters = self.by_key.entry(key.clone()).or_default();
            waiters.push((id, alarm));
        } else {
            self.others.insert(id, (filter.clone(), alarm));
        }
        (id, woken)
    }

    /// Removes a waiter, unless it has been woken.
    pub(crate) fn remove(&mut self, filter: &Filter, id: u64) {
        let Filter::Key(key) = filter else {
            self.others.remove(&id);
            return;
        };
        if let Some(waiters) = self.by_key.get_mut(key) {
            waiters.retain(|(other, _)| *other != id);
            if waiters.is_empty() {
                self.by_key.remove(key);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.others.is_empty()
    }

    /// Wakes the waiters that one of the changes after `before` concerns.
    pub(crate) fn wake<'a>(
        &mut self,
        keys: impl Iterator<Item = Option<&'a dyn AnyKey>>,
        before: Cursor,
    ) {
        for key in keys {
            if self.is_empty() {
                return;
            }
            let Some(key) = key else {
                return self.wake_all(before);
            };
            for (_, alarm) in self.by_key.remove::<dyn AnyKey>(key).unwrap_or_default() {
                wake(alarm, before);
            }
            let concerned = self
                .others
                .extract_if(.., |_, (filter, _)| filter.matches(Some(key)));
            concerned.for_each(|(_, (_, alarm))| wake(alarm, before));
        }
    }

    pub(crate) fn wake_all(&mut self, before: Cursor) {
        while let Some((_, waiters)) = self.by_key.pop_first() {
            for (_, alarm) in waiters {
                wake(alarm, before);
            }
        }
        while let Some((_, (_, alarm))) = self.others.pop_first() {
            wake(alarm, before);
        }
    }
}

fn wake(alarm: Alarm, before: Cursor) {
    // The send fails only if the request is being cancelled.
    alarm.send(before).ok();
}
