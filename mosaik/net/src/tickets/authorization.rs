//! Tracks whether a peer's tickets authorize it, and until when.

use std::time::SystemTime;

use super::{Denial, RequiredTickets, required::next_revision_check, until};
use crate::discovery::Entry;

/// The result of a successful check of a peer's tickets.
#[derive(Clone, Debug)]
pub struct Authorization {
    required: RequiredTickets,
    /// The catalog entry that was checked.
    entry: Entry,
    /// When the tickets expire, if they do.
    until: Option<SystemTime>,
    /// A number that changes whenever a validator's keys are replaced, or `None` if they never are.
    /// It is read before the check, so that a replacement during the check causes another check.
    revision: Option<u64>,
}

/// Why a peer is not authorized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    /// The peer is not in the catalog yet, so its tickets are unknown.
    #[error("its tickets are not known yet")]
    Unknown,
    /// The peer carries no valid ticket.
    #[error("{0}")]
    Denied(Denial),
}

impl Authorization {
    /// Checks the tickets in an entry.
    pub(crate) fn check(entry: Entry, required: &RequiredTickets) -> Result<Self, Denial> {
        let revision = required.revision();
        let until = required.check_now(&entry)?;
        Ok(Self {
            required: required.clone(),
            entry,
            until,
            revision,
        })
    }

    /// The time of the next `review`: the expiry, or earlier if keys can be replaced. `None` if only
    /// a change of the entry can end the authorization.
    pub fn until(&self) -> Option<SystemTime> {
        let new_keys = self.revision.map(|_| next_revision_check());
        self.until.into_iter().chain(new_keys).min()
    }

    /// Rechecks the tickets if they expired, or if the keys or the holder's entry changed. If
    /// `entry` is `None`, the previous entry is used, because a departed holder is detected by its
    /// connection.
    pub fn review(&mut self, entry: Option<&Entry>) -> Result<(), Denial> {
        let entry = entry.unwrap_or(&self.entry);
        let ended = self.until.is_some_and(|end| until(end).is_zero());
        if ended || *entry != self.entry || self.required.revision() != self.revision {
            *self = Self::check(entry.clone(), &self.required)?;
        }
        Ok(())
    }
}
