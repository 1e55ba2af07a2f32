//! Recognizes a start after a power cut.
//!
//! While a member runs, its log holds the boot id of the kernel. A clean stop removes the id. If the
//! log holds another id at the start, the machine went down under the member. That id stays until
//! Raft has compared the log with the voters' logs, so a second restart does not skip the comparison.

use mosaik_base::rt;

use crate::storage::{GroupLog, Op, log_metadata::KERNEL_KEY};

/// Whether the log may have lost acknowledged entries in a power cut.
pub(super) fn is_suspected(log: &GroupLog) -> bool {
    let stored = log.metadata(KERNEL_KEY);
    stored.is_some_and(|stored| stored[..] != rt::kernel_boot_id())
}

/// The operation that must be durable before a replica acknowledges an entry.
pub(super) fn kernel_note() -> Op {
    Op::SetMetadata(KERNEL_KEY, Some(rt::kernel_boot_id().to_vec().into()))
}

/// Records a clean stop. The replica must have stopped.
pub(super) async fn note_clean_stop(log: &GroupLog) {
    if log.metadata(KERNEL_KEY).is_none() || is_suspected(log) {
        return;
    }
    if let Err(error) = log.write(vec![Op::SetMetadata(KERNEL_KEY, None)]).await {
        tracing::debug!(%error, "the stop is not recorded, so a reboot counts as a power cut");
    }
}
