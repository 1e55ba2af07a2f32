//! The leader tasks of a group with outboxes: one for each outbox, and one for upkeep and reports.
//!
//! The tasks retry by themselves and never fail, so the outage of a receiver or of an effect moves no lead.

mod attempts;
mod audit;
mod effects;
mod histories;
mod lanes;
mod link;
pub(super) mod plan;
mod report;
mod returns;
mod setbacks;
mod turn;
mod upkeep;
