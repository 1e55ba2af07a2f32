//! Starts the members and clients of a node, and restarts them after a failure of the storage.

mod disk;
pub(crate) mod member_task;
pub(crate) mod node;
pub(crate) mod report;
mod stored;
