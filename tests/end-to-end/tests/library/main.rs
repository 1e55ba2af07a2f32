//! The library as programs use it, with real nodes and processes on loopback.
//!
//! These tests share one executable, so they are linked once and wait at the same time.

mod discovery;
mod groups;
mod network;
mod services;
mod streams;
mod testing;
mod tickets;
mod topics;
