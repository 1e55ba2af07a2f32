//! Records client requests and responses, and checks them for linearizability. **Requires the `sim`
//! feature.**
//!
//! A replicated system must look like a single copy to its clients, even under crashes, partitions
//! and retries. To test this, record the clients' operations and compare them with a model of a
//! single copy:
//!
//! 1. Clients share one [`History`]. They call [`invoke`](History::invoke) before each request and
//!    record the outcome on the returned [`Pending`]. Only a definite refusal is
//!    [`failed`](Pending::failed); a timeout is [`unknown`](Pending::unknown).
//! 2. A [`Model`] is the system as a sequential program, usually a few lines.
//! 3. A check takes the model and the [`operations`](History::operations), and returns a [`Report`] or a
//!    [`Violation`] that names the operations at fault.
//!
//! # Which check
//!
//! | check | needs | finds |
//! |---|---|---|
//! | [`check_linearizable`] | answers | answers that no order of the operations explains |
//! | [`check_log`] | answers with their [`Position`], a replica's log | the same, and anything lost, doubled, moved or refused and yet applied; O(n log n) |
//! | [`check_exactly_once`] | a replica's log | lost, doubled, refused and yet applied |
//! | [`check_prefix`] | the logs of several replicas | the first place where they differ |
//!
//! A history that passes [`check_log`] is linearizable, so prefer that check if a log is available.
//! [`check_linearizable`] needs no support from the system. Its search is slow only if many
//! operations on one key are concurrent.
//!
//! # Example
//!
//! A lock service with a bug. The holder is kept by two nodes that do not talk to each other:
//!
//! ```
//! use mosaik::sim::history::{History, Model, check_linearizable};
//!
//! /// What the service should be: a lock that one client holds at a time.
//! struct Lock;
//!
//! /// Asks for the lock in the name of a client.
//! #[derive(Clone, Debug, PartialEq)]
//! struct Acquire(u64);
//!
//! impl Model for Lock {
//!     type Op = Acquire;
//!     type Ret = bool;
//!     type Key = ();
//!     type State = Option<u64>;
//!
//!     fn key(&self, _: &Acquire) {}
//!
//!     fn initial(&self, _: &()) -> Option<u64> {
//!         None
//!     }
//!
//!     fn apply(&self, holder: &mut Option<u64>, Acquire(client): &Acquire) -> bool {
//!         *holder.get_or_insert(*client) == *client
//!     }
//! }
//!
//! let mut nodes = [None, None];
//! let history = History::new();
//! for client in 0..3 {
//!     let pending = history.invoke(client, Acquire(client));
//!     let holder = &mut nodes[client as usize % 2];
//!     pending.ok(Lock.apply(holder, &Acquire(client)));
//! }
//!
//! let violation = check_linearizable(&Lock, &history.operations()).unwrap_err();
//! assert_eq!(
//!     violation.to_string(),
//!     "not linearizable: the operations on key ()\n\
//!      the longest order that explains its answers has 1:\n  \
//!        #0 by client 0: Acquire(0) -> true [0, 1]\n\
//!      and none of these can be next:\n  \
//!        #1 by client 1: Acquire(1) -> true [2, 3]; the model answers false"
//! );
//! ```
//!
//! # Two runs of one seed
//!
//! [`History::digest`] is equal for equal histories, in any process. Two runs with the same seed
//! must give the same digest. A difference means that something in the run is not simulated.
//!
//! # Inside
//!
//! `recorder` produces `operation`s. `model`, `report` and `violation` hold the types that the
//! checks share. `linearizable` splits a history into `part`s by key. `search` orders each part
//! using `list`, `bits` and `visited`. `log` checks a log with `exactly_once` and `real_time`.
//! `prefix` is independent.

mod bits;
#[cfg(test)]
mod brute_force;
#[cfg(test)]
mod corpus;
mod digest;
mod exactly_once;
mod linearizable;
mod list;
#[cfg(test)]
mod load;
mod log;
mod model;
mod operation;
mod part;
mod prefix;
mod real_time;
mod recorder;
mod report;
#[cfg(test)]
mod samples;
mod search;
mod violation;
mod visited;

pub use exactly_once::check_exactly_once;
pub use linearizable::{DEFAULT_LIMIT, check_linearizable, check_linearizable_within};
pub use log::check_log;
pub use model::Model;
pub use operation::{Operation, OperationId, Outcome, Position};
pub use prefix::check_prefix;
pub use recorder::{DEFAULT_CAPACITY, History, Pending};
pub use report::Report;
pub use violation::{Stuck, Violation, Witness};
