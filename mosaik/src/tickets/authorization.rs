//! Tracks whether a peer's tickets authorize it, and until when.

use std::{
    future::pending,
    time::{Duration, SystemTime},
};

use super::{Denial, RequiredTickets, required::next_revision_check, until};
use crate::{
    discovery::{Discovery, Entry},
    id::PeerId,
    rt,
};

/// How long to wait for a requesting peer to appear in the catalog.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds on the delay before rechecking tickets, because the wall clock may be adjusted.
const MAX_RECHECK_DELAY: Duration = Duration::from_secs(30);
const MIN_RECHECK_DELAY: Duration = Duration::from_millis(10);

/// The result of a successful check of a peer's tickets.
#[derive(Clone, Debug)]
pub(crate) struct Authorization {
    required: RequiredTickets,
    /// The catalog entry that was checked.
    entry: Entry,
    until: Option<SystemTime>,
    /// The revision of the keys. It is read before the check, so that no replacement is missed.
    revision: Option<u64>,
}

/// Why a peer is not authorized.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotAdmitted {
    /// The peer is not in the catalog yet, so its tickets are unknown.
    #[error("what it carries is not known yet")]
    Unknown,
    /// The peer carries no valid ticket.
    #[error("{0}")]
    Denied(Denial),
}

impl Authorization {
    /// Checks the tickets in the peer's current catalog entry.
    pub(crate) fn of(
        peer: &PeerId,
        required: &RequiredTickets,
        discovery: &Discovery,
    ) -> Result<Self, NotAdmitted> {
        let entry = discovery.catalog().get(peer);
        let entry = entry.ok_or(NotAdmitted::Unknown)?;
        Self::check(entry, required).map_err(NotAdmitted::Denied)
    }

    pub(super) fn check(entry: Entry, required: &RequiredTickets) -> Result<Self, Denial> {
        let revision = required.revision();
        let until = required.check_now(&entry)?;
        Ok(Self {
            required: required.clone(),
            entry,
            until,
            revision,
        })
    }

    /// Like `of`, but waits up to `CATALOG_TIMEOUT` for the peer to appear in the catalog.
    pub(crate) async fn soon(
        peer: &PeerId,
        required: &RequiredTickets,
        discovery: &Discovery,
    ) -> Result<Self, NotAdmitted> {
        let mut catalogs = discovery.snapshots();
        let known = async {
            loop {
                catalogs.mark_unchanged();
                match Self::of(peer, required, discovery) {
                    Err(NotAdmitted::Unknown) => {}
                    known => return known,
                }
                if catalogs.changed().await.is_err() {
                    return Err(NotAdmitted::Unknown);
                }
            }
        };
        let known = rt::timeout(CATALOG_TIMEOUT, known).await;
        known.unwrap_or(Err(NotAdmitted::Unknown))
    }

    /// The time of the next `review`: the expiry, or earlier if keys can be replaced. `None` if only
    /// a change of the entry can end the authorization.
    pub(crate) fn until(&self) -> Option<SystemTime> {
        let new_keys = self.revision.map(|_| next_revision_check());
        self.until.into_iter().chain(new_keys).min()
    }

    /// Rechecks the tickets if they expired, or if the keys or the holder's entry changed. If
    /// `entry` is `None`, the previous entry is used, because a departed holder is detected by its
    /// connection.
    pub(crate) fn review(&mut self, entry: Option<&Entry>) -> Result<(), Denial> {
        let entry = entry.unwrap_or(&self.entry);
        let ended = self.until.is_some_and(|end| until(end).is_zero());
        if ended || *entry != self.entry || self.required.revision() != self.revision {
            *self = Self::check(entry.clone(), &self.required)?;
        }
        Ok(())
    }

    /// Waits until the peer no longer has valid tickets.
    pub(crate) async fn lost(mut self, discovery: Discovery) -> Denial {
        let mut catalogs = discovery.snapshots();
        loop {
            let entry = catalogs.borrow_and_update().get(&self.entry.peer());
            if let Err(denial) = self.review(entry.as_ref()) {
                return denial;
            }
            tokio::select! {
                biased;
                changed = catalogs.changed() => {
                    if changed.is_err() {
                        // The node is shutting down.
                        return pending().await;
                    }
                }
                () = sleep_until_recheck(self.until()) => {}
            }
        }
    }
}

/// Sleeps until tickets should be rechecked. `then` is the next time that a ticket expires or
/// becomes valid.
pub(crate) async fn sleep_until_recheck(then: Option<SystemTime>) {
    match then {
        Some(then) => rt::sleep(until(then).clamp(MIN_RECHECK_DELAY, MAX_RECHECK_DELAY)).await,
        None => pending().await,
    }
}
