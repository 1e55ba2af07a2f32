//! Simulations of groups, and of the nodes that run and describe them.
//!
//! The simulations are three binaries, because the compiler would need 7 GB for one.

mod groups;
mod insight;
#[allow(dead_code, reason = "each binary uses only some of the helpers")]
mod log;
mod network;
#[allow(dead_code, reason = "each binary uses only some of the helpers")]
mod nodes;
mod waits;
