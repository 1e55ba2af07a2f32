//! The orders that operators give a leader, and the retirement of this member.

use mosaik_base::error_text::ErrorText;
use tokio::sync::oneshot;

use super::{GoalRequest, LocalMember, Notice, Orders, Progress};
use crate::proto::membership::Objection;

impl LocalMember {
    /// Asks the driver to switch the schema now. Dropping the receiver withdraws the order.
    pub fn order_switch(&self) -> oneshot::Receiver<Result<(), ErrorText>> {
        let result = self.orders.switches.submit(());
        self.wake_driver();
        result
    }

    /// Asks the driver to pursue a goal. Dropping the receiver withdraws the order.
    pub fn order_goal(
        &self,
        request: GoalRequest,
    ) -> oneshot::Receiver<Result<Progress, Objection>> {
        let result = self.orders.goals.submit(request);
        // A quiesced group serves no goals, and only a notice wakes it.
        self.notify(Notice::PeersChanged);
        result
    }

    pub(crate) fn orders(&self) -> &Orders {
        &self.orders
    }

    pub fn notify(&self, notice: Notice) {
        self.core().notices.push_back(notice);
        self.news.notify_one();
    }

    /// Whether this member is asking the leader to remove it. The member then avoids the lead.
    pub(crate) fn is_retiring(&self) -> bool {
        self.core().retirements > 0
    }

    /// Counts the start or the end of a retirement. The driver then notifies the peers.
    pub fn count_retirement(&self, begins: bool) {
        let mut core = self.core();
        match begins {
            true => core.retirements += 1,
            false => core.retirements -= 1,
        }
        drop(core);
        self.wake_driver();
    }

    /// Turns this writer into an observer. Raft must not run, unless the leader has removed this member.
    pub(crate) fn stop_writing(&self) {
        let mut core = self.core();
        (core.writer, core.founding) = (false, None);
        core.outputs.clear();
    }
}
