//! Ticket checks for the producers and consumers of a topic.

use std::future::pending;

use super::{handle::Inner, topic::Topic};
use crate::{
    id::PeerId,
    tickets::{Authorization, Denial, NotAdmitted},
};

impl Inner {
    /// Checks the peer's tickets. Returns `Ok(None)` if the topic requires no tickets.
    pub(super) async fn authorization(
        &self,
        peer: &PeerId,
        topic: &Topic,
    ) -> Result<Option<Authorization>, NotAdmitted> {
        let required = &topic.options.tickets;
        if required.is_empty() {
            return Ok(None);
        }
        Authorization::soon(peer, required, self.discovery())
            .await
            .map(Some)
    }

    /// Waits until the authorization becomes invalid. Never completes for `None`.
    pub(super) async fn lost(&self, authorization: Option<Authorization>) -> Denial {
        match authorization {
            Some(authorization) => authorization.lost(self.discovery().clone()).await,
            None => pending().await,
        }
    }

    /// Waits until the local entry or the peer's entry changes, which may add a ticket.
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
