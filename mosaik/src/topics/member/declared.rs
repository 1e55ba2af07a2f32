//! Records the declared queues that have existed, so that a queue that an operator has removed does not return by itself.
//!
//! Such a queue would repeat all retained jobs. An operator makes the record before it removes a share. An operator with mosaik 0.1.3
//! does not, so the members record their declared queues too.
//!
//! As with the [notes](crate::topics::state::notes), the state can gain no field. So a record is a link in the inbox, from the topic
//! to itself. That link has no messages, and backups pass over it.

use tracing::debug;

use super::replica::{RECHECK, TopicReplica};
use crate::{
    outbox::{LinkId, add_link},
    rt,
    topics::state::log::Log,
};

/// Runs on each member, because the leader's program may lack the declaration.
pub(crate) async fn keep_recording(replica: &TopicReplica) {
    let names = replica.queue_options.names.iter();
    let queues = Vec::from_iter(names.map(|name| (name, link_of(replica.group.name(), name))));
    if queues.is_empty() {
        return;
    }
    // A restore can remove a record, so the search never ends.
    let unrecorded = |log: &Log| {
        let (_, link) = queues.iter().find(|(name, link)| {
            log.shares.contains_key(*name) && !log.inbox.links.contains_key(link)
        })?;
        Some(link.clone())
    };
    loop {
        let link = replica.until(unrecorded).await;
        // The record is still needed if the queue is removed meanwhile.
        while !replica
            .look(|log| log.inbox.links.contains_key(&link))
            .await
        {
            let result = add_link(&replica.access.caller, link.clone()).await;
            if matches!(result, Ok(true)) {
                break;
            }
            debug!(?result, "a declared queue is not recorded yet");
            rt::sleep(RECHECK).await;
        }
    }
}

/// Whether a declared queue has existed. If the topic lacks that queue, an operator has removed it.
pub(crate) fn has_existed(replica: &TopicReplica, log: &Log, name: &str) -> bool {
    log.inbox
        .links
        .contains_key(&link_of(replica.group.name(), name))
}

/// The link that stands for a queue, in the topic whose group has the name `group`.
pub(crate) fn link_of(group: &str, queue: &str) -> LinkId {
    (group.into(), queue.into())
}
