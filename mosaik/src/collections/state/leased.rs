//! The arguments and the results of the commands `lease` and `leased`.

use std::{fmt, num::ParseIntError, str::FromStr};

use bytes::Bytes;
use mosaik_base::{error_text::ErrorText, id::PeerId, rt};
use serde::{Deserialize, Serialize};

/// Identifies a [`Lease`](crate::collections::Lease) in its store. The id is random, and its text has 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(pub(in crate::collections) u64);

impl LeaseId {
    pub(crate) fn random() -> Self {
        Self(rt::random_u64())
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for LeaseId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// The arguments of the command `lease`. Its result has a [`Standing`] for each lease that it names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum LeaseWrite {
    /// Opens a lease with a term in milliseconds. The result is `Ended` if the store has no room.
    Grant(LeaseId, u64),
    Renew(Vec<LeaseId>),
    /// Ends a lease. The result is its standing before.
    Revoke(LeaseId),
    /// Names no lease, and resets all watches after a repair. It is part of this command, which a store gains without a switch.
    Repaired,
}

/// The arguments that follow the write in a `leased` command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) lease: LeaseId,
    pub(crate) mode: Mode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    /// Inserts a key under an open lease.
    Insert,
    /// Like `Insert`, unless the key is present.
    Claim,
    /// Grants the lease, and queues it for a lock.
    Acquire,
    /// Like `Acquire`, unless the lock is held.
    TryAcquire,
}

/// The result of a `leased` command. It holds no value of the user, so no switch changes its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Leased {
    /// The key was absent, and is now under the lease.
    Inserted,
    /// The key was present. It is now under the lease, unless the write was a claim.
    Present,
    /// The lease of an insert is not open.
    Ended,
    /// The lease has no room for a key, or the store has none for a lease.
    Full,
    /// The new lease holds the lock, or waits for it.
    Granted(Standing),
    /// The lock has this holder, with this token.
    Taken(PeerId, u64),
    /// The collection cannot tie this write to a lease.
    Unfit,
}

/// The state of a lease, as far as its holder needs to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The lease is over, or was never granted.
    Ended,
    /// The lease belongs to no lock, and each renewal gives it this number of milliseconds.
    Open(u64),
    /// The lease is in the queue of a lock.
    Waiting,
    /// The lease holds a lock, with this fencing token.
    Holds(u64),
}

/// An insert under an open lease.
#[derive(Clone, Copy, Debug)]
pub struct Insertion {
    pub(crate) lease: LeaseId,
    pub(crate) claims: bool,
    /// Whether the lease may cover another key.
    pub(crate) has_room: bool,
}

impl Insertion {
    /// Returns the result if the insert must not happen. `covered_by` is the key's present lease.
    pub(crate) fn refusal(self, is_present: bool, covered_by: Option<LeaseId>) -> Option<Leased> {
        if is_present && self.claims {
            return Some(Leased::Present);
        }
        let fits = self.has_room || covered_by == Some(self.lease);
        (!fits).then_some(Leased::Full)
    }
}

/// Why a lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The lease was not renewed in time.
    Expired,
    /// A command has ended the lease.
    Revoked,
}

/// The encoded keys of a collection that have a lease, or the error of a key that cannot be encoded.
pub(crate) type LeasedKeys = Result<Vec<(LeaseId, Bytes)>, ErrorText>;

/// The error for a saved lease whose key the collection lacks.
pub(crate) const MISSING_KEY: &str = "a leased key is not in its collection";
