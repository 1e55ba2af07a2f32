//! Recognizes a start after a power cut.
//!
//! While a member runs, its log holds the boot id of the kernel. A clean stop removes the id. If the
//! log holds another id at the start, the machine went down under the member. That id stays until
//! Raft has compared the log with the voters' logs, so a second restart does not skip the comparison.

use super::run::{Driver, DriverExit};
use crate::{
    groups::storage::{Op, log_metadata::KERNEL_KEY},
    rt,
};

impl Driver {
    /// Whether the log may have lost acknowledged entries in a power cut.
    pub(super) fn is_after_power_cut(&self) -> bool {
        let stored = self.log.metadata(KERNEL_KEY);
        stored.is_some_and(|stored| stored[..] != rt::kernel_boot_id())
    }

    /// The operation that must be durable before a replica acknowledges an entry.
    pub(super) fn kernel_note(&self) -> Option<Op> {
        (self.parts.resolved.durable && !self.is_after_power_cut()).then(note)
    }

    /// Replaces the id of an earlier boot once Raft has compared the logs.
    pub(super) async fn note_compared_log(&mut self) -> Result<(), DriverExit> {
        let running = self.running.as_ref();
        let node = running.and_then(|running| running.replica().node());
        if self.is_after_power_cut() && node.is_some_and(|node| node.caution().is_none()) {
            self.write(vec![note()]).await?;
        }
        Ok(())
    }

    /// Records a clean stop. The replica must have stopped.
    pub(super) async fn note_clean_stop(&mut self) {
        if self.log.metadata(KERNEL_KEY).is_none() || self.is_after_power_cut() {
            return;
        }
        if let Err(error) = self
            .log
            .write(vec![Op::SetMetadata(KERNEL_KEY, None)])
            .await
        {
            tracing::debug!(%error, "the stop is not recorded, so a reboot counts as a power cut");
        }
    }

    /// Describes how a power cut restricts this member's votes.
    pub(super) fn power_cut_note(&self) -> Option<String> {
        self.running.as_ref()?.replica().node()?.caution()
    }
}

fn note() -> Op {
    Op::SetMetadata(KERNEL_KEY, Some(rt::kernel_boot_id().to_vec().into()))
}
