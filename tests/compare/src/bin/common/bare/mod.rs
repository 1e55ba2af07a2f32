//! The bare program, which shows the floor that the machine sets: three servers that only move and sync bytes.
//!
//! A batch goes to the first server, and from there to the two others. Each server syncs the batch in its log, and writes it to a
//! segment later. The batch is acknowledged once two logs have it. There are no elections, no checksums and no readers.

pub(crate) mod connection;
pub(crate) mod server;
