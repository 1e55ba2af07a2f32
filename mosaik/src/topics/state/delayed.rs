//! The messages that wait for their time, and the commands that add, append and cancel them. All need at least format level 5.
//!
//! A delayed message waits in the topic's [annex](super::annex), and has no offset yet. So it blocks no key and pins no
//! segment. Once it is due, one command removes it there and appends it to the log. From then on it is an ordinary message
//! for consumers and workers.
//!
//! Two clocks decide when a message is due. They agree unless the voters' clocks have been set back, because the group's
//! time never goes back, and takes ten days to make up for one. A message for a time of day waits for the leader's wall
//! clock, or it would come early for all that time. A delay is added to the group's time, which is the only clock that a
//! command has, so such a *relative* message waits for the group's time.

use std::{
    fmt,
    ops::Bound::{Excluded, Unbounded},
    str::FromStr,
};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use mosaik_base::wire;
use mosaik_streams::Key;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    append::{Append, BATCH_BYTES, Declined, Registration, admit_layout, register_layout},
    block::{MAX_DATUM, Record},
    limits::Capacity,
    log::{Command, Log},
    position::{Hash, shortened},
};
use crate::groups::{Ctx, layer::Level};

/// The most blocks that one [`AppendDueBy`] appends.
const MAX_BLOCKS: usize = 256;

/// Names a delayed message while it waits, so that an [operator](crate::topics::operator::Operator::cancel_delayed) can cancel it.
///
/// Store it with serde, or as its text of 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DelayedId(pub(crate) Hash);

impl DelayedId {
    /// The id of the message that `send_at_once` or `send_after_once` sends with this idempotency key.
    pub fn of_key(key: impl fmt::Display) -> Self {
        // The context keeps these ids apart from the keys of `send_once`, which the topic remembers in the same table.
        let hash = blake3::derive_key("mosaik delayed message", key.to_string().as_bytes());
        Self(shortened(hash.into()))
    }
}

impl fmt::Display for DelayedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for DelayedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DelayedId({self})")
    }
}

impl FromStr for DelayedId {
    type Err = ParseDelayedIdError;

    fn from_str(text: &str) -> Result<Self, ParseDelayedIdError> {
        let digits = text.trim();
        match u128::from_str_radix(digits, 16) {
            Ok(number) if digits.len() == 32 => Ok(Self(number.to_be_bytes())),
            _ => Err(ParseDelayedIdError),
        }
    }
}

/// The text is no [`DelayedId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the id of a delayed message has 32 hexadecimal digits")]
#[non_exhaustive]
pub struct ParseDelayedIdError;

/// The waiting messages of a topic. Without a message it equals its default, so that the annex is not stored.
///
/// A busy replica clones and digests its state every few seconds, to compare it with the other replicas. Neither step
/// visits the messages, because clones share the persistent maps, and each change updates the digest. With plain maps,
/// 100,000 waiting messages lower the row "jobs of ten queues in turn" of `tests/compare` by 8 %, and with these by 4.5 %.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Delayed {
    messages: OrdMap<Slot, Waiting>,
    slots: OrdMap<DelayedId, Slot>,
    /// The messages that wait for the group's time. All others wait for the time of day.
    relative: OrdSet<Slot>,
    /// The size of all payloads.
    bytes: u64,
    /// The wrapping sum of the digests of all messages and of the relative slots.
    sum: u64,
    next_number: u64,
    /// Whether a producer's limit has kept a message out, and no message has come or gone since.
    is_full: bool,
}

/// The fields of [`Delayed`] that format level 6 adds. The annex stores them apart from the messages.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DelayedAt6 {
    relative: Vec<Slot>,
    is_full: bool,
}

/// One moment on both clocks, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Times {
    /// The leader's wall clock, but never later than `group`.
    pub(crate) of_day: u64,
    pub(crate) group: u64,
}

impl Times {
    pub(crate) fn earlier_by(self, millis: u64) -> Self {
        Self {
            of_day: self.of_day.saturating_sub(millis),
            group: self.group.saturating_sub(millis),
        }
    }
}

/// The earliest due time of all messages, and that of the relative ones.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct NextDue {
    of_all: u64,
    of_relative: Option<u64>,
}

impl NextDue {
    pub(crate) fn millis_from(self, now: Times) -> u64 {
        let wait = self.of_all.saturating_sub(now.of_day);
        match self.of_relative {
            Some(due) => wait.min(due.saturating_sub(now.group)),
            None => wait,
        }
    }
}

/// The place of a message in the order of appending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Slot {
    /// In milliseconds since 1970.
    pub(crate) due: u64,
    /// Keeps the messages with one due time in the order of their arrival.
    number: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Waiting {
    pub(crate) id: DelayedId,
    /// Whether the id stands for an idempotency key, which the topic must remember after it has appended the message.
    pub(crate) is_once: bool,
    pub(crate) layout: u64,
    pub(crate) key: Option<Key>,
    pub(crate) payload: Bytes,
}

impl Delayed {
    pub(crate) fn size(&self) -> Capacity {
        Capacity {
            count: self.messages.len() as u64,
            bytes: self.bytes,
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Records that a message did not fit. Only producers know their limits, so health has no other way to learn of this.
    pub(super) fn note_rejection(&mut self) {
        // A message that exceeds the limit all alone says nothing about the topic, and no removal would end the report.
        self.is_full = !self.messages.is_empty();
    }

    pub(crate) fn next_due(&self) -> Option<NextDue> {
        let (first, _) = self.messages.get_min()?;
        Some(NextDue {
            of_all: first.due,
            of_relative: self.relative.get_min().map(|slot| slot.due),
        })
    }

    pub(crate) fn get(&self, id: DelayedId) -> Option<(&Slot, &Waiting)> {
        self.messages.get_key_value(self.slots.get(&id)?)
    }

    /// The messages after a slot, or all, in the order in which they will be appended.
    pub(crate) fn after(&self, slot: Option<Slot>) -> impl Iterator<Item = (&Slot, &Waiting)> {
        self.messages
            .range((slot.map_or(Unbounded, Excluded), Unbounded))
    }

    pub(crate) fn due_by(&self, now: Times) -> impl Iterator<Item = &Waiting> {
        // The group's time is not behind the time of day, so up to that time, both kinds of message are due.
        let last = Slot {
            due: now.of_day,
            number: u64::MAX,
        };
        let of_both = self.messages.range(..=last).map(|(_, message)| message);
        let later = self.relative.range((Excluded(last), Unbounded));
        let relative = later
            .take_while(move |slot| slot.due <= now.group)
            .filter_map(|slot| self.messages.get(slot));
        of_both.chain(relative)
    }

    pub(super) fn fields_at_6(&self) -> DelayedAt6 {
        DelayedAt6 {
            relative: self.relative.iter().copied().collect(),
            is_full: self.is_full,
        }
    }

    pub(super) fn load_fields_at_6(&mut self, fields: DelayedAt6) {
        self.is_full = fields.is_full;
        for slot in fields.relative {
            self.make_relative(slot);
        }
    }

    pub(super) fn has_layout(&self, layout: u64) -> bool {
        self.messages
            .values()
            .any(|message| message.layout == layout)
    }

    /// Equal for two replicas that hold the same messages in the same order.
    pub(super) fn digest(&self) -> u64 {
        wire::mix(self.sum, self.next_number) ^ u64::from(self.is_full)
    }

    /// Adds the message of a producer.
    pub(super) fn accept(&mut self, message: Waiting, time: DueTime, ctx: &Ctx) {
        let due = match time {
            DueTime::At(time) => time,
            // The group's time is rounded down, and no message may come early.
            DueTime::After(delay) => delay.saturating_add(ctx.now_millis() + 1),
        };
        self.is_full = false;
        let slot = self.insert(due, message);
        if matches!(time, DueTime::After(_)) && has_two_clocks(ctx) {
            self.make_relative(slot);
        }
    }

    fn insert(&mut self, due: u64, message: Waiting) -> Slot {
        let number = self.next_number;
        self.next_number += 1;
        let slot = Slot { due, number };
        self.put(slot, message);
        slot
    }

    fn make_relative(&mut self, slot: Slot) {
        if self.messages.contains_key(&slot) && self.relative.insert(slot).is_none() {
            self.sum = self.sum.wrapping_add(wire::mix(slot.due, slot.number));
        }
    }

    fn put(&mut self, slot: Slot, message: Waiting) {
        self.bytes += message.payload.len() as u64;
        self.sum = self.sum.wrapping_add(digest_of(slot, &message));
        self.slots.insert(message.id, slot);
        self.messages.insert(slot, message);
    }

    fn remove(&mut self, id: DelayedId) -> Option<Waiting> {
        let slot = self.slots.remove(&id)?;
        let message = self.messages.remove(&slot)?;
        self.is_full = false;
        self.bytes -= message.payload.len() as u64;
        self.sum = self.sum.wrapping_sub(digest_of(slot, &message));
        if self.relative.remove(&slot).is_some() {
            self.sum = self.sum.wrapping_sub(wire::mix(slot.due, slot.number));
        }
        if self.messages.is_empty() {
            *self = Self::default();
        }
        Some(message)
    }
}

/// Whether a command can make a message relative. The state of format level 5 has no room for that fact.
fn has_two_clocks(ctx: &Ctx) -> bool {
    ctx.level() >= Level::V6
}

fn digest_of(slot: Slot, message: &Waiting) -> u64 {
    wire::digest(&(slot, message), &[]).expect("numbers and bytes always have a digest")
}

/// Only the messages and the next number are stored here. The other fields follow from them, or are in [`DelayedAt6`].
impl Serialize for Delayed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let messages: Vec<_> = self.messages.iter().collect();
        (messages, self.next_number).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Delayed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (messages, next_number) = <(Vec<(Slot, Waiting)>, u64)>::deserialize(deserializer)?;
        let mut delayed = Self {
            next_number,
            ..Self::default()
        };
        for (slot, message) in messages {
            delayed.put(slot, message);
        }
        Ok(delayed)
    }
}

/// Stores a message that is due later. Does nothing if the topic knows the message's id.
///
/// Only logs of format level 5 have this command. A producer sends its delayed messages in its batches (`state/once.rs`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Delay {
    pub(crate) message: Waiting,
    pub(crate) time: DueTime,
    pub(crate) registration: Option<Registration>,
    /// The producer's limit for all waiting messages. It travels in the command, because all replicas must decide alike.
    pub(crate) limit: Capacity,
}

/// In milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum DueTime {
    /// Since 1970.
    At(u64),
    /// From the command on, so that the producer's clock does not matter.
    After(u64),
}

impl Log {
    /// Whether the message waits, or the topic has appended it and still knows its idempotency key.
    pub(super) fn knows_delayed(&self, id: DelayedId) -> bool {
        self.annex.delayed.get(id).is_some() || self.once.get(&id.0).is_some()
    }
}

impl Command for Delay {
    const NAME: &'static str = "topic.delay";
    type Output = Result<(), Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        log.begin(ctx);
        let message = self.message;
        if log.knows_delayed(message.id) {
            return Ok(());
        }
        // The texts below are part of stored replies and of their digest, so their words cannot change.
        if message.payload.len() > MAX_DATUM {
            return Err(Declined::Invalid("the datum is too large".into()));
        }
        if log.declared.is_none() {
            return Err(Declined::undeclared());
        }
        let waiting = log.annex.delayed.size();
        if !self.limit.admits(waiting, message.payload.len()) {
            return Err(Declined::Full(format!(
                "{} delayed datum(s) with {} bytes wait already; see `max_delayed` and `max_delayed_bytes`",
                waiting.count, waiting.bytes
            )));
        }
        let kept = admit_layout(log, message.layout, self.registration.as_ref())?;
        register_layout(log, kept, self.registration.as_ref());
        log.annex.delayed.accept(message, self.time, ctx);
        Ok(())
    }
}

/// Like [`AppendDueBy`], with the group's time for all messages. Only logs of format level 5 have this command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppendDue;

impl Command for AppendDue {
    const NAME: &'static str = "topic.append_due";
    type Output = Result<u64, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        let now = Times {
            of_day: ctx.now_millis(),
            group: ctx.now_millis(),
        };
        AppendDueBy(now).apply(log, ctx)
    }
}

/// Appends the first of the messages that are due. Only the leader sends this command, with its own times. Needs format level 6.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AppendDueBy(pub(crate) Times);

impl Command for AppendDueBy {
    const NAME: &'static str = "topic.append_due_by";
    /// The number of appended messages. If the topic declines them, they wait on in their order.
    type Output = Result<u64, Declined>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        // A message gets the time of this command, which must not be before its due time.
        let now = Times {
            of_day: self.0.of_day.min(ctx.now_millis()),
            group: self.0.group.min(ctx.now_millis()),
        };
        let mut appended = 0;
        let mut bytes = 0;
        // A block has one layout, and during a deployment the layouts of two releases alternate.
        for _ in 0..MAX_BLOCKS {
            let (batch, ids) = next_block(log, now);
            if ids.is_empty() || bytes >= BATCH_BYTES {
                break;
            }
            bytes += batch.records.len();
            if let Err(declined) = batch.apply(log, ctx) {
                return if appended > 0 {
                    Ok(appended)
                } else {
                    Err(declined)
                };
            }
            // The same command has put these messages into the log, so each is in exactly one place.
            for id in ids {
                log.annex.delayed.remove(id);
                appended += 1;
            }
        }
        Ok(appended)
    }
}

/// The first due messages that fit into one block, and their ids.
fn next_block(log: &Log, now: Times) -> (Append, Vec<DelayedId>) {
    let room = BATCH_BYTES.min(log.limits.segment_bytes() as usize);
    let mut batch = Append::default();
    let mut records = Vec::new();
    let mut ids = Vec::new();
    for message in log.annex.delayed.due_by(now) {
        let fits = message.layout == batch.layout && records.len() + message.payload.len() <= room;
        if !fits && !ids.is_empty() {
            break;
        }
        batch.layout = message.layout;
        if message.is_once {
            batch.once.insert(ids.len() as u32, message.id.0);
        }
        let record = Record {
            key: message.key,
            payload: &message.payload,
        };
        record.write(&mut records);
        ids.push(message.id);
    }
    batch.records = records.into();
    (batch, ids)
}

/// An operator's order for one waiting message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum DelayedOrder {
    /// Removes the message for good. The topic forgets its idempotency key, so the key can be sent again with another time.
    Cancel(DelayedId),
    /// Makes the message due now.
    Run(DelayedId),
}

impl DelayedOrder {
    /// Describes the order for the log.
    pub(crate) fn action(&self) -> String {
        match self {
            Self::Cancel(id) => format!("cancel the delayed message {id}"),
            Self::Run(id) => format!("append the delayed message {id} now"),
        }
    }
}

impl Command for DelayedOrder {
    const NAME: &'static str = "topic.delayed_order";
    /// Whether the message was waiting.
    type Output = bool;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> bool {
        let delayed = &mut log.annex.delayed;
        match self {
            Self::Cancel(id) => {
                let was_waiting = delayed.remove(id).is_some();
                if was_waiting {
                    log.annex.requests.remove(&id.0);
                }
                was_waiting
            }
            Self::Run(id) => {
                let now = ctx.now_millis();
                let is_early = delayed.get(id).is_some_and(|(slot, _)| slot.due > now);
                if is_early && let Some(message) = delayed.remove(id) {
                    delayed.insert(now, message);
                }
                let Some((&slot, _)) = delayed.get(id) else {
                    return false;
                };
                // The message is due by the group's time now, but the time of day may be far behind.
                if has_two_clocks(ctx) {
                    delayed.make_relative(slot);
                }
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: u8, payload: &'static str) -> Waiting {
        Waiting {
            id: DelayedId([id; 16]),
            is_once: false,
            layout: 1,
            key: None,
            payload: payload.into(),
        }
    }

    fn waiting(messages: [(u64, &'static str); 3]) -> Delayed {
        let mut delayed = Delayed::default();
        for (id, (due, payload)) in (0..).zip(messages) {
            delayed.insert(due, message(id, payload));
        }
        delayed
    }

    #[test]
    fn digest_depends_on_each_payload_and_due_time() {
        let digest = waiting([(5, "a"), (3, "b"), (5, "c")]).digest();
        assert_eq!(waiting([(5, "a"), (3, "b"), (5, "c")]).digest(), digest);
        assert_ne!(waiting([(5, "a"), (3, "x"), (5, "c")]).digest(), digest);
        assert_ne!(waiting([(5, "a"), (4, "b"), (5, "c")]).digest(), digest);
        assert_ne!(waiting([(5, "c"), (3, "b"), (5, "a")]).digest(), digest);
    }

    #[test]
    fn relative_messages_keep_their_clock_in_a_decoded_copy() {
        let mut delayed = waiting([(3, "a"), (5, "b"), (7, "c")]);
        let digest = delayed.digest();
        for (due, number) in [(3, 0), (7, 2)] {
            delayed.make_relative(Slot { due, number });
        }
        assert_ne!(delayed.digest(), digest);
        let mut copy: Delayed = wire::decode(&wire::encode(&delayed).unwrap()).unwrap();
        copy.load_fields_at_6(delayed.fields_at_6());
        assert_eq!(copy, delayed);

        for (of_day, group, expected) in [(2, 2, ""), (2, 6, "a"), (3, 7, "ac"), (7, 7, "abc")] {
            let due = copy.due_by(Times { of_day, group });
            let payloads = Vec::from_iter(due.map(|message| message.payload[0]));
            assert_eq!(payloads, expected.as_bytes());
        }
    }

    #[test]
    fn decoded_copy_after_removal_equals_original() {
        let mut delayed = waiting([(5, "a"), (3, "bb"), (5, "ccc")]);
        assert_eq!(delayed.remove(DelayedId([1; 16])), Some(message(1, "bb")));
        let copy: Delayed = wire::decode(&wire::encode(&delayed).unwrap()).unwrap();
        assert_eq!(copy, delayed);
        assert_eq!(copy.size(), Capacity { count: 2, bytes: 4 });
    }
}
