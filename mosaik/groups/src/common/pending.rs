//! Commands that timed out but are still in flight.

use std::{
    any::{Any, type_name},
    fmt,
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::rt::Tasks;
use tokio::sync::oneshot;

use super::error::GroupError;

/// A command that timed out but is still in flight, whether or not it is awaited.
///
/// Dropping this value stops the retries. The command may still be applied, at most once.
pub struct Pending {
    after: Duration,
    /// Why the group was unavailable when the call timed out.
    cause: Option<String>,
    outcome: oneshot::Receiver<ErasedResult>,
}

/// The error if a shutdown cancels the task that waits for the command.
const CLOSED: GroupError = GroupError::Closed {
    may_be_applied: true,
};

pub type ErasedResult = Result<Box<dyn Any + Send>, GroupError>;

impl Pending {
    /// Runs `executing` in a task that keeps its outcome. Dropping the `Pending` cancels the task.
    /// `after` is the time that the caller has already waited.
    #[doc(hidden)]
    pub fn new(
        executing: BoxFuture<'static, ErasedResult>,
        after: Duration,
        tasks: &Tasks,
    ) -> Self {
        let (mut sender, outcome) = oneshot::channel::<ErasedResult>();
        tasks.spawn(async move {
            let result = tokio::select! {
                biased;
                () = sender.closed() => return,
                result = executing => result,
            };
            // The receiver may have just been dropped.
            drop(sender.send(result));
        });
        Self {
            after,
            cause: None,
            outcome,
        }
    }

    /// Records why the group is unavailable.
    #[doc(hidden)]
    pub fn because(self, cause: Option<String>) -> Self {
        Self { cause, ..self }
    }

    #[doc(hidden)]
    pub fn cause(&self) -> Option<&str> {
        self.cause.as_deref()
    }

    /// How long the call waited before it timed out.
    pub fn after(&self) -> Duration {
        self.after
    }

    /// Waits for the result of a command whose call has timed out.
    ///
    /// The command is retried under its original sequence number until the group responds, so it is
    /// never applied twice. `Ok` promises the same as it would have from the original call. There
    /// is no deadline: while the group has no quorum, this keeps waiting.
    ///
    /// `T` is the `Ok` type of the original call, and is checked only at run time. The `match`
    /// below lets the compiler infer it. The exception is a
    /// transaction, whose `T` is always `()`.
    ///
    /// # Errors
    ///
    /// The errors of the original call, except the timeout. [`GroupError::ResultEncoding`] if `T` is the
    /// wrong type; the outcome is then lost, which [`try_outcome`](Self::try_outcome) avoids.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops the retries and loses the result, but the command may still be
    /// applied. To wait in several steps, pin the future and poll it by `&mut`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(orders: mosaik::collections::CounterWriter) -> anyhow::Result<()> {
    /// use mosaik::GroupError;
    ///
    /// let number = match orders.add(1).await {
    ///     Err(GroupError::Timeout(pending)) => pending.outcome().await?,
    ///     result => result?,
    /// };
    /// # Ok(()) }
    /// ```
    pub async fn outcome<T: 'static>(self) -> Result<T, GroupError> {
        self.try_outcome()
            .await
            .unwrap_or_else(|_| Err(wrong_type(type_name::<T>())))
    }

    /// Waits like [`outcome`](Self::outcome), but keeps an answer that is not of type `T`.
    ///
    /// # Errors
    /// If `T` is the wrong type, returns this value with the answer still in it. The inner result has the
    /// errors of the original call, except the timeout.
    pub async fn try_outcome<T: 'static>(self) -> Result<Result<T, GroupError>, Self> {
        // The task is cancelled when the network shuts down.
        let answer = match self.outcome.await.unwrap_or(Err(CLOSED)) {
            Ok(answer) => answer,
            Err(error) => return Ok(Err(error)),
        };
        answer
            .downcast()
            .map(|answer| Ok(*answer))
            .map_err(|answer| {
                let (sender, outcome) = oneshot::channel();
                // The receiver is alive, so the send succeeds.
                drop(sender.send(Ok(answer)));
                Self { outcome, ..self }
            })
    }
}

impl GroupError {
    /// If this error is a timeout, maps its pending outcome with `make`. A call that converts its
    /// result uses this to convert a late result too.
    #[doc(hidden)]
    pub fn then<T: 'static, U: Send + 'static>(
        self,
        tasks: &Tasks,
        make: impl FnOnce(T) -> Result<U, Self> + Send + 'static,
    ) -> Self {
        self.then_erased(
            tasks,
            Box::new(|answer| match answer.downcast() {
                Ok(answer) => erase(make(*answer)),
                Err(_) => Err(wrong_type(type_name::<T>())),
            }),
        )
    }

    fn then_erased(
        self,
        tasks: &Tasks,
        make: Box<dyn FnOnce(Box<dyn Any + Send>) -> ErasedResult + Send>,
    ) -> Self {
        let Self::Timeout(pending) = self else {
            return self;
        };
        let after = pending.after();
        let cause = pending.cause.clone();
        let outcome = Box::pin(async move { make(pending.outcome.await.unwrap_or(Err(CLOSED))?) });
        Self::Timeout(Pending::new(outcome, after, tasks).because(cause))
    }
}

pub fn erase<T: Send + 'static>(result: Result<T, GroupError>) -> ErasedResult {
    match result {
        Ok(answer) => Ok(Box::new(answer)),
        Err(error) => Err(error),
    }
}

fn wrong_type(wanted: &str) -> GroupError {
    GroupError::ResultEncoding(format!("the answer is not of type {wanted}"))
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, sync::Arc};

    use tokio::sync::Notify;

    use super::*;

    const AFTER: Duration = Duration::from_secs(1);

    fn tasks() -> Tasks {
        Tasks::new(tracing::Span::none())
    }

    /// A future that holds a clone of `place` until `go` is notified.
    fn executing(go: &Arc<Notify>, place: &Arc<()>) -> BoxFuture<'static, ErasedResult> {
        let go = go.clone();
        let place = place.clone();
        Box::pin(async move {
            go.notified().await;
            drop(place);
            erase(Ok(7_u64))
        })
    }

    async fn released(place: &Arc<()>) {
        while Arc::strong_count(place) > 1 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn unawaited_outcome_releases_resources() {
        let tasks = tasks();
        let go = Arc::default();
        let place = Arc::default();
        let pending = Pending::new(executing(&go, &place), AFTER, &tasks);
        go.notify_one();
        released(&place).await;
        assert_eq!(pending.outcome::<u64>().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn dropped_pending_cancels_command() {
        let tasks = tasks();
        let go = Arc::default();
        let place = Arc::default();
        drop(Pending::new(executing(&go, &place), AFTER, &tasks));
        released(&place).await;
    }

    #[tokio::test]
    async fn then_maps_late_outcome() {
        let tasks = tasks();
        let go = Arc::default();
        let place = Arc::default();
        let late = GroupError::Timeout(Pending::new(executing(&go, &place), AFTER, &tasks));
        let doubled = |number: u64| Ok((number * 2).to_string());
        let GroupError::Timeout(pending) = late.then(&tasks, doubled) else {
            panic!("expected a timeout");
        };
        assert_eq!(pending.after(), AFTER);
        go.notify_one();
        assert_eq!(pending.outcome::<String>().await.unwrap(), "14");
        let other = GroupError::Busy.then(&tasks, doubled);
        assert_matches!(other, GroupError::Busy);
    }

    #[tokio::test]
    async fn try_outcome_with_wrong_type_keeps_answer() {
        let tasks = tasks();
        let go = Arc::default();
        let place = Arc::default();
        let pending = Pending::new(executing(&go, &place), AFTER, &tasks);
        go.notify_one();
        let pending = pending.try_outcome::<String>().await.unwrap_err();
        let pending = pending.try_outcome::<u32>().await.unwrap_err();
        tasks.cancel();
        assert_eq!(pending.try_outcome::<u64>().await.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn wrong_type_and_shutdown_are_errors() {
        let tasks = tasks();
        let go = Arc::default();
        let place = Arc::default();
        let pending = Pending::new(executing(&go, &place), AFTER, &tasks);
        go.notify_one();
        let outcome = pending.outcome::<String>().await;
        assert_matches!(outcome, Err(GroupError::ResultEncoding(_)));
        let pending = Pending::new(executing(&go, &place), AFTER, &tasks);
        tasks.cancel();
        let outcome = pending.outcome::<u64>().await;
        assert_matches!(
            outcome,
            Err(GroupError::Closed {
                may_be_applied: true
            })
        );
    }
}
