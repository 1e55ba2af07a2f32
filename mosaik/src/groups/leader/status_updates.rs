//! The changes of leader and membership that the request server pushes to clients.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use crate::{
    groups::{common::status::GroupStatus, message::client::GroupStatusUpdate},
    rt::watch,
};

/// A stream of group status updates for a client.
#[derive(Debug)]
pub(crate) struct StatusUpdates {
    status: watch::Receiver<GroupStatus>,
    last: GroupStatusUpdate,
    /// Set once the client is known to decode a doubtful update. Its greeting may arrive after its request.
    knows_doubt: Arc<AtomicBool>,
}

impl StatusUpdates {
    pub(crate) fn new(
        mut status: watch::Receiver<GroupStatus>,
        knows_doubt: Arc<AtomicBool>,
    ) -> Self {
        // The handshake carries no doubt, so an update follows.
        let last = update(&status.borrow(), false);
        status.mark_changed();
        Self {
            status,
            last,
            knows_doubt,
        }
    }

    pub(crate) fn last(&self) -> &GroupStatusUpdate {
        &self.last
    }

    /// Waits for a status that differs from the last. Returns `None` once the sender is dropped.
    pub(crate) async fn next(&mut self) -> Option<GroupStatusUpdate> {
        loop {
            self.status.changed().await.ok()?;
            let knows_doubt = self.knows_doubt.load(Ordering::Relaxed);
            let now = update(&self.status.borrow_and_update(), knows_doubt);
            if now != self.last {
                self.last = now.clone();
                return Some(now);
            }
        }
    }
}

/// Omits the leader while this member is offline, because its clients cannot use that leader
/// either.
fn update(status: &GroupStatus, knows_doubt: bool) -> GroupStatusUpdate {
    GroupStatusUpdate {
        leader: status.leader.filter(|_| status.online),
        membership: status.membership.clone(),
        is_doubtful: knows_doubt && status.is_doubtful,
    }
}
