//! Discovery errors, one type per operation.

pub use super::proto::entry::EntryError;
use crate::transport::{CloseCode, ConnectError, LinkError};

/// Why a peer could not be dialed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The peer was unreachable, or either side refused the connection. The cause gives details and
    /// a remedy.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// Why catalogs could not be exchanged with a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SyncError {
    /// The peer was not reached; the cause says why.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The peer is too slow or hangs; try again, or another peer.
    #[error("the peer did not complete the exchange in time")]
    TimedOut,
    /// The exchange was interrupted; try again, or try another peer.
    #[error("the exchange was interrupted: {0}")]
    Broken(String),
    /// The network is shut down; build a new network.
    #[error("this network is shut down")]
    ShutDown,
}

impl From<ConnectError> for SyncError {
    fn from(error: ConnectError) -> Self {
        Self::Dial(error.into())
    }
}

impl From<LinkError> for SyncError {
    fn from(error: LinkError) -> Self {
        Self::Broken(error.to_string())
    }
}

/// Why an entry, a connection or a message was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The peer forwarded an invalid entry; fix the peer that signed it.
    #[error("entry refused: {0}")]
    Entry(#[source] EntryError),
    /// A dial from this node was refused by either side; the cause gives a remedy.
    #[error("{0}")]
    Dial(#[source] DialError),
    /// An incoming connection was refused before any use; the cause gives a remedy.
    #[error("its connection was not admitted: {0}")]
    Incoming(#[source] DialError),
    /// The peer sent a malformed message, so its connection was closed; run the same release on
    /// both nodes.
    #[error("connection closed: {0}")]
    Malformed(String),
    /// An entry did not fit into the catalog, which holds at most 65,536 entries. Split the
    /// network.
    #[error("the catalog is full")]
    CatalogFull,
}

impl Refusal {
    /// Whether a node was refused because another live node has the same secret key.
    pub(super) fn is_identity_in_use(&self) -> bool {
        let (Self::Dial(DialError::Connect(error)) | Self::Incoming(DialError::Connect(error))) =
            self
        else {
            return false;
        };
        matches!(
            error,
            ConnectError::Refused {
                code: CloseCode::IdentityInUse,
                ..
            }
        )
    }
}

/// Why a peer or a host does not take this node.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// The reason, for a person.
    pub text: String,
    /// Whether different shared secrets would explain the failure.
    pub suspects_secret: bool,
}

impl Rejection {
    pub(super) fn other(why: &dyn std::fmt::Display) -> Self {
        Self {
            text: why.to_string(),
            suspects_secret: false,
        }
    }
}
