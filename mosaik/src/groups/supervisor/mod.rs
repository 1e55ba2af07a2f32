//! Starts the members and clients of a node, and restarts them after a failure of the storage.

pub(crate) mod control;
mod disk;
pub(crate) mod erasure;
pub(crate) mod explanation;
pub(crate) mod facts;
pub(crate) mod member_task;
pub(crate) mod node;
pub(crate) mod resources;
pub(crate) mod resting;
pub(crate) mod stored;
pub(crate) mod task_set;
pub(crate) mod turn;
pub(crate) mod turn_task;
pub(crate) mod unjoined;
