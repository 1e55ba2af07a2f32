//! Networks in simulated worlds.

mod batches;
mod collections;
mod discovery;
mod dynamic;
mod groups;
mod insight;
mod keyed;
mod network;
mod nodes;
mod outbox;
mod schema;
mod services;
mod sim;
mod streams;
mod tickets;
mod topics;
mod year;
