//! Starts the members and clients of a node, and restarts them after a failure of the storage.

pub mod control;
mod disk;
pub mod erasure;
pub mod explanation;
pub mod facts;
pub mod member_task;
pub mod node;
pub mod resources;
pub mod resting;
pub mod stored;
pub mod task_set;
pub mod unjoined;
