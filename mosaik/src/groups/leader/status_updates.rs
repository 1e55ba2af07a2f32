//! The changes of leader and membership that the request server pushes to clients.

use crate::{
    groups::{common::status::GroupStatus, message::client::GroupStatusUpdate},
    rt::watch,
    wire::Protocol,
};

/// A stream of group status updates for a client.
#[derive(Debug)]
pub(crate) struct StatusUpdates {
    status: watch::Receiver<GroupStatus>,
    last: GroupStatusUpdate,
    /// Whether the client can decode a doubtful update.
    knows_doubt: bool,
}

impl StatusUpdates {
    pub(crate) fn new(mut status: watch::Receiver<GroupStatus>, client: Protocol) -> Self {
        // The handshake carries no doubt, so an update follows.
        let last = update(&status.borrow(), false);
        status.mark_changed();
        Self {
            status,
            last,
            knows_doubt: client >= Protocol::V2,
        }
    }

    pub(crate) fn last(&self) -> &GroupStatusUpdate {
        &self.last
    }

    /// Waits for a status that differs from the last. Returns `None` once the sender is dropped.
    pub(crate) async fn next(&mut self) -> Option<GroupStatusUpdate> {
        loop {
            self.status.changed().await.ok()?;
            let now = update(&self.status.borrow_and_update(), self.knows_doubt);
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
