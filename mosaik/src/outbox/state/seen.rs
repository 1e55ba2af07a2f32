//! The answers that repeated commands get.

use std::{
    any::Any,
    borrow::Borrow,
    collections::{BTreeMap, VecDeque, btree_map::Entry},
};

use serde::{Deserialize, Serialize};

use super::binding::{Binding, Bound, Unstored};
use crate::groups::layer::Setting;

/// The most keys that one command removes from a table.
const MAX_EXPIRED: usize = 64;

/// The first answer for each key of a `#[command(once = …)]`. Declare it with `#[remember("24h")]`.
///
/// A call that repeats a key with the same arguments gets the first answer. With other arguments, or through another
/// command, it fails with [`GroupError::KeyReused`](crate::groups::GroupError::KeyReused). The group compares a digest, to
/// which an added field or argument adds nothing while it is `None`, zero or empty. To choose what counts, declare `compare`.
///
/// A table can exceed its `limit`, through commands that were already in flight.
///
/// `V` is the command's return type. A command that replaces a table panics, and is undone.
#[doc(alias("idempotency key", "deduplication"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, V: Deserialize<'de>"))]
pub struct Seen<K, V> {
    /// Each answer with the group's time of its command.
    answers: BTreeMap<K, (u64, V)>,
    /// The keys by time. An expired key that was used again may be here twice.
    ages: VecDeque<(u64, K)>,
    #[serde(skip)]
    binding: Binding,
    /// The index in `ages` of the key that was repeated last. A repeated batch continues there.
    #[serde(skip)]
    last_repeated: Unstored<usize>,
}

impl<K: Ord, V> Seen<K, V> {
    /// The first answer for a key. An expired key stays until a later command removes it.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.answers.get(key).map(|(_, answer)| answer)
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.answers.len()
    }

    /// Whether the table has no keys.
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Converts keys and answers, for the `From` of a `previous` type. Different keys must stay different.
    ///
    /// The conversion has to keep the remembered keys, or the switch fails. If you are adding `compare` to
    /// the command, wrap each stored result with [`Compared::for_any_call`].
    pub fn map<L: Ord, W>(
        self,
        key: impl Fn(K) -> L,
        mut answer: impl FnMut(V) -> W,
    ) -> Seen<L, W> {
        let answers = self.answers.into_iter();
        Seen {
            answers: answers
                .map(|(old_key, (at, old))| (key(old_key), (at, answer(old))))
                .collect(),
            ages: self
                .ages
                .into_iter()
                .map(|(at, old_key)| (at, key(old_key)))
                .collect(),
            binding: self.binding,
            last_repeated: self.last_repeated,
        }
    }

    /// The first answer for a key that has not expired.
    pub(crate) fn recall(&self, key: &K, window: Window) -> Option<&V> {
        let (at, answer) = self.answers.get(key)?;
        window.covers(*at).then_some(answer)
    }

    /// The number of keys that were added after this one, by which the annex finds the digest of its request.
    pub(crate) fn newer_than(&mut self, key: &K) -> Option<usize> {
        let (time, _) = self.answers.get(key)?;
        let next = self.last_repeated.0 + 1;
        let first_of_time = self.ages.partition_point(|(other, _)| other < time);
        // After an import from a group with a later clock, the times are out of order.
        let mut candidates = [next]
            .into_iter()
            .chain(first_of_time..self.ages.len())
            .chain(0..first_of_time);
        let at = candidates.find(|at| {
            let age = self.ages.get(*at);
            age.is_some_and(|(other_time, other)| other_time == time && other == key)
        })?;
        self.last_repeated.0 = at;
        Some(self.ages.len() - 1 - at)
    }

    pub(crate) fn insert(&mut self, key: K, answer: V, now: u64)
    where
        K: Clone,
    {
        self.ages.push_back((now, key.clone()));
        self.answers.insert(key, (now, answer));
    }
}

impl<K, V> Default for Seen<K, V> {
    fn default() -> Self {
        Self {
            answers: BTreeMap::new(),
            ages: VecDeque::new(),
            binding: Binding::default(),
            last_repeated: Unstored::default(),
        }
    }
}

/// The first answer for a key, with the call that has caused it. A command with `compare` needs a table `Seen<K, Compared<C, V>>`.
///
/// `C` is the type of the compared expression, and `V` is the command's return type.
///
/// Commands that share a table must therefore compare values of one type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared<C, V> {
    /// The number of the command, and its compared value.
    pub(crate) call: Option<(u64, C)>,
    pub(crate) answer: V,
}

impl<C, V> Compared<C, V> {
    /// An answer that any call with its key gets. Use it with [`Seen::map`] to convert a table that has compared nothing.
    pub fn for_any_call(answer: V) -> Self {
        Self { call: None, answer }
    }

    /// The first answer.
    pub fn answer(&self) -> &V {
        &self.answer
    }

    /// Takes the first answer. Each entry names its command, so a renamed command needs [`for_any_call`](Self::for_any_call).
    pub fn into_answer(self) -> V {
        self.answer
    }

    /// Converts the compared value and the answer, for the `From` of a `previous` type.
    pub fn map<D, W>(
        self,
        compared: impl FnOnce(C) -> D,
        answer: impl FnOnce(V) -> W,
    ) -> Compared<D, W> {
        Compared {
            call: self.call.map(|(command, value)| (command, compared(value))),
            answer: answer(self.answer),
        }
    }
}

/// The limits of a table at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) now: u64,
    pub(crate) millis: u64,
    pub(crate) keys: u64,
}

impl Window {
    pub(crate) fn of(setting: Option<&Setting>, now: u64) -> Option<Self> {
        let &[millis, keys] = setting?.values.first_chunk()?;
        Some(Self { now, millis, keys })
    }

    fn covers(self, at: u64) -> bool {
        self.now.saturating_sub(at) <= self.millis
    }
}

/// A [`Seen`] without its types.
pub(crate) trait Table: Bound + Any {
    fn keys(&self) -> usize;

    /// Removes some expired keys. If there were any, returns the number of requests that the table still has keys of.
    fn expire(&mut self, window: Window) -> Option<usize>;

    /// How many new keys fit. Expired keys take no room, because only further commands remove them.
    fn room(&self, window: Window) -> u64;
}

impl<K: Ord + 'static, V: 'static> Table for Seen<K, V> {
    fn keys(&self) -> usize {
        self.len()
    }

    fn expire(&mut self, window: Window) -> Option<usize> {
        let before = self.ages.len();
        for _ in 0..MAX_EXPIRED {
            let Some((at, key)) = self.ages.pop_front_if(|(at, _)| !window.covers(*at)) else {
                break;
            };
            if let Entry::Occupied(entry) = self.answers.entry(key)
                && entry.get().0 == at
            {
                entry.remove();
            }
        }
        (self.ages.len() < before).then_some(self.ages.len())
    }

    fn room(&self, window: Window) -> u64 {
        let expired = self.ages.partition_point(|(at, _)| !window.covers(*at));
        window
            .keys
            .saturating_sub((self.ages.len() - expired) as u64)
    }
}

impl<K, V> Bound for Seen<K, V> {
    fn binding(&mut self) -> &mut Binding {
        &mut self.binding
    }
}
