//! The phases of a member's replica.
//!
//! Every change of phase passes through `Stopped`. For example, an observer that becomes a learner
//! stops its replica, and starts a new one with Raft on the same log.
//!
//! ```text
//!              ┌── a replica starts ─────────────────────> Running ────┐
//! ┌─> Stopped ─┼── Raft finds its snapshot damaged ──────> Damaged ────┤
//! │            └── recovery waits for another founder ───> Suspended ──┤
//! └────────────────────────── stop_replica ────────────────────────────┘
//! ```
//!
//! Three conditions look like phases, but are kept apart because they can overlap with these:
//!
//! - A [repair](super::repair) fetches its snapshot while the replica is running or damaged.
//! - An [exclusion](super::data_loss) belongs to the incarnation. It can begin while the replica
//!   still runs, and lasts until the log is erased.
//! - Being [dormant](super::orphan) is a property of the log. The replica is normally stopped then,
//!   but a new learner stays suspended if founding leaves its charter during a recovery.

use std::collections::BTreeSet;

use mosaik_base::{id::MemberId, rt::Instant};

use super::running::Running;
use crate::proto::{
    founding::charter::Charter,
    membership::{Membership, Replica},
};

/// Whether a replica runs on the member's log, or what it waits for.
#[derive(Default)]
pub(super) enum ReplicaPhase {
    /// No replica runs, for example because the member has not found a charter yet.
    #[default]
    Stopped,
    /// The replica runs Raft, or follows another member's log.
    Running(Box<Running>),
    /// Raft cannot start until a peer has sent a snapshot, or an operator has put the file back.
    Damaged(Box<Damage>),
    /// [Recovery](super::recover) has stopped Raft, so that another member can found a descendant.
    /// This member acknowledges nothing meanwhile, but still announces its charter.
    Suspended(Box<Suspension>),
}

impl ReplicaPhase {
    /// Leaves `Stopped`. Any other phase must be stopped first, so that the replica's tasks end
    /// and the concerns learn of the change.
    pub(super) fn enter(&mut self, next: Self) {
        debug_assert!(
            self.is_stopped(),
            "a {} replica must stop before it is {}",
            self.name(),
            next.name()
        );
        *self = next;
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self, Self::Stopped)
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut Running> {
        match self {
            Self::Running(running) => Some(running),
            _ => None,
        }
    }

    /// Names the phase in the message of a failed assertion.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Running(_) => "running",
            Self::Damaged(_) => "damaged",
            Self::Suspended(_) => "suspended",
        }
    }
}

/// A damaged snapshot that has kept Raft from starting.
pub(super) struct Damage {
    pub(super) charter: Charter,
    /// The error from opening the snapshot, for the status.
    pub(super) why: String,
}

/// A survivor's promise to keep Raft stopped while `founder` founds a descendant.
pub(super) struct Suspension {
    pub(super) lost: LostCharter,
    pub(super) founder: MemberId,
    /// The voters that are neither reachable nor proven dead.
    pub(super) unfenced: BTreeSet<MemberId>,
    pub(super) since: Instant,
}

/// A charter without a quorum, and this member's replica of it.
pub(super) struct LostCharter {
    pub(super) charter: Charter,
    pub(super) membership: Membership,
    pub(super) replica: Replica,
}
