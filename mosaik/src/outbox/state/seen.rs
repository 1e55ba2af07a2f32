//! The answers that repeated commands get.

use std::{
    any::Any,
    borrow::Borrow,
    collections::{BTreeMap, VecDeque, btree_map::Entry},
};

use serde::{Deserialize, Serialize};

use super::binding::{Binding, Bound};
use crate::groups::layer::Setting;

/// The most keys that one command removes from a table.
const MAX_EXPIRED: usize = 64;

/// The first answer for each key of a `#[command(once = …)]`. Declare it with `#[remember("24h")]`.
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
        }
    }

    /// The first answer for a key that has not expired.
    pub(crate) fn recall(&self, key: &K, window: Window) -> Option<&V> {
        let (at, answer) = self.answers.get(key)?;
        window.covers(*at).then_some(answer)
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

    fn expire(&mut self, window: Window);

    /// How many new keys fit. Expired keys take no room, because only further commands remove them.
    fn room(&self, window: Window) -> u64;
}

impl<K: Ord + 'static, V: 'static> Table for Seen<K, V> {
    fn keys(&self) -> usize {
        self.len()
    }

    fn expire(&mut self, window: Window) {
        for _ in 0..MAX_EXPIRED {
            let Some((at, key)) = self.ages.pop_front_if(|(at, _)| !window.covers(*at)) else {
                return;
            };
            if let Entry::Occupied(entry) = self.answers.entry(key)
                && entry.get().0 == at
            {
                entry.remove();
            }
        }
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
