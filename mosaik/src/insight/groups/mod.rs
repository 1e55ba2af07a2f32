//! Renders the groups of a node, and sums up the keys of each keyed group.

mod explanation;
pub(super) mod facts;
pub(super) mod key_ledger;
mod key_report;
pub(super) mod placement;
mod problems;
mod report;
