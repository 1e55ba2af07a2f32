//! Handles admin requests to end or resume the charter.

use std::time::Duration;

use tracing::warn;

use super::{
    rivals::SplitBrain,
    run::{Driver, DriverExit},
    running::Running,
};
use crate::groups::{
    client::charter_requests::{CharterRequest, QueuedRequest},
    common::error::CharterError,
    machine::Item,
};

/// How long a charter must lack a quorum before a member may discard its replica. Much longer than
/// a reconnect or an election takes.
const GIVES_UP_AFTER: Duration = Duration::from_secs(10);

/// The immediate action for an admin request.
enum RequestAction {
    /// Commit this item, then reply to the operator.
    Commits(Item),
    /// Discard this member's replica.
    GivesUp,
    /// Reply without further action.
    Done(Result<(), CharterError>),
}

impl Driver {
    pub(crate) async fn handle_charter_requests(&mut self) -> Result<(), DriverExit> {
        while !self.conflicts.is_committing()
            && let Some(ordered) = self.parts.shared.charter_requests().next()
        {
            let outcome = self.judge(&ordered);
            let QueuedRequest {
                order,
                charter,
                operator,
            } = ordered;
            let done = match outcome {
                RequestAction::Commits(item) => {
                    warn!(%charter, ?order, "proposing an operator's charter request");
                    self.commit(item, Some(operator));
                    continue;
                }
                RequestAction::GivesUp => {
                    warn!(%charter, "discarding the replica at an operator's request");
                    self.conflicts = SplitBrain::default();
                    self.replace_boot(None).await?;
                    Ok(())
                }
                RequestAction::Done(done) => done,
            };
            // An operator that has disconnected can check the group's status later.
            let _ = operator.send(done);
        }
        Ok(())
    }

    fn judge(&self, ordered: &QueuedRequest) -> RequestAction {
        let refuse = |why| RequestAction::Done(Err(why));
        let running = self.running.as_ref();
        let runs = |running: &&Running| {
            running.charter().charter_id == ordered.charter && running.raft().is_some()
        };
        let Some(running) = running.filter(runs) else {
            return refuse(CharterError::NotMember);
        };
        let machine = running.machine();
        let ended = machine.superseded.is_some();
        let lacks_quorum = running.lacks_quorum_for();
        let item = match ordered.order {
            CharterRequest::End if ended => return RequestAction::Done(Ok(())),
            CharterRequest::Resume if !ended => return RequestAction::Done(Ok(())),
            CharterRequest::End if lacks_quorum.is_some_and(|lacks| lacks >= GIVES_UP_AFTER) => {
                return RequestAction::GivesUp;
            }
            // The other members may be electing a leader.
            CharterRequest::End if lacks_quorum.is_some() => return refuse(CharterError::JustLost),
            CharterRequest::End => match self.conflicts.successor() {
                Some(other) => Item::End {
                    winner: Box::new(other.charter.clone()),
                    empty: false,
                },
                None => return refuse(CharterError::NoOther),
            },
            CharterRequest::Resume
                if self.yields_to(ordered.charter, machine.commands).is_some() =>
            {
                return refuse(CharterError::EndsAgain);
            }
            CharterRequest::Resume => Item::Resume,
        };
        if self.leads() {
            RequestAction::Commits(item)
        } else {
            let leader = self.leader().map(|leader| leader.peer);
            refuse(CharterError::NotLeader { leader })
        }
    }
}
