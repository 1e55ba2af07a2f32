//! Calls the added command and queries of a group whose types this program lacks.

use std::sync::Arc;

use mosaik_base::{id::PeerId, rt::Pace, wire};
use serde::{Serialize, de::DeserializeOwned};

use super::view::OperatorError;
use crate::{
    groups::{
        DynamicClient, GroupClient, GroupError, GroupSchema, Refusal, Unavailable, decode_all,
        layer::LastImport, number,
    },
    operator::{Reach, Settings},
    outbox::message::{DECLARES, LIST, Listing, ORDER, OTHERWISE, Order},
};

type Answer = Result<bytes::Bytes, GroupError>;

/// The kinds of fields that a group's schema has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldKinds {
    /// An outbox with `to`.
    pub(crate) sends: bool,
    /// An outbox with `run`.
    pub(crate) runs: bool,
    pub(crate) receives: bool,
}

impl FieldKinds {
    pub(crate) fn of(schema: &GroupSchema) -> Self {
        let settings = schema.settings();
        let has = |kind: &str| settings.iter().any(|setting| setting.kind == kind);
        Self {
            sends: has("outbox"),
            runs: has("effect"),
            receives: has("inbox"),
        }
    }

    pub(crate) fn is_linked(self) -> bool {
        self.sends || self.receives
    }

    fn has_any(self) -> bool {
        self.is_linked() || self.runs
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) group: String,
    client: DynamicClient,
    pub(super) fields: FieldKinds,
    /// The names of the outboxes whose `otherwise` is in effect.
    with_otherwise: Vec<String>,
    pace: Arc<Pace>,
}

impl Connection {
    pub(super) async fn open(
        reach: Reach,
        group: &str,
        pace: Arc<Pace>,
    ) -> Result<Self, OperatorError> {
        let connecting = DynamicClient::connect(reach.groups, group, reach.options);
        let connected = pace.run(Box::pin(connecting)).await;
        let (client, schema) = connected.map_err(failed(group))?;
        let fields = FieldKinds::of(&schema);
        let settings = schema.settings();
        let methods = settings.iter().filter(|setting| setting.kind == OTHERWISE);
        let with_otherwise = methods.flat_map(|setting| setting.names.clone()).collect();
        Ok(Self {
            with_otherwise,
            group: group.into(),
            client: client.with_types(schema).map_err(failed(group))?,
            fields,
            pace,
        })
    }

    /// Call this after a query, which the leader answers only once it has applied the last import.
    pub(super) async fn last_import(
        &self,
        settings: &Settings,
    ) -> Result<LastImport, OperatorError> {
        let asked = async {
            let leader = self
                .leader()
                .ok_or(GroupError::Unavailable(Unavailable::NoLeader {
                    cause: None,
                }))?;
            let key = (settings.key_of)(&self.group);
            let leader = (self.client.caller().shared.id(), leader);
            settings
                .groups
                .ask_last_import(leader, key.as_deref())
                .await
        };
        self.pace
            .run(Box::pin(asked))
            .await
            .map_err(failed(&self.group))
    }

    pub(super) fn leader(&self) -> Option<PeerId> {
        GroupClient::<()>::new(self.client.caller().clone()).leader()
    }

    pub(super) async fn list(&self) -> Result<Listing, OperatorError> {
        match self.fields.has_any() {
            true => self.ask(LIST, &()).await,
            false => Ok(Listing::default()),
        }
    }

    /// Whether the group had switched to an outbox's `otherwise` when this connection was opened. `None` if the program declares none.
    pub(super) async fn has_otherwise(&self, outbox: &str) -> Result<Option<bool>, OperatorError> {
        let names: Option<Vec<String>> = match self.ask(DECLARES, &outbox).await {
            Err(OperatorError::Group {
                error: GroupError::Unsupported(_) | GroupError::Refused(Refusal::Machine),
                ..
            }) => None,
            answer => answer?,
        };
        Ok(names.map(|names| names.iter().any(|name| self.with_otherwise.contains(name))))
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        query: &str,
        arguments: &impl Serialize,
    ) -> Result<T, OperatorError> {
        if !self.fields.has_any() {
            return Err(OperatorError::Unfit(format!(
                "`{}` has no outbox and no inbox",
                self.group
            )));
        }
        let arguments = encoded(arguments);
        let asking = self.client.query(Some(number(query)), &arguments);
        self.decoded(self.pace.run(Box::pin(asking)).await)
    }

    pub(super) async fn order(&self, order: Order) -> Result<bool, OperatorError> {
        let arguments = encoded(&order);
        let ordering = self.client.command(Some(number(ORDER)), &arguments, None);
        self.decoded(self.pace.run(Box::pin(ordering)).await)
    }

    fn decoded<T: DeserializeOwned>(&self, answer: Answer) -> Result<T, OperatorError> {
        let value = answer.and_then(|bytes| decode_all(&bytes));
        value.map_err(failed(&self.group))
    }
}

fn failed(group: &str) -> impl FnOnce(GroupError) -> OperatorError {
    move |error| OperatorError::Group {
        group: group.into(),
        error,
    }
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    wire::encode(value).expect("postcard can encode every order and query")
}
