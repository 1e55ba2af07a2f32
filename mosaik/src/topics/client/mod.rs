//! Appends and reads encoded messages, on any node.

pub(super) mod access;
mod attempts;
pub(super) mod batcher;
pub(super) mod codec;
pub(super) mod cursor;
mod heartbeat;
pub(super) mod holder;
pub(super) mod reader;
pub(super) mod worker_session;
pub(super) mod writer;
