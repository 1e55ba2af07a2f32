//! The TCP carrier: moves one direction of a busy QUIC stream to a TCP socket with TLS 1.3.
//!
//! The kernel segments and acknowledges TCP, which costs less than QUIC in user space. The book's
//! table "Figures of streams" has each benchmark row with and without this carrier.
//!
//! The QUIC stream stays open, and it alone decides how the stream ends. It carries the
//! [frames](frame::Frame) of three steps:
//!
//! 1. **Offer.** A busy [`Sender`] listens for one connection, and offers the address and a token.
//!    The [`Receiver`] dials. Both prove their peer keys in [`tls`]. The token ties the socket to
//!    the admitted QUIC connection. Data flows over QUIC meanwhile.
//! 2. **Upgrade.** Data flows over the socket. The receiver confirms the bytes that it has read, and
//!    the sender keeps all [`unconfirmed`] bytes. A receiver that cannot read repeats its confirmation.
//! 3. **Fallback.** If the socket fails, stalls or is hardly used, the sender repeats the unconfirmed
//!    bytes over QUIC. The receiver skips the bytes that it already has.
//!
//! So the layers above see one reliable byte stream, whatever happens to the socket. Each stream
//! has its own socket, so a lost packet or a slow reader delays no other stream.

mod carrier;
mod frame;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../../harnesses/tcp.rs"]
mod fuzz;
mod layer;
#[cfg(any(test, feature = "test-support"))]
mod pipes;
mod receiver;
mod route;
mod schedule;
mod sender;
mod socket_reader;
mod socket_writer;
#[cfg(test)]
mod tests;
mod tls;
mod unconfirmed;

pub use carrier::TcpCarrier;
pub(super) use layer::Exclusive;
#[cfg(any(test, feature = "test-support"))]
pub use pipes::with_stalling_sockets;
#[cfg(test)]
pub(super) use pipes::{below, over_faulty_sockets};
pub use receiver::Receiver;
pub use sender::Sender;
