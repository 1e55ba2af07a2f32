//! The catalog of peers: which exist, and what they offer. `mosaik::discovery` has the guide.

// Internally, `proto` holds the state machines, `driver` executes their outputs, and `handle` is
// the public API.

mod announcement;
mod apart;
mod config;
mod dial;
mod driver;
mod entry;
mod error;
mod event;
mod exchange;
mod frame;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/discovery.rs"]
pub mod fuzz;
mod gossip;
mod handle;
mod lag;
mod listed;
mod local_entry;
mod names;
mod other_protocol;
mod outbound;
mod own_tickets;
mod proto;
mod rate_limit;
mod reason;
mod rendezvous;
mod serve;
mod shared;
mod similar;
mod snapshot;
mod status;
#[cfg(test)]
mod tests;
mod timers;
mod verified;

pub use dial::Dial;
pub use entry::{Entry, Role};
pub use error::{DialError, EntryError, Refusal, SyncError};
pub use event::{Event, Events, Snapshots};
pub use handle::Discovery;
pub use proto::{
    catalog::DepartReason,
    entry::{AccessTicket, GroupInfo, TopicInfo},
};
pub use snapshot::Catalog;

pub use config::Config;
pub use entry::WATCHER;
pub(crate) use entry::network_digest;
pub use other_protocol::OtherProtocol;
pub(crate) use own_tickets::TokenClaims;
pub use proto::{
    entry::check_name,
    offer::{Offer, RestoreStage},
    pages::MAX_LISTED,
};
pub use reason::LOCAL_HINT;
#[cfg(feature = "dht")]
pub use rendezvous::dht;
#[cfg(feature = "lan")]
pub use rendezvous::lan;
pub use rendezvous::{hosts, remembered};
pub(crate) use similar::is_similar_tag;
pub use similar::{edit_distance, is_similar};
pub(crate) use snapshot::Cursor;
pub use snapshot::Subset;
pub use status::{BootstrapStatus, DiscoveryStatus, RendezvousStatus};
