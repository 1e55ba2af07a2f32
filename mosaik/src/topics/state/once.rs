//! The idempotency keys of `send_once` and of delayed messages, and the command for a batch with such keys or messages.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mosaik_streams::Key;
use serde::{Deserialize, Serialize};

use super::{
    append::{Append, Appended, Declined, admit_layout, register_layout},
    block::MAX_DATUM,
    delayed::{DelayedId, DueTime, Waiting},
    limits::{Capacity, TICK},
    log::{Command, Log},
    position::{Hash, TopicPosition},
    runs::Place,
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

/// Stores a batch that has idempotency keys or delayed messages. Needs format level 6.
///
/// If the topic declines the batch, it stores none of its messages. Otherwise it rejects single messages: each one whose key
/// another request has used, and each delayed message beyond the limit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AppendOnce {
    pub(crate) batch: Append,
    /// The digest of the request for each key of the batch, in the order of the records.
    pub(crate) requests: Vec<u64>,
    /// Whether one reused key keeps all messages out.
    pub(crate) is_atomic: bool,
    /// See [`AppendInRun`](super::runs::AppendInRun).
    pub(crate) place: Option<Place>,
    /// The delayed messages, in the order of their sends. They have the layout of `batch`.
    pub(crate) delayed: Vec<NewDelayed>,
    /// The producer's limit for all waiting messages. It travels in the command, because all replicas must decide alike.
    pub(crate) max_delayed: Capacity,
}

impl AppendOnce {
    /// Whether a plain [`Append`] has the same effect.
    pub(crate) fn is_plain(&self) -> bool {
        self.requests.is_empty() && self.delayed.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendedOnce {
    pub(crate) appended: Appended,
    /// The indices of the records whose keys another request has used, in order. The topic has not stored those records.
    pub(crate) reused: Vec<u32>,
    /// The result for each delayed message, or `None` if the limit has kept it out.
    pub(crate) delayed: Vec<Option<KeyUse>>,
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
        Self {
            appended,
            ..Self::default()
        }
    }
}

impl Command for AppendOnce {
    const NAME: &'static str = "topic.append_once";
    type Output = Result<AppendedOnce, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        let batch = self.batch;
        let is_too_large = |message: &NewDelayed| message.payload.len() > MAX_DATUM;
        if self.requests.len() != batch.once.len()
            || batch.delivery.is_some()
            || self.delayed.iter().any(is_too_large)
        {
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
            return Ok(AppendedOnce {
                reused,
                ..AppendedOnce::default()
            });
        }

        if self
            .place
            .is_some_and(|place| !log.annex.runs.expects(place))
        {
            return Err(Declined::Later("the run has ended".into()));
        }
        let layout = batch.layout;
        let has_delayed = !self.delayed.is_empty();
        if has_delayed {
            log.begin(ctx);
            if log.declared.is_none() {
                return Err(Declined::undeclared());
            }
            let kept = admit_layout(log, layout, batch.registration.as_ref())?;
            register_layout(log, kept, batch.registration.as_ref());
        }
        let appended = if has_delayed && batch.records.is_empty() && batch.once.is_empty() {
            // Delayed messages need no room in the log, so even a full topic takes them.
            Appended::default()
        } else {
            // The batch skips each record with a known key, whatever its request is.
            batch.apply(log, ctx)?
        };

        // Nothing can decline the batch from here on, so a producer never sends a stored message again.
        log.annex.requests.extend(fresh);
        let store = |message: NewDelayed| message.store(log, ctx, layout, self.max_delayed);
        let delayed = self.delayed.into_iter().map(store).collect();
        if let Some(place) = self.place {
            log.annex.runs.advance(place);
        }
        Ok(AppendedOnce {
            appended,
            reused,
            delayed,
        })
    }
}

/// A delayed message in a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NewDelayed {
    pub(crate) id: DelayedId,
    /// The digest of the request, if the id stands for an idempotency key.
    pub(crate) request: Option<u64>,
    pub(crate) time: DueTime,
    pub(crate) key: Option<Key>,
    pub(crate) payload: Bytes,
}

impl NewDelayed {
    /// Returns `None` if the message does not fit into `limit`.
    fn store(self, log: &mut Log, ctx: &Ctx, layout: u64, limit: Capacity) -> Option<KeyUse> {
        let id = self.id;
        // Even a topic at its limit answers a repetition.
        if log.knows_delayed(id) {
            return Some(match log.annex.requests.get(&id.0) {
                Some(first) if Some(*first) != self.request => KeyUse::Reused,
                _ => KeyUse::Repeated,
            });
        }
        if !limit.admits(log.annex.delayed.size(), self.payload.len()) {
            log.annex.delayed.note_rejection();
            return None;
        }
        if let Some(request) = self.request {
            log.annex.requests.insert(id.0, request);
        }
        let message = Waiting {
            id,
            is_once: self.request.is_some(),
            layout,
            key: self.key,
            payload: self.payload,
        };
        log.annex.delayed.accept(message, self.time, ctx);
        Some(KeyUse::New)
    }
}

/// Says whether a topic has already known the idempotency key of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeyUse {
    New,
    Repeated,
    /// Another request has used the key.
    Reused,
}
