//! Detects long waits.

use std::{pin::pin, time::Duration};

use tokio::sync::oneshot;

use super::{Tasks, timeout};

/// How long a wait lasts before its cause is logged.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Reports once when a wait exceeds [`PATIENCE`]. The wait may span several futures.
#[derive(Debug)]
pub struct Patience<'a> {
    /// Runs the timer, because the caller may have no runtime, or a runtime without timers.
    tasks: &'a Tasks,
    timer: Option<oneshot::Receiver<()>>,
    is_over: bool,
}

impl<'a> Patience<'a> {
    /// The timer runs in `tasks`. Once `tasks` is cancelled, long waits are no longer reported.
    pub fn new(tasks: &'a Tasks) -> Self {
        Self {
            tasks,
            timer: None,
            is_over: false,
        }
    }

    /// Waits for `future`. Calls `late` once, when [`PATIENCE`] has passed since the first call.
    pub async fn wait<F: Future>(&mut self, future: F, late: impl FnOnce()) -> F::Output {
        if self.is_over {
            return future.await;
        }
        let mut future = pin!(future);
        let tasks = self.tasks;
        let timer = &mut self.timer;
        // Start the timer lazily, so that a ready future needs none.
        let passed = async { timer.get_or_insert_with(|| start(tasks)).await };
        tokio::select! {
            biased;
            output = future.as_mut() => return output,
            passed = passed => {
                self.is_over = true;
                if passed.is_ok() {
                    late();
                }
            }
        }
        future.await
    }
}

/// Starts a timer that stops early if the receiver is dropped.
fn start(tasks: &Tasks) -> oneshot::Receiver<()> {
    let (mut passed, timer) = oneshot::channel();
    tasks.spawn(async move {
        if timeout(PATIENCE, passed.closed()).await.is_err() {
            // The receiver may have just been dropped.
            passed.send(()).unwrap_or_default();
        }
    });
    timer
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, thread};

    use tokio::{runtime::Builder, sync::Notify};

    use super::*;
    use crate::rt::sleep;

    #[tokio::test(start_paused = true)]
    async fn long_wait_across_futures_is_reported_once() {
        let tasks = Tasks::new(tracing::Span::none());
        let noticed = Cell::new(0);
        let mut patience = Patience::new(&tasks);
        let late = || noticed.set(noticed.get() + 1);
        for _ in 0..4 {
            patience.wait(sleep(PATIENCE / 5), late).await;
        }
        assert_eq!(noticed.get(), 0);
        for _ in 0..2 {
            let waits = patience.wait(std::future::pending::<()>(), late);
            assert!(timeout(PATIENCE * 2, waits).await.is_err());
            assert_eq!(noticed.get(), 1);
        }
    }

    #[test]
    fn long_wait_without_timers_is_reported() {
        let network = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let tasks = {
            let _entered = network.enter();
            Tasks::new(tracing::Span::none())
        };
        let bare = Builder::new_current_thread().build().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        thread::scope(|scope| {
            scope.spawn(|| network.block_on(stopped));
            let noticed = Notify::new();
            let late = || noticed.notify_one();
            // Moved into the scope, so that the thread also stops on a panic.
            let _stop = stop;
            bare.block_on(Patience::new(&tasks).wait(noticed.notified(), late));
        });
    }

    #[tokio::test(start_paused = true)]
    async fn wait_continues_unreported_after_cancel() {
        let tasks = Tasks::new(tracing::Span::none());
        tasks.cancel();
        let mut patience = Patience::new(&tasks);
        let late = || panic!("the network is gone");
        patience.wait(sleep(PATIENCE * 2), late).await;
    }
}
