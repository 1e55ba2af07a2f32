//! The requests that an operator can send, each with the type of its response.
//!
//! To add a request, declare it here and list it in the table below. Then implement [`Order`] or [`Opens`] beside the
//! public method that sends it, and give it an arm in [`serve`](super::serve).

use std::{fmt, time::Duration};

use bytes::Bytes;
use mosaik_base::{error_text::ErrorText, id::PeerId};
use mosaik_groups::{
    client::charter_requests::CharterRequest,
    common::error::{CharterError, RecoverError},
    machine::recording::Position,
    member::{comparison::Verified, local_member::LocalMember, peers::PeerTable},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    export::ExportRefused,
    message::{ExportStart, LastImport, LogStart, MAX_CHUNK_FRAME},
    steer,
    upgrade_order::Upgrade,
};

/// A request of an operator. Both sides take the response's type from here, so they cannot disagree about it.
pub(super) trait Request: Into<AnyRequest> {
    type Response: Serialize + DeserializeOwned;
}

/// A request that ends with its response. The member may run on the operator's own node.
pub(super) trait Order: Request {
    /// How long the operator waits for the response of another node.
    fn time_limit(&self) -> Duration;

    /// Does the member's part, for an operator that is already authorized.
    async fn execute(self, peer_table: &PeerTable, member: &LocalMember) -> Self::Response;
}

/// A request whose response opens a [`Transfer`](super::transfer::Transfer).
pub(super) trait Opens: Request {
    /// The frames from the operator to the member.
    type Upload: Serialize + DeserializeOwned;
    /// The frames from the member to the operator.
    type Download: Serialize + DeserializeOwned;

    /// How long the operator waits for the response.
    const TIME_LIMIT: Duration;
    /// The largest frame of the transfer, in bytes.
    const MAX_FRAME: usize = MAX_CHUNK_FRAME;
}

/// Implements [`Request`] for each row, and declares the enum in which the requests travel.
macro_rules! requests {
    ($($request:ident => $response:ty,)+) => {
        #[derive(Serialize, Deserialize)]
        pub(super) enum AnyRequest {
            $($request($request),)+
        }

        // A derived implementation would name each request twice in the log.
        impl fmt::Debug for AnyRequest {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$request(request) => request.fmt(f),)+
                }
            }
        }

        $(
            impl Request for $request {
                type Response = $response;
            }

            impl From<$request> for AnyRequest {
                fn from(request: $request) -> Self {
                    Self::$request(request)
                }
            }
        )+
    };
}

requests! {
    Recover => Result<(), RecoverError>,
    ChangeCharter => Result<(), CharterError>,
    UpgradeSchema => Result<u32, ErrorText>,
    Verify => Result<Verified, ErrorText>,
    Repair => Result<(), ErrorText>,
    Steer => steer::Answer,
    DropResults => Result<(), ErrorText>,
    Compact => Result<Vec<String>, ErrorText>,
    ReadLastImport => Option<LastImport>,
    ExportState => Result<ExportStart, ExportRefused>,
    ImportState => (),
    ListTimers => (),
    ReadLog => Result<LogStart, ExportRefused>,
    Delete => Bytes,
    SetPaused => Result<(), ErrorText>,
    ReserveExport => Result<(), ExportRefused>,
}

impl AnyRequest {
    /// Whether the operator gets data of the state, and so needs the tickets of a member and not only those of a client.
    pub(super) fn reveals_state(&self) -> bool {
        matches!(
            self,
            Self::ExportState(_) | Self::ReserveExport(_) | Self::ReadLog(_) | Self::ListTimers(_)
        )
    }

    /// Whether the request concerns a whole node. Such a node may be in no group, so it has no key to prove.
    pub(super) fn is_for_node(&self) -> bool {
        matches!(
            self,
            Self::Delete(_) | Self::Steer(Steer(steer::Order::Seal | steer::Order::Undo))
        )
    }
}

/// Founds a descendant charter after a quorum was lost.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Recover;

/// Ends a charter in favour of another one, or resumes an ended charter.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ChangeCharter {
    pub(super) change: CharterRequest,
    pub(super) charter: [u8; 16],
}

/// Switches to newer types, or holds the switch back. The response has the number of the schema afterwards.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UpgradeSchema(pub(super) Upgrade);

/// Compares the states of all connected members.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Verify;

/// Settles which state is right.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Repair {
    /// Takes the state of this member.
    TakeFrom(PeerId),
    /// Accepts the local state as right, even if its outboxes may hold finished effects.
    AcceptWithEffects,
}

/// Moves the leadership, or takes a member out.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Steer(pub(super) steer::Order);

/// On the leader, drops the results that the group caches for idle clients.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct DropResults;

/// Takes the log through this index off the disk. The response lists the rescue copies, which stay.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Compact {
    pub(super) through: u64,
}

/// Asks for the last import and the group's time. A member that runs no Raft responds with `None`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReadLastImport;

/// Asks for the state, which follows the response in chunks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ExportState {
    /// Whether the operator also copies the files that the state lists.
    pub(super) copies_files: bool,
}

/// Begins an export whose steps the operator orders one by one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ReserveExport {
    /// Whether the operator also copies the files that the state lists.
    pub(super) copies_files: bool,
}

/// Announces an import. The operator offers the state only after the member has proved the key in its response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ImportState;

/// Asks for the pending timers, which follow the response in chunks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ListTimers;

/// Asks for the log after a position, or else for a snapshot and the log after it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ReadLog {
    pub(super) after: Option<Position>,
    /// Whether to continue with later entries.
    pub(super) follows: bool,
}

/// A step of a deletion. A higher layer encodes the request and its response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Delete(pub(super) Bytes);

/// On the leader, pauses the group's timers and leader tasks, or lets them continue.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SetPaused(pub(super) bool);
