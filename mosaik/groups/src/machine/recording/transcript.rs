//! Writes one line of JSON for each call that a replay applies.

use std::io::{BufWriter, Write};

use mosaik_base::schema::{JsonText, Schema};
use mosaik_net::declare::{Description, Place};
use serde_json::Value;

use super::{
    calls::{Call, Calls, hex},
    error::ReplayError,
    frame::Logged,
};
use crate::machine::{ItemReply, emitter::Tapped, sent::Sent};

pub(super) struct Transcript {
    pub(super) out: BufWriter<Box<dyn Write + Send>>,
    pub(super) calls: Calls,
}

impl Transcript {
    /// Adds an entry that was just applied. `events` and `messages` are those of that entry, in the order of their calls.
    pub(super) fn add(
        &mut self,
        logged: &Logged,
        replies: &[ItemReply],
        events: &[Tapped],
        messages: Vec<Sent>,
    ) -> Result<(), ReplayError> {
        let description = &self.calls.description;
        let events = events
            .iter()
            .map(|event| (event, to_json(event, description)));
        let mut events = Vec::from_iter(events).into_iter().peekable();
        let mut messages = messages.into_iter().peekable();
        self.calls.of_entry(logged, replies, &mut |call: Call| {
            let last = call.command.map(|command| command + call.further_calls);
            let end = (call.item, last.unwrap_or(u32::MAX));
            let mut own = Vec::new();
            while let Some((_, json)) = events.next_if(|(event, _)| event.emitted_by <= end) {
                own.push(json);
            }
            let mut sent = Vec::new();
            while let Some(message) = messages.next_if(|message| message.sent_by <= end) {
                sent.push(JsonText::object([
                    ("outbox", Value::from(message.destination).into()),
                    ("message", JsonText::of_serialized(message.json)),
                ]));
            }
            Ok(writeln!(self.out, "{}", call.to_json(own, sent))?)
        })
    }
}

fn to_json(event: &Tapped, description: &Description) -> JsonText {
    let schema =
        Schema::decode(&event.schema).map(|schema| description.apply(&Place::Event, &schema));
    let json = schema.and_then(|schema| schema.to_large_json(&event.bytes));
    json.unwrap_or_else(|_| hex(&event.bytes))
}
