//! Runs the state of a topic as a group.

use std::sync::LazyLock;

use mosaik_base::rt;
use mosaik_net::declare::{Schema, SchemaSource};

use super::state::{
    annex::LEVELS,
    append::Append,
    consumer::{Claim, Commit, Renew},
    delayed::{AppendDue, AppendDueBy, Delay, DelayedOrder},
    log::{Command, Log},
    once::AppendOnce,
    order::Order,
    queue_upkeep::QueueUpkeep,
    runs::{AppendInRun, Runs},
    upkeep::Upkeep,
};
use crate::{
    groups::{
        Application, AskError, Ctx, Group, Here, Interface, Leadable, Reply, Unencodable, Unknown,
        layer::{Layer, Levels, Right},
        number,
    },
    outbox::declare::{Access, Declaration},
};

/// The start of the name of a topic's group.
pub(crate) const GROUP_PREFIX: &str = mosaik_base::id::TOPIC_PREFIX;
/// The number of the only query, which returns an `Option<Layout>`.
pub(super) const NEWEST_LAYOUT: u64 = number("topic.newest_layout");

type Operation = Box<dyn FnOnce(&mut Log, &Ctx, &mut Reply) -> Result<(), Unencodable> + Send>;
type Decoded<'a> = Result<(Operation, &'a [u8]), Unknown>;

/// A command without its type.
struct Entry {
    number: u64,
    declare: fn(&mut Interface),
    decode: fn(&[u8]) -> Decoded<'_>,
}

const COMMANDS: [Entry; 13] = [
    entry::<Append>(),
    entry::<AppendInRun>(),
    entry::<Claim>(),
    entry::<Commit>(),
    entry::<Renew>(),
    entry::<Upkeep>(),
    entry::<Order>(),
    entry::<Delay>(),
    entry::<AppendDue>(),
    entry::<DelayedOrder>(),
    entry::<QueueUpkeep>(),
    entry::<AppendOnce>(),
    entry::<AppendDueBy>(),
];

const fn entry<C: Command>() -> Entry {
    Entry {
        number: number(C::NAME),
        declare: |interface| interface.command::<(C,), C::Output>(C::NAME),
        decode: |bytes| {
            let (command, rest) = Unknown::arguments::<C>(bytes)?;
            Ok((
                Box::new(|log, ctx, reply| reply.put(&command.apply(log, ctx))),
                rest,
            ))
        },
    }
}

/// Makes the topic a receiver of outboxes, for links, operators and backups.
static INBOX: LazyLock<Box<dyn Layer>> = LazyLock::new(|| {
    Declaration::<Log>::build(|all| {
        all.inbox(Access {
            name: "inbox",
            stored: &["inbox"],
            get: |log| &log.inbox,
            get_mut: |log| &mut log.inbox,
        });
    })
});

impl Application for Log {
    type Operation = Operation;
    type Image = Self;

    const IS_BUILT_IN: bool = true;
    const __LEVELS: Option<Levels> = Some(LEVELS);

    fn layer_of_state() -> Option<&'static dyn Layer> {
        Some(&**INBOX)
    }

    fn interface() -> Interface {
        let mut interface = Interface::of::<Self>(SchemaSource::Traced(Schema::trace::<Self>));
        interface.keeps_files = true;
        interface.has_fixed_commands = true;
        interface.size_limit =
            Some(|state| Some(state.downcast_ref::<Self>()?.limits.retain_bytes));
        COMMANDS
            .iter()
            .for_each(|command| (command.declare)(&mut interface));
        interface.guard(
            Order::NAME,
            |_| Right::Operator,
            |arguments| Unknown::arguments::<Order>(arguments).ok()?.0.action(),
        );
        interface.guard(
            DelayedOrder::NAME,
            |_| Right::Operator,
            |arguments| {
                Some(
                    Unknown::arguments::<DelayedOrder>(arguments)
                        .ok()?
                        .0
                        .action(),
                )
            },
        );
        // Only the leader itself sends these commands, which can drop messages.
        for name in [
            Upkeep::NAME,
            AppendDue::NAME,
            AppendDueBy::NAME,
            QueueUpkeep::NAME,
        ] {
            interface.guard(name, |_| Right::Operator, |_| None);
        }
        INBOX.declare(&mut interface);
        interface
    }

    fn decode(bytes: &[u8]) -> Decoded<'_> {
        let (number, arguments) = Unknown::number(bytes)?;
        let command = COMMANDS
            .iter()
            .find(|command| command.number == number)
            .ok_or(Unknown::method(number))?;
        (command.decode)(arguments)
    }

    fn run(
        &mut self,
        ctx: &Ctx,
        operation: Operation,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        operation(self, ctx, reply)
    }

    fn ask(here: &Here<'_, Self>, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        match Unknown::number(query)?.0 {
            NEWEST_LAYOUT => Ok(reply.put(&here.look(Self::newest_layout)?)?),
            number => Err(Unknown::method(number).into()),
        }
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn from_image(mut image: Self) -> Self {
        // A restore replaces all registers, and a snapshot hides the commands before it.
        image.register_lost_at = Some(rt::now());
        image
    }

    fn exported(image: &mut Self, _: u64) {
        // So an import forgets all runs too, and no batch in flight continues a run in the restored history.
        image.annex.runs = Runs::default();
    }

    fn imported(&mut self, _: [u8; 16], _: u64) {
        self.after_import();
    }
}

impl Leadable for Log {
    type Handle = Group<Self>;
}
