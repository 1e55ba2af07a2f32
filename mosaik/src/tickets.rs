//! Access tickets, the credentials that peers carry, and their validators.
//!
//! A peer carries [`AccessTicket`]s in its catalog entry, added at startup
//! ([`Builder::access_ticket`](crate::Builder::access_ticket)) or later
//! ([`Discovery::add_ticket`](crate::Discovery::add_ticket)). Topics and groups declared with
//! `ticket = validator()` admit only peers with a valid ticket, and both sides check each other.
//! [`Jwt`] validates JSON Web Tokens. The feature `tdx` adds attested tickets. For other credentials, implement
//! [`TicketValidator`].
//!
//! ```
//! use mosaik::{tickets::{Algorithm, Jwt}, *};
//!
//! fn traders() -> Jwt {
//!     let secret = std::env::var("JWT_SECRET").expect("a secret");
//!     Jwt::secret(Algorithm::Hs256, secret).expect("32 bytes or more").claim("role", "trader")
//! }
//!
//! #[mosaik::group(ticket = traders())]
//! #[derive(Default)]
//! pub struct Desk { orders: u64 }
//!
//! #[mosaik::group]
//! impl Desk {
//!     #[command]
//!     pub fn order(&mut self) -> u64 { self.orders += 1; self.orders }
//! }
//! ```
//!
//! A ticket is checked when its holder asks to join, whenever the holder's entry changes, and when
//! the ticket expires. A peer without a valid ticket is disconnected immediately with
//! [`CloseCode::TicketExpired`]. Once the peer adds a new ticket, it is readmitted without a
//! restart. To renew a ticket, call [`Discovery::replace_tickets`](crate::Discovery::replace_tickets)
//! before the old ticket expires.
//!
//! If the keys of a [`JwtKeySet`] are replaced, admitted and refused peers are checked again.
//!
//! Entries and their tickets are visible to the whole network. A validator must therefore check
//! that a ticket belongs to its holder, as [`Jwt`] does with the `sub` claim.
//!
//! [`CloseCode::TicketExpired`]: crate::CloseCode::TicketExpired

#[cfg(feature = "tdx")]
#[doc(inline)]
pub use mosaik_net::tickets::tdx;
pub use mosaik_net::tickets::{
    AccessTicket, Rejection, RequiredTickets, TicketValidator, Validity,
};
#[cfg(feature = "jwt")]
pub use mosaik_net::tickets::{Algorithm, Jwt, JwtError, JwtIssuer, JwtKeySet};
