//! A client of a group whose types are not compiled into this program.
//!
//! A first client has no types, and learns the schema from the handshake of a translating client.
//! A second client takes that schema as its own. Sessions, retries and conversions to other
//! versions then work as for any client.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::{
    error_text::ErrorText,
    rt::{self, Instant},
    schema::{FullSchema, JsonText, Schema, Transcoder},
};
use mosaik_groups::{
    client::{
        session::{ClientSession, or_unavailable},
        with_cursor,
    },
    common::{
        error::{GroupError, Unavailable},
        options::Options,
        principal::Principal,
        status::{GroupStatus, Phase},
    },
    machine::Program,
    proto::{cursor::Cursor, journal::each_event},
    schema::GroupSchema,
};
use mosaik_net::declare::{Converter, Description, Place};

use crate::groups::{
    Groups,
    api::{caller::Caller, follow::Reading},
};

/// How long a client waits to be served by the leader itself.
const SETTLE: Duration = Duration::from_secs(1);

/// Sends encoded calls, and returns encoded results.
#[derive(Clone, Debug)]
pub(crate) struct DynamicClient {
    groups: Groups,
    options: Options,
    caller: Caller,
    /// The last served schema that [`is_served_in`](Self::is_served_in) has accepted. A comparison costs more than a call.
    accepted: Arc<Mutex<Option<Arc<GroupSchema>>>>,
}

impl DynamicClient {
    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Connects without types. Returns the schema in which the group serves its clients.
    pub(crate) async fn connect(
        groups: Groups,
        name: &str,
        options: Options,
    ) -> Result<(Self, Arc<GroupSchema>), GroupError> {
        let command_timeout = options.command_timeout;
        let client = Self::start(groups, name, options, Arc::default())?;
        let shared = &client.caller.shared;
        let began = rt::now();
        let mut routes = shared.routes();
        let routed = routes
            .wait_for(|route| !matches!(route, Ok(None)))
            .map(drop);
        let routed = rt::timeout(command_timeout, or_unavailable(shared, routed)).await;
        routed.map_err(|_| client.unavailable(began))??;
        let schema = shared.program().served().ok_or_else(|| shared.gone())?;
        Ok((client, schema))
    }

    /// Returns a client that can call the methods of `schema`.
    pub(crate) fn with_types(self, schema: Arc<GroupSchema>) -> Result<Self, GroupError> {
        Self::start(self.groups, self.caller.shared.name(), self.options, schema)
    }

    fn start(
        groups: Groups,
        name: &str,
        options: Options,
        schema: Arc<GroupSchema>,
    ) -> Result<Self, GroupError> {
        let caller = groups.client_of(name, Program::dynamic(schema), options.clone());
        Ok(Self {
            caller: caller.map_err(GroupError::Refused)?,
            groups,
            options,
            accepted: Arc::default(),
        })
    }

    /// Gives the client a moment to move to the leader, after which it stays with one member.
    pub(crate) async fn settle(&self) {
        let mut status = self.caller.shared.status().subscribe();
        let is_settled = |status: &GroupStatus| matches!(status.phase, Phase::Client(member) if status.leader == Some(member));
        // A client that cannot reach the leader stays with its member too.
        let settled = status.wait_for(is_settled).map(drop).boxed();
        drop(rt::timeout(SETTLE, settled).await);
    }

    pub(crate) async fn command(
        &self,
        number: Option<u64>,
        arguments: &[u8],
        principal: Option<Principal>,
    ) -> Result<Bytes, GroupError> {
        let output = |bytes: &[u8]| Ok(Bytes::copy_from_slice(bytes));
        let command = numbered(number, arguments);
        let caller = Caller {
            principal,
            ..self.caller.clone()
        };
        caller.run(1, command, output).await
    }

    pub(crate) async fn query(
        &self,
        number: Option<u64>,
        arguments: &[u8],
    ) -> Result<Bytes, GroupError> {
        let shared = &self.caller.shared;
        let began = rt::now();
        let query = numbered(number, arguments);
        let asked = rt::timeout(self.caller.timeout, ClientSession::query(shared, &query)).await;
        let answer = asked.map_err(|_| self.unavailable(began))??;
        self.caller.bytes_of(answer)
    }

    /// Like `query`, and also returns the cursor of the state that has answered. The group must declare events.
    pub(crate) async fn query_with_cursor(
        &self,
        number: Option<u64>,
        arguments: &[u8],
    ) -> Result<(Bytes, Option<Cursor>), GroupError> {
        let query = self.query(number, arguments).boxed();
        let (answer, cursor) = with_cursor::scope(self.caller.shared.id(), query).await;
        Ok((answer?, cursor))
    }

    /// Whether the client still runs, and no member has served it in another schema than this one. Always pass the same schema.
    pub(crate) fn is_served_in(&self, schema: &GroupSchema) -> bool {
        let is_running = self.caller.shared.routes().borrow().is_ok();
        let Some(served) = self.served() else {
            return is_running;
        };
        let mut accepted = rt::lock(&self.accepted);
        let is_same = accepted
            .as_ref()
            .is_some_and(|schema| Arc::ptr_eq(schema, &served))
            || !served.differs_from(schema);
        *accepted = is_same.then_some(served);
        is_running && is_same
    }

    /// The schema of the last member that has served the client in other types than its own.
    pub(crate) fn served(&self) -> Option<Arc<GroupSchema>> {
        self.caller.shared.program().served()
    }

    pub(crate) fn follow(&self, cursor: Cursor, description: Description) -> DynamicFollower {
        let dialer = self
            .caller
            .connected
            .as_ref()
            .map(|connected| connected.dialer());
        DynamicFollower {
            reading: Reading::new(self.caller.clone(), dialer, cursor, None),
            converter: description.converter(&Place::Event),
            description,
            schema: None,
        }
    }

    fn unavailable(&self, began: Instant) -> GroupError {
        let why = self.caller.shared.why_unavailable(began);
        GroupError::Unavailable(why.unwrap_or(Unavailable::NoLeader { cause: None }))
    }
}

/// Puts the number of a method before its arguments.
pub(crate) fn numbered(number: Option<u64>, arguments: &[u8]) -> Bytes {
    let number = number.into_iter().flat_map(u64::to_le_bytes);
    number.chain(arguments.iter().copied()).collect()
}

/// Reads events as JSON, each by the schema that it was written in.
pub(crate) struct DynamicFollower {
    reading: Reading,
    description: Description,
    converter: Option<Converter>,
    /// The last schema, with its encoding and its conversion to the declared type.
    schema: Option<(Bytes, Schema, Option<Transcoder>)>,
}

impl DynamicFollower {
    /// Returns a place and its events. `None` means that the events up to that place are lost.
    pub(crate) async fn next(&mut self) -> Result<(Cursor, Option<Vec<JsonText>>), GroupError> {
        let Some((version, events)) = self.reading.next().await? else {
            return Ok((self.reading.from, None));
        };
        let events = self
            .decode(&events)
            .map_err(|why| GroupError::ResultEncoding(why.into()))?;
        let cursor = Cursor {
            after: version,
            ..self.reading.from
        };
        Ok((cursor, Some(events)))
    }

    fn decode(&mut self, events: &[u8]) -> Result<Vec<JsonText>, ErrorText> {
        let encoded = &self.reading.schema;
        let known = match self.schema.take().filter(|(known, ..)| known == encoded) {
            Some(known) => known,
            None => {
                let schema = Schema::decode(encoded).map_err(ErrorText::of)?;
                let conversion = (self.converter.as_ref()).and_then(|converter| {
                    converter.conversion_from(&FullSchema::bare(&schema).into())
                });
                let described = self.description.apply(&Place::Event, &schema);
                (encoded.clone(), described, conversion)
            }
        };
        let (_, schema, conversion) = self.schema.insert(known);
        each_event(events)
            .map(|event| {
                let event = event.map_err(ErrorText::of)?;
                if let (Some(converter), Some(conversion)) = (&self.converter, &conversion)
                    && let Some(value) = converter.to_json(conversion, event)
                {
                    return Ok(value);
                }
                schema.to_large_json(event).map_err(ErrorText::of)
            })
            .collect()
    }
}
