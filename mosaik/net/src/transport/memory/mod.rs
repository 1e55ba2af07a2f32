//! The in-memory carrier: endpoints of one process, joined by a simulated network.
//!
//! A [`Fabric`] is an isolated network of hosts, each with an address and any number of endpoints.
//! Each pair of hosts has one route per direction, which has its own [`Conditions`] and can be cut.
//! Connections behave like QUIC:
//!
//! - Lost data is retransmitted and arrives later.
//! - Bytes stay ordered within a stream, but streams can overtake each other.
//! - Streams share a route with limited bandwidth evenly, and a large write arrives piece by piece.
//! - A connection to a silent peer times out.
//! - A dial keeps retrying.
//! - A close notification may never arrive.
//!
//! Every wait goes through tokio's clock, so it runs in virtual time when that is paused.

mod conditions;
mod connection;
mod endpoint;
mod fabric;
mod passage;
mod stream;

pub use conditions::Conditions;

pub(crate) use connection::Connection;
pub(super) use endpoint::Endpoint;
pub use fabric::{Fabric, Work};
pub(crate) use stream::{RecvHalf, SendHalf};
