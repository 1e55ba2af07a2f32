//! Decodes the calls in log entries by their schemas, without the user's code.
//!
//! An entry names only the session of each request, and a client may send a request several times.
//! So this file tracks the sessions as the applier does, to find the caller and to recognize repetitions.
//!
//! The applier defers a request while its session's cache of results is full, and a later copy then runs.
//! Only the results show that, so without them a repetition is listed too, and marked.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use mosaik_base::{
    id::PeerId,
    schema::{Dialect, JsonText},
    wire,
};
use mosaik_net::declare::Description;
use serde_json::json;

use super::{
    error::ReplayError,
    frame::{Logged, Types},
};
use crate::{
    machine::{
        Batch, Entry, Item, ItemReply, MAX_COMMANDS, Outputs, Step, entry::MAX_ITEMS, number,
        state::State, timers::key_text, unsealed::Panic,
    },
    proto::{
        blob::Blob,
        founding::charter::CharterId,
        group_time::MAX_TIME,
        seal::{Failure, FiredTimer},
        session::{Request, Sessions, Verdict},
    },
    schema::{GroupSchema, LEASED, Role, SchemaState, Switch, TRANSACTION},
    storage::Kind,
};

/// The most schemas that may be in force, because the results of their switches are still unknown.
const MAX_SCHEMAS: usize = 8;
/// Stands for the response to a request of which no later copy can run.
const SETTLED: &[u8] = &[0];
/// Stands for the response to a request that may have been deferred. No real response is empty.
const UNSETTLED: &[u8] = &[];

/// One call in the log. Methods in parentheses, such as `(timers)`, stand for the other changes of a group.
#[derive(Clone, Debug)]
pub struct Call {
    pub index: u64,
    /// The charter to which the index belongs. A transcript leaves it out.
    pub charter: Option<CharterId>,
    /// The time that the command has seen, in milliseconds since 1970.
    pub time: u64,
    /// The position of the call's item in the entry.
    pub(super) item: u32,
    /// The position of the call in its item. `None` stands for the whole item.
    pub(super) command: Option<u32>,
    pub caller: Option<PeerId>,
    pub method: String,
    pub arguments: JsonText,
    /// For `(timers)`, the methods that have run or panicked.
    timers: Vec<String>,
    /// Arguments without a schema have no known end, so their bytes include this many further calls.
    pub further_calls: u32,
    /// The message, if the call has panicked.
    pub panic: Option<String>,
    /// Whether the call had no effect because another call of its batch has panicked.
    pub is_undone: bool,
    /// Whether an earlier copy of the request was listed. At most one of the copies has run.
    pub is_repeated: bool,
    /// Only a replay knows the results.
    result: Option<JsonText>,
}

impl Call {
    /// Whether this is a call of `method`, a firing of that timer method, or bytes that may hide a call of it.
    pub fn may_run(&self, method: &str) -> bool {
        self.method == method
            || self.timers.iter().any(|timer| timer == method)
            || self.further_calls > 0
    }

    /// Returns the call as a JSON object. A transcript adds the `events`, and the `messages` for outboxes.
    pub fn to_json(&self, events: Vec<JsonText>, messages: Vec<JsonText>) -> JsonText {
        let caller = self.caller.map(|caller| caller.to_string());
        let mut members = vec![
            ("index", json!(self.index).into()),
            ("time_ms", json!(self.time).into()),
            ("caller", json!(caller).into()),
            ("method", json!(self.method).into()),
            ("arguments", self.arguments.clone()),
        ];
        if let Some(charter) = self.charter {
            let id = HEXLOWER.encode(charter.as_bytes());
            members.push(("charter", json!(id).into()));
        }
        if self.further_calls > 0 {
            members.push(("further_calls", json!(self.further_calls).into()));
        }
        if let Some(message) = &self.panic {
            members.push(("panic", json!(message).into()));
        }
        if self.is_undone {
            members.push(("undone", json!(true).into()));
        }
        if self.is_repeated {
            members.push(("repeated", json!(true).into()));
        }
        if let Some(result) = &self.result {
            members.push(("result", result.clone()));
        }
        if !events.is_empty() {
            members.push(("events", JsonText::array(events)));
        }
        if !messages.is_empty() {
            members.push(("messages", JsonText::array(messages)));
        }
        JsonText::object(members)
    }
}

/// Lists the calls of consecutive entries.
#[derive(Debug)]
pub struct Calls {
    sessions: Sessions,
    now: u64,
    types: Types,
    pub(super) description: Description,
    /// The schemas in which a batch may be written, oldest first. The log doesn't say whether a switch
    /// has succeeded, so the schema before it stays until a batch uses the schema after it.
    schemas: Vec<(SchemaState, Arc<GroupSchema>)>,
}

impl Calls {
    /// Begins with the entry after a snapshot.
    pub fn after(beginning: &super::frame::Beginning) -> Result<Self, ReplayError> {
        Self::new(&beginning.metadata, beginning.start.types.clone())
    }

    pub(super) fn new(state: &State, types: Types) -> Result<Self, ReplayError> {
        let mut calls = Self {
            sessions: state.sessions.clone(),
            now: state.now,
            types: types.clone(),
            description: Description::default(),
            schemas: vec![(state.schema.clone(), Arc::default())],
        };
        calls.set_types(types)?;
        Ok(calls)
    }

    pub fn set_types(&mut self, types: Types) -> Result<(), ReplayError> {
        let description: Description =
            serde_json::from_str(&types.description).map_err(ReplayError::damaged)?;
        self.description = description.in_dialect(Dialect::Readable);
        self.types = types;
        for (state, _) in std::mem::take(&mut self.schemas) {
            self.add_schema(state);
        }
        Ok(())
    }

    /// Passes each call of the next entry to `visit`.
    ///
    /// A replay gives the `replies` to the entry's items. The calls are then exactly those that ran.
    pub fn of_entry<E: From<ReplayError>>(
        &mut self,
        logged: &Logged,
        replies: &[ItemReply],
        visit: &mut dyn FnMut(Call) -> Result<(), E>,
    ) -> Result<(), E> {
        let index = logged.record.id.index;
        if !matches!(logged.record.kind, Kind::Commands { .. }) {
            return Ok(());
        }
        let (entry, seal) = Entry::decode_sealed(&logged.record.payload)
            .map_err(|error| ReplayError::Damaged(format!("entry {index} is invalid: {error}")))?;
        self.now = self.now.max(entry.now.min(MAX_TIME));
        self.sessions.elapse(entry.uptime);

        // An entry without a seal doesn't say which timers it has run.
        let (failures, fired) = match seal {
            Some(seal) => (seal.failures, Some(seal.fired)),
            None => (logged.panics.iter().map(Panic::failure).collect(), None),
        };
        for (place, item) in (0..).zip(&entry.items) {
            let panic = failures.iter().find(|failure| failure.item == place);
            let mut call = Call {
                index,
                charter: None,
                time: self.now,
                item: place,
                command: None,
                caller: None,
                method: String::new(),
                arguments: JsonText::object([]),
                timers: Vec::new(),
                further_calls: 0,
                panic: None,
                is_undone: false,
                is_repeated: false,
                result: None,
            };
            if let Some(batch) = item.batch() {
                let reply = replies.get(place as usize);
                if let Some((schema, is_repeated)) = self.admit(&batch, panic, reply) {
                    call.is_repeated = is_repeated;
                    call.caller = self.sessions.peer(batch.request.session);
                    self.visit_batch(&schema, &batch, (panic, reply), &call, visit)?;
                }
            } else if let Some(method) = self.track(index, place, item) {
                call.method = method.into();
                call.panic = panic.map(|panic| {
                    // A record from before the seals has only the method.
                    let method = panic.timer.as_ref().unwrap_or(&panic.message);
                    call.timers.push(method.clone());
                    format!("the timer `{method}`")
                });
                if let Item::Import(step) = item
                    && matches!(**step, Step::FinishPaused { .. })
                {
                    call.arguments = json!({ "paused": true }).into();
                }
                if item.is_firing()
                    && let Some(fired) = &fired
                {
                    self.name_timers(&mut call, fired);
                }
                visit(call)?;
            }
        }
        Ok(())
    }

    /// Lists the timers of a firing as its arguments, each as an object with its method and its key.
    fn name_timers(&self, call: &mut Call, fired: &[FiredTimer]) {
        // A switch can give a method another type of key, so the newest schema comes first.
        let schemas = self.schemas.iter().rev();
        let declared = Vec::from_iter(schemas.flat_map(|(_, schema)| schema.timers()));
        let mut listed = Vec::new();
        for FiredTimer { item, method, key } in fired {
            if *item == call.item {
                let known = declared.iter().find(|known| known.name == *method);
                let key = known.and_then(|known| key_text(&known.key, key));
                let key = JsonText::of_serialized(key.unwrap_or_else(|| "null".into()));
                listed.push(JsonText::object([(method.as_str(), key)]));
                call.timers.push(method.clone());
            }
        }
        call.arguments = JsonText::array(listed);
    }

    /// Tracks an item without commands. Returns a name for the item if it can change the user's state, or pauses the group.
    fn track(&mut self, index: u64, place: u32, item: &Item<&[u8]>) -> Option<&'static str> {
        match item {
            Item::Open { peer } => {
                let position = index * MAX_ITEMS as u64 + u64::from(place);
                // A full table has refused this session on the members too.
                self.sessions.open(position, *peer).ok()?;
            }
            Item::Close { session } => self.sessions.close(*session),
            Item::Withdraw { request } if self.is_new(*request) => self.answer(*request, SETTLED),
            Item::Fire { .. } | Item::FireFairly { .. } => return Some("(timers)"),
            Item::Import(step) if step.is_finish() => return Some("(import)"),
            Item::Pause(true) => return Some("(pause)"),
            Item::Pause(false) => return Some("(unpause)"),
            Item::Switch(switch) | Item::SwitchInPlace(switch) => {
                self.expect(switch);
                return Some("(switch)");
            }
            _ => {}
        }
        None
    }

    fn expect(&mut self, switch: &Switch) {
        let before = self
            .schemas
            .iter()
            .find(|(state, _)| state.tag == switch.from);
        let Some(after) = before.map(|(state, _)| state.after(switch)) else {
            return;
        };
        self.schemas.retain(|(state, _)| state.tag != after.tag);
        if self.schemas.len() == MAX_SCHEMAS {
            // The first schema is the only one that a batch has confirmed.
            self.schemas.remove(1);
        }
        self.add_schema(after);
    }

    fn add_schema(&mut self, state: SchemaState) {
        let written = state.over(&self.types.base);
        let written = written.with_commands(&self.types.program, |_| true);
        self.schemas
            .push((state, written.described(&self.description)));
    }

    /// Returns the schema of a batch and whether it is a repetition, unless this copy is known not to have run.
    fn admit(
        &mut self,
        batch: &Batch<&&[u8]>,
        panic: Option<&Failure>,
        reply: Option<&ItemReply>,
    ) -> Option<(Arc<GroupSchema>, bool)> {
        let was_refused = reply.is_some_and(|reply| {
            !matches!(reply, ItemReply::Applied(_) | ItemReply::Panicked { .. })
        });
        let is_repeated = match self.sessions.begin(batch.request) {
            Verdict::Apply => false,
            Verdict::Repeat(response) if response.is_empty() => true,
            _ => return None,
        };
        if was_refused {
            return None;
        }
        let is_its_schema = |(state, _): &(SchemaState, _)| state.tag == batch.schema;
        let older = self.schemas.iter().position(is_its_schema)?;
        self.schemas.drain(..older);
        let has_run = reply.is_some() || panic.is_some();
        self.answer(batch.request, if has_run { SETTLED } else { UNSETTLED });
        Some((self.schemas[0].1.clone(), is_repeated))
    }

    fn is_new(&mut self, request: Request) -> bool {
        self.sessions.begin(request) == Verdict::Apply
    }

    /// Makes each later copy of the request a repetition.
    fn answer(&mut self, request: Request, response: &[u8]) {
        self.sessions.record(request, Blob::from(response), None);
    }

    fn visit_batch<E: From<ReplayError>>(
        &self,
        schema: &GroupSchema,
        batch: &Batch<&&[u8]>,
        (panic, reply): (Option<&Failure>, Option<&ItemReply>),
        template: &Call,
        visit: &mut dyn FnMut(Call) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut count = batch.count.min(MAX_COMMANDS);
        let mut outputs = None;
        if let Some(ItemReply::Applied(bytes)) = reply {
            outputs = Some(bytes.to_vec());
            if batch.independent {
                let each = Outputs::decode(bytes).map_err(ReplayError::damaged)?;
                count = each.iter().len() as u32;
                outputs = Some(each.iter().flatten().copied().collect());
            }
        }
        if let Some(panic) = panic.filter(|_| batch.independent) {
            // The client sends the calls after the panic again, so they appear in a later entry.
            count = panic.command.saturating_add(1).min(MAX_COMMANDS);
        }

        let mut commands: &[u8] = batch.commands;
        let mut outputs = outputs.as_deref();
        for command in 0..count {
            let mut call = template.clone();
            call.command = Some(command);
            let method = match schema.is_named {
                true => take_value(&mut commands).map(u64::from_le_bytes),
                false => Some(0),
            };
            let method = method.ok_or_else(|| ReplayError::damaged("a command is too short"))?;
            call.method = schema.command_name(method);
            match self.take_arguments(schema, method, &call.method, commands) {
                Some((arguments, rest)) => {
                    call.arguments = arguments;
                    commands = rest;
                }
                None => {
                    call.arguments = hex(commands);
                    call.further_calls = count - command - 1;
                }
            }

            let own = command..=command + call.further_calls;
            let own_panic = panic.filter(|panic| own.contains(&panic.command));
            call.panic = own_panic.map(|panic| panic.message.clone());
            call.is_undone = panic.is_some() && own_panic.is_none() && !batch.independent;
            let is_last = call.further_calls > 0;
            if let Some(outputs) = outputs.as_mut().filter(|_| own_panic.is_none()) {
                let result = match is_last {
                    true => None,
                    false => take_json(schema, Role::Output, method, outputs),
                };
                call.result = Some(result.unwrap_or_else(|| hex(std::mem::take(outputs))));
            }
            visit(call)?;
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// Decodes the arguments at the front of `bytes`, and returns them with the remaining bytes.
    fn take_arguments<'a>(
        &self,
        schema: &GroupSchema,
        method: u64,
        name: &str,
        mut bytes: &'a [u8],
    ) -> Option<(JsonText, &'a [u8])> {
        if schema.is_store() && method == number(TRANSACTION) {
            return Some((take_transaction(schema, &mut bytes)?, bytes));
        }
        if schema.is_store() && method == number(LEASED) {
            return Some((take_leased(schema, &mut bytes)?, bytes));
        }
        let mut arguments = take_json(schema, Role::Arguments, method, &mut bytes)?;
        let values = arguments.items().unwrap_or_default();
        // The description may belong to another version of the method.
        if let Some(described) = self.description.methods.get(name)
            && described.names.len() == values.len()
        {
            let names = described.names.iter().map(String::as_str);
            arguments = JsonText::object(names.zip(values));
        }
        Some((arguments, bytes))
    }
}

/// Shows a write under the name of its collection's command, beside the lease that it is tied to.
fn take_leased(schema: &GroupSchema, bytes: &mut &[u8]) -> Option<JsonText> {
    let method = u64::from_le_bytes(take_value(bytes)?);
    let name = schema.command_name(method);
    let write = take_json(schema, Role::Arguments, method, bytes)?;
    let terms = take_json(schema, Role::Arguments, number(LEASED), bytes)?;
    Some(JsonText::object([(name.as_str(), write), ("terms", terms)]))
}

/// Lists the writes of a store's transaction, each under the name of its collection's command.
fn take_transaction(schema: &GroupSchema, bytes: &mut &[u8]) -> Option<JsonText> {
    let (_origin_of_reads, parts) = take_value::<(([u8; 16], u64), u32)>(bytes)?;
    let mut writes = Vec::new();
    for _ in 0..parts {
        let method = u64::from_le_bytes(take_value(bytes)?);
        let name = schema.command_name(method);
        take_json(schema, Role::Reads, method, bytes)?;
        // A write is an enum, so it takes at least one byte.
        let count = take_value::<usize>(bytes).filter(|count| *count <= bytes.len())?;
        for _ in 0..count {
            let write = take_json(schema, Role::Arguments, method, bytes)?;
            writes.push(JsonText::object([(name.as_str(), write)]));
        }
    }
    Some(JsonText::array(writes))
}

fn take_json(schema: &GroupSchema, role: Role, method: u64, bytes: &mut &[u8]) -> Option<JsonText> {
    let (json, rest) = schema.type_of(role, method)?.first_to_json(bytes).ok()?;
    *bytes = rest;
    Some(json)
}

fn take_value<T: serde::de::DeserializeOwned>(bytes: &mut &[u8]) -> Option<T> {
    let (value, rest) = wire::decode_first(bytes).ok()?;
    *bytes = rest;
    Some(value)
}

/// Shows a value that has no schema.
pub(super) fn hex(bytes: &[u8]) -> JsonText {
    json!(format!("0x{}", HEXLOWER.encode(bytes))).into()
}
