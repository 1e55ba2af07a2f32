//! Sends an operator's requests and orders to one topic, each within the operator's timeout.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use mosaik_base::{error_text::ErrorText, id::PeerId};
use mosaik_streams::Key;
use serde::de::DeserializeOwned;

use super::view::{MemberView, OperatorError, Place};
use crate::{
    groups::GroupError,
    topics::{
        client::{
            access::{Access, RETRY, call},
            cursor::Cursor,
            holder::Holder,
        },
        error::{AppendError, ReadError},
        member::queue_record::QueueRecord,
        message::{Failure, Page, Read, Request},
        state::{
            log::Command,
            order::{Order, unknown},
            position::TopicPosition,
        },
        summary::Summary,
    },
};

/// Clones share one client of the topic's group.
#[derive(Clone)]
pub(crate) struct Connection(pub(super) Access);

impl Connection {
    /// The position after which a consumer at `place` would continue.
    pub(crate) async fn locate(&self, place: Place) -> Result<TopicPosition, OperatorError> {
        let read = Read {
            start: place.start(),
            keys: Some(BTreeSet::new()),
            ..Read::default()
        };
        Ok(self.ask_any::<Page>(&Request::Read(read)).await?.after)
    }

    /// Without keys, the cursor reads all messages.
    pub(crate) fn cursor(&self, place: Place, keys: &[String], name: Option<String>) -> Cursor {
        let keys = (!keys.is_empty()).then(|| keys.iter().map(|key| Key::of(key)).collect());
        let holder = name.map(|name| Holder::new(&self.0, name, false));
        Cursor::open(self.0.clone(), place.start(), keys, holder)
    }

    pub(super) async fn summary(&self) -> Result<Summary, OperatorError> {
        self.ask_any(&Request::Summary).await
    }

    /// All members are asked at once, so that a dead member costs no time.
    pub(super) async fn ask_any<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, OperatorError> {
        let patience = self.0.reach.patience();
        let mut retry = RETRY;
        loop {
            self.0.check_open().map_err(refused)?;
            let ask = |peer| self.ask(peer, request);
            let mut answers: FuturesUnordered<_> = self.0.hosts().into_iter().map(ask).collect();
            let mut refusal = None;
            let mut obstacle = None;
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(answer) => return Ok(answer),
                    Err(Failure::Read(error)) => refusal = Some(refused(error)),
                    Err(Failure::Unavailable(why)) => obstacle = obstacle.or(Some(why)),
                }
            }
            let error = match (refusal, obstacle) {
                (Some(refusal), None) => return Err(refusal),
                // A member that is unavailable may yet give an answer.
                (Some(refusal), Some(_)) => refusal,
                (None, Some(why)) => OperatorError::Unavailable(why),
                (None, None) => OperatorError::Unavailable("no live peer stores it".into()),
            };
            patience.wait_or(retry.delay(), error).await?;
        }
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        peer: PeerId,
        request: &Request,
    ) -> Result<T, Failure> {
        self.0.ask(peer, request).await
    }

    pub(super) async fn each_member<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        ask: impl Fn(PeerId) -> F,
    ) -> Result<Vec<MemberView<T>>, OperatorError> {
        let members = self.summary().await?.members;
        let asked: Vec<_> = members.iter().map(|(peer, _)| ask(*peer)).collect();
        let answers = join_all(asked).await.into_iter().zip(members);
        Ok(answers
            .map(|(answer, (peer, is_voter))| MemberView {
                peer,
                is_voter,
                error: answer.as_ref().err().map(Failure::to_string),
                answer: answer.ok(),
            })
            .collect())
    }

    async fn leader(&self) -> Result<PeerId, OperatorError> {
        let patience = self.0.reach.patience();
        let mut retry = RETRY;
        loop {
            self.0.check_open().map_err(refused)?;
            if let Some(leader) = self.0.group().leader() {
                return Ok(leader);
            }
            let error = OperatorError::Unavailable("no leader is known".into());
            patience.wait_or(retry.delay(), error).await?;
        }
    }

    pub(super) async fn postponed(&self) -> Result<Vec<(String, u64, Duration)>, OperatorError> {
        match self.ask(self.leader().await?, &Request::Postponed).await {
            Ok(shares) => Ok(shares),
            Err(Failure::Read(error)) => Err(refused(error)),
            Err(Failure::Unavailable(why)) => Err(OperatorError::Unavailable(why)),
        }
    }

    /// Asks a question that only the leader can answer, and asks again after a change of the leader.
    pub(super) async fn ask_leader<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, OperatorError> {
        let patience = self.0.reach.patience();
        let mut retry = RETRY;
        loop {
            let why = match self.ask(self.leader().await?, request).await {
                Ok(answer) => return Ok(answer),
                Err(Failure::Read(error)) => return Err(refused(error)),
                Err(Failure::Unavailable(why)) => why,
            };
            let error = OperatorError::Unavailable(why);
            patience.wait_or(retry.delay(), error).await?;
        }
    }

    /// Sends an order that only the leader can carry out.
    pub(super) async fn order_leader<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<T, OperatorError> {
        let leader = self.leader().await?;
        match self.ask::<Result<T, ErrorText>>(leader, request).await {
            Ok(outcome) => outcome.map_err(|why| OperatorError::Refused(why.into())),
            Err(Failure::Read(error)) => Err(refused(error)),
            Err(Failure::Unavailable(why)) => Err(OperatorError::InDoubt(why)),
        }
    }

    /// Records the share before it removes that share, so that nothing creates it again by accident.
    pub(super) async fn forget_share(&self, name: &str) -> Result<(), OperatorError> {
        // A mistyped name must leave no record, because a later release may declare that name.
        let summary = self.summary().await?;
        if summary.shares.iter().all(|share| share.name != name) {
            return Err(OperatorError::Refused(unknown("share", name)));
        }
        let caller = &self.0.caller;
        let record = QueueRecord::new(caller.shared.name(), name);
        if !record.store(caller).await.map_err(failed)? {
            let why = "the topic cannot record the removal yet";
            return Err(OperatorError::Unavailable(why.into()));
        }
        self.order(Order::ForgetShare(name.into())).await.map(drop)
    }

    pub(super) async fn order(&self, order: Order) -> Result<u64, OperatorError> {
        self.command(&order).await?.map_err(OperatorError::Refused)
    }

    pub(super) async fn command<C: Command>(
        &self,
        command: &C,
    ) -> Result<C::Output, OperatorError> {
        call(&self.0.caller, command).await.map_err(failed)
    }
}

/// An order may have taken effect in the same cases as an append.
fn failed(error: GroupError) -> OperatorError {
    let why = error.to_string();
    match AppendError::of_group(error) {
        AppendError::Unavailable(_) => OperatorError::Unavailable(why),
        AppendError::Refused(_) => OperatorError::Refused(why),
        _ => OperatorError::InDoubt(why),
    }
}

fn refused(error: ReadError) -> OperatorError {
    OperatorError::Refused(match error {
        ReadError::Refused(why) => format!("the topic refuses this node: {why}"),
        ReadError::Closed => "the network is shut down".into(),
        ReadError::Dropped { through } | ReadError::Lost { through } => format!(
            "the messages through offset {} are gone; choose a later place",
            through.offset
        ),
        error => error.to_string(),
    })
}
