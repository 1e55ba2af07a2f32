//! The parts that every subsystem needs between the catalog and its own protocol.
//!
//! - [`Mesh`] has the connections of one protocol. It dials peers by their id, serves new connections, and closes
//!   those of dead incarnations.
//! - [`PeerTasks`] runs one task for each wanted peer.
//! - [`Admission`] checks a peer's tickets and predicates, and watches them afterwards.
//! - [`Requests`] is a table of the requests in flight on one stream.
//! - [`condition`] waits for the state of a handle.
//! - [`Loading`] keeps the application's code from running before the node's stored state is readable.
//!
//! Discovery needs two more of these parts, so they are in lower layers: `rt::Backoff`, and the steps of a single
//! request in `transport/request.rs`.

mod admission;
pub mod condition;
mod connections;
mod loading;
mod peer_tasks;
pub mod requests;

pub use admission::{Admission, Denied};
pub use connections::Mesh;
pub use loading::Loading;
pub use peer_tasks::{Claim, PeerTasks};
pub use requests::Requests;
