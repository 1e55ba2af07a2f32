//! The typed queue of an outbox.

use std::{any::Any, collections::VecDeque, sync::OnceLock};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire,
};
use serde::{Deserialize, Serialize};

use super::{
    binding::{Binding, Bound, Label, Unstored},
    ledger::Ledger,
    position::OutboxMark,
    quoted,
};
use crate::groups::{Ctx, layer::refuse};

/// Messages that leave a group. Declare it directly in the state, with `#[outbox(to = …)]` or `#[outbox(run = …)]`.
///
/// A command that replaces an outbox panics, and is undone. See [the module](crate::outbox) for an example.
#[doc(alias("transactional outbox", "saga"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox<T> {
    ledger: Ledger,
    /// The value for each mark of the ledger.
    messages: VecDeque<T>,
    #[serde(skip)]
    binding: Binding,
    /// The encoded size of `messages`, once it was needed. Two versions of a type have different sizes.
    #[serde(skip)]
    bytes: Unstored<OnceLock<usize>>,
}

impl<T: Serialize + 'static> Outbox<T> {
    /// Queues a message. If the command panics, the message is undone with it.
    ///
    /// A message that the outbox could never deliver fails the command with
    /// [`GroupError::Panicked`](crate::groups::GroupError::Panicked), and the command is undone. That happens if the outbox is not
    /// [open](Self::is_open) yet, or if the message is too large for its receiver: 4 MiB for a topic, and almost 16 MiB for a
    /// group. To handle both cases yourself, ask [`can_send`](Self::can_send) first.
    ///
    /// The result is `false` only in the replay of a command that an earlier version of mosaik has logged without its message.
    ///
    /// # Panics
    /// Panics if this outbox is not a declared field of the state.
    pub fn send(&mut self, ctx: &Ctx, message: T) -> bool {
        let Some(name) = self.admit(ctx, &message) else {
            return false;
        };
        self.push(ctx, name, message);
        true
    }

    /// Whether [`send`](Self::send) would take this message, because the outbox is open and its receiver has room for a message
    /// of that size. For example, a command can ask this before it adds a transaction to a block.
    ///
    /// # Panics
    /// Panics if this outbox is not a declared field of the state.
    pub fn can_send(&self, ctx: &Ctx, message: &T) -> bool {
        let check = label(&self.binding, ctx).check;
        self.is_open(ctx) && check.is_none_or(|check| check(message).is_ok())
    }

    /// Returns the field's name if the outbox takes the message. Otherwise fails the command, unless an old log is replayed.
    pub(super) fn admit<'a>(&self, ctx: &'a Ctx, message: &T) -> Option<&'a str> {
        admit(label(&self.binding, ctx), ctx, message)
    }

    pub(super) fn push(&mut self, ctx: &Ctx, name: &str, message: T) {
        self.ledger.push(ctx, name);
        let head = &self.ledger.head;
        ctx.note_sent((&head.name, head.last.number), &message, &|| {
            to_json(&message)
        });
        if let Some(bytes) = self.bytes.0.get_mut() {
            *bytes += size(&message);
        }
        self.messages.push_back(message);
        debug_assert_eq!(self.ledger.marks.len(), self.messages.len());
    }

    /// Removes the message at an index.
    pub(crate) fn take(&mut self, at: usize) -> Option<T> {
        debug_assert_eq!(self.ledger.marks.len(), self.messages.len());
        let mark = self.ledger.marks.remove(at)?;
        let message = self.messages.remove(at)?;
        self.ledger
            .kept
            .retain(|kept| kept.position != mark.position);
        if let Some(bytes) = self.bytes.0.get_mut() {
            *bytes = bytes.saturating_sub(size(&message));
        }
        Some(message)
    }
}

impl<T> Outbox<T> {
    /// Whether the group has this outbox. A new group has its outboxes from its founding. A running group gets a new
    /// outbox at the switch, and until then a command that sends to it fails.
    ///
    /// # Panics
    /// Panics if this outbox is not a declared field of the state.
    pub fn is_open(&self, ctx: &Ctx) -> bool {
        label(&self.binding, ctx).in_effect(ctx).is_some()
    }

    /// The backlog, by which a command can refuse new work. A delivered message still counts for a moment.
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Whether all messages have arrived.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The messages of the backlog, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.messages.iter()
    }

    /// Converts the messages, for the `From` of a `previous` type. The link and the keys stay the same.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Outbox<U> {
        Outbox {
            ledger: self.ledger,
            messages: self.messages.into_iter().map(convert).collect(),
            binding: self.binding,
            bytes: Unstored::default(),
        }
    }

    /// Marks the messages that were sent so far to an `#[outbox(topic)]`.
    ///
    /// Return the mark from a query, beside the state. A consumer that begins
    /// [after the mark](crate::topics::DurableConsumerBuilder::after_mark) gets exactly the later messages.
    pub fn mark(&self) -> OutboxMark {
        let head = &self.ledger.head;
        OutboxMark {
            outbox: head.name.clone(),
            number: head.last.number,
            stamp: head.last.stamp as u64,
        }
    }

    pub(super) fn shrink(&mut self) {
        self.ledger.marks.shrink_to_fit();
        self.messages.shrink_to_fit();
    }

    pub(crate) fn get(&self, at: usize) -> &T {
        &self.messages[at]
    }
}

impl<T> Default for Outbox<T> {
    fn default() -> Self {
        Self {
            ledger: Ledger::default(),
            messages: VecDeque::new(),
            binding: Unstored::default(),
            bytes: Unstored::default(),
        }
    }
}

fn label(binding: &Binding, ctx: &Ctx) -> Label {
    binding.label(ctx).expect(
        "this outbox is not declared: make it a direct field of the group's state, with `#[outbox(…)]`, and do not replace it",
    )
}

fn admit<'a>(label: Label, ctx: &'a Ctx, message: &dyn Any) -> Option<&'a str> {
    if let Some(setting) = label.in_effect(ctx) {
        // Such a message would stop the link, and all messages behind it.
        if ctx.may_refuse()
            && let Some(Err(why)) = label.check.map(|check| check(message))
        {
            refuse(format!(
                "the outbox `{}` could never deliver a message, so nothing has run: {why}; ask `can_send` first",
                label.name
            ));
        }
        return Some(&setting.names[0]);
    }
    if ctx.may_refuse() {
        refuse(format!(
            "the group gets the outbox `{}` only at its switch to this release; ask `is_open` first, or upgrade the group",
            label.name
        ));
    }
    if let Some(settings) = ctx.settings() {
        settings.note_early_send(label.name, ctx.index());
    }
    None
}

/// A message that cannot be encoded counts as empty. Its delivery reports the error.
pub(crate) fn size<T: Serialize>(message: &T) -> usize {
    postcard::serialize_with_flavor(message, postcard::ser_flavors::Size::default()).unwrap_or(0)
}

/// The [check](super::binding::CheckMessage) of a message with this encoded size.
pub(crate) fn check_size(size: usize, limit: usize) -> Result<(), ErrorText> {
    match size <= limit {
        true => Ok(()),
        false => Err(error_text!(
            "it has {size} bytes, and its receiver takes {limit}"
        )),
    }
}

/// If JSON cannot express the message, the result is a string with its encoding in hexadecimal.
fn to_json<T: Serialize>(message: &T) -> String {
    quoted::to_json(message).unwrap_or_else(|_| {
        let text = match wire::encode(message) {
            Ok(bytes) => format!("postcard:{}", data_encoding::HEXLOWER.encode(&bytes)),
            Err(error) => error.to_string(),
        };
        serde_json::Value::String(text).to_string()
    })
}

/// An [`Outbox`] without its type.
pub(crate) trait Queue: Bound + Any {
    fn ledger(&self) -> &Ledger;

    fn ledger_mut(&mut self) -> &mut Ledger;

    fn remove(&mut self, at: usize);

    /// The encoded size of all messages.
    fn bytes(&self) -> usize;

    fn size_of(&self, at: usize) -> usize;

    /// A message as JSON.
    fn json(&self, at: usize) -> String;
}

impl<T: Serialize + 'static> Queue for Outbox<T> {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn ledger_mut(&mut self) -> &mut Ledger {
        &mut self.ledger
    }

    fn remove(&mut self, at: usize) {
        self.take(at);
    }

    fn bytes(&self) -> usize {
        *self.bytes.0.get_or_init(|| self.iter().map(size).sum())
    }

    fn size_of(&self, at: usize) -> usize {
        size(self.get(at))
    }

    fn json(&self, at: usize) -> String {
        to_json(self.get(at))
    }
}

impl<T> Bound for Outbox<T> {
    fn binding(&mut self) -> &mut Binding {
        &mut self.binding
    }
}
