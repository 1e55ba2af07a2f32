//! Checks the tickets and predicates that producers and consumers require of each other.

use std::{future::pending, time::Duration};

use super::{handle::Inner, topic::Topic};
use crate::{
    declare::Predicates,
    id::PeerId,
    rt,
    tickets::Authorization,
    transport::{CloseCode, Connection},
};

/// How often predicates are checked without a change of the catalog, for round-trip times.
const RECHECK: Duration = Duration::from_secs(1);

/// The code and the reason of a refusal.
pub(super) type Denied = (CloseCode, String);

/// The conditions under which a peer was admitted.
pub(super) struct Admission {
    tickets: Authorization,
    predicates: Predicates,
    connection: Connection,
}

impl Inner {
    /// Checks a peer. Returns `Ok(None)` if nothing is required.
    pub(super) async fn admit(
        &self,
        connection: &Connection,
        topic: &Topic,
        predicates: &Predicates,
    ) -> Result<Option<Admission>, Denied> {
        let required = &topic.options.tickets;
        if required.is_empty() && predicates.is_empty() {
            return Ok(None);
        }
        let tickets = Authorization::soon(&connection.peer(), required, self.discovery()).await;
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

    /// Returns `None` if the peer is not in the catalog.
    fn meets(&self, connection: &Connection, predicates: &Predicates) -> Option<bool> {
        if let Some(rtt) = connection.rtt() {
            self.discovery().observe_rtt(connection.peer(), rtt);
        }
        Some(predicates.hold(&self.discovery().catalog().get(&connection.peer())?))
    }

    /// Waits until the admission becomes invalid. Never completes for `None`.
    pub(super) async fn lost(&self, admission: Option<Admission>) -> Denied {
        let Some(Admission {
            tickets,
            predicates,
            connection,
        }) = admission
        else {
            return pending().await;
        };
        let mut catalogs = self.discovery().snapshots();
        let failed = async {
            while self.meets(&connection, &predicates) != Some(false) {
                if let Ok(Err(_)) = rt::timeout(RECHECK, catalogs.changed()).await {
                    // The node is shutting down.
                    pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            denial = tickets.lost(self.discovery().clone()) => (CloseCode::TicketExpired, denial.to_string()),
            () = failed, if !predicates.is_empty() => unmet(&connection),
        }
    }

    /// Waits until the local entry or the peer's entry changes, which may add a ticket or a tag.
    pub(super) async fn entry_changed(&self, peer: &PeerId) {
        let mut edits = self.discovery().edits();
        let mut catalogs = self.discovery().snapshots();
        let before = catalogs.borrow_and_update().get(peer);
        let theirs = async {
            while catalogs.changed().await.is_ok() {
                if catalogs.borrow_and_update().get(peer) != before {
                    return;
                }
            }
            // The node is shutting down.
            pending().await
        };
        tokio::select! {
            biased;
            // The network owns the sender, so the result can be ignored.
            _ = edits.changed() => {}
            () = theirs => {}
        }
    }
}

fn unmet(connection: &Connection) -> Denied {
    (
        CloseCode::NotAllowed,
        format!(
            "{} does not meet a `require` of the topic",
            connection.peer().short()
        ),
    )
}
