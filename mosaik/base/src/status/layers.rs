//! The parts of a member's status that the layers above `groups` fill.

use std::fmt;

use super::{health::Problem, node::Consumer, outbox::OutboxStatus, topic::TopicStatus};

#[derive(Clone, Debug, Default)]
pub struct LayerStatus {
    pub topic: Option<TopicStatus>,
    /// One element for each worker that uses this member or client.
    pub workers: Vec<Consumer>,
    pub outboxes: Vec<OutboxStatus>,
    /// The last entry that `outboxes` certainly covers.
    pub reported: Option<u64>,
    pub problems: Vec<Problem>,
}

impl LayerStatus {
    pub fn explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.topic.iter().try_for_each(|topic| topic.explain(f))?;
        for outbox in &self.outboxes {
            writeln!(f, "  {outbox}")?;
        }
        Ok(())
    }
}
