//! Simulations of streams, services, stores, types and tickets, and of the simulator itself.
//!
//! The simulations are three binaries, because the compiler would need 7 GB for one.

mod batches;
mod collections;
mod discovery;
mod dynamic;
#[allow(dead_code, reason = "each binary uses only some of the helpers")]
mod log;
#[allow(dead_code, reason = "each binary uses only some of the helpers")]
mod nodes;
mod schema;
mod services;
mod sim;
mod streams;
mod tickets;
