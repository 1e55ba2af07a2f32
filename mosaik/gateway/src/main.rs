//! `mosaik-gateway` serves the groups, stores, services and topics of a network over HTTP and JSON.
//!
//! The gateway is a client node without state, built on [`mosaik::dynamic`]. A request passes these modules in order:
//!
//! - [`server`] accepts the connection, and [`guard`] checks the caller and the limits.
//! - One of the [`routes`] gets a handle from [`handles`], and makes the call.
//! - A route with a stream reads it from [`events`]. Each failure is a [`problem`].
//! - The [`monitor`] counts and logs the request.

mod access_log;
mod conditions;
mod events;
mod gateway;
mod guard;
mod handles;
mod memory;
mod monitor;
mod openapi;
mod options;
mod problem;
mod request;
mod routes;
mod rules;
mod run;
mod server;
mod socket;
mod sync;
mod tokens;

fn main() -> std::process::ExitCode {
    run::main()
}
