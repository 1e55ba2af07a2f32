//! Applies the failures of effects, and passes the messages that are given up to `otherwise`.

use std::any::Any;

use super::{
    fields::{Fields, Otherwise, OutboxField},
    hooks::Command,
    message::{FAILURE, Failure, naming_panics},
    state::{position::Position, retries::GivenUp},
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
            // The leader sends this command only after the switch that brings `otherwise`.
            if let Some(outbox) = fields.named(state, &name)
                && let Some(otherwise) = outbox.otherwise(ctx.settings())
            {
                apply(outbox, otherwise, state, ctx, failure);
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
    otherwise: &Otherwise,
    state: &mut dyn Any,
    ctx: &Ctx,
    (position, why): (Position, GivenUp),
) -> bool {
    let ledger = (outbox.field.get_mut)(state).ledger_mut();
    let Some(at) = ledger.find(position) else {
        return false;
    };
    ledger.head.unblock(position.number);
    naming_panics(position.number, || (otherwise.call)(state, ctx, at, why));
    true
}

fn apply(
    outbox: &OutboxField,
    otherwise: &Otherwise,
    state: &mut dyn Any,
    ctx: &Ctx,
    failure: Failure,
) {
    match failure {
        Failure::Counted(messages) => {
            let ledger = (outbox.field.get_mut)(state).ledger_mut();
            for (position, count) in messages {
                ledger.count_failures(position, count, ctx.now_millis());
            }
        }
        Failure::GivenUp(messages) => {
            for message in messages {
                give_up(outbox, otherwise, state, ctx, message);
            }
        }
        Failure::Panicked(position, block) => {
            let ledger = (outbox.field.get_mut)(state).ledger_mut();
            if ledger.find(position).is_some() {
                ledger.head.block.get_or_insert(block);
            }
        }
    }
}
