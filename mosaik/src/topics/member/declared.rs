//! Records the declared queues that have existed, so that a queue that an operator has removed does not return by itself.
//!
//! Such a queue would repeat all retained jobs. An operator makes the record before it removes a share. An operator with mosaik 0.1.3
//! does not, so the members record their declared queues too.
//!
//! [`QueueRecord`] hides how a record is stored.

use tracing::debug;

use super::{
    legacy::QueueRecord,
    replica::{RECHECK, TopicReplica},
};
use crate::{rt, topics::state::log::Log};

/// Runs on each member, because the leader's program may lack the declaration.
pub(crate) async fn keep_recording(replica: &TopicReplica) {
    let names = replica.queue_options.names.iter();
    let group = replica.group.name();
    let queues = Vec::from_iter(names.map(|name| (name.clone(), QueueRecord::new(group, name))));
    if queues.is_empty() {
        return;
    }
    // A restore can remove a record, so the search never ends.
    let unrecorded = move |log: &Log| {
        let (_, record) = queues
            .iter()
            .find(|(name, record)| log.shares.contains_key(name) && !record.is_stored_in(log))?;
        Some(record.clone())
    };
    loop {
        let record = replica.until_work(unrecorded.clone()).await;
        // The record is still needed if the queue is removed meanwhile.
        while !replica.look(|log| record.is_stored_in(log)).await {
            let result = record.store(&replica.access.caller).await;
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
    QueueRecord::new(replica.group.name(), name).is_stored_in(log)
}
