//! This member as the end of a route: it admits items for its proposer, and serves read indices.
//!
//! The handles and the leader tasks hold a [`LocalLeader`] instead of the whole replica. So the code that calls a group
//! needs to know nothing about the code that runs a member.

use std::{fmt, sync::Arc};

use mosaik_base::id::MemberId;

use super::{
    permit::Permit,
    proposer::{InFlight, Proposer, ReplyTo, ask, refused},
    reads::Reads,
    request_server::Work,
    supported_commands::{Admitted, SupportedCommands},
};
use crate::{
    machine::{Item, UsedCommands, recorder::Recorder},
    message::{
        result::{ReadIndexResult, SubmitError, SubmitResult},
        traces::Traces,
    },
    proto::{fencing, founding::charter::CharterId},
    raft::{Applied, ChangeError, MachineStatus, Node},
};

/// Serves the requests that only a leader can serve. It exists whenever Raft runs, and rejects them with `NotLeader`
/// while another member leads.
pub struct LocalLeader {
    /// The group's name.
    pub name: String,
    pub charter_id: CharterId,
    /// The [epoch](fencing) of the charter.
    pub epoch: u64,
    pub me: MemberId,
    pub node: Node,
    pub applied: Applied,
    pub gate: Arc<SupportedCommands>,
    pub(crate) proposer: Proposer,
    pub reads: Reads,
}

impl LocalLeader {
    /// Proposes an item of this member, if it leads and all voters know the commands.
    pub async fn submit(&self, item: Item) -> SubmitResult {
        self.send(item, &Traces::NONE, None).await?.await
    }

    /// Like `submit`, but returns as soon as the proposer has accepted the item.
    pub async fn send(
        &self,
        item: Item,
        traces: &Traces,
        permit: Option<&Arc<Permit>>,
    ) -> Result<InFlight, SubmitError> {
        let mut item = self.admit(item, SupportedCommands::admit_known)?;
        item.permit = permit.cloned();
        let enqueue = |reply_to: ReplyTo| {
            let reply_to = reply_to.traced(&self.name, &item.item, traces);
            self.proposer.enqueue(item, reply_to)
        };
        Ok(ask(enqueue).await.into())
    }

    /// Validates and proposes an item from another member or a client.
    pub(crate) fn submit_for(&self, item: Item, traces: &Traces, reply_to: ReplyTo) -> Work {
        let reply_to = reply_to.traced(&self.name, &item, traces);
        let admitted = match &item {
            Item::Verdict { .. }
            | Item::End { .. }
            | Item::Resume
            | Item::Switch(_)
            | Item::SwitchInPlace(_)
            | Item::Fire { .. }
            | Item::FireFairly { .. }
            | Item::Pause(_)
            | Item::Hold(_) => Err(SubmitError::Malformed),
            _ if item.floor().is_some() => Err(SubmitError::Malformed),
            _ => self.admit(item, SupportedCommands::admit),
        };
        match admitted {
            Ok(item) => self.proposer.enqueue(item, reply_to),
            Err(failed) => {
                reply_to.respond(Err(failed));
                None
            }
        }
    }

    /// Waits until every item that this leader has admitted is applied, then returns the used
    /// commands.
    pub async fn fence(&self) -> Result<Arc<UsedCommands>, ChangeError> {
        let mut progress = self.applied.watch();
        let fenced = self.submit(Item::NOTHING).await;
        let (at, _) = fenced.map_err(|failed| match failed {
            SubmitError::NotLeader { leader } => ChangeError::NotLeader { leader },
            SubmitError::Stopped => ChangeError::Stopped,
            _ => ChangeError::Unknown,
        })?;
        let there = |known: &MachineStatus| {
            let applied = known.applied;
            applied.is_some_and(|applied| applied.index >= at.index) || known.halted.is_some()
        };
        let known = progress.wait_for(there).await;
        known
            .map(|known| known.used.clone())
            .map_err(|_| ChangeError::Stopped)
    }

    /// Returns the index that must be applied before a linearizable query can be answered.
    pub async fn read_index(&self) -> ReadIndexResult {
        self.reads.index().await
    }

    /// The fencing token, if this member leads. Waits until all imports of earlier terms are applied.
    pub async fn token(&self) -> Option<u64> {
        let term = self.node.term();
        let deposed = self.node.leads_no_longer();
        let mut progress = self.applied.watch();
        let has_begun = |known: &MachineStatus| known.applied.is_some_and(|at| at.term == term);
        let floor = tokio::select! {
            biased;
            () = deposed => return None,
            known = progress.wait_for(has_begun) => known.ok()?.floor,
        };
        (self.node.term() == term).then(|| fencing::token(self.epoch.max(floor), term))
    }

    /// Waits until the applied state is not paused.
    pub async fn until_unpaused(&self) {
        let mut facts = self.applied.watch_facts();
        // `self.applied` keeps the channel open.
        drop(facts.wait_for(|facts| !facts.is_paused).await);
    }

    /// Issues a permit for the current term.
    pub fn permit(&self) -> Arc<Permit> {
        self.proposer.permits.issue(self.node.term())
    }

    /// The digests and the standing of this member's replica.
    pub fn recorder(&self) -> &Recorder {
        self.applied.recorder()
    }

    /// Admits an item for proposal. Takes the item by value, because with a borrow the calling
    /// future would store it twice.
    fn admit(
        &self,
        item: Item,
        admit: impl FnOnce(&SupportedCommands, Item) -> Result<Admitted, SubmitError>,
    ) -> Result<Admitted, SubmitError> {
        admit(&self.gate, item).map_err(|failed| refused(&self.node, failed))
    }
}

impl fmt::Debug for LocalLeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalLeader")
            .field("charter_id", &self.charter_id)
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}
