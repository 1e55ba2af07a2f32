//! Peer connections: one authenticated connection per pair of peers, shared by all their groups.
//!
//! A node dials every peer whose catalog entry names one of the node's groups. Each connection has
//! one control stream, on which both sides announce their groups and incarnations. Each
//! announcement carries a proof of the group's key that is bound to the connection. A *peer
//! session* opens only after that proof is verified.
//!
//! Every other stream between members begins with a header that names the group, charter, sender
//! and receiver. Traffic for another charter or incarnation is therefore never accepted by mistake.

mod admission;
mod connection;
mod dial;
pub mod idle;
mod node_heartbeat;
mod operator_proof;
mod order_log;
mod ping;
mod presences;
mod restore_files;
mod restore_mode;
mod round_trip;
mod serve;
mod sickness;
mod spreading;
mod table;
mod ticket_expiry;
mod writers;

pub use connection::PeerConnection;
pub(crate) use node_heartbeat::{Awake, NeededHeartbeats};
pub use operator_proof::{OperatorSecret, SecretMismatch};
pub use restore_files::RestoreRecord;
pub use restore_mode::RestoreConfig;
pub(crate) use sickness::Sickness;
pub use table::PeerTable;
pub(crate) use table::WeakPeerTable;
pub use writers::Draining;
pub(crate) use writers::{DataDirectory, Stored};
