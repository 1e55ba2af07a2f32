//! The replicated counter.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::sync::Arc;

use super::{
    Builder, CollectionClient,
    handle::{Handle, collection},
};
use crate::groups::GroupError;
use state::{CounterState, CounterWrite, CounterWrote};
use transaction::CounterTransaction;

/// A replicated counter that starts at zero, similar to
/// [`AtomicI64`](std::sync::atomic::AtomicI64).
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Additions are
/// commands of the store's group. An addition is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns.
///
/// Additions never conflict, even in transactions, so many nodes can add concurrently. Each
/// addition returns the resulting sum. If all additions are positive and the counter is never
/// overwritten, these sums are unique. All operations are O(1), and a write sends a few bytes.
///
/// An `add` whose sum does not fit an `i128` fails with [`GroupError::Panicked`], and changes nothing.
///
/// # Example
/// ```no_run
/// use mosaik::collections::Counter;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let orders = Counter::writer(&network, "orders");
/// orders.when().online().await;
/// let number = orders.add(1).await?;
/// println!("this is order {number} of all nodes");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Counter(());

/// A handle that reads a [`Counter`] and adds to it. Dereferences to [`CounterReader`]. Clones
/// refer to the same counter.
pub struct CounterWriter(CounterReader);

/// A handle that reads a [`Counter`]. Clones refer to the same counter.
pub struct CounterReader(Handle<CounterState, state::CounterChange>);

/// A snapshot of a [`Counter`], unaffected by later writes. Cloning is cheap.
#[derive(Debug)]
pub struct CounterView(Arc<CounterState>);

/// A change to a [`Counter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CounterChange {
    /// The current value, which replaces any earlier state. A feed starts with this change unless
    /// it resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(i128),
    /// The value changed.
    Changed {
        /// The previous value.
        old: i128,
        /// The new value.
        new: i128,
    },
}

impl CounterChange {
    fn of(state::CounterChange { old, new }: state::CounterChange) -> Self {
        Self::Changed { old, new }
    }

    fn reset(view: CounterView) -> Self {
        Self::Reset(view.get())
    }
}

collection!(
    Counter,
    CounterState,
    CounterWriter,
    CounterReader,
    CounterView,
    CounterTransaction,
    CounterChange,
    "the counter"
);

impl CounterReader {
    /// Returns the value in the local replica.
    #[track_caller]
    pub fn get(&self) -> i128 {
        self.0.look(CounterState::get)
    }
}

/// Generates the writes that a writer and a client share.
macro_rules! writes {
    ($Handle:ty) => {
        impl $Handle {
            /// Adds a number, which may be negative, and returns the sum after this addition.
            ///
            /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
            /// see it.
            ///
            /// # Errors
            ///
            /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
            /// [`GroupError::Timeout`], the write may still commit, so await its
            /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
            /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(orders: mosaik::collections::CounterWriter) -> anyhow::Result<()> {
            /// let order_number = orders.add(1).await?;
            /// # Ok(()) }
            /// ```
            #[doc(alias = "increment")]
            pub fn add(
                &self,
                number: i128,
            ) -> impl Future<Output = Result<i128, GroupError>> + Send + use<> {
                self.write(&CounterWrite::Add(number))
            }

            /// Sets the counter and returns its previous value.
            ///
            /// # Errors
            /// Same as [`add`](Self::add).
            pub fn swap(
                &self,
                number: i128,
            ) -> impl Future<Output = Result<i128, GroupError>> + Send + use<> {
                self.write(&CounterWrite::Swap(number))
            }

            fn write(
                &self,
                write: &CounterWrite,
            ) -> impl Future<Output = Result<i128, GroupError>> + Send + use<> {
                self.writes()
                    .send(write, |CounterWrote(number)| Some(number))
            }
        }
    };
}

writes!(CounterWriter);
writes!(CollectionClient<Counter>);

impl CounterView {
    /// Returns the value at the time of the view.
    pub fn get(&self) -> i128 {
        self.0.get()
    }
}
