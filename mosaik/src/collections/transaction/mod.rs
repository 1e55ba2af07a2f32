//! Transactions: atomic, isolated reads and writes on the collections of a store.
//!
//! A transaction is a closure. The closure reads the local replica without waiting, and sees its
//! own writes. If it returns `Some` or `Ok`, its read set and its writes go to the store's log as
//! one command. If the reads are still valid at that point in the log, every replica applies all
//! the writes. Otherwise no write is applied, and the closure is called again on the newer state.
//! Only the last call counts, so any side effects of the closure must be safe to repeat.
//!
//! If the closure returns `None` or an `Err`, nothing is written, and the transaction fails with
//! [`GroupError::Aborted`], which holds the closure's error. This decision also reflects every write
//! that was acknowledged before the transaction began. The node checks with the leader that it is up
//! to date, and calls the closure again if the reads were stale. Read-only transactions are checked in
//! the same way. Transactions are therefore strictly serializable: each takes effect at one instant
//! between its call and its return, in a single global order.
//!
//! A transaction is retried until the store's `command_timeout` has passed. The last attempt may
//! take up to another `command_timeout`, because its result must be awaited. After a conflict, the
//! transactions of one node that read and change the same keys take turns.
//!
//! Between nodes, the leader wins most conflicts, because it learns of each commit first.
//!
//! Each attempt costs as much as one write, and takes space in the log. A transaction that only reads, or
//! that aborts, costs as much as a query. For a single value, `compare_exchange` and `update` need less
//! traffic.
//!
//! # What counts as read
//! | a transaction that | is applied if |
//! |---|---|
//! | reads a key of a map or a queue, with `get`, `contains_key`, `replace`, `remove`, `update_value`, `update_priority` | the key has not been written since, even with an equal value, or is still absent |
//! | reads an element of a set, with `contains`, `remove` | the element is still present, even if reinserted, or still absent |
//! | reads an index of a [`Vec`](super::Vec), with `get`, `set`, `swap`, `remove` | the same element is still at that index, or the index is still out of bounds |
//! | reads the front of a `Vec`, or pops it | the same elements are still at the front |
//! | reads the back of a `Vec`, or pops it | the same element is still last; for earlier elements, or after the transaction has written to the vector, the length must also be unchanged |
//! | reads an end of a [`PriorityQueue`](super::PriorityQueue), or pops it | the popped items, and the next item if it was read, are still first at that end |
//! | reads a `PriorityQueue` after writing to it | the items read and the limit are unchanged; if there is a limit, the whole queue must be unchanged |
//! | reads a queue's `limit` | the limit is the same |
//! | reads the length of a `Vec`, with `len`, `is_empty`, `insert`, or by a `set` or `swap` that is out of bounds | the length is unchanged |
//! | reads a [`Cell`](super::Cell) or a [`Once`](super::Once) | the value has not been written since, or the cell is still empty |
//! | reads a [`Counter`](super::Counter) | the counter has not changed since |
//! | reads a [`Lock`](super::Lock) | the lock has the same holder and token, or is still free |
//! | reads a whole collection, with `iter`, `len`, `index_of` or the like | nothing in the collection has changed |
//! | only writes, with a map's `insert`, `push_back`, a cell's `set`, `add`, `extend`, `clear` | always: blind writes conflict with nothing |
//!
//! Returning the previous value would count as a read, so `insert` and similar methods return
//! nothing in a transaction. If you need the previous value, read it first.
//!
//! Reading the transaction's own write from a key or a cell does not count as a read. In a vector
//! the element's position matters, so such a read counts as reading the length. After the
//! transaction clears a queue that has no limit, later reads do not depend on the earlier contents.
//!
//! The cost of an operation does not grow with the number of earlier operations. The read set grows
//! with each read. A read of a whole collection replaces all other recorded reads of that
//! collection.
//!
//! # Example
//! ```no_run
//! use mosaik::collections::Map;
//!
//! # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
//! let accounts = Map::<String, u64>::writer(&network, "accounts");
//! let from = "alice".to_owned();
//! let to = "bob".to_owned();
//! let rest = accounts
//!     .transaction(|accounts| {
//!         let balance = accounts.get(&from).ok_or("no such account")?;
//!         let rest = balance.checked_sub(10).ok_or("too little money")?;
//!         let sum = accounts.get(&to).unwrap_or(0) + 10;
//!         accounts.insert(from.clone(), rest);
//!         accounts.insert(to.clone(), sum);
//!         Ok::<_, &str>(rest)
//!     })
//!     .await?;
//! println!("alice has {rest} left");
//! # Ok(())
//! # }
//! ```
//!
//! # Timeouts
//!
//! After [`GroupError::Timeout`], the last attempt may still commit, so don't run the transaction
//! again yet. Await the pending outcome, which is `Ok(())` if that attempt was applied. If it has
//! conflicted, the outcome is [`GroupError::Contended`]: nothing was written, and you can run the
//! transaction again, which mosaik doesn't do after a timeout.
//!
//! The outcome doesn't include the closure's value. If you need that, have the closure also save it
//! in a variable of yours: its last call is the one that was applied.
//!
//! ```no_run
//! # async fn run(stock: mosaik::collections::MapWriter<u32, u64>) -> anyhow::Result<()> {
//! use mosaik::GroupError;
//!
//! let reserve = stock.transaction(|stock| {
//!     let left = stock.get(&7)?.checked_sub(1)?;
//!     stock.insert(7, left);
//!     Some(())
//! });
//! match reserve.await {
//!     Err(GroupError::Timeout(pending)) => pending.outcome::<()>().await?,
//!     result => result?,
//! }
//! # Ok(()) }
//! ```

mod draft;
#[cfg(test)]
mod tests;

pub use super::cell::transaction::CellTransaction;
pub use super::counter::transaction::CounterTransaction;
pub use super::lock::transaction::LockTransaction;
pub use super::map::transaction::{MapTransaction, SortedMapTransaction};
pub use super::once::transaction::OnceTransaction;
pub use super::queue::transaction::PriorityQueueTransaction;
pub use super::set::transaction::SetTransaction;
pub use super::vec::transaction::VecTransaction;
#[doc(hidden)]
pub use draft::{Draft, Proposal};

use std::error::Error;

use futures::future::BoxFuture;
use mosaik_base::rt;

use super::{
    contention::Place,
    published::StoreSnapshot,
    store::Store,
    store_layout::{HandleOf, Stored},
};
use crate::groups::{GroupError, TRANSACTION, number};

#[diagnostic::on_unimplemented(
    message = "a transaction must return an `Option` or a `Result` (`Some` or `Ok` commits), not `{Self}`",
    label = "neither an `Option` nor a `Result`",
    note = "end its closure with `Some(())`"
)]
/// The return type of a transaction's closure. `Some` or `Ok` applies the writes, and `None` or
/// `Err` discards them. An error is a string, an `anyhow::Error`, or any type that implements [`Error`].
pub trait Outcome {
    /// The value that an applied transaction returns.
    type Value: Send;

    /// Returns the value if the transaction should be applied.
    ///
    /// # Errors
    /// Returns the reason for the abort.
    fn into_result(self) -> Result<Self::Value, Box<dyn Error + Send + Sync>>;
}

impl<T: Send> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, Box<dyn Error + Send + Sync>> {
        self.ok_or_else(|| "its closure returned `None`".into())
    }
}

impl<T: Send, E: Into<Box<dyn Error + Send + Sync>>> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, Box<dyn Error + Send + Sync>> {
        self.map_err(Into::into)
    }
}

/// Runs a transaction. `attempt` receives the published snapshot and returns the closure's outcome
/// and the proposal.
///
/// # Errors
/// Same as [`MapWriter::transaction`](super::MapWriter::transaction).
pub(super) async fn transact<O: Outcome>(
    store: &Store,
    mut attempt: impl FnMut(&StoreSnapshot) -> (O, Proposal) + Send,
) -> Result<O::Value, GroupError> {
    let mut last = None;
    let mut erased = |snapshot: &StoreSnapshot| {
        // The value of the last attempt may hold a resource that this attempt needs.
        last = None;
        let (outcome, proposal) = attempt(snapshot);
        let commits = last.insert(outcome.into_result()).is_ok();
        (commits, proposal)
    };
    boxed_attempts(store, &mut erased).await?;
    last.expect("a transaction makes at least one attempt")
        .map_err(GroupError::Aborted)
}

/// Runs a transaction's closure. Returns whether the closure commits, and the proposal.
type Attempt<'a> = &'a mut (dyn FnMut(&StoreSnapshot) -> (bool, Proposal) + Send);

/// The box keeps the future out of the user's crate.
fn boxed_attempts<'a>(
    store: &'a Store,
    attempt: Attempt<'a>,
) -> BoxFuture<'a, Result<(), GroupError>> {
    Box::pin(attempts(store, attempt))
}

/// Repeats `attempt` until its result is valid.
async fn attempts(store: &Store, attempt: Attempt<'_>) -> Result<(), GroupError> {
    let began = rt::now();
    let deadline = || store.group().deadline(began);
    // Whether the published snapshot includes every write acknowledged before this call.
    let mut is_fresh = false;
    let mut has_lost = false;
    let mut has_waited = false;
    let mut place = None::<Place<'_>>;
    store.load().await?;
    loop {
        let snapshot = store.published().load_full();
        let (commits, proposal) = attempt(&snapshot);
        drop(snapshot);
        if commits && proposal.has_writes() {
            // After a wait, one attempt is sent in any case.
            if !std::mem::take(&mut has_waited) {
                let contention = &store.published().contention;
                let footprint = proposal.footprint();
                // A new attempt may touch other items, and then belongs in another queue.
                place = place.filter(|held| held.is_for(footprint));
                if place.is_none()
                    && let Some(footprint) = footprint
                {
                    place = contention.join(footprint, has_lost);
                }
                if let Some(waiting) = &mut place
                    && !waiting.has_turn()
                {
                    waiting.wait(deadline()).await;
                    if !proposal.reads_still_valid(&store.published().load()) {
                        has_waited = true;
                        continue;
                    }
                }
            }
            let arguments = proposal.encode()?;
            let group = store.group();
            let is_applied = group
                .call_encoded::<bool>(number(TRANSACTION), &arguments)
                .await
                .map_err(|error| error.then(group.tasks(), late_outcome))?;
            if is_applied {
                return Ok(());
            }
            has_lost = true;
        } else {
            place = None;
            if !is_fresh {
                store.refresh_and_expire().await?;
            }
            if is_fresh || proposal.reads_still_valid(&store.published().load()) {
                return Ok(());
            }
        }
        // A result arrives only after this node has applied the entries that the result depends on.
        is_fresh = true;
        if rt::now() >= deadline() {
            return Err(GroupError::Contended);
        }
    }
}

/// The outcome of an attempt that has timed out. No attempt follows, so a conflict must fail the
/// transaction, or `?` would continue as if it had been applied.
fn late_outcome(is_applied: bool) -> Result<(), GroupError> {
    if is_applied {
        Ok(())
    } else {
        Err(GroupError::Contended)
    }
}

/// Runs a transaction of one collection.
///
/// # Errors
/// Same as [`MapWriter::transaction`](super::MapWriter::transaction).
pub(super) async fn transact_alone<C: Stored, O: Outcome>(
    handle: HandleOf<C>,
    mut body: impl FnMut(&mut C::Transaction) -> O + Send,
) -> Result<O::Value, GroupError> {
    transact(handle.store(), |snapshot| {
        let index = handle.index();
        let rules = handle.store().rules().clone();
        let draft = Draft::new(index, handle.number(), snapshot.keep(index), rules);
        let mut transaction = C::begin(draft);
        let outcome = body(&mut transaction);
        let mut proposal = Proposal::new(snapshot);
        C::end(transaction).put(&mut proposal);
        (outcome, proposal)
    })
    .await
}
