//! The statuses, alerts and explanations that an operator reads.

mod added_group;
mod alerts;
pub(crate) mod reasons;
