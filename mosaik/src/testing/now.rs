//! Completes a call without a runtime.

use futures::FutureExt as _;
use tokio::task::coop::unconstrained;

/// Replaces `.await` in a test that is not `async`. The commands and queries of a [`Lab`](super::Lab) never wait.
pub trait Now: IntoFuture + Sized {
    /// Runs the call, and returns its result.
    ///
    /// # Panics
    /// Panics if the call has to wait, or needs a runtime, as a lock does. Use `#[tokio::test]` and `.await` for such a call.
    #[track_caller]
    fn now(self) -> Self::Output {
        let output = unconstrained(self.into_future()).now_or_never();
        output.expect("this call has to wait: use `#[tokio::test]` and `.await` in place of `now`")
    }
}

impl<F: IntoFuture> Now for F {}
