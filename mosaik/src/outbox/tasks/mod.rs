//! The leader tasks of a group with outboxes: one for each outbox, and one for upkeep and reports.
//!
//! Normally, the leadership moves to another voter if a leader task keeps failing. These tasks retry by themselves
//! instead of failing, so the outage of a receiver or of an effect causes no change of leader.
//!
//! `plan` lists and starts the tasks, and is the file to read first.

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
