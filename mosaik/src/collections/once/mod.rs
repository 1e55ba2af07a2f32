//! The replicated cell that is set once.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{fmt, marker::PhantomData, sync::Arc};

use super::{
    Builder, Value,
    handle::{Handle, collection},
    state::shared::Stamped,
};
use crate::groups::GroupError;
use state::{OnceState, OnceWrite, OnceWrote};
use transaction::OnceTransaction;

/// A replicated cell that is set once, similar to [`OnceLock`](std::sync::OnceLock). The first
/// write wins.
///
/// Reads use the local replica: they are lock-free and never wait. The value never changes, so it
/// cannot be stale, but it may not have arrived yet. All operations are O(1).
///
/// # Example
/// ```no_run
/// use mosaik::collections::Once;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let genesis = Once::<String>::writer(&network, "genesis");
/// genesis.when().online().await;
/// match genesis.set("block 0".into()).await? {
///     Ok(()) => println!("this node has decided"),
///     Err(mine) => println!("{mine} came too late for {:?}", genesis.get()),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Once<T>(PhantomData<fn() -> T>);

/// A handle that reads and sets a [`Once`]. Dereferences to [`OnceReader`]. Clones refer to the
/// same cell.
pub struct OnceWriter<T>(OnceReader<T>);

/// A handle that reads a [`Once`]. Clones refer to the same cell.
pub struct OnceReader<T>(Handle<OnceState<T>, state::OnceChange<T>>);

/// A snapshot of a [`Once`], unaffected by later writes. Cloning is cheap.
pub struct OnceView<T>(Arc<OnceState<T>>);

/// A change to a [`Once`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum OnceChange<T> {
    /// The current value, if any, which replaces any earlier state. A feed starts with this change
    /// unless it resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(Option<T>),
    /// The value was set.
    Set(T),
}

impl<T: Value> OnceChange<T> {
    fn of(state::OnceChange(value): state::OnceChange<T>) -> Self {
        Self::Set(value.value().clone())
    }

    fn reset(OnceView(cell): OnceView<T>) -> Self {
        Self::Reset(OnceReader::get_in(&cell))
    }
}

collection!(
    Once<T: Value>, OnceState<T>,
    OnceWriter, OnceReader, OnceView, OnceTransaction, OnceChange<T>, "the cell"
);

impl<T: Value> OnceReader<T> {
    /// Returns a clone of the value, or `None` if this node has not received a value yet.
    #[track_caller]
    pub fn get(&self) -> Option<T> {
        self.0.look(Self::get_in)
    }

    /// Waits until any node has set the value and this node's replica has it. There is no deadline.
    ///
    /// # Errors
    ///
    /// If this node no longer takes part in the store, returns the reason as a [`GroupError`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(opening_price: mosaik::collections::OnceReader<u64>) -> anyhow::Result<()> {
    /// let cents = opening_price.wait().await?;
    /// # Ok(()) }
    /// ```
    pub fn wait(&self) -> impl Future<Output = Result<T, GroupError>> + Send + use<T> {
        let handle = self.0.clone();
        async move { handle.store().until(|| handle.look(Self::get_in)).await }
    }

    fn get_in(once: &OnceState<T>) -> Option<T> {
        once.get().map(|value| value.value().clone())
    }
}

impl<T: Value> OnceWriter<T> {
    /// Sets the value if the cell is empty.
    ///
    /// `Ok(Ok(()))` means that a majority of the voters has stored your value. `Ok(Err(value))`
    /// gives it back, because another write came first.
    ///
    /// In either case, `get` on this node then returns the winning value. There is no `get_or_init`, because
    /// each node would run the closure and send its result anyway.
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
    /// # async fn run(opening_price: mosaik::collections::OnceWriter<u64>) -> anyhow::Result<()> {
    /// let was_first = opening_price.set(4_200).await?.is_ok();
    /// # Ok(()) }
    /// ```
    pub fn set(
        &self,
        value: T,
    ) -> impl Future<Output = Result<Result<(), T>, GroupError>> + Send + use<T> {
        let write = OnceWrite::Set(value);
        self.writes().send(&write, |OnceWrote(set)| Some(set))
    }
}

impl<T: Value> OnceView<T> {
    /// Returns the value, or `None` if it was not set yet.
    pub fn get(&self) -> Option<&T> {
        self.0.get().map(Stamped::value)
    }
}

impl<T: Value + fmt::Debug> fmt::Debug for OnceView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnceView").field(&self.get()).finish()
    }
}
