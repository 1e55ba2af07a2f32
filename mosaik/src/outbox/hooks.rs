//! Ties the declared fields and commands to a group, as its [`Layer`].

use std::{
    any::Any,
    iter::{once, repeat},
};

use mosaik_base::{compact::VecMap, rt};

use super::{
    control,
    fields::{Fields, OutboxField},
    message::{DECLARES, LIST, Listing, ORDER, Order, Page, READ, RECEIPT, Read},
    state::{
        inbox::{LinkId, Receipt},
        position::Position,
    },
    tasks::plan::plan,
};
use crate::groups::{
    AskError, Ctx, Interface, Reply, Unknown,
    layer::{
        Content, Decoded, GLANCE, Layer, LayerCommand, LazyCommands, REACHED, Right, Settings,
        Worth,
    },
    number,
};

/// The layer of one type of state.
pub(super) struct Hooks {
    pub(super) fields: Fields,
    /// The commands that the layer runs, by number.
    pub(super) commands: VecMap<u64, Box<dyn Command>>,
    /// Returns the bytes after one of the state's own commands.
    pub(super) skip: fn(&[u8]) -> Option<&[u8]>,
}

/// A command that the layer adds or wraps.
pub(super) trait Command: Send + Sync {
    fn declare(&self, interface: &mut Interface);

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a>;

    /// The room that the command needs.
    fn demand(
        &self,
        _: &Fields,
        _state: &dyn Any,
        _: &Settings,
        _arguments: &[u8],
        _now: u64,
    ) -> Demand {
        Demand::Nothing
    }
}

pub(super) enum Demand {
    /// The command repeats an answer, or empties an outbox.
    Nothing,
    /// The command may send messages.
    Messages,
    /// The command may send messages, and adds a key to the table at this index.
    Key(usize),
}

/// The command [`ORDER`].
pub(super) struct Orders;

impl Command for Orders {
    fn declare(&self, interface: &mut Interface) {
        interface.command::<(Order,), bool>(ORDER);
        let right = |order: &[u8]| match Unknown::all_arguments(order) {
            // A link moves itself if one of its groups has begun empty.
            Ok(Order::Relocate { link, .. }) => Right::VolatileLink(link.0.into()),
            _ => Right::Operator,
        };
        let action = |order: &[u8]| Unknown::arguments::<Order>(order).ok()?.0.action();
        interface.guard(ORDER, right, action);
    }

    fn decode<'a>(&'static self, fields: &'static Fields, arguments: &'a [u8]) -> Decoded<'a> {
        let (order, rest) = Unknown::arguments::<Order>(arguments)?;
        let run: LayerCommand = Box::new(|state, ctx, reply| {
            reply.has_stray_completion |= control::is_stray(fields, state, &order);
            reply.put(&control::apply(fields, state, ctx, order))
        });
        Ok((run, rest))
    }
}

impl Layer for Hooks {
    fn declare(&self, interface: &mut Interface) {
        let fields = &self.fields;
        let outboxes = fields.outboxes.iter().map(|outbox| &outbox.field.setting);
        let inbox = fields.inbox.iter().map(|inbox| &inbox.setting);
        let tables = fields.tables.iter().map(|table| &table.setting);
        let methods = fields.outboxes.iter().flat_map(|outbox| &outbox.otherwise);
        let methods = methods.flat_map(|method| once(&method.setting).chain(&method.last_error));
        for setting in outboxes.chain(inbox).chain(tables).chain(methods) {
            interface.setting(setting);
        }
        self.commands
            .values()
            .for_each(|command| command.declare(interface));
        interface.query::<(LinkId,), Receipt>(RECEIPT);
        interface.query::<(LinkId,), Receipt>(GLANCE);
        interface.query::<(LinkId, Position), bool>(REACHED);
        interface.query::<(), Listing>(LIST);
        interface.query::<(Read,), Page>(READ);
        if fields
            .outboxes
            .iter()
            .any(|outbox| outbox.otherwise.is_some())
        {
            interface.query::<(String,), Option<Vec<String>>>(DECLARES);
        }
    }

    fn decode<'a>(&'static self, bytes: &'a [u8]) -> Option<Decoded<'a>> {
        let (number, arguments) = Unknown::number(bytes).ok()?;
        Some(self.commands.get(&number)?.decode(&self.fields, arguments))
    }

    fn ask(
        &self,
        state: &dyn Any,
        query: &[u8],
        reply: &mut Reply,
    ) -> Option<Result<(), AskError>> {
        let fields = &self.fields;
        let (asked, arguments) = Unknown::number(query).ok()?;
        let answered = if asked == const { number(RECEIPT) } || asked == const { number(GLANCE) } {
            let inbox = fields.inbox.as_ref()?.of(state);
            Unknown::all_arguments(arguments).map(|link| reply.put(&inbox.report(&link)))
        } else if asked == const { number(REACHED) } {
            let inbox = fields.inbox.as_ref()?.of(state);
            Unknown::all_arguments(arguments).map(|(link, least): (LinkId, Position)| {
                let at = inbox.receipt(&link).progress.position;
                reply.put(&(at == least || at.number > least.number))
            })
        } else if asked == const { number(LIST) } {
            Ok(reply.put(&control::list(fields, state)))
        } else if asked == const { number(DECLARES) } {
            Unknown::all_arguments(arguments).map(|name: String| {
                let outbox = fields.named(state, &name);
                let otherwise = outbox.and_then(|outbox| outbox.otherwise.as_ref());
                reply.put(&otherwise.map(|otherwise| &otherwise.setting.names))
            })
        } else if asked == const { number(READ) } {
            Unknown::all_arguments(arguments)
                .map(|request| reply.put(&control::read(fields, state, &request)))
        } else {
            return None;
        };
        Some(answered.map_err(AskError::from).and_then(|put| Ok(put?)))
    }

    fn begin(&self, state: &mut dyn Any, ctx: &Ctx) {
        for table in &self.fields.tables {
            if let Some(window) = table.window(ctx.settings(), ctx.now_millis())
                && let Some(kept) = (table.get_mut)(state).expire(window)
                && let Some((mut annex, name)) = table.in_annex(ctx)
            {
                annex.keep_requests(name, kept);
            }
        }
        self.fields
            .each(state, |label, field| field.binding().bind(ctx, label));
    }

    fn end(&self, state: &mut dyn Any, ctx: &Ctx) {
        self.fields.each(state, |label, field| {
            let is_same = field.binding().label(ctx).is_some_and(|bound| bound.setting == label.setting);
            assert!(
                is_same || label.in_effect(ctx).is_none(),
                "a command must not replace the field `{}`, which would lose or repeat messages or commands",
                label.name
            );
        });
        for outbox in &self.fields.outboxes {
            if outbox.field.of(state).ledger().head.last.number > 0
                && let Some(settings) = ctx.settings()
            {
                self.give_name(outbox, state, settings);
            }
        }
    }

    fn imported(&self, state: &mut dyn Any, settings: &Settings, charter: [u8; 16]) {
        for outbox in &self.fields.outboxes {
            outbox.each_head(state, Some(settings), |head| head.imported(charter));
            // The name starts the link, whose receiver may have messages that this state has never sent.
            if outbox.is_link() {
                self.give_name(outbox, state, settings);
            }
        }
        if let Some(inbox) = self
            .fields
            .inbox
            .as_ref()
            .and_then(|field| field.open(state, Some(settings)))
        {
            inbox.is_imported = true;
        }
    }

    fn lacks_room(
        &self,
        state: &dyn Any,
        settings: &Settings,
        count: u32,
        commands: LazyCommands<'_>,
        now: u64,
    ) -> bool {
        // If a key panics here, it panics again in its command, whose caller then gets the error.
        rt::caught(|| {
            self.find_excess(state, settings, count, commands, now)
                .is_some()
        })
        .unwrap_or(false)
    }

    fn contents(&self, state: &dyn Any) -> Vec<Content> {
        let mut contents = Vec::new();
        let outboxes = self.fields.outboxes.iter();
        for (outbox, (_, queue)) in
            outboxes.flat_map(|outbox| repeat(outbox).zip(outbox.queues(state)))
        {
            let field = outbox.field.label.name;
            let ledger = queue.ledger();
            let facts = format!(
                "{} {:?} {}",
                ledger.marks.len(),
                ledger.head,
                outbox.is_link()
            );
            let (worth, what) = match ledger.marks.len() {
                0 if ledger.head.dropped.number == 0 => (Worth::Never, "nothing".into()),
                0 => (Worth::WhileDeclared, "the position".into()),
                count => (Worth::Always, format!("{count} message(s)")),
            };
            contents.push(Content {
                field,
                what: format!("{what} of the outbox `{field}`"),
                facts,
                worth,
            });
        }
        if let Some(inbox) = &self.fields.inbox {
            for ((group, outbox), progress) in &inbox.of(state).links {
                contents.push(Content {
                    field: inbox.label.name,
                    what: format!("the inbox's position for `{outbox}` of `{group}`"),
                    facts: format!("{progress:?}"),
                    worth: Worth::Always,
                });
            }
        }
        for table in &self.fields.tables {
            if let (field, count @ 1..) = (table.label.name, table.of(state).keys()) {
                contents.push(Content {
                    field,
                    what: format!("{count} key(s) of `{field}`"),
                    facts: count.to_string(),
                    worth: Worth::Always,
                });
            }
        }
        contents
    }

    fn tasks(&'static self) -> Box<dyn Any> {
        Box::new(plan(&self.fields))
    }
}

impl Hooks {
    /// Stores the name of an open outbox, unless it has one.
    fn give_name(&self, outbox: &OutboxField, state: &mut dyn Any, settings: &Settings) {
        if outbox.field.of(state).ledger().head.name.is_empty()
            && let Some(setting) = settings.get(outbox.field.label.setting)
        {
            // A renamed outbox may still have this name.
            let mut name = setting.names[0].clone();
            while self.fields.named(state, &name).is_some() {
                name.push('+');
            }
            (outbox.field.get_mut)(state).ledger_mut().head.name = name;
        }
    }

    /// Looks for a command that does not fit. The commands in flight are not counted, so they may exceed a limit.
    fn find_excess(
        &self,
        state: &dyn Any,
        settings: &Settings,
        count: u32,
        commands: LazyCommands<'_>,
        now: u64,
    ) -> Option<()> {
        let is_full = self.fields.is_full(state);
        let windows = self
            .fields
            .tables
            .iter()
            .map(|table| (table, table.window(Some(settings), now)));
        let mut rooms: Vec<_> = windows
            .map(|(table, window)| window.map_or(u64::MAX, |window| table.of(state).room(window)))
            .collect();
        if !is_full && rooms.iter().all(|room| *room >= u64::from(count)) {
            return None;
        }
        let commands = commands()?;
        let mut rest = &*commands;
        loop {
            let (number, arguments) = Unknown::number(rest).ok()?;
            let command = self.commands.get(&number);
            match command.map_or(Demand::Messages, |command| {
                command.demand(&self.fields, state, settings, arguments, now)
            }) {
                Demand::Nothing => {}
                _ if is_full => return Some(()),
                Demand::Messages => {}
                Demand::Key(table) if rooms[table] == 0 => return Some(()),
                Demand::Key(table) => rooms[table] -= 1,
            }
            // The state does not know the added commands. Those never share an item with its own commands.
            rest = (self.skip)(rest)?;
        }
    }
}
