//! Connections between peers, independent of the underlying transport (the *carrier*).
//!
//! An [`Endpoint`] dials and accepts [`Connection`]s, which carry bidirectional streams. A [`Link`]
//! sends typed frames over a stream. There are two carriers: [iroh](https://docs.rs/iroh) (QUIC by
//! public key), and an in-memory network for tests and simulation. Both share the following:
//!
//! - **Admission** ([`admission`]): before a connection is used, both ends prove that they know the
//!   network id and any shared secret. The proof is a MAC over the TLS session's keying material. A
//!   connection that is not admitted within [`ADMISSION_TIMEOUT`] is closed.
//! - **One protocol number**: the names in [`alpn`] end in the number. A peer with another number is
//!   refused once it has proved that it belongs to the network.
//! - **One connection per peer pair and subsystem** ([`Pool`]): simultaneous dials are tie-broken by
//!   peer id. A connection to a peer's new incarnation replaces the old connection.
//! - **Close codes** ([`CloseCode`]): numbered, stable, each with a readable reason.
//! - **Explicit ends**: a stream that merely stops is [`LinkError::Truncated`], never a clean end.
//!
//! [`routes`] keeps iroh's dials away from dead relays, and [`connections`] from dead paths.
//! On a direct path of iroh, the data of a busy stream can move to [`tcp`].
//! The streams of many groups send their small writes together, as [`Channels`].

mod admission;
mod alpn;
mod causes;
mod channels;
mod close;
mod connection;
mod connections;
mod crypto;
mod endpoint;
#[cfg(any(test, feature = "test-support"))]
mod fixtures;
mod iroh;
mod link;
#[cfg(any(test, feature = "sim"))]
pub mod memory;
mod pool;
mod reach;
mod relay_monitor;
mod request;
mod routes;
mod stale_dials;
pub mod tcp;
#[cfg(test)]
mod tests;
mod tracked;

pub use close::CloseCode;
pub use endpoint::{BindError, ConnectError};

pub use admission::Identity;
pub use alpn::Alpn;
pub use channels::Channels;
pub use connection::{Closed, Connection, RecvHalf, RecvLayer, SendHalf};
pub use endpoint::{CarrierConfig, Config, Endpoint};
pub(crate) use endpoint::{Incoming, NotAdmitted};
pub use link::{Arrival, Halves, Link, LinkError, LinkReceiver, LinkSender};
pub use pool::Pool;
pub use reach::{Reach, parse_authorities, parse_relay};
pub use request::{Acceptor, refuse, within};

use std::time::Duration;

/// Timeout for a dial, including admission.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the admission of an incoming connection.
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Keep-alive interval of an idle connection.
pub const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Idle timeout of a network path, if a relay can replace it.
pub(crate) const PATH_IDLE: Duration = Duration::from_secs(3);
/// Idle timeout of a connection.
pub const CONNECTION_IDLE: Duration = Duration::from_secs(4);
/// How long peers expect a lost connection to recover, for example after a Wi-Fi outage or a relay
/// restart.
pub const SHORT_BREAK: Duration = Duration::from_secs(15);
/// Maximum open streams per connection. A peer needs one stream for each topic that it consumes
/// here.
pub(crate) const MAX_STREAMS: u32 = 32_768;
/// Bytes in flight on one stream. Larger windows break connections ("too many gaps").
pub const STREAM_WINDOW: u32 = 2 * 1024 * 1024;
/// Bytes in flight on one connection, all its streams together.
pub(crate) const CONNECTION_WINDOW: u32 = 64 * 1024 * 1024;
/// Maximum number of concurrent admission handshakes. Further connections wait to be accepted.
pub const MAX_ADMISSIONS: usize = 256;
