//! Repeats a step that fails while a cluster is starting.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Far above what any step takes, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
/// The delay between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// Returns the first success, or the first error after [`DEADLINE`].
pub(crate) async fn retry<T, E, F>(attempt: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + DEADLINE;
    loop {
        let result = Box::pin(attempt()).await;
        if result.is_ok() || Instant::now() > deadline {
            return result;
        }
        sleep(PAUSE).await;
    }
}
