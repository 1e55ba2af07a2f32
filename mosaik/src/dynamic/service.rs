//! The methods of a service.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use mosaik_base::{
    id::PeerId, schema::Schema, status::text::escaped, wire::trace_context::TraceContext,
};
use mosaik_net::declare::{Described, Description, Place};
use mosaik_services::{DynamicAnswers, DynamicMethod, Metadata};
use serde_json::{Value, json};

use super::{
    client::Client,
    declarer::Declarer,
    error::{Error, ErrorKind, listed},
    hosts::{Hosts, Subject},
    types::Type,
    value::{Answer, Input, Signature},
};
use crate::network::Network;

/// The most servers that are asked for their methods at once.
const MAX_ASKED: usize = 4;

/// A method of a service, from [`Client::method`]. Unless it is [balanced](Self::balanced), all calls go to the server that has
/// described the method.
#[derive(Debug)]
pub struct Method {
    fetched: DynamicMethod,
    description: Description,
    client: Client,
    hosts: Hosts,
    is_balanced: bool,
}

/// The answer of a call, or the items of its stream.
#[derive(Debug)]
pub struct Answers {
    encoded: DynamicAnswers,
    schema: Schema,
}

impl Client {
    /// Returns the methods of one server of a service.
    ///
    /// # Errors
    /// Fails if no server describes the service.
    pub async fn methods(&self, service: &str) -> Result<Vec<Method>, Error> {
        self.fetch_methods(service, None, None).await
    }

    /// Returns a method of the server `at`, or of any server that has the method. A server whose node is not ready is
    /// chosen only if no ready server describes the method.
    ///
    /// # Errors
    /// Fails if no such server describes the method.
    pub async fn method(
        &self,
        service: &str,
        name: &str,
        at: Option<PeerId>,
    ) -> Result<Method, Error> {
        let mut methods = self.fetch_methods(service, Some(name), at).await?;
        let Some(index) = methods.iter().position(|method| method.name() == name) else {
            let known = listed(methods.iter().map(Method::name));
            let why = format!("`{service}` has no method `{name}`; its methods are {known}");
            return Err(ErrorKind::NoMethod.because(why));
        };
        Ok(methods.swap_remove(index))
    }

    async fn fetch_methods(
        &self,
        service: &str,
        wanted: Option<&str>,
        at: Option<PeerId>,
    ) -> Result<Vec<Method>, Error> {
        let hosts = Hosts::note(&self.network, Subject::Service(service.into()));
        let mut servers = servers_of(&self.network, service);
        if let Some(at) = at {
            if !servers.contains(&at) {
                let why = format!("{} does not serve `{service}`", at.short());
                return Err(ErrorKind::NotFound.because(why));
            }
            servers = vec![at];
        }
        let (server, methods) = methods_of(&self.network, service, &servers, wanted).await?;
        let description = self
            .description(Some(server), Described::Service, service)
            .await?;
        let methods = methods.into_iter().map(|mut fetched| {
            let name = &fetched.signature.name;
            fetched.takes = description.apply(&Place::Takes(name.clone()), &fetched.takes);
            fetched.returns = description.apply(&Place::Returns(name.clone()), &fetched.returns);
            Method {
                fetched,
                description: description.clone(),
                client: self.clone(),
                hosts: hosts.clone(),
                is_balanced: false,
            }
        });
        Ok(methods.collect())
    }
}

impl Method {
    /// The name of the method.
    pub fn name(&self) -> &str {
        &self.fetched.signature.name
    }

    /// Whether a call is safe to repeat.
    pub fn is_idempotent(&self) -> bool {
        self.fetched.signature.is_idempotent
    }

    /// Whether a call has any number of answers.
    pub fn is_stream(&self) -> bool {
        self.fetched.signature.is_stream
    }

    /// The arguments, as one object.
    pub fn takes(&self) -> Type {
        let takes = &self.fetched.takes;
        let is_json_list = takes
            .outline()
            .is_some_and(|outline| outline.name() == Some(self.name()));
        Type::of_request(takes, self.is_list() || is_json_list)
    }

    /// The answer, or each item of the stream.
    pub fn returns(&self) -> Type {
        Type::of(&self.fetched.returns)
    }

    /// Spreads the calls over all servers and repeats them, as a typed client does. The handle keeps its sessions open.
    #[must_use]
    pub fn balanced(mut self) -> Self {
        let defaults = self.description.request_defaults(self.name());
        self.fetched.balance(self.client.timeout, defaults);
        self.is_balanced = true;
        self
    }

    /// The `timeout` in the method's own attribute.
    pub fn declared_timeout(&self) -> Option<Duration> {
        self.description.timeouts.get(self.name()).copied()
    }

    /// Gives each call this time, in place of the client's [timeout](Client::timeout).
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.client.timeout = timeout;
        self
    }

    /// Whether a new handle would have the same types. That ends when a server comes or goes.
    pub fn is_current(&self) -> bool {
        self.hosts.are_current(&self.client.network)
    }

    /// Returns an object with the types that the method `takes` and `returns`, and the formats of the service's `declaration`.
    pub fn describe(&self) -> Value {
        json!({
            "takes": self.fetched.takes.outlined(),
            "returns": self.fetched.returns.outlined(),
            "declaration": self.description.to_json(),
        })
    }

    /// Waits for the first answer. Give one value for each argument, or one object with their names.
    ///
    /// # Errors
    /// Fails if the arguments do not fit, or the call fails. Check [`Error::outcome`] before a repetition.
    pub async fn call(&self, arguments: &[Input], metadata: Metadata) -> Result<Answers, Error> {
        self.call_in_trace(arguments, metadata, "", "").await
    }

    /// Like [`call`](Self::call), with the HTTP headers of a W3C trace context. An invalid `traceparent` is ignored.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_in_trace(
        &self,
        arguments: &[Input],
        metadata: Metadata,
        traceparent: &str,
        tracestate: &str,
    ) -> Result<Answers, Error> {
        let DynamicMethod { takes, returns, .. } = &self.fetched;
        let signature = Signature {
            name: self.name(),
            is_list: self.is_list(),
            returns,
        };
        let declarer = Declarer {
            client: &self.client,
            kind: Described::Service,
            name: &self.fetched.service,
            place: Place::Takes(self.name().into()),
            peer: (!self.is_balanced).then_some(self.fetched.server),
        };
        let encode = |takes: &Schema| signature.encode(takes, arguments);
        // The server checks the JSON leaves as part of the call, which saves a round trip.
        let request = declarer.unchecked_arguments(takes, &encode).await?;
        let trace = TraceContext::parse(traceparent, tracestate);
        let timeout = self.client.timeout;
        let called = Box::pin(self.fetched.call(request.clone(), metadata, trace, timeout)).await;
        match called.map_err(Error::of_call) {
            Ok(encoded) => Ok(Answers {
                encoded,
                schema: returns.clone(),
            }),
            Err(error) => {
                let explained = Box::pin(declarer.explain(&error, takes, &request)).await;
                Err(explained.unwrap_or(error))
            }
        }
    }

    /// The attribute puts the arguments into a struct with the name of the method.
    fn is_list(&self) -> bool {
        self.fetched.takes.name() == Some(self.name())
    }
}

impl Answers {
    /// Returns the next answer, or `None` after the last.
    ///
    /// # Errors
    /// Fails if the stream breaks, or the answer cannot be converted.
    pub async fn recv(&mut self) -> Result<Option<Answer>, Error> {
        let answer = self.encoded.next().await.map_err(Error::of_call)?;
        answer
            .map(|bytes| Answer::decode(&self.schema, &bytes))
            .transpose()
    }
}

pub(crate) fn servers_of(network: &Network, service: &str) -> Vec<PeerId> {
    let catalog = network.discovery().catalog();
    let servers = catalog
        .iter()
        .filter(|entry| entry.server(service).is_some());
    servers.map(|server| server.peer()).collect()
}

/// Returns the first server that describes the service, with its methods. During a deployment only
/// some servers may have the `wanted` method, and these are preferred. Among them, the ready servers come first.
pub(crate) async fn methods_of(
    network: &Network,
    service: &str,
    servers: &[PeerId],
    wanted: Option<&str>,
) -> Result<(PeerId, Vec<DynamicMethod>), Error> {
    let services = network.services();
    let ask = |server: PeerId| async move { (server, services.methods(service, server).await) };
    let ask_all = |servers: Vec<PeerId>| stream::iter(servers).map(ask).buffer_unordered(MAX_ASKED);
    let catalog = network.discovery().catalog();
    let (ready, unready): (Vec<PeerId>, Vec<PeerId>) = servers.iter().partition(|server| {
        let entry = catalog.get(server);
        entry.is_some_and(|entry| entry.is_ready_for(service))
    });
    // A node that is not ready may hold all calls, however fast it describes its methods.
    let mut answers = ask_all(ready).chain(ask_all(unready)).boxed();
    let mut best = Err(ErrorKind::NotFound.because(format!("no live peer serves `{service}`")));
    while let Some((server, answer)) = answers.next().await {
        match answer {
            Ok(methods) => {
                let has = |name| methods.iter().any(|method| method.signature.name == name);
                if wanted.is_none_or(has) {
                    return Ok((server, methods));
                }
                best = Ok((server, methods));
            }
            Err(why) if best.is_err() => {
                let context = format!("{} does not describe `{service}`", server.short());
                best = Err(ErrorKind::Unavailable
                    .because(escaped(&why))
                    .context(context));
            }
            Err(_) => {}
        }
    }
    best
}
