//! The goals that operators give a leader, and the retirement of this member.

use std::collections::BTreeSet;

use tokio::sync::oneshot;

use super::{LocalMember, Notice};
use crate::{
    groups::proto::membership::{Goal, Objection},
    id::MemberId,
};

/// A goal that waits for the leader's driver. Dropping the receiver of `answer` withdraws the order.
#[derive(Debug)]
pub(crate) struct GoalOrder {
    pub(crate) goal: Goal,
    /// The other members that have stored an entry since the operator's request arrived.
    pub(crate) fresh: BTreeSet<MemberId>,
    /// Whether to judge the goal without taking a step.
    pub(crate) is_trial: bool,
    pub(crate) answer: oneshot::Sender<Result<Progress, Objection>>,
}

/// The answer to an accepted [`GoalOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The goal is met. In a trial, nothing speaks against the goal.
    Met,
    /// A transfer has begun, so the next leader must continue.
    HandsOver,
}

impl LocalMember {
    pub(crate) fn order_goal(&self, order: GoalOrder) {
        let mut core = self.core();
        core.goal_orders.retain(|it| !it.answer.is_closed());
        core.goal_orders.push_back(order);
        drop(core);
        // The notice wakes a quiesced group.
        self.notify(Notice::PeersChanged);
    }

    pub(crate) fn next_goal_order(&self) -> Option<GoalOrder> {
        let mut core = self.core();
        std::iter::from_fn(|| core.goal_orders.pop_front()).find(|it| !it.answer.is_closed())
    }

    pub(crate) fn notify(&self, notice: Notice) {
        self.core().notices.push_back(notice);
        self.news.notify_one();
    }

    /// Whether this member is asking the leader to remove it. The member then avoids the lead.
    pub(crate) fn is_retiring(&self) -> bool {
        self.core().retirements > 0
    }

    /// Counts the start or the end of a retirement. The driver then notifies the peers.
    pub(crate) fn count_retirement(&self, begins: bool) {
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
