//! Appends and reads encoded datums, on any node.

pub(super) mod access;
pub(super) mod batcher;
pub(super) mod codec;
pub(super) mod cursor;
pub(super) mod reader;
pub(super) mod writer;
