//! What a member does when an operator orders that its charter ends, or goes on after it had ended.

use std::time::Duration;

use tracing::warn;

use super::{
    run::{Driver, Ending},
    running::Running,
    split_brain::SplitBrain,
};
use crate::groups::{
    api::error::CharterError,
    machine::Item,
    member::charter_requests::{CharterRequest, Ordered},
};

/// How long a charter has to have been without a quorum before a member gives its replica up: far longer than it takes to
/// connect again, or to elect a leader.
const GIVES_UP_AFTER: Duration = Duration::from_secs(10);

/// What follows from an order at once.
enum Outcome {
    /// An entry of the log, which the operator waits for.
    Commits(Item),
    /// This member gives its replica up.
    GivesUp,
    /// Nothing.
    Done(Result<(), CharterError>),
}

impl Driver {
    /// Carries out what operators order of the charter that runs here.
    pub(crate) async fn obey(&mut self) -> Result<(), Ending> {
        while !self.conflicts.is_settling()
            && let Some(ordered) = self.parts.shared.charter_orders().next()
        {
            let outcome = self.judge(&ordered);
            let Ordered {
                order,
                charter,
                operator,
            } = ordered;
            let done = match outcome {
                Outcome::Commits(item) => {
                    warn!(%charter, ?order, "an operator decides on the charter");
                    self.commit(item, Some(operator));
                    continue;
                }
                Outcome::GivesUp => {
                    warn!(%charter, "gives its replica up, as an operator ordered");
                    self.conflicts = SplitBrain::default();
                    self.replace_boot(None).await?;
                    Ok(())
                }
                Outcome::Done(done) => done,
            };
            // An operator who is gone looks at the group again.
            let _ = operator.send(done);
        }
        Ok(())
    }

    fn judge(&self, ordered: &Ordered) -> Outcome {
        let refuse = |why| Outcome::Done(Err(why));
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
            CharterRequest::End if ended => return Outcome::Done(Ok(())),
            CharterRequest::Resume if !ended => return Outcome::Done(Ok(())),
            CharterRequest::End if lacks_quorum.is_some_and(|lacks| lacks >= GIVES_UP_AFTER) => {
                return Outcome::GivesUp;
            }
            // The others may be electing a leader.
            CharterRequest::End if lacks_quorum.is_some() => return refuse(CharterError::JustLost),
            CharterRequest::End => match self.conflicts.successor() {
                Some(other) => Item::End {
                    winner: Box::new(other.charter.clone()),
                    empty: false,
                },
                None => return refuse(CharterError::NoOther),
            },
            CharterRequest::Resume
                if self
                    .gives_way_to(ordered.charter, machine.commands)
                    .is_some() =>
            {
                return refuse(CharterError::EndsAgain);
            }
            CharterRequest::Resume => Item::Resume,
        };
        if self.leads() {
            Outcome::Commits(item)
        } else {
            let leader = self.leader().map(|leader| leader.peer);
            refuse(CharterError::NotLeader { leader })
        }
    }
}
