//! Decides which worker runs which job of a queue. Nothing here does I/O.
//!
//! `exchange` has the messages, and explains the leases. `worker_jobs` is the worker's side. `dispatcher` is the leader's side, with the
//! open jobs in `backlog`, its view of each worker in `worker_view`, and its unstored results in `batch`.
//! `orders` has the requests of operators.
//!
//! `pipeline` has nothing to do with queues: it decides which batches of a producer are in flight.

mod backlog;
pub(super) mod batch;
pub(super) mod dispatcher;
pub(super) mod exchange;
pub(super) mod orders;
pub(super) mod pipeline;
#[cfg(test)]
mod tests;
pub(super) mod worker_jobs;
mod worker_view;
