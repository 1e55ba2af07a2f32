//! The result of submitting an item to the leader.

use tokio::sync::oneshot;

use crate::{
    groups::{machine::ItemReply, proto::log_id::LogId},
    id::{MemberId, PeerId},
};

/// Why an item was not applied, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum SubmitError {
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
    /// A voter does not know one of the commands yet. The item was not applied.
    Unsupported {
        /// The command's number.
        command: u64,
        /// The voter.
        peer: PeerId,
    },
}

/// The command in a [`SubmitError::Unsupported`] which says that the state has no room for the item. Callers of all
/// versions can read that variant, and withdraw their earlier attempts.
pub(crate) const NO_ROOM: u64 = 0;
/// Like [`NO_ROOM`], for an item that needs the operator's secret.
pub(crate) const NEEDS_OPERATOR: u64 = 1;

/// An item's log position and reply, or the reason why it has none.
pub(crate) type SubmitResult = Result<(LogId, ItemReply), SubmitError>;

pub(crate) type ResultReceiver = oneshot::Receiver<SubmitResult>;

/// The read index that a round found, or the reason why the round failed.
pub(crate) type ReadIndexResult = Result<Option<u64>, SubmitError>;
