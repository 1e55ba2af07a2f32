//! Lets each side of a session learn which messages the other side understands.
//!
//! A server states its revision in the highest byte of the session's number, which a client of the first revision only
//! sends back. A later client then states its own revision when it opens the bulk lane.

use serde::{Deserialize, Serialize};

/// The revision of the protocol that one side speaks. Each revision only adds messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Revision(u8);

impl Revision {
    pub(crate) const FIRST: Self = Self(0);
    pub(crate) const OWN: Self = Self(1);
    const SHIFT: u32 = u64::BITS - u8::BITS;

    /// The revision of the server that has numbered a session.
    pub(crate) fn of_session(number: u64) -> Self {
        Self((number >> Self::SHIFT) as u8)
    }

    /// The number from which a server of this revision counts its sessions.
    pub(crate) fn first_session(self) -> u64 {
        u64::from(self.0) << Self::SHIFT
    }

    /// Whether this side knows more than the messages of the first revision.
    pub(crate) fn is_extended(self) -> bool {
        self > Self::FIRST
    }
}
