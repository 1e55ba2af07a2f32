//! Clients: commands and queries from nodes that hold no replica.
//!
//! A client opens one stream to one member, which answers its queries and forwards its commands to
//! the leader. So a client needs to reach only one member. The client still prefers the leader,
//! which saves one hop per command. If its member is gone or has had no leader for a moment, the
//! client switches to another member.
//!
//! Clients are not members and have no peer sessions, so the group never counts them or waits for
//! them. In the handshake, both sides prove that they know the group's key. Each command carries
//! its session and sequence number into the log, so it is applied once, whichever members forward
//! it.
//!
//! [`pinned_charter`] decides which charter may serve a client, and [`member_selection`] chooses
//! the member. [`connector`] connects the client, and `member::client_server` is the member's side.
//! [`detour`] fetches events from another member.

mod connected;
mod connector;
mod detour;
mod member_selection;
mod pinned_charter;

pub(crate) use connected::{Client, KeptClients};
pub use connected::{Connected, Purpose};
pub(crate) use connector::Connector;
pub use connector::Dialer;
pub use detour::Detour;
