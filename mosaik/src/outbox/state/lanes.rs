//! An outbox with a queue for each key of its receiver.
//!
//! Each *lane* is an ordinary [`Outbox`], and a link of its own. The lane of the key `7` in the outbox `orders` has the name `orders/7`.

use std::{collections::BTreeMap, marker::PhantomData};

use serde::{Deserialize, Serialize};

use super::{
    ledger::Head,
    queue::{Outbox, Queue},
};
use crate::{groups::Ctx, key::key_text};

/// Messages for the keys of a [keyed group](crate::keyed). Declare it directly in the state, with `#[outbox(to = …)]`.
///
/// Each key applies its messages exactly once and in order. A key that is down or unknown delays only its own messages.
///
/// ```
/// use mosaik::{Ctx, outbox::{Inbox, KeyedOutbox}};
///
/// #[mosaik::group(name = "cell", per = u32)]
/// #[derive(Default)]
/// struct Cell {
///     #[inbox]
///     inbox: Inbox,
///     #[outbox(to = Self::visit)]
///     visits: KeyedOutbox<u32, Vec<u32>>,
/// }
///
/// #[mosaik::group]
/// impl Cell {
///     #[command(inbox)]
///     fn visit(&mut self, ctx: &Ctx, mut route: Vec<u32>) {
///         if let Some(next) = route.pop() {
///             self.visits.send_to(ctx, next, route);
///         }
///     }
/// }
/// # fn main() {}
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedOutbox<K, T> {
    /// Has no messages. Its head has the name, the number of all sent messages, and the holds with which a new lane begins.
    pub(crate) trunk: Outbox<T>,
    /// The lanes with messages, by the text of their keys. The work for each command visits only these lanes.
    busy: BTreeMap<String, Outbox<T>>,
    idle: BTreeMap<String, Outbox<T>>,
    #[serde(skip)]
    key: PhantomData<fn(K)>,
}

impl<K: Serialize, T: Serialize + 'static> KeyedOutbox<K, T> {
    /// Queues a message for a key, as [`Outbox::send`] does. If the key does not exist, the message waits for its creation.
    /// If the outbox declares `otherwise`, that method gets the message instead.
    ///
    /// # Panics
    /// Panics if this outbox is not a declared field of the state, or if no group can have this key, such as an empty text.
    pub fn send_to(&mut self, ctx: &Ctx, key: K, message: T) -> bool {
        let Some(field) = self.trunk.admit(ctx, &message) else {
            return false;
        };
        let key = key_text(&key).unwrap_or_else(|why| panic!("`{field}` cannot send: {why}"));
        debug_assert!(self.trunk.is_empty(), "a message is in no key's lane");
        let name = lane_name(field, &key);
        let head = &mut self.trunk.ledger_mut().head;
        head.last.number += 1;
        let lane = self.busy.entry(key).or_insert_with_key(|key| {
            self.idle.remove(key).unwrap_or_else(|| {
                let mut lane = Outbox::default();
                lane.ledger_mut().head = head.of_new_lane();
                lane
            })
        });
        lane.push(ctx, &name, message);
        true
    }

    /// Whether [`send_to`](Self::send_to) would take this message. See [`Outbox::can_send`].
    pub fn can_send(&self, ctx: &Ctx, message: &T) -> bool {
        self.trunk.can_send(ctx, message)
    }

    /// The backlog of one key, by which a command can refuse new work for that key.
    pub fn len_of(&self, key: &K) -> usize {
        let lane = key_text(key).ok().and_then(|key| self.busy.get(&key));
        lane.map_or(0, Outbox::len)
    }
}

impl<K, T> KeyedOutbox<K, T> {
    /// Whether the group has this outbox. See [`Outbox::is_open`].
    pub fn is_open(&self, ctx: &Ctx) -> bool {
        self.trunk.is_open(ctx)
    }

    /// The backlog of all keys. A delivered message still counts for a moment.
    pub fn len(&self) -> usize {
        self.busy.values().map(Outbox::len).sum()
    }

    /// Whether all messages have arrived.
    pub fn is_empty(&self) -> bool {
        self.busy.is_empty()
    }

    /// The messages of the backlog, key by key.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.busy.values().flat_map(Outbox::iter)
    }

    /// Converts the messages, for the `From` of a `previous` type. The lanes stay the same.
    pub fn map<U>(self, mut convert: impl FnMut(T) -> U) -> KeyedOutbox<K, U> {
        let [busy, idle] = [self.busy, self.idle].map(|lanes| {
            let lanes = lanes.into_iter();
            lanes
                .map(|(key, lane)| (key, lane.map(&mut convert)))
                .collect()
        });
        KeyedOutbox {
            trunk: self.trunk.map(convert),
            busy,
            idle,
            key: PhantomData,
        }
    }
}

impl<K, T: Serialize + 'static> KeyedOutbox<K, T> {
    /// Removes the message at an index of a lane.
    pub(crate) fn take(&mut self, key: &str, at: usize) -> Option<T> {
        let message = self.busy.get_mut(key)?.take(at);
        self.retire_if_empty(key);
        message
    }

    fn retire_if_empty(&mut self, key: &str) {
        // A lane that has delivered nothing has no position to keep, so a mistaken key leaves no trace.
        if self.busy.get(key).is_some_and(Outbox::is_empty)
            && let Some((key, mut lane)) = self.busy.remove_entry(key)
            && lane.ledger().head.dropped.number > 0
        {
            debug_assert!(!self.idle.contains_key(&key), "the key {key} has two lanes");
            lane.shrink();
            self.idle.insert(key, lane);
        }
    }
}

impl<K, T> Default for KeyedOutbox<K, T> {
    fn default() -> Self {
        Self {
            trunk: Outbox::default(),
            busy: BTreeMap::new(),
            idle: BTreeMap::new(),
            key: PhantomData,
        }
    }
}

pub(crate) fn lane_name(outbox: &str, key: &str) -> String {
    format!("{outbox}/{key}")
}

/// Returns the name of the outbox, and the key if this is the name of a lane. No outbox has a slash in its name.
pub(crate) fn split_lane(name: &str) -> (&str, Option<&str>) {
    name.split_once('/')
        .map_or((name, None), |(outbox, key)| (outbox, Some(key)))
}

type Listed<'a> = Box<dyn Iterator<Item = (&'a str, &'a dyn Queue)> + 'a>;
type Edit<'a> = Box<dyn FnOnce(&mut dyn Queue) -> bool + 'a>;

/// The lanes of a [`KeyedOutbox`] without its types.
pub(crate) trait Lanes {
    fn get(&self, key: &str) -> Option<&dyn Queue>;

    /// The lanes with messages.
    fn busy(&self) -> Listed<'_>;

    fn all(&self) -> Listed<'_>;

    /// Returns the result of `change`, or `false` if there is no such lane.
    fn change(&mut self, key: &str, change: Edit<'_>) -> bool;

    fn each_head(&mut self, change: &mut dyn FnMut(&mut Head));
}

impl<K, T: Serialize + 'static> Lanes for KeyedOutbox<K, T> {
    fn get(&self, key: &str) -> Option<&dyn Queue> {
        Some(self.busy.get(key).or_else(|| self.idle.get(key))?)
    }

    fn busy(&self) -> Listed<'_> {
        Box::new(
            self.busy
                .iter()
                .map(|(key, lane)| (key.as_str(), lane as _)),
        )
    }

    fn all(&self) -> Listed<'_> {
        let lanes = self.busy.iter().chain(&self.idle);
        Box::new(lanes.map(|(key, lane)| (key.as_str(), lane as _)))
    }

    fn change(&mut self, key: &str, change: Edit<'_>) -> bool {
        let Some(lane) = self.busy.get_mut(key) else {
            return self.idle.get_mut(key).is_some_and(|lane| change(lane));
        };
        let has_changed = change(lane);
        self.retire_if_empty(key);
        has_changed
    }

    fn each_head(&mut self, change: &mut dyn FnMut(&mut Head)) {
        let lanes = self.busy.values_mut().chain(self.idle.values_mut());
        lanes.for_each(|lane| change(&mut lane.ledger_mut().head));
    }
}

#[cfg(test)]
mod tests;
