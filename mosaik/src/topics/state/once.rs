//! The idempotency keys of `send_once` and of delayed messages, and the commands that compare their requests.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{
    append::{Append, Appended, Declined},
    delayed::Delay,
    limits::TICK,
    log::{Command, Log},
    position::{Hash, TopicPosition},
    runs::{AppendInRun, Place},
};
use crate::groups::Ctx;

/// This number of the latest keys is kept at any age.
const ALWAYS_KEPT: usize = 100_000;
/// At this number of keys, further keys wait until older keys expire.
const MAX_KEYS: usize = 1_000_000;

/// The digest of the request that has first used each key. A key from before format level 6 has none, and matches any request.
pub(crate) type Requests = BTreeMap<Hash, u64>;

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

    pub(super) fn expire(&mut self, now: u64, remember: u64, requests: &mut Requests) {
        // A key has the time of the tick before it.
        let window = remember.saturating_add(TICK.1);
        while self.has_excess()
            && let Some((_, key)) = self.ages.pop_front_if(|(time, _)| now - *time >= window)
        {
            self.positions.remove(&key);
            requests.remove(&key);
        }
    }
}

/// Appends a batch, and reports each message whose key another request has used. Needs format level 6.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AppendOnce {
    pub(crate) batch: Append,
    /// The digest of the request for each key of the batch, in the order of the records.
    pub(crate) requests: Vec<u64>,
    /// Whether one reused key keeps all messages out.
    pub(crate) is_atomic: bool,
    /// See [`AppendInRun`].
    pub(crate) place: Option<Place>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendedOnce {
    pub(crate) appended: Appended,
    /// The indices of the records whose keys another request has used, in order. The topic has not stored those records.
    pub(crate) reused: Vec<u32>,
}

impl AppendedOnce {
    pub(crate) fn key_use(&self, index: u32) -> KeyUse {
        if self.reused.binary_search(&index).is_ok() {
            KeyUse::Reused
        } else if self.appended.is_repeat(index) {
            KeyUse::Repeated
        } else {
            KeyUse::New
        }
    }
}

impl From<Append> for AppendOnce {
    fn from(batch: Append) -> Self {
        Self {
            batch,
            ..Self::default()
        }
    }
}

impl From<Appended> for AppendedOnce {
    fn from(appended: Appended) -> Self {
        let reused = Vec::new();
        Self { appended, reused }
    }
}

impl Command for AppendOnce {
    const NAME: &'static str = "topic.append_once";
    type Output = Result<AppendedOnce, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        let batch = self.batch;
        if self.requests.len() != batch.once.len() || batch.delivery.is_some() {
            return Err(Declined::Invalid("the batch is malformed".into()));
        }
        let mut fresh = Requests::new();
        let mut reused = Vec::new();
        for ((&index, &key), request) in batch.once.iter().zip(self.requests) {
            let first = match log.once.get(&key) {
                Some(_) => log.annex.requests.get(&key).copied(),
                None => Some(*fresh.entry(key).or_insert(request)),
            };
            if first.is_some_and(|first| first != request) {
                reused.push(index);
            }
        }
        if self.is_atomic && !reused.is_empty() {
            let appended = Appended::default();
            return Ok(AppendedOnce { appended, reused });
        }

        // The batch skips each record with a known key, whatever its request is.
        let appended = match self.place {
            Some(place) => {
                let appended = AppendInRun { place, batch }.apply(log, ctx);
                appended.ok_or_else(|| Declined::Later("the run has ended".into()))?
            }
            None => batch.apply(log, ctx)?,
        };
        log.annex.requests.extend(fresh);
        Ok(AppendedOnce { appended, reused })
    }
}

/// Stores a delayed message whose id stands for an idempotency key. Needs format level 6.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DelayOnce {
    pub(crate) delay: Delay,
    /// The digest of the request.
    pub(crate) request: u64,
}

/// Says whether a topic has already known the idempotency key of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeyUse {
    New,
    Repeated,
    /// Another request has used the key.
    Reused,
}

impl Command for DelayOnce {
    const NAME: &'static str = "topic.delay_once";
    type Output = Result<KeyUse, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        let id = self.delay.message.id;
        if log.knows_delayed(id) {
            return Ok(match log.annex.requests.get(&id.0) {
                Some(first) if *first != self.request => KeyUse::Reused,
                _ => KeyUse::Repeated,
            });
        }
        self.delay.apply(log, ctx)?;
        log.annex.requests.insert(id.0, self.request);
        Ok(KeyUse::New)
    }
}
