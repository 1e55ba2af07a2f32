//! Ends or resumes the local charter, at an operator's request or in favour of a rival.
//!
//! A charter ends through an entry in its own log, which its leader proposes according to the
//! [rules](crate::proto::founding::verdict).

use std::{future::pending, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::{host::Host, memory, rivals::Rivals};
use crate::{
    client::charter_requests::{CharterRequest, QueuedRequest},
    common::error::CharterError,
    machine::Item,
};

/// How long a charter must lack a quorum before a member may discard its replica. Much longer than
/// a reconnect or an election takes.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// Proposes one end or resumption at a time.
#[derive(Default)]
pub(super) struct Arbiter {
    /// The proposal in flight, which also answers its operator.
    committing: Option<BoxFuture<'static, ()>>,
}

/// The channel for the result of an admin request.
pub(super) type Operator = oneshot::Sender<Result<(), CharterError>>;

/// The immediate action for an admin request.
enum RequestAction {
    /// Commit this item, then reply to the operator.
    Commits(Item),
    /// Discard this member's replica.
    GivesUp,
    /// Reply without further action.
    Done(Result<(), CharterError>),
}

impl Arbiter {
    /// Waits until the proposal in flight completes. Stays pending if there is none.
    pub(super) async fn completed(&mut self) {
        let Some(committing) = &mut self.committing else {
            return pending().await;
        };
        committing.await;
        self.committing = None;
    }

    /// Ends the local charter in favour of another charter, if this member leads and the rules
    /// require it.
    pub(super) fn arbitrate(&mut self, host: &Host, rivals: &Rivals) {
        if rivals.is_empty() || self.committing.is_some() {
            return;
        }
        let claim = host.member().claim();
        let Some(ours) = claim.filter(|ours| !ours.served.is_zero() && host.leads()) else {
            return;
        };
        let other = rivals.yields_to(host, ours.charter.charter_id, ours.commands);
        let other = other.filter(|other| rivals.is_confirmed(other));
        let Some(winner) = other.map(|other| Box::new(other.charter.clone())) else {
            return;
        };
        warn!(winner = %winner.charter_id, "ending the charter in favour of another");
        let empty = !ours.commands;
        self.commit(host, Item::End { winner, empty }, None);
    }

    /// Proposes an item that follows from the end of another charter, unless a proposal is in flight.
    pub(super) fn propose(&mut self, host: &Host, item: Item) {
        if self.committing.is_none() {
            self.commit(host, item, None);
        }
    }

    /// Serves the operators' requests. If a request needs the replica to be discarded, returns its
    /// operator, who waits for the answer.
    pub(super) fn serve_requests(&mut self, host: &Host, rivals: &Rivals) -> Option<Operator> {
        while self.committing.is_none()
            && let Some(ordered) = host.shared().charter_requests().next()
        {
            let outcome = judge(host, rivals, &ordered.request);
            let QueuedRequest { order, charter } = ordered.request;
            let operator = ordered.done;
            let done = match outcome {
                RequestAction::Commits(item) => {
                    warn!(%charter, ?order, "proposing an operator's charter request");
                    self.commit(host, item, Some(operator));
                    continue;
                }
                RequestAction::GivesUp => {
                    warn!(%charter, "discarding the replica at an operator's request");
                    return Some(operator);
                }
                RequestAction::Done(done) => done,
            };
            // An operator that has disconnected can check the group's status later.
            let _ = operator.send(done);
        }
        None
    }

    /// Proposes an item that ends or resumes the local charter.
    fn commit(&mut self, host: &Host, item: Item, operator: Option<Operator>) {
        let Some(replica) = host.replica().cloned() else {
            return;
        };
        self.committing = Some(Box::pin(async move {
            let outcome = replica.submit(item).await.map(drop);
            if let Err(failed) = &outcome {
                info!(
                    ?failed,
                    "ending or resuming the charter is not committed yet"
                );
            }
            if let Some(operator) = operator {
                // An operator that has disconnected can check the group's status later.
                let _ = operator.send(outcome.map_err(|_| CharterError::NotCommitted));
            }
        }));
    }
}

fn judge(host: &Host, rivals: &Rivals, ordered: &QueuedRequest) -> RequestAction {
    let refuse = |why| RequestAction::Done(Err(why));
    let is_ours = host.charter_id() == Some(ordered.charter);
    let Some(running) = host
        .running()
        .filter(|running| is_ours && running.has_raft())
    else {
        let held = memory::followed(host)
            .map(|charter| charter.charter_id)
            .or_else(|| host.held());
        let is_spare = held == Some(ordered.charter) && !host.member().record().is_bound();
        let has_abandoned = host.abandoned() == Some(ordered.charter);
        return match (is_spare || has_abandoned) && ordered.order == CharterRequest::End {
            true if host.is_online() => refuse(CharterError::JustLost),
            true => RequestAction::GivesUp,
            false => refuse(CharterError::NotMember),
        };
    };
    let machine = running.machine();
    let ended = machine.superseded.is_some();
    let lacks_quorum = running.lacks_quorum_for();
    let item = match ordered.order {
        CharterRequest::End if ended => return RequestAction::Done(Ok(())),
        CharterRequest::Resume if !ended => return RequestAction::Done(Ok(())),
        CharterRequest::End if lacks_quorum.is_some_and(|elapsed| elapsed >= GIVE_UP_AFTER) => {
            return RequestAction::GivesUp;
        }
        // The other members may be electing a leader.
        CharterRequest::End if lacks_quorum.is_some() => return refuse(CharterError::JustLost),
        CharterRequest::End => match rivals.successor() {
            Some(other) => Item::End {
                winner: Box::new(other.charter.clone()),
                empty: false,
            },
            None => return refuse(CharterError::NoOther),
        },
        CharterRequest::Resume => match rivals.yields_to(host, ordered.charter, machine.commands) {
            Some(_) => return refuse(CharterError::EndsAgain),
            None => Item::Resume,
        },
    };
    if host.leads() {
        RequestAction::Commits(item)
    } else {
        let leader = host.leader().map(|leader| leader.peer);
        refuse(CharterError::NotLeader { leader })
    }
}
