//! The statuses, alerts and explanations that an operator reads.

mod alerts;
pub(crate) mod reasons;
