//! The keys of `send_once`.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{
    limits::TICK,
    position::{Hash, TopicPosition},
};

/// This number of the latest keys is kept at any age.
const ALWAYS_KEPT: usize = 100_000;
/// At this number of keys, further keys wait until older keys expire.
const MAX_KEYS: usize = 1_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OnceKeys {
    positions: BTreeMap<Hash, TopicPosition>,
    /// Each key with its time on the age clock, the oldest first.
    ages: VecDeque<(u64, Hash)>,
}

impl OnceKeys {
    pub(super) fn get(&self, key: &Hash) -> Option<TopicPosition> {
        self.positions.get(key).copied()
    }

    pub(super) fn insert(&mut self, key: Hash, position: TopicPosition, now: u64) {
        self.positions.insert(key, position);
        self.ages.push_back((now, key));
    }

    pub(super) fn is_full(&self) -> bool {
        self.ages.len() >= MAX_KEYS
    }

    pub(super) fn has_excess(&self) -> bool {
        self.ages.len() > ALWAYS_KEPT
    }

    pub(super) fn expire(&mut self, now: u64, remember: u64) {
        // A key has the time of the tick before it.
        let window = remember.saturating_add(TICK.1);
        while self.has_excess()
            && let Some((_, key)) = self.ages.pop_front_if(|(time, _)| now - *time >= window)
        {
            self.positions.remove(&key);
        }
    }
}
