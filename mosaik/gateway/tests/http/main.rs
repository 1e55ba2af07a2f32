//! The real program, between an HTTP client and the node in `shop.rs`. The tests with other tools are in `tests/outside`.

mod access;
mod calls;
mod client;
mod connections;
mod leases;
mod site;
mod stores;
mod streams;
mod values;
