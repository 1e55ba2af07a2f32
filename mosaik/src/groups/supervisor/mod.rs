//! Starts the members and clients of a node, and restarts them after a failure of the storage.

pub(crate) mod disk;
