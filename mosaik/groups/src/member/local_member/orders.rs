//! The operators' [orders](crate::common::orders) to a leader. They end with the local member.

use std::collections::BTreeSet;

use mosaik_base::{error_text::ErrorText, id::MemberId};

use crate::{
    common::orders::{Order, OrderQueue},
    proto::membership::{Goal, Objection},
};

/// The orders that wait for the driver.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    pub(crate) switches: OrderQueue<(), Result<(), ErrorText>>,
    pub(crate) goals: OrderQueue<GoalRequest, Result<Progress, Objection>>,
}

/// An order to switch to the new schema now.
pub(crate) type SwitchOrder = Order<(), Result<(), ErrorText>>;

pub(crate) type GoalOrder = Order<GoalRequest, Result<Progress, Objection>>;

/// An operator's goal for the leadership or the membership.
#[derive(Debug)]
pub struct GoalRequest {
    pub goal: Goal,
    /// The other members that have stored an entry since the operator's request arrived.
    pub fresh: BTreeSet<MemberId>,
    /// Whether to judge the goal without taking a step.
    pub is_trial: bool,
}

/// The answer to an accepted [`GoalOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The goal is met. In a trial, nothing speaks against the goal.
    Met,
    /// A transfer has begun, so the next leader must continue.
    HandsOver,
}
