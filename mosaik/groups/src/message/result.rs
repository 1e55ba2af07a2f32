//! The result of submitting an item to the leader.

use mosaik_base::id::{MemberId, PeerId};
use tokio::sync::oneshot;

use crate::{machine::ItemReply, proto::log_id::LogId};

/// Why an item was not applied, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SubmitError {
    /// This member is not the leader. The item was not applied.
    NotLeader { leader: Option<MemberId> },
    /// Leadership was lost while the item was in flight. The item may still be applied.
    Unknown,
    /// The replica has stopped. The item may still be applied.
    Stopped,
    /// Too many requests are in flight. The item was not applied.
    Busy,
    /// The item cannot be decoded, so the members run different programs. The item was not applied.
    Malformed,
    /// The item was not applied, and a retry is pointless for now. The caller withdraws its earlier attempts.
    Declined(Declined),
}

/// Why a member does not admit a valid item.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Declined {
    /// A voter does not know one of the commands yet.
    Unsupported {
        /// The command's number.
        command: u64,
        /// The voter.
        peer: PeerId,
    },
    /// The state has no room for the item.
    NoRoom,
    /// The item needs the operator's secret of the member `by`.
    NeedsOperator { by: PeerId },
    /// A key of a store panics when it is hashed or compared.
    Panics { message: String },
}

impl From<Declined> for SubmitError {
    fn from(why: Declined) -> Self {
        Self::Declined(why)
    }
}

/// An item's log position and reply, or the reason why it has none.
pub(crate) type SubmitResult = Result<(LogId, ItemReply), SubmitError>;

pub(crate) type ResultReceiver = oneshot::Receiver<SubmitResult>;

/// The read index that a round found, or the reason why the round failed.
pub(crate) type ReadIndexResult = Result<Option<u64>, SubmitError>;
