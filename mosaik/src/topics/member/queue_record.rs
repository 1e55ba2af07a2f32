//! Stores the record that a queue has existed as a link in the topic's inbox.
//!
//! An operator makes the record before it removes a queue. The record keeps a declaration, or a worker without
//! a start, from creating that queue again, which would repeat all retained jobs.
//!
//! The record is a link from the topic to itself, with the queue's name in place of the name of an outbox. A
//! topic has no outbox, so no real link has such an id. The link never carries a message, and a backup
//! does not look for its sender.
//!
//! The encoding must stay as it is, byte for byte, because stored logs, snapshots and backups hold it, and
//! the layout of [`Log`] is frozen. Do not imitate it for new data. A new field of a topic goes into its
//! [annex](crate::topics::state::annex).

use super::replica::TopicReplica;
use crate::{
    groups::{GroupError, layer::Caller},
    outbox::{LinkId, add_link},
    topics::state::log::Log,
};

/// Whether an operator has removed a queue, and no worker has created it again.
pub(crate) fn is_removed(replica: &TopicReplica, log: &Log, queue: &str) -> bool {
    let QueueRecord(link) = QueueRecord::new(replica.group.name(), queue);
    !log.shares.contains_key(queue) && log.inbox.links.contains_key(&link)
}

/// The record that one queue of one topic has existed.
pub(crate) struct QueueRecord(LinkId);

impl QueueRecord {
    /// `group` is the name of the topic's group.
    pub(crate) fn new(group: &str, queue: &str) -> Self {
        Self((group.into(), queue.into()))
    }

    /// Commits the record, and returns whether the topic has it now. Storing it again changes nothing.
    pub(crate) async fn store(&self, topic: &Caller) -> Result<bool, GroupError> {
        add_link(topic, self.0.clone()).await
    }
}
