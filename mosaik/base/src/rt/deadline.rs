//! The deadline that a task passes on to the calls that it makes.

use super::Instant;

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs `future` with a deadline for its calls.
pub fn with_deadline<F: Future>(deadline: Instant, future: F) -> impl Future<Output = F::Output> {
    DEADLINE.scope(deadline, future)
}

/// The deadline of the enclosing [`with_deadline`].
#[inline]
pub fn inherited_deadline() -> Option<Instant> {
    DEADLINE.try_with(|deadline| *deadline).ok()
}
