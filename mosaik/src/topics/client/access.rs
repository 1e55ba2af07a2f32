//! A node's two ways to a topic: commands through its group, and requests to single members.

use std::time::Duration;

use futures::future::BoxFuture;
use mosaik_base::{
    compact::Order as _,
    id::PeerId,
    rt::{self, Backoff},
    wire,
};
use serde::de::DeserializeOwned;

use crate::{
    groups::{
        GroupClient, GroupError, Refusal, Unanswered, decode_all,
        layer::{AskError, Caller, Line},
        number,
    },
    operator::Reach,
    topics::{
        error::ReadError,
        machine::{GROUP_PREFIX, NEWEST_LAYOUT},
        message::{Failure, Request},
        state::{block::Layout, log::Command},
        summary::Summary,
    },
};

/// The delay between two attempts.
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// The bytes a second that are assumed for a request, because its sender cannot see it arrive.
const MIN_RATE: u64 = 4096;

#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) reach: Reach,
    /// This node's member, or a client.
    pub(crate) caller: Caller,
}

impl Access {
    pub(crate) fn topic(&self) -> &str {
        let group = self.caller.shared.name();
        group.strip_prefix(GROUP_PREFIX).unwrap_or(group)
    }

    pub(crate) fn group(&self) -> GroupClient<()> {
        GroupClient::new(self.caller.clone())
    }

    /// The charter that this node follows, while it has a route to a leader.
    pub(crate) fn charter(&self) -> Option<[u8; 16]> {
        self.caller.charter().map(|charter| *charter.as_bytes())
    }

    /// Makes each use of an open handle fail.
    pub(crate) fn refuse(&mut self, why: &str) {
        if self.check_open().is_ok() {
            self.caller = self.reach.groups.refused_client(
                self.caller.shared.name(),
                self.caller.timeout,
                Refusal::BadOptions(why.into()),
            );
        }
    }

    /// Fails if the handle is refused or closed.
    pub(crate) fn check_open(&self) -> Result<(), ReadError> {
        let routes = self.caller.shared.routes();
        routes
            .borrow()
            .as_ref()
            .map(drop)
            .map_err(|ended| ReadError::of_group(ended.error()))
    }

    /// The nodes that may have files of the topic: this node, then the members in random order, then the rest.
    pub(crate) fn hosts(&self) -> Vec<PeerId> {
        let shared = &self.caller.shared;
        let members = self.group().members();
        let catalog = self.reach.catalog();
        let ranked = catalog.participants(shared.id()).map(|peer| {
            let is_outsider = members.iter().all(|member| member.peer != peer);
            (is_outsider, rt::random_u64(), peer)
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.order();
        let joined = self.reach.groups.joined_options(shared.name());
        let own = joined.map(|_| shared.peer());
        own.into_iter()
            .chain(ranked.into_iter().map(|(_, _, peer)| peer))
            .collect()
    }

    pub(crate) async fn dial(&self, peer: PeerId) -> Result<Host, Failure> {
        Ok(Host(self.reach.line(self.caller.shared.id(), peer).await?))
    }

    /// Sends one request to a member. Fails if that member is silent for the caller's timeout.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        peer: PeerId,
        request: &Request,
    ) -> Result<T, Failure> {
        let limit = self.caller.timeout;
        let dialed = rt::timeout(limit, Box::pin(self.dial(peer))).await;
        let mut host = dialed.map_err(|_| unanswered(limit))??;
        Box::pin(host.ask_unless_silent(request, Some(limit))).await
    }
}

/// A connection to one member. Drop it after a request was cancelled.
pub(crate) struct Host(Line);

impl Host {
    /// Completes when the member's node stops answering.
    pub(super) fn silence(&self) -> BoxFuture<'static, ()> {
        self.0.silence()
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &mut self,
        request: &Request,
    ) -> Result<T, Failure> {
        self.ask_unless_silent(request, None).await
    }

    async fn ask_unless_silent<T: DeserializeOwned>(
        &mut self,
        request: &Request,
        silence: Option<Duration>,
    ) -> Result<T, Failure> {
        let request = wire::encode(request).map_err(Failure::unavailable)?;
        let upload = Duration::from_secs(request.len() as u64 / MIN_RATE);
        let silence = silence.map(|silence| silence.saturating_add(upload));
        match self.0.ask(request.into(), silence).await {
            Ok(answer) => wire::decode(&answer).map_err(Failure::unavailable)?,
            Err(AskError::Unanswered(Unanswered::TimedOut)) if let Some(silence) = silence => {
                Err(unanswered(silence))
            }
            Err(why) => Err(why.into()),
        }
    }
}

fn unanswered(limit: Duration) -> Failure {
    Failure::Unavailable(format!("no answer came within {limit:?}"))
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused(why) => ReadError::Refused(why.to_string()).into(),
            why => Self::unavailable(why),
        }
    }
}

/// Applies a command within the caller's timeout.
pub(crate) async fn call<C: Command>(
    caller: &Caller,
    command: &C,
) -> Result<C::Output, GroupError> {
    let bytes = caller.encode_call(const { number(C::NAME) }, command)?;
    Box::pin(caller.clone().run(1, bytes, decode_all)).await
}

/// Asks for the layout of the topic's newest message.
pub(super) async fn newest_layout(caller: &Caller) -> Result<Option<Layout>, Failure> {
    let Some(own) = caller.shared.responder() else {
        let query = NEWEST_LAYOUT.to_le_bytes().to_vec();
        return caller
            .query(query.into())
            .await
            .map_err(Failure::unavailable);
    };
    // Only a client can send a query, so a member asks itself.
    let mut member = Host(Line::Local(own));
    let summary: Summary = Box::pin(member.ask(&Request::Summary)).await?;
    Ok(summary.newest_layout())
}

/// Applies a command, however long the group is unavailable.
pub(crate) async fn insist<C: Command>(
    caller: &Caller,
    command: &C,
) -> Result<C::Output, GroupError> {
    let mut retry = RETRY;
    loop {
        let result = match call(caller, command).await {
            Err(GroupError::Timeout(pending)) => pending.outcome().await,
            result => result,
        };
        match result {
            Err(error) if error.is_transient() => rt::sleep(retry.delay()).await,
            result => return result,
        }
    }
}
