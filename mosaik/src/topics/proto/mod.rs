//! Decides which worker runs which job of a queue. Nothing here does I/O.
//!
//! `exchange` has the messages, and explains the leases. `hand` is the worker's side. `dispatcher` is the leader's side, with the
//! open jobs in `backlog`, its view of each worker in `seat`, and its unstored results in `batch`.

mod backlog;
pub(super) mod batch;
pub(super) mod dispatcher;
pub(super) mod exchange;
pub(super) mod hand;
mod seat;
#[cfg(test)]
mod tests;
