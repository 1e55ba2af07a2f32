//! The reasons for which the driver's loop erases a member's log, and the condition of each.
//!
//! A log holds a member's promises to Raft: its vote, and the entries that it has acknowledged. A
//! member that forgot them and kept voting could make the group lose committed commands. So an
//! erasure makes the member a new incarnation, which has promised nothing, unless founding has
//! given up the whole charter. Each reason below says why the data in the log may go.
//!
//! The driver also erases in two places outside its loop: [`orphan::settle`](super::orphan::settle)
//! before the member exists, and [`leave::renew_empty_log`](super::leave::renew_empty_log) after it has left.

use super::{data_loss::DataLoss, host::Host};
use crate::proto::founding::charter::{Charter, CharterId};

/// Why a log is erased.
#[derive(Clone, Copy, Debug)]
pub(super) enum EraseReason<'a> {
    /// Founding has given up this charter, which this member never saw established, or which has
    /// yielded without commands. This is the only reason that keeps the incarnation.
    CharterAbandoned(CharterId),
    /// The charter that this writer was joining has lost to a rival, or has no announcer left.
    JoinCancelled,
    /// This incarnation is a founder of the charter that it is about to join as a newcomer. The
    /// charter may count on promises that the log does not hold.
    FormerFounder(&'a Charter),
    /// This incarnation is about to join a charter, but is excluded after a loss of data.
    Excluded,
    /// A leader of this charter has contradicted a replica without Raft, and the rescue of its state has ended.
    Contradicted(CharterId),
    /// The leader has removed this member, so no quorum counts on its log any more.
    Removed,
    /// A writer becomes an observer, and has no sound replica to continue with.
    Retired {
        /// Whether a leader has confirmed that the writer has no place in the membership.
        is_released: bool,
    },
    /// An operator has ended the charter on this node, and the arbiter has accepted the order.
    EndedByOperator,
    /// A dormant log gives way to this charter, or to any. Unless the log's own charter still runs,
    /// its state has been exported or a copy of the log has been kept.
    DormantReplaced(Option<CharterId>),
    /// This descendant was founded from a survivor's whole log, and replaces the local history.
    Descendant(CharterId),
    /// An observer has lost its state, or a learner was never admitted. It copies this charter again.
    Rejoin(CharterId),
    /// An observer moves to another charter. Even a descendant starts a new log, from its founder's state.
    ObserverMoves,
}

impl EraseReason<'_> {
    /// Whether the member is in a state in which this reason can arise. Only local facts are
    /// checked, so a leader's word about a removal is taken on trust.
    pub(super) fn holds(self, host: &Host, data_loss: &DataLoss) -> bool {
        let member = host.member();
        // The charter in whose committed membership this incarnation has seen itself.
        let established = member
            .record()
            .established
            .map(|charter| charter.charter_id);
        match self {
            // The incarnation lives on, so nothing may still use the log or rely on it after a restart.
            Self::CharterAbandoned(charter_id) => {
                host.running().is_none() && established != Some(charter_id)
            }
            // The log of a remembered charter may be its last copy, and must become dormant instead.
            Self::JoinCancelled => established.is_none() && host.remembered_log().is_none(),
            Self::FormerFounder(charter) => {
                established.is_none() && charter.founders.contains(&host.me())
            }
            Self::Excluded => data_loss.is_excluded(),
            // A quorum may count on a listed member, which must therefore wait for its removal.
            Self::Contradicted(_) => data_loss.is_excluded() && established.is_none(),
            // A sound observer needs no place in the membership, so it keeps its log.
            Self::Removed => member.writer() || data_loss.is_excluded(),
            // Without a leader's release, only a log that belongs to no charter may go.
            Self::Retired { is_released } => {
                !member.writer() && (is_released || host.log_charter().is_none())
            }
            // A memory of the charter would survive the erasure, and forbid a new founding.
            Self::EndedByOperator => host.held().is_none(),
            Self::DormantReplaced(_) => host.dormant().is_some(),
            // Only a survivor of the ancestor gives way, whether it is running or suspended.
            Self::Descendant(descendant) => {
                host.own_charter().is_some_and(|ours| ours != descendant)
            }
            // A listed member repairs its state instead, because it must keep its log and its vote.
            Self::Rejoin(charter_id) => {
                host.charter_id() == Some(charter_id) && established.is_none()
            }
            Self::ObserverMoves => !member.writer() && host.node().is_none(),
        }
    }
}
