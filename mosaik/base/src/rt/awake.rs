//! Timeouts that count only the time in which this process runs.

use std::{future::Future, pin::pin, time::Duration};

use super::timeout;

/// The longest step in which the time is counted.
const STEP: Duration = Duration::from_millis(100);

/// Awaits `future`, or returns `None` after this process has run for `limit`.
///
/// After a local stall, the response may already be in the socket. The stall must not be mistaken
/// for an unresponsive peer.
pub async fn timeout_awake<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let step = STEP.min(limit / 4);
    let mut waited = Duration::ZERO;
    while waited < limit {
        if let Ok(output) = timeout(step, future.as_mut()).await {
            return Some(output);
        }
        waited += step;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Poll};

    use super::{super::now, *};

    #[tokio::test]
    async fn local_stall_does_not_cause_timeout() {
        let limit = STEP * 3;
        let mut polls = 0;
        let answer = poll_fn(|cx| {
            polls += 1;
            if polls > 1 {
                return Poll::Ready("here");
            }
            // Stall the runtime for longer than the timeout.
            let stalled = now();
            while now() - stalled < limit * 2 {
                std::hint::spin_loop();
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        assert_eq!(timeout_awake(limit, answer).await, Some("here"));
        let silence = std::future::pending::<()>();
        assert_eq!(timeout_awake(STEP, silence).await, None);
    }
}
