//! The task that proposes the firing of due timers while this member leads.
//!
//! The task proposes nothing until a timer is due, so the group quiesces meanwhile. One firing is in flight at
//! a time, so commands get their turns during a backlog.

use std::{sync::Arc, time::Duration};

use tracing::debug;

use super::{
    clock::Clock,
    proposer::{InFlight, Proposer, ask},
    supported_commands::SupportedCommands,
};
use crate::{
    groups::{
        machine::Item,
        message::result::SubmitResult,
        raft::{Applied, MachineStatus, Node, Role},
    },
    id::PeerId,
    rt,
};

/// Maximum number of timers that one entry fires.
const MAX_FIRED: u32 = 256;
/// The longest wait before the clock is read again, because a clock can be stepped.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The delay after a failed proposal.
const RETRY: Duration = Duration::from_millis(50);

/// The parts of a replica that the task uses.
pub(crate) struct Alarm {
    pub(crate) peer: PeerId,
    pub(crate) node: Node,
    pub(crate) applied: Applied,
    pub(crate) clock: Clock,
    pub(crate) gate: Arc<SupportedCommands>,
    pub(crate) proposer: Proposer,
}

impl Alarm {
    /// Runs until the replica stops.
    pub(crate) async fn run(self) {
        let (mut status, mut progress) = (self.node.status(), self.applied.watch());
        let next = |known: &MachineStatus| known.timers.next;
        while status.wait_for(|it| it.role == Role::Leader).await.is_ok() {
            let due = next(&progress.borrow());
            let left = due.map(|due| due.saturating_sub(self.clock.peek(self.applied.time())));
            // `self.applied` keeps the channel open, so no wait for progress fails.
            match left.map(Duration::from_millis) {
                None => drop(progress.wait_for(|it| next(it).is_some()).await),
                Some(Duration::ZERO) => self.fire().await,
                Some(left) => {
                    let moved = progress.wait_for(|it| next(it) != due);
                    drop(rt::timeout(left.min(MAX_WAIT), moved).await);
                }
            }
        }
    }

    /// Proposes a firing, and waits until the next may follow.
    async fn fire(&self) {
        let mut progress = self.applied.watch();
        let (began, panics) = (rt::now(), progress.borrow().timer_panics.0);
        match self.propose().await {
            Ok((at, _)) => drop(progress.wait_for(|it| it.applied >= Some(at)).await),
            Err(error) => {
                debug!(?error, "due timers have not fired yet");
                rt::sleep(RETRY).await;
            }
        }
        // Each panic is undone with a copy of the state. Commands keep half of the time.
        if progress.borrow().timer_panics.0 != panics {
            rt::sleep(began.elapsed().min(MAX_WAIT)).await;
        }
    }

    async fn propose(&self) -> SubmitResult {
        let item = self.gate.admit_known(Item::Fire {
            leader: self.peer,
            most: MAX_FIRED,
        })?;
        InFlight::from(ask(|reply_to| self.proposer.hand_over(item, reply_to)).await).await
    }
}
