//! Stores the record that a queue has existed as a link in the topic's inbox.
//!
//! The record keeps a [declared](super::declared) queue from returning after an operator has removed it.
//! It is a link from the topic to itself, with the queue's name in place of the name of an outbox. A
//! topic has no outbox, so no real link has such an id. The link never carries a message, and a backup
//! does not look for its sender.
//!
//! The record is stored like this because [`Log`] was already released and could not gain a field,
//! whereas every released version can store one more link.
//!
//! The encoding must stay as it is, byte for byte, because old backups, old clients and groups at format
//! level 4 need it for ever. Do not imitate it for new data. A new field of a topic goes into its
//! [annex](crate::topics::state::annex).

use crate::{
    groups::{GroupError, layer::Caller},
    outbox::{LinkId, add_link},
    topics::state::log::Log,
};

/// The record that one queue of one topic has existed.
#[derive(Clone)]
pub(crate) struct QueueRecord(LinkId);

impl QueueRecord {
    /// `group` is the name of the topic's group.
    pub(crate) fn new(group: &str, queue: &str) -> Self {
        Self((group.into(), queue.into()))
    }

    pub(crate) fn is_stored_in(&self, log: &Log) -> bool {
        log.inbox.links.contains_key(&self.0)
    }

    /// Commits the record, and returns whether the topic has it now. Storing it again changes nothing.
    pub(crate) async fn store(&self, topic: &Caller) -> Result<bool, GroupError> {
        add_link(topic, self.0.clone()).await
    }
}
