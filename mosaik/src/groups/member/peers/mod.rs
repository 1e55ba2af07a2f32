//! Bonds: one authenticated connection a peer pair, for all the groups that the two share.
//!
//! A node dials every peer whose catalog entry names one of its groups. On each connection there is one control
//! stream, on which both say which groups they take part in and as which boot, proved by the group's key and
//! the session; only then is a member *bonded*. Every other stream begins with a header that names group,
//! charter, sender and receiver, so that nothing of another charter or boot is ever taken for one's own.

mod admission;
mod clocks;
mod dial;
mod idle;
pub(crate) mod message;
mod node_heartbeat;
mod ping;
mod presences;
mod serve;
mod table;

pub(crate) use clocks::Clocks;
pub(crate) use dial::OpenError;
pub(crate) use message::{
    Control, GroupHeader, Header, Kind, LastMembership, LeaveReason, Presence, Report, proof,
};
pub(crate) use node_heartbeat::{Awake, WatchGuard};
pub(crate) use table::{PeerConnection, PeerTable};
