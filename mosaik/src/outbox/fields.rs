//! The declared fields of one type of state, without their types.

use std::{
    any::{Any, TypeId},
    ops::Range,
    sync::MutexGuard,
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::error_text::ErrorText;

use super::state::{
    binding::{Bound, CheckMessage, Label},
    inbox::{Envelope, Inbox, Receipt},
    lanes::Lanes,
    ledger::{Head, Kept, Ledger},
    position::Position,
    queue::Queue,
    retries::{GivenUp, Retries},
    seen::{Table, Window},
};
use crate::groups::{
    Ctx, GroupError, Groups, Options, Resources,
    layer::{Annex, Caller, Setting, SettingId, Settings},
};

/// A group takes no outside commands while its outboxes together hold this much: 256 MiB.
const MAX_BYTES: usize = 256 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Fields {
    pub(super) outboxes: Vec<OutboxField>,
    pub(super) inbox: Option<Field<Inbox>>,
    pub(super) tables: Vec<Field<dyn Table>>,
}

type Get<P> = dyn Fn(&dyn Any) -> &P + Send + Sync;
type GetMut<P> = dyn Fn(&mut dyn Any) -> &mut P + Send + Sync;

pub(super) struct Field<P: ?Sized> {
    pub(super) label: Label,
    pub(super) setting: Setting,
    pub(super) get: Box<Get<P>>,
    pub(super) get_mut: Box<GetMut<P>>,
}

impl<P: ?Sized> Field<P> {
    pub(super) fn of<'a>(&self, state: &'a dyn Any) -> &'a P {
        (self.get)(state)
    }

    /// The field, from the switch that brings it. Until then the field must keep its default.
    pub(super) fn open<'a>(
        &self,
        state: &'a mut dyn Any,
        settings: Option<&Settings>,
    ) -> Option<&'a mut P> {
        settings?
            .get(self.label.setting)
            .map(|_| (self.get_mut)(state))
    }
}

impl Field<dyn Table> {
    pub(super) fn window(&self, settings: Option<&Settings>, now: u64) -> Option<Window> {
        Window::of(settings?.get(self.label.setting), now)
    }

    /// The annex with the digests of the table's requests, and the name that the table has there.
    pub(super) fn in_annex<'a>(&self, ctx: &'a Ctx) -> Option<(MutexGuard<'a, Annex>, &'a str)> {
        Some((ctx.annex()?, &self.label.in_effect(ctx)?.names[0]))
    }
}

pub(super) struct OutboxField {
    /// With lanes, this is the trunk.
    pub(super) field: Field<dyn Queue>,
    pub(super) lanes: Option<Field<dyn Lanes>>,
    /// The backlog at which the group takes no outside commands.
    pub(super) limit: usize,
    pub(super) target: Target,
    pub(super) otherwise: Option<Otherwise>,
}

impl OutboxField {
    /// The `otherwise` method, from the switch that brings it.
    pub(super) fn otherwise(&self, settings: Option<&Settings>) -> Option<&Otherwise> {
        let otherwise = self.otherwise.as_ref()?;
        settings?.get(otherwise.id).map(|_| otherwise)
    }

    /// Whether `otherwise` takes the last error, and the group has switched to that.
    pub(super) fn takes_error(&self, settings: Option<&Settings>) -> bool {
        let setting = self
            .otherwise
            .as_ref()
            .and_then(|method| method.last_error.as_ref());
        let in_effect = setting.and_then(|setting| settings?.get(setting.id()));
        in_effect.is_some()
    }

    pub(super) fn is_link(&self) -> bool {
        matches!(self.target, Target::Group(_))
    }

    /// The lane of a key, or without a key the outbox itself.
    pub(super) fn queue<'a>(&self, state: &'a dyn Any, key: Option<&str>) -> Option<&'a dyn Queue> {
        match key {
            Some(key) => self.lanes.as_ref()?.of(state).get(key),
            None => Some(self.field.of(state)),
        }
    }

    /// Changes the ledger of the [`queue`](Self::queue), if there is one.
    pub(super) fn edit(
        &self,
        state: &mut dyn Any,
        key: Option<&str>,
        edit: impl FnOnce(&mut Ledger),
    ) {
        match (key, &self.lanes) {
            (None, _) => edit((self.field.get_mut)(state).ledger_mut()),
            (Some(key), Some(lanes)) => {
                let change = |lane: &mut dyn Queue| {
                    edit(lane.ledger_mut());
                    true
                };
                (lanes.get_mut)(state).change(key, Box::new(change));
            }
            (Some(_), None) => {}
        }
    }

    pub(super) fn busy_lanes<'a>(
        &self,
        state: &'a dyn Any,
    ) -> impl Iterator<Item = (&'a str, &'a dyn Queue)> {
        self.lanes
            .iter()
            .flat_map(move |lanes| lanes.of(state).busy())
    }

    /// The outbox itself, and each lane with its key.
    pub(super) fn queues<'a>(
        &self,
        state: &'a dyn Any,
    ) -> impl Iterator<Item = (Option<&'a str>, &'a dyn Queue)> {
        let lanes = self
            .lanes
            .iter()
            .flat_map(move |lanes| lanes.of(state).all());
        std::iter::once((None, self.field.of(state)))
            .chain(lanes.map(|(key, lane)| (Some(key), lane)))
    }

    /// Changes the heads of an open outbox and of its lanes.
    pub(super) fn each_head(
        &self,
        state: &mut dyn Any,
        settings: Option<&Settings>,
        mut change: impl FnMut(&mut Head),
    ) {
        if let Some(queue) = self.field.open(state, settings) {
            change(&mut queue.ledger_mut().head);
            if let Some(lanes) = &self.lanes {
                (lanes.get_mut)(state).each_head(&mut change);
            }
        }
    }

    /// The name by which operators know the outbox.
    pub(super) fn name<'a>(&'a self, state: &'a dyn Any) -> &'a str {
        match &*self.field.of(state).ledger().head.name {
            "" => &self.field.setting.names[0],
            name => name,
        }
    }
}

pub(super) enum Target {
    Group(Receiver),
    Effect(Effect),
}

/// Why a batch has no receipt.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeliveryError {
    #[error(transparent)]
    Failed(GroupError),
    /// The receiver has answered that it cannot take the batch, for this cause.
    #[error("{0}")]
    Declined(String),
}

pub(crate) type Delivery = BoxFuture<'static, Result<Receipt, DeliveryError>>;
/// Takes the name of the receiver, or of the group of one of its keys.
pub(crate) type Connect = Box<dyn FnOnce(String) -> Caller + Send>;

/// The `to` of an outbox.
pub(crate) struct Receiver {
    pub(crate) address: Address,
    /// Takes the sender's name, and returns the receiver's name and the options of its clients.
    pub(crate) locate: fn(&Groups, &Resources, &str) -> (String, Options, Connect),
    pub(crate) check: CheckMessage,
    /// Encodes the messages at these indices.
    pub(crate) deliver: fn(Caller, &Envelope, &dyn Queue, Range<usize>) -> Delivery,
}

/// Encodes the outbox's message at an index for a topic.
type EncodeMessage = fn(&dyn Queue, usize) -> Result<Vec<u8>, GroupError>;

/// The declared name of a receiver, for a sender without a node.
pub(crate) enum Address {
    Group(fn() -> &'static str),
    Topic(fn() -> &'static str, EncodeMessage),
}

/// Runs an effect once, and returns one encoded output for each message.
pub(super) type Attempt = BoxFuture<'static, Result<Vec<Vec<u8>>, ErrorText>>;
type Start = dyn Fn(&dyn Queue, &[usize], Resources, Caller) -> Attempt + Send + Sync;
pub(super) type Needs = Vec<(TypeId, &'static str)>;

/// The `run` of an outbox.
pub(super) struct Effect {
    pub(super) needs: Needs,
    pub(super) batch: usize,
    pub(super) concurrency: usize,
    pub(super) timeout: Duration,
    pub(super) retries: Retries,
    /// Copies the messages at these indices.
    pub(super) start: Box<Start>,
    pub(super) then: Option<Then>,
}

/// The `then` of an outbox.
pub(super) struct Then {
    pub(super) command: u64,
    /// The encoded schema of the output.
    pub(super) schema: fn() -> Vec<u8>,
    /// Converts a stored output to this program's type.
    pub(super) revive: fn(&Kept) -> Result<Vec<u8>, ErrorText>,
}

type GiveUp = dyn Fn(&mut dyn Any, &Ctx, Option<&str>, usize, GivenUp, Option<&str>) + Send + Sync;

/// The `otherwise` of an outbox.
pub(super) struct Otherwise {
    pub(super) setting: Setting,
    pub(super) id: SettingId,
    /// Set if the method takes the last error. Members whose method lacks that argument would compute another state from
    /// it, so the argument is a setting of its own, and stays `None` until the switch.
    pub(super) last_error: Option<Setting>,
    /// Removes the message at an index of the outbox or of a key's lane, and calls the method with it and the last error.
    pub(super) call: Box<GiveUp>,
}

impl Fields {
    /// The outbox with this stored name.
    pub(super) fn named(&self, state: &dyn Any, name: &str) -> Option<&OutboxField> {
        // An unused outbox has no stored name yet, and must not match.
        if name.is_empty() {
            return None;
        }
        self.outboxes
            .iter()
            .find(|outbox| outbox.field.of(state).ledger().head.name == name)
    }

    /// Whether an effect was completed for a message that the named outbox has never had. Another build has then
    /// sent other messages, and this state may hold the finished effects under other keys.
    pub(super) fn has_stray(
        &self,
        state: &dyn Any,
        name: &str,
        mut completed: &mut dyn Iterator<Item = Position>,
    ) -> bool {
        let Some(outbox) = self.named_or_unused(state, name) else {
            return false;
        };
        let ledger = outbox.field.of(state).ledger();
        // A link needs no such check, because its receiver takes only the message that follows its position.
        !outbox.is_link() && Iterator::any(&mut completed, |position| ledger.is_stray(position))
    }

    /// Like `named`, and also finds an outbox that has sent nothing by its declared name.
    pub(super) fn named_or_unused(&self, state: &dyn Any, name: &str) -> Option<&OutboxField> {
        let unused = || {
            self.outboxes
                .iter()
                .find(|outbox| outbox.name(state) == name)
        };
        self.named(state, name).or_else(unused)
    }

    pub(super) fn each(&self, state: &mut dyn Any, mut visit: impl FnMut(Label, &mut dyn Bound)) {
        for OutboxField { field, .. } in &self.outboxes {
            visit(field.label, (field.get_mut)(state));
        }
        if let Some(field) = &self.inbox {
            visit(field.label, (field.get_mut)(state));
        }
        for field in &self.tables {
            visit(field.label, (field.get_mut)(state));
        }
    }

    /// Whether the outboxes have reached a limit.
    pub(super) fn is_full(&self, state: &dyn Any) -> bool {
        let mut bytes = 0;
        self.outboxes.iter().any(|outbox| {
            let mut count = 0;
            let lanes = outbox.busy_lanes(state).map(|(_, lane)| lane);
            for queue in lanes.chain([outbox.field.of(state)]) {
                bytes += queue.bytes();
                count += queue.ledger().marks.len();
            }
            count >= outbox.limit || bytes >= MAX_BYTES
        })
    }
}
