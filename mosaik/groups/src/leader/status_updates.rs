//! The changes of leader and membership that the request server pushes to clients.

use mosaik_base::rt::watch;

use crate::{common::status::GroupStatus, message::client::GroupStatusUpdate};

/// A stream of group status updates for a client.
#[derive(Debug)]
pub(crate) struct StatusUpdates {
    status: watch::Receiver<GroupStatus>,
    last: GroupStatusUpdate,
}

impl StatusUpdates {
    pub(crate) fn new(mut status: watch::Receiver<GroupStatus>) -> Self {
        let last = update(&status.borrow_and_update());
        Self { status, last }
    }

    pub(crate) fn last(&self) -> &GroupStatusUpdate {
        &self.last
    }

    /// Waits for a status that differs from the last. Returns `None` once the sender is dropped.
    pub(crate) async fn next(&mut self) -> Option<GroupStatusUpdate> {
        loop {
            self.status.changed().await.ok()?;
            let now = update(&self.status.borrow_and_update());
            if now != self.last {
                self.last = now.clone();
                return Some(now);
            }
        }
    }
}

/// Omits the leader while this member is offline, because its clients cannot use that leader
/// either.
fn update(status: &GroupStatus) -> GroupStatusUpdate {
    GroupStatusUpdate {
        leader: status.leader.filter(|_| status.online),
        membership: status.membership.clone(),
        is_doubtful: status.is_doubtful,
    }
}
