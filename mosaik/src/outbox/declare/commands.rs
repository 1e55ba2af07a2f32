//! The typed commands that wrap a user's methods: a delivery and a `then`.
//!
//! Each has a schema of its own. So translation applies to it, as does the check that all voters know a command.

use std::any::Any;

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    groups::{
        Application, Ctx, DeclaredGroup, Interface, Unknown,
        layer::{Decoded, LayerCommand, Right},
    },
    outbox::{
        fields::Fields,
        hooks::Command,
        message::naming_panics,
        state::{
            inbox::{Envelope, Receipt},
            position::Position,
            queue::{Outbox, Queue as _},
            retries::GivenUp,
        },
    },
};

/// A value in a command.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to other nodes",
    label = "this type, or a type in it, lacks `Serialize`, `Deserialize` or `Send`"
)]
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// A state with an inbox.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no inbox",
    label = "needs an inbox",
    note = "add the field `#[inbox] inbox: mosaik::outbox::Inbox` to the state"
)]
pub trait HasInbox {}

/// A state whose delivery command with the number `COMMAND` takes messages of type `T`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `#[command(inbox)]` of this name",
    label = "cannot receive the messages of this outbox"
)]
pub trait Receives<T, const COMMAND: u64>: Application + DeclaredGroup {}

/// A state with a table of type `Table`, whose name has the number `FIELD`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no field of this name with `#[remember(…)]` and the type `{Table}`",
    label = "needs a table with the command's key and its return type"
)]
pub trait Remembers<Table, const FIELD: u64> {}

/// A method that `then` can name.
#[diagnostic::on_unimplemented(
    message = "this method cannot be the `then` of this outbox",
    label = "wrong signature",
    note = "it takes `&mut self`, optionally `&Ctx`, the message and the effect's output, and returns nothing"
)]
pub trait Then<M, T, O, Form>: Send + Sync + 'static {
    /// Calls the method.
    fn call(&self, state: &mut M, ctx: &Ctx, message: T, output: O);
}

impl<M, T, O, F: Fn(&mut M, T, O) + Send + Sync + 'static> Then<M, T, O, ()> for F {
    fn call(&self, state: &mut M, _: &Ctx, message: T, output: O) {
        self(state, message, output);
    }
}

impl<M, T, O, F: Fn(&mut M, &Ctx, T, O) + Send + Sync + 'static> Then<M, T, O, Ctx> for F {
    fn call(&self, state: &mut M, ctx: &Ctx, message: T, output: O) {
        self(state, ctx, message, output);
    }
}

/// A method that the `otherwise` of an effect can name.
#[diagnostic::on_unimplemented(
    message = "this method cannot be the `otherwise` of this outbox",
    label = "wrong signature",
    note = "it takes `&mut self`, optionally `&Ctx`, the message and a `mosaik::outbox::GivenUp`, and returns nothing",
    note = "to get the effect's last error, add a last argument of type `Option<String>`"
)]
pub trait OtherwiseMethod<M, T, Form>: Send + Sync + 'static {
    /// Whether the method has an argument for the last error.
    fn takes_error(&self) -> bool {
        true
    }

    /// Calls the method.
    fn give_up(&self, state: &mut M, ctx: &Ctx, message: T, why: GivenUp, error: Option<&str>);
}

#[diagnostic::do_not_recommend]
impl<M, T, Form, F: Then<M, T, GivenUp, Form>> OtherwiseMethod<M, T, (Form,)> for F {
    fn takes_error(&self) -> bool {
        false
    }

    fn give_up(&self, state: &mut M, ctx: &Ctx, message: T, why: GivenUp, _: Option<&str>) {
        self.call(state, ctx, message, why);
    }
}

#[diagnostic::do_not_recommend]
impl<M, T, F> OtherwiseMethod<M, T, ((), String)> for F
where
    F: Fn(&mut M, T, GivenUp, Option<String>) + Send + Sync + 'static,
{
    fn give_up(&self, state: &mut M, _: &Ctx, message: T, why: GivenUp, error: Option<&str>) {
        self(state, message, why, error.map(String::from));
    }
}

#[diagnostic::do_not_recommend]
impl<M, T, F> OtherwiseMethod<M, T, (Ctx, String)> for F
where
    F: Fn(&mut M, &Ctx, T, GivenUp, Option<String>) + Send + Sync + 'static,
{
    fn give_up(&self, state: &mut M, ctx: &Ctx, message: T, why: GivenUp, error: Option<&str>) {
        self(state, ctx, message, why, error.map(String::from));
    }
}

/// A method that the `otherwise` of a [`KeyedOutbox`](crate::outbox::KeyedOutbox) can name.
#[diagnostic::on_unimplemented(
    message = "this method cannot be the `otherwise` of this outbox",
    label = "wrong signature",
    note = "it takes `&mut self`, optionally `&Ctx`, the message and a `mosaik::outbox::GivenUp`, and returns nothing",
    note = "a `KeyedOutbox` runs no effect, so there is no argument for a last error"
)]
pub trait ReturnMethod<M, T, Form>: Send + Sync + 'static {
    /// Calls the method.
    fn take_back(&self, state: &mut M, ctx: &Ctx, message: T, why: GivenUp);
}

#[diagnostic::do_not_recommend]
impl<M, T, Form, F: Then<M, T, GivenUp, Form>> ReturnMethod<M, T, Form> for F {
    fn take_back(&self, state: &mut M, ctx: &Ctx, message: T, why: GivenUp) {
        self.call(state, ctx, message, why);
    }
}

const DECLARED: &str = "a declaration is used only with its own types";

pub(super) fn cast<T: 'static>(value: &dyn Any) -> &T {
    value.downcast_ref().expect(DECLARED)
}

pub(super) fn cast_mut<T: 'static>(value: &mut dyn Any) -> &mut T {
    value.downcast_mut().expect(DECLARED)
}

/// Applies a batch of messages with a `#[command(inbox)]`.
pub(super) struct Deliver<M, T> {
    pub(super) name: &'static str,
    pub(super) run: fn(&mut M, &Ctx, T),
}

impl<M: 'static, T: Value> Command for Deliver<M, T> {
    fn declare(&self, interface: &mut Interface) {
        interface.command::<(Envelope, Vec<T>), Receipt>(self.name);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let ((envelope, messages), rest) = Unknown::arguments::<(Envelope, Vec<T>)>(arguments)?;
        let run: LayerCommand = Box::new(move |state, ctx, reply| {
            let inbox = fields.inbox.as_ref().expect(DECLARED);
            if inbox
                .open(state, ctx.settings())
                .is_some_and(|inbox| inbox.accept(&envelope))
            {
                for (number, message) in (envelope.first.number..).zip(messages) {
                    naming_panics(number, || (self.run)(cast_mut(state), ctx, message));
                }
            }
            reply.put(&inbox.of(state).receipt(&envelope.link))
        });
        Ok((run, rest))
    }
}

/// Removes messages whose effects have run, and calls `then` for each. Returns `false` while the outbox is blocked.
pub(super) struct Finish<M, T, O, Form> {
    pub(super) name: &'static str,
    pub(super) then: Box<dyn Then<M, T, O, Form>>,
}

impl<M: 'static, T: Value, O: Value, Form: 'static> Command for Finish<M, T, O, Form> {
    fn declare(&self, interface: &mut Interface) {
        interface.command::<(String, Vec<(Position, O)>), bool>(self.name);
        interface.guard(self.name, |_| Right::Member, |_| None);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let ((name, outputs), rest) =
            Unknown::arguments::<(String, Vec<(Position, O)>)>(arguments)?;
        let run: LayerCommand = Box::new(move |state, ctx, reply| {
            let mut positions = outputs.iter().map(|(position, _)| *position);
            reply.has_stray_completion |= fields.has_stray(state, &name, &mut positions);
            let field = fields.named(state, &name).map(|outbox| &outbox.field);
            let Some(field) = field.filter(|field| field.of(state).ledger().head.block.is_none())
            else {
                return reply.put(&false);
            };
            for (position, output) in outputs {
                let outbox = cast_mut::<Outbox<T>>((field.get_mut)(state));
                if let Some(message) = outbox
                    .ledger()
                    .find(position)
                    .and_then(|at| outbox.take(at))
                {
                    naming_panics(position.number, || {
                        self.then.call(cast_mut(state), ctx, message, output)
                    });
                }
            }
            reply.put(&true)
        });
        Ok((run, rest))
    }
}
