//! Ctrl-C and SIGTERM: the first signal requests a shutdown, the second exits immediately.

use std::{process, time::Duration};

use anyhow::Context as _;
use mosaik_base::rt::{self, Signals, Tasks, watch};
use tracing::Span;

/// The outcome of a command that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Done,
    /// A signal arrived before the command finished.
    Interrupted,
}

/// The exit code of a command that was interrupted.
pub(super) const INTERRUPTED: u8 = 130;
/// The time from the first signal to a forced exit, in case the command is blocked on output.
const GRACE: Duration = Duration::from_secs(10);

/// Tracks whether a shutdown signal has arrived.
#[derive(Clone, Debug)]
pub(super) struct Interrupt {
    raised: watch::Receiver<bool>,
}

impl Interrupt {
    /// Installs the signal handlers, so that signals no longer kill the process.
    pub(super) fn listen() -> anyhow::Result<Self> {
        let (raise, raised) = watch::channel(false);
        let mut signals = Signals::new().context("cannot listen for signals")?;
        Tasks::new(Span::none()).spawn(async move {
            signals.next().await;
            raise.send_replace(true);
            tokio::select! {
                biased;
                () = signals.next() => {}
                () = rt::sleep(GRACE) => {}
            }
            process::exit(INTERRUPTED.into());
        });
        Ok(Self { raised })
    }

    /// A simulated host has no signals.
    #[cfg(feature = "sim")]
    pub(super) fn never() -> Self {
        let (_, raised) = watch::channel(false);
        Self { raised }
    }

    /// Takes the completion of `signal` for the first signal. Nothing forces a simulated command to exit.
    #[cfg(feature = "sim")]
    pub(super) fn after(signal: futures::future::BoxFuture<'static, ()>) -> Self {
        let (raise, raised) = watch::channel(false);
        Tasks::new(Span::none()).spawn(async move {
            signal.await;
            raise.send_replace(true);
        });
        Self { raised }
    }

    pub(super) fn is_raised(&self) -> bool {
        *self.raised.borrow()
    }

    /// Waits for the first signal.
    pub(super) async fn raised(&self) {
        let mut raised = self.raised.clone();
        if raised.wait_for(|raised| *raised).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
