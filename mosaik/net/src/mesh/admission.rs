//! Checks the tickets and predicates that a subsystem requires of a peer, and watches them afterwards.

use std::{
    future::pending,
    time::{Duration, SystemTime},
};

use mosaik_base::{id::PeerId, rt};

use super::Mesh;
use crate::{
    declare::Predicates,
    tickets::{Authorization, Denial, NotAdmitted, PENDING_INTERVAL, RequiredTickets, until},
    transport::{Alpn, CloseCode, Connection},
};

/// How long to wait for a requesting peer to appear in the catalog.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a pending verdict on a peer's ticket.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often predicates are checked without a change of the catalog, for round-trip times.
const RECHECK: Duration = Duration::from_secs(1);
/// Bounds on the delay before tickets are checked again, because the wall clock may be adjusted.
const MAX_REVIEW_DELAY: Duration = Duration::from_secs(30);
const MIN_REVIEW_DELAY: Duration = Duration::from_millis(10);

/// The code and the reason of a refusal.
pub type Denied = (CloseCode, String);

/// The conditions under which a peer was admitted.
pub struct Admission {
    tickets: Authorization,
    predicates: Predicates,
    connection: Connection,
}

impl Mesh {
    /// Checks a peer. Returns `Ok(None)` if nothing is required.
    pub async fn admit(
        &self,
        connection: &Connection,
        required: &RequiredTickets,
        predicates: &Predicates,
    ) -> Result<Option<Admission>, Denied> {
        if required.is_empty() && predicates.is_empty() {
            return Ok(None);
        }
        let tickets = self.authorize_soon(&connection.peer(), required).await;
        let tickets = tickets.map_err(|why| (CloseCode::TicketExpired, why.to_string()))?;
        if !predicates.is_empty() && self.meets(connection, predicates) != Some(true) {
            return Err(unmet(connection));
        }
        Ok(Some(Admission {
            tickets,
            predicates: predicates.clone(),
            connection: connection.clone(),
        }))
    }

    /// Waits until the admission becomes invalid. Never completes for `None`.
    pub async fn lost(&self, admission: Option<Admission>) -> Denied {
        let Some(Admission {
            mut tickets,
            predicates,
            connection,
        }) = admission
        else {
            return pending().await;
        };
        let review = || {
            tickets.review(self.entry(&connection.peer()).as_ref())?;
            Ok::<_, Denial>(tickets.until())
        };
        let failed = async {
            let mut catalogs = self.discovery.snapshots();
            while self.meets(&connection, &predicates) != Some(false) {
                if let Ok(Err(_)) = rt::timeout(RECHECK, catalogs.changed()).await {
                    // The node is shutting down.
                    pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            denial = self.watch_tickets(review, pending) => (CloseCode::TicketExpired, denial.to_string()),
            () = failed, if !predicates.is_empty() => unmet(&connection),
        }
    }

    /// Checks the tickets in the peer's current entry.
    pub fn authorize(
        &self,
        peer: &PeerId,
        required: &RequiredTickets,
    ) -> Result<Authorization, NotAdmitted> {
        self.validators.note(required);
        let entry = self.entry(peer).ok_or(NotAdmitted::Unknown)?;
        Authorization::check(entry, required).map_err(NotAdmitted::Denied)
    }

    /// Like `authorize`, but waits briefly for the peer to appear in the catalog, and for a pending verdict.
    pub async fn authorize_soon(
        &self,
        peer: &PeerId,
        required: &RequiredTickets,
    ) -> Result<Authorization, NotAdmitted> {
        let listed = rt::timeout(
            CATALOG_TIMEOUT,
            self.until(|catalog| catalog.contains(peer)),
        )
        .await;
        listed.map_err(|_| NotAdmitted::Unknown)?;
        let deadline = rt::now() + VERDICT_TIMEOUT;
        loop {
            match self.authorize(peer, required) {
                Err(NotAdmitted::Denied(denial)) if denial.is_pending && rt::now() < deadline => {
                    rt::sleep(PENDING_INTERVAL).await;
                }
                decided => return decided,
            }
        }
    }

    /// Calls `review` now, on each change of the catalog, on `news`, and at the time that `review` has returned.
    /// Ends with the first error of `review`.
    pub async fn watch_tickets<E, F: Future<Output = ()>>(
        &self,
        mut review: impl FnMut() -> Result<Option<SystemTime>, E>,
        news: impl Fn() -> F,
    ) -> E {
        let mut catalogs = self.discovery.snapshots();
        loop {
            catalogs.mark_unchanged();
            let next = match review() {
                Ok(next) => next,
                Err(error) => return error,
            };
            tokio::select! {
                biased;
                Ok(()) = catalogs.changed() => {}
                () = news() => {}
                () = sleep_until_review(next) => {}
            }
        }
    }

    /// Waits until this node carries the required tickets. Reports each denial meanwhile.
    pub async fn own_tickets(&self, required: &RequiredTickets, denied: impl Fn(Denial)) {
        self.validators.note(required);
        let mut edits = self.discovery.edits();
        while let Err(denial) = required.check_now(&self.discovery.me()) {
            let again = denial.again;
            if !denial.is_pending {
                denied(denial);
            }
            tokio::select! {
                biased;
                Ok(()) = edits.changed() => {}
                () = sleep_until_review(again) => {}
            }
        }
    }

    /// Returns `None` if the peer is not in the catalog.
    fn meets(&self, connection: &Connection, predicates: &Predicates) -> Option<bool> {
        if let Some(rtt) = connection.rtt() {
            self.discovery.observe_rtt(connection.peer(), rtt);
        }
        Some(predicates.hold(&self.entry(&connection.peer())?))
    }
}

/// `then` is the next time that a ticket expires or becomes valid.
async fn sleep_until_review(then: Option<SystemTime>) {
    match then {
        Some(then) => rt::sleep(until(then).clamp(MIN_REVIEW_DELAY, MAX_REVIEW_DELAY)).await,
        None => pending().await,
    }
}

fn unmet(connection: &Connection) -> Denied {
    let peer = connection.peer().short();
    let subject = match connection.alpn() {
        Alpn::Services => "service",
        _ => "topic",
    };
    let reason = format!("{peer} does not meet a `require` of the {subject}");
    (CloseCode::NotAllowed, reason)
}
