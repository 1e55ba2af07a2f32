//! Authorization by the tickets that peers carry. `mosaik::tickets` has the guide.

mod authorization;
mod expiry;
mod in_use;
#[cfg(feature = "jwt")]
mod jwt;
mod required;
#[cfg(feature = "tdx")]
pub mod tdx;

use std::time::SystemTime;

pub use authorization::{Authorization, NotAdmitted};
pub use expiry::expiring;
pub(crate) use in_use::ValidatorsInUse;
#[cfg(feature = "jwt")]
pub use jwt::{Algorithm, Jwt, JwtError, JwtIssuer, JwtKeySet};
pub use required::RequiredTickets;
pub use required::{Denial, PENDING_INTERVAL, until};

pub use crate::discovery::AccessTicket;
use crate::discovery::Entry;

/// Checks tickets of one class.
///
/// The validator is called under a lock, so it must not block. Fetch any external data in a
/// separate task. If the validator panics, the ticket is rejected.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a ticket validator",
    label = "does not implement `mosaik::tickets::TicketValidator`",
    note = "`mosaik::tickets::Jwt`, with the feature `jwt`, validates JSON Web Tokens"
)]
pub trait TicketValidator: Send + Sync + 'static {
    /// The ticket class to check. Only tickets of this class are passed to `validate`.
    fn class(&self) -> &str;

    /// Checks the ticket for `holder` at time `now`, and returns how long it stays valid.
    ///
    /// # Errors
    /// Returns the reason if the ticket is not valid.
    fn validate(
        &self,
        ticket: &AccessTicket,
        holder: &Entry,
        now: SystemTime,
    ) -> Result<Validity, Rejection>;

    /// A counter that grows whenever the validator's keys or rules have changed. Default: `None`,
    /// for a validator that never changes.
    ///
    /// The counter is read once a second. If it has grown, admitted peers are checked again. A
    /// validator that wraps a `Jwt` with a key set must forward this method.
    fn keys_revision(&self) -> Option<u64> {
        None
    }

    /// The time at which the validator's own keys or collateral expire. Default: `None`, for never.
    ///
    /// The node's health reports a risk from two days before that time, and a fault afterwards.
    fn keys_expiry(&self) -> Option<SystemTime> {
        None
    }
}

/// How long a ticket is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// Valid until this time. The holder is then disconnected unless it has another valid ticket.
    Until(SystemTime),
    /// Valid for as long as the holder carries the ticket.
    Unlimited,
}

/// Why a ticket was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The ticket expired at this time. Issue a new ticket to its holder.
    #[error("it expired at {} (Unix time)", required::unix(.0))]
    Expired(SystemTime),
    /// The ticket becomes valid at this time, and is checked again then.
    #[error("it is not valid before {} (Unix time)", required::unix(.0))]
    NotYet(SystemTime),
    /// The ticket does not meet the requirements, for the given reason.
    #[error("{0}")]
    Invalid(String),
    /// A task is still verifying the ticket. A new peer waits, and is checked again every 10 ms. An admitted peer is
    /// disconnected, so answer from its previous ticket during a renewal.
    #[error("it is still being verified")]
    Pending,
}
