//! The queries and commands of a group.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mosaik_base::{id::GroupId, schema::Schema, status::suggest};
use mosaik_net::declare::{Described, Description, Place};
use serde_json::{Value, json};

use super::{
    client::Client,
    declarer::Declarer,
    error::{Error, ErrorKind, REJECTED, listed},
    hosts::{Hosts, Subject},
    types::Type,
    value::{Answer, Input, Signature},
};
use crate::{
    collections::outline::Outline,
    groups::{
        Cursor, DynamicClient, GroupError, GroupSchema, LEASE, LEASED, Method, Options,
        TRANSACTION, layer::Principal,
    },
    network::Network,
};

/// A client of a group, from [`Client::group`].
#[derive(Debug)]
pub struct Group {
    pub(super) client: Client,
    pub(super) name: String,
    /// The schema in which the group serves its clients.
    pub(super) schema: Arc<GroupSchema>,
    pub(super) description: Description,
    /// Reads collections and events, which come with their own schemas.
    pub(super) untyped: DynamicClient,
    /// Connects at the first call of a method.
    typed: OnceLock<Result<DynamicClient, Error>>,
    pub(super) hosts: Hosts,
}

/// A query or a command, from [`Group::list_methods`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupMethod {
    /// The name of the method.
    pub name: String,
    /// Whether the method can change the state.
    pub is_command: bool,
    /// The arguments, as one object.
    pub takes: Type,
    /// The answer.
    pub returns: Type,
    /// The argument that is the whole request key of `once = table[…]`.
    pub once: Option<String>,
}

impl Client {
    /// Connects to a group. One key of a keyed group has the name `GROUP/KEY`.
    ///
    /// # Errors
    /// Fails if the group is unknown, does not answer, or refuses this node.
    pub async fn group(&self, name: &str) -> Result<Group, Error> {
        if !is_group(&self.network, name) {
            let why = format!("no live peer takes part in a group `{name}`");
            return Err(ErrorKind::NotFound.because(why));
        }
        let hosts = Hosts::note(&self.network, Subject::Group(GroupId::from_name(name)));
        let mut options = Options::default();
        options.key = self.key.clone();
        options.command_timeout = self.timeout;
        let connecting = DynamicClient::connect(self.network.groups().clone(), name, options);
        let (untyped, mut schema) = Box::pin(connecting).await.map_err(|error| {
            Error::of_group(error).context(format!("cannot connect to `{name}`"))
        })?;
        if self.is_portable() {
            // During a deployment, the leader may have other methods than the first member.
            untyped.settle().await;
            schema = untyped.served().unwrap_or(schema);
        }
        let description = self.description(None, Described::Group, name).await?;
        Ok(Group {
            client: self.clone(),
            name: name.into(),
            schema: schema.described(&description),
            description,
            untyped,
            typed: OnceLock::new(),
            hosts,
        })
    }
}

impl Group {
    /// Returns an object with the `methods`, a store's `collections`, and the argument names and formats of the `declaration`.
    pub fn describe(&self) -> Value {
        let methods = self.methods().map(|method| {
            json!({
                "name": method.name,
                "is_command": method.is_command,
                "takes": method.takes.to_string(),
                "returns": method.returns.to_string(),
            })
        });
        let outlines = Outline::of(&self.schema);
        json!({
            "methods": methods.collect::<Value>(),
            "collections": outlines.iter().map(Outline::to_string).collect::<Value>(),
            "declaration": self.description.to_json(),
        })
    }

    /// The queries and commands.
    pub fn list_methods(&self) -> Vec<GroupMethod> {
        let describe = |method: Method<'_>| {
            let arguments = self.description.methods.get(method.name);
            GroupMethod {
                name: method.name.into(),
                is_command: method.is_command,
                takes: Type::of_request(method.takes, method.number.is_some()),
                returns: Type::of(method.returns),
                once: arguments.and_then(|arguments| arguments.once.clone()),
            }
        };
        self.methods().map(describe).collect()
    }

    /// The type of the events, if the group declares any.
    pub fn event_type(&self) -> Option<Type> {
        self.description.event().as_ref().map(Type::of)
    }

    /// Whether the group is a store. Its commands then include one that clears a whole collection.
    pub fn is_store(&self) -> bool {
        self.schema.is_store()
    }

    /// Whether a new handle would have the same types. That ends with a switch, and when a member comes or goes.
    pub fn is_current(&self) -> bool {
        let typed = self.typed.get().and_then(|typed| typed.as_ref().ok());
        let mut clients = typed.into_iter().chain([&self.untyped]);
        clients.all(|client| client.is_served_in(&self.schema))
            && self.hosts.are_current(&self.client.network)
    }

    /// Whether a method can change the state.
    ///
    /// # Errors
    /// Fails if the group has no such method.
    pub fn is_command(&self, method: &str) -> Result<bool, Error> {
        Ok(self.find(method)?.is_command)
    }

    /// Runs a linearizable query. Give one value for each argument, or one object with their names.
    ///
    /// # Errors
    /// Fails if the method is no query, the arguments do not fit, or the group does not answer.
    pub async fn query(&self, method: &str, arguments: &[Input]) -> Result<Answer, Error> {
        self.call(method, arguments, false, None).await
    }

    /// Like [`query`](Self::query). If the group has an [event type](Self::event_type), also returns the cursor of the state that
    /// has answered. [`follow`](Self::follow) then yields exactly the later events.
    ///
    /// # Errors
    /// Fails as a query does.
    pub async fn query_with_cursor(
        &self,
        method: &str,
        arguments: &[Input],
    ) -> Result<(Answer, Option<Cursor>), Error> {
        if !self.description.has_events() {
            return Ok((self.call(method, arguments, false, None).await?, None));
        }
        let (method, arguments) = self.encode(method, arguments, false).await?;
        let asked = self.typed()?.query_with_cursor(method.number, &arguments);
        match asked.await {
            Ok((result, cursor)) => Ok((Answer::decode(method.returns, &result)?, cursor)),
            Err(error) => Err(self.failure(method, &arguments, error).await),
        }
    }

    /// Applies a command once, with arguments as for a [`query`](Self::query).
    ///
    /// # Errors
    /// Fails as a query does. Check [`Error::outcome`] before a repetition.
    pub async fn command(&self, method: &str, arguments: &[Input]) -> Result<Answer, Error> {
        self.command_for(None, method, arguments).await
    }

    /// Like [`command`](Self::command), on behalf of a named client of this program, as a gateway needs it.
    ///
    /// # Errors
    /// Also fails with [`ErrorKind::KeyReused`] if another client has used the command's idempotency key, even with equal
    /// arguments. So no client gets the result of another.
    pub async fn command_for(
        &self,
        client: Option<&str>,
        method: &str,
        arguments: &[Input],
    ) -> Result<Answer, Error> {
        self.call(method, arguments, true, client.map(Principal::named))
            .await
    }

    async fn call(
        &self,
        name: &str,
        arguments: &[Input],
        is_command: bool,
        principal: Option<Principal>,
    ) -> Result<Answer, Error> {
        let (method, arguments) = self.encode(name, arguments, is_command).await?;
        let result = self.send_for(principal, method, &arguments).await?;
        Answer::decode(method.returns, &result)
    }

    async fn encode(
        &self,
        name: &str,
        arguments: &[Input],
        is_command: bool,
    ) -> Result<(Method<'_>, Bytes), Error> {
        let method = self.find(name)?;
        if method.is_command != is_command {
            let kind = if is_command { "command" } else { "query" };
            return Err(ErrorKind::Invalid.because(format!("`{name}` is no {kind}")));
        }
        let signature = Signature {
            name,
            is_list: method.number.is_some(),
            returns: method.returns,
        };
        let encode = |takes: &Schema| signature.encode(takes, arguments);
        let arguments = self.declarer(name).arguments(method.takes, &encode).await?;
        Ok((method, arguments))
    }

    pub(super) fn declarer(&self, method: &str) -> Declarer<'_> {
        Declarer {
            client: &self.client,
            kind: Described::Group,
            name: &self.name,
            place: Place::Takes(method.into()),
            peer: None,
        }
    }

    pub(super) fn typed(&self) -> Result<&DynamicClient, Error> {
        let connect = || {
            self.untyped
                .clone()
                .with_types(self.schema.clone())
                .map_err(Error::of_group)
        };
        let typed = self.typed.get_or_init(connect);
        typed.as_ref().map_err(Error::clone)
    }

    /// The leader decodes a client's command before it proposes that command, so no rejected value enters the log.
    pub(super) async fn send(&self, method: Method<'_>, arguments: &[u8]) -> Result<Bytes, Error> {
        self.send_for(None, method, arguments).await
    }

    async fn send_for(
        &self,
        principal: Option<Principal>,
        method: Method<'_>,
        arguments: &[u8],
    ) -> Result<Bytes, Error> {
        let typed = self.typed()?;
        let result = match method.is_command {
            true => Box::pin(typed.command(method.number, arguments, principal)).await,
            false => Box::pin(typed.query(method.number, arguments)).await,
        };
        match result {
            Ok(result) => Ok(result),
            Err(error) => Err(self.failure(method, arguments, error).await),
        }
    }

    pub(super) async fn failure(
        &self,
        method: Method<'_>,
        arguments: &[u8],
        error: GroupError,
    ) -> Error {
        let error = Error::of_method(error, method.is_command);
        let declarer = self.declarer(method.name);
        match Box::pin(declarer.explain(&error, method.takes, arguments)).await {
            Some(explained) => explained,
            None if error.kind() == ErrorKind::Rejected && self.schema.is_store() => {
                let show = suggest("group show {}", &[&self.name]);
                ErrorKind::Rejected.because(format!(
                    "{REJECTED}; a new collection rejects all writes until the switch, see {show}"
                ))
            }
            None => error,
        }
    }

    pub(super) fn find(&self, wanted: &str) -> Result<Method<'_>, Error> {
        let found = self
            .schema
            .methods_named(Some(wanted))
            .find(|method| self.offers(method));
        found.ok_or_else(|| {
            let [queries, commands] = [false, true].map(|is_command| {
                let methods = self.methods().filter(|method| method.is_command == is_command);
                listed(methods.map(|method| method.name))
            });
            ErrorKind::NoMethod.because(format!(
                "`{}` has no method `{wanted}`; its queries are {queries}, and its commands are {commands}",
                self.name
            ))
        })
    }

    fn methods(&self) -> impl Iterator<Item = Method<'_>> {
        self.schema.methods().filter(|method| self.offers(method))
    }

    /// The schemas of a store's `transaction` and `leased` do not describe their bytes, and `lease` needs the ids that `leased` takes.
    fn offers(&self, method: &Method<'_>) -> bool {
        !matches!(method.name, TRANSACTION | LEASE | LEASED) || !self.schema.is_store()
    }
}

pub(crate) fn is_group(network: &Network, name: &str) -> bool {
    let catalog = network.discovery().catalog();
    let id = GroupId::from_name(name);
    catalog.iter().any(|entry| entry.group(id).is_some())
}
