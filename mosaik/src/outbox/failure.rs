//! Applies the failures of effects, and passes the messages that are given up to `otherwise`.

use std::any::Any;

use super::{
    fields::{Fields, Otherwise, OutboxField},
    hooks::Command,
    message::{FAILURE, Failure, GIVE_UP, LastError, naming_panics},
    state::{lanes::split_lane, position::Position, retries::GivenUp},
};
use crate::groups::{
    Ctx, Interface, Unknown,
    layer::{Decoded, LayerCommand, Right},
};

/// The command [`FAILURE`].
pub(super) struct FailureCommand;

impl Command for FailureCommand {
    fn declare(&self, interface: &mut Interface) {
        interface.command::<(String, Failure), ()>(FAILURE);
        interface.guard(FAILURE, |_| Right::Member, |_| None);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let ((name, failure), rest) = Unknown::arguments::<(String, Failure)>(arguments)?;
        let run: LayerCommand = Box::new(move |state, ctx, reply| {
            if let Failure::GivenUp(messages) = &failure {
                let mut positions = messages.iter().map(|(position, _)| *position);
                reply.has_stray_completion |= fields.has_stray(state, &name, &mut positions);
            }
            let (name, key) = split_lane(&name);
            // The leader sends this command only after the switch that brings `otherwise`.
            if let Some(outbox) = fields.named(state, name)
                && let Some(otherwise) = outbox.otherwise(ctx.settings())
            {
                apply(outbox, key, otherwise, state, ctx, failure);
            }
            reply.put(&())
        });
        Ok((run, rest))
    }
}

/// The command [`GIVE_UP`].
pub(super) struct GiveUpCommand;

impl Command for GiveUpCommand {
    fn declare(&self, interface: &mut Interface) {
        interface.command::<(LastError,), ()>(GIVE_UP);
        interface.guard(GIVE_UP, |_| Right::Member, |_| None);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let (last, rest) = Unknown::arguments::<LastError>(arguments)?;
        let run: LayerCommand = Box::new(move |state, ctx, reply| {
            let mut positions = last.messages.iter().map(|(position, _)| *position);
            reply.has_stray_completion |= fields.has_stray(state, &last.outbox, &mut positions);
            if let Some(outbox) = fields.named(state, &last.outbox)
                && let Some(otherwise) = outbox.otherwise(ctx.settings())
            {
                let error = outbox.takes_error(ctx.settings()).then_some(&*last.error);
                for &message in &last.messages {
                    give_up(outbox, None, otherwise, state, ctx, message, error);
                }
            }
            reply.put(&())
        });
        Ok((run, rest))
    }
}

/// Removes a message, and calls `otherwise` with it. Returns `false` if the message has gone already.
///
/// `then` removes its message too, so only one of the two methods gets a message.
pub(super) fn give_up(
    outbox: &OutboxField,
    key: Option<&str>,
    otherwise: &Otherwise,
    state: &mut dyn Any,
    ctx: &Ctx,
    (position, why): (Position, GivenUp),
    error: Option<&str>,
) -> bool {
    let queue = outbox.queue(state, key);
    let Some(at) = queue.and_then(|queue| queue.ledger().find(position)) else {
        return false;
    };
    outbox.edit(state, key, |ledger| {
        _ = ledger.head.unblock(position.number)
    });
    naming_panics(position.number, || {
        (otherwise.call)(state, ctx, key, at, why, error)
    });
    true
}

fn apply(
    outbox: &OutboxField,
    key: Option<&str>,
    otherwise: &Otherwise,
    state: &mut dyn Any,
    ctx: &Ctx,
    failure: Failure,
) {
    match failure {
        Failure::Counted(messages) => outbox.edit(state, key, |ledger| {
            for (position, count) in messages {
                ledger.count_failures(position, count, ctx.now_millis());
            }
        }),
        Failure::GivenUp(messages) => {
            for message in messages {
                give_up(outbox, key, otherwise, state, ctx, message, None);
            }
        }
        Failure::Panicked(position, block) => outbox.edit(state, key, |ledger| {
            if ledger.find(position).is_some() {
                ledger.head.block.get_or_insert(block);
            }
        }),
        Failure::Returned {
            offered_to,
            through,
        } => {
            let Some(ledger) = outbox.queue(state, key).map(|lane| lane.ledger()) else {
                return;
            };
            // A lane commits a charter before it delivers. So the log decides between a delivery and this command.
            if ledger.head.offered_to != offered_to || ledger.head.is_held() {
                return;
            }
            let count = ledger.find(through).map_or(0, |at| at + 1);
            let marks = Vec::from_iter(ledger.marks.iter().take(count).copied());
            for mark in marks {
                let message = (mark.position, GivenUp::UnknownKey);
                give_up(outbox, key, otherwise, state, ctx, message, None);
            }
        }
    }
}
