//! The library as programs use it, with real nodes and processes on loopback.
//!
//! These tests share one executable, so they are linked once and wait at the same time.

mod clients;
mod cluster;
mod collections;
mod dht;
mod groups;
mod handover;
mod killed_server;
mod lab;
mod network;
mod processes;
mod services;
#[cfg(unix)]
mod signals;
mod streams;
mod tickets;
mod topics;
mod upgrade;
