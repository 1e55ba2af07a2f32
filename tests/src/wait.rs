//! Waits for conditions, in real or in virtual time.
//!
//! The generic functions only box their closures, so each loop is compiled once.

use std::{panic::Location, time::Duration};

use futures::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use crate::DEADLINE;

/// Polls a condition every 10 ms, and panics after [`DEADLINE`].
#[track_caller]
pub fn until<'a>(holds: impl Fn() -> bool + 'a) -> LocalBoxFuture<'a, ()> {
    Wait::DEFAULT.until(holds)
}

/// The limit and the polling step of a wait. At its limit, a wait panics with the location of its caller.
///
/// In a simulation, another step gives a seed another order of events.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    limit: Duration,
    step: Duration,
    backs_off: bool,
}

impl Wait {
    /// Polls every 10 ms, for at most [`DEADLINE`].
    pub const DEFAULT: Self = Self::at_most(DEADLINE);
    /// Polls every 10 ms, until the simulated world reaches its own limit.
    pub const UNLIMITED: Self = Self::at_most(Duration::MAX);

    /// Polls every 10 ms, for at most `limit`.
    pub const fn at_most(limit: Duration) -> Self {
        Self {
            limit,
            step: Duration::from_millis(10),
            backs_off: false,
        }
    }

    /// Polls every 10 ms, for at most `seconds`.
    pub const fn secs(seconds: u64) -> Self {
        Self::at_most(Duration::from_secs(seconds))
    }

    /// Sets the step.
    pub const fn every_millis(mut self, millis: u64) -> Self {
        self.step = Duration::from_millis(millis);
        self
    }

    /// Adds a tenth of the time that has passed to each step.
    pub const fn backing_off(mut self) -> Self {
        self.backs_off = true;
        self
    }

    /// Waits until `holds` is true.
    #[track_caller]
    pub fn until<'a>(self, holds: impl Fn() -> bool + 'a) -> LocalBoxFuture<'a, ()> {
        self.poll_condition(Box::new(holds))
    }

    /// Waits until `holds` is true. The limit also ends a call of `holds` that hangs.
    #[track_caller]
    pub fn until_async<'a>(self, holds: impl AsyncFn() -> bool + 'a) -> LocalBoxFuture<'a, ()> {
        self.poll_async_condition(Box::new(holds))
    }

    /// Blocks the thread until `holds` is true.
    #[track_caller]
    pub fn block_until(self, holds: &dyn Fn() -> bool) {
        let timer = self.start(Location::caller(), CONDITION);
        while !holds() {
            std::thread::sleep(timer.next_step(&String::new));
        }
    }

    /// Waits until `check` succeeds. The error of `check` describes the present state.
    #[track_caller]
    pub fn find<'a, T: 'a>(
        self,
        what: &'a str,
        check: impl Fn() -> Result<T, String> + 'a,
    ) -> LocalBoxFuture<'a, T> {
        self.poll_check(what, Box::new(check))
    }

    /// Repeats `attempt` until it succeeds. The limit interrupts no attempt.
    #[track_caller]
    pub fn retry<'a, T: 'a>(
        self,
        what: &'a str,
        attempt: impl AsyncFn() -> Result<T, String> + 'a,
    ) -> LocalBoxFuture<'a, T> {
        self.poll_attempt(what, Box::new(attempt))
    }

    #[track_caller]
    fn poll_condition(self, holds: Condition<'_>) -> LocalBoxFuture<'_, ()> {
        self.find(CONDITION, move || {
            holds().then_some(()).ok_or_else(String::new)
        })
    }

    #[track_caller]
    fn poll_async_condition<'a>(
        self,
        holds: Box<dyn Attempt<bool> + 'a>,
    ) -> LocalBoxFuture<'a, ()> {
        let caller = Location::caller();
        let polling = self.retry(CONDITION, async move || {
            holds.start().await.then_some(()).ok_or_else(String::new)
        });
        Box::pin(async move {
            let ended = tokio::time::timeout(self.limit, polling).await;
            assert!(ended.is_ok(), "{caller}: took longer than {:?}", self.limit);
        })
    }

    #[track_caller]
    fn poll_check<'a, T: 'a>(
        self,
        what: &'a str,
        check: Box<dyn Fn() -> Result<T, String> + 'a>,
    ) -> LocalBoxFuture<'a, T> {
        self.retry(what, async move || check())
    }

    #[track_caller]
    fn poll_attempt<'a, T: 'a>(
        self,
        what: &'a str,
        attempt: Box<dyn Attempt<Result<T, String>> + 'a>,
    ) -> LocalBoxFuture<'a, T> {
        let caller = Location::caller();
        Box::pin(async move {
            let timer = self.start(caller, what);
            loop {
                match attempt.start().await {
                    Ok(found) => return found,
                    Err(state) => sleep(timer.next_step(&|| state.clone())).await,
                }
            }
        })
    }

    #[track_caller]
    fn poll_observed<'a>(
        self,
        subject: &'a dyn Observed,
        what: &'a str,
        holds: Box<dyn Attempt<bool> + 'a>,
    ) -> LocalBoxFuture<'a, Duration> {
        let caller = Location::caller();
        Box::pin(async move {
            let timer = self.start(caller, what);
            while !holds.start().await {
                sleep(timer.next_step(&|| subject.explain())).await;
            }
            timer.began.elapsed()
        })
    }

    fn start<'a>(self, caller: &'a Location<'a>, what: &'a str) -> Timer<'a> {
        Timer {
            wait: self,
            began: Instant::now(),
            caller,
            what,
        }
    }
}

/// Nodes that describe their state when a wait fails. Each wait returns the time that has passed.
pub trait Observed {
    /// The usual limit and step of a wait for these nodes.
    fn wait(&self) -> Wait;

    /// The present state, for the message of a failure.
    fn explain(&self) -> String;

    /// Waits until `holds` is true.
    #[track_caller]
    fn until<'a>(
        &'a self,
        what: &'a str,
        holds: impl Fn() -> bool + 'a,
    ) -> LocalBoxFuture<'a, Duration>
    where
        Self: Sized,
    {
        observe(self, self.wait().limit, what, Box::new(holds))
    }

    /// Waits at most `limit` until `holds` is true.
    #[track_caller]
    fn until_within<'a>(
        &'a self,
        limit: Duration,
        what: &'a str,
        holds: impl Fn() -> bool + 'a,
    ) -> LocalBoxFuture<'a, Duration>
    where
        Self: Sized,
    {
        observe(self, limit, what, Box::new(holds))
    }

    /// Waits until `holds` is true. The limit interrupts no call of `holds`.
    #[track_caller]
    fn until_async<'a>(
        &'a self,
        what: &'a str,
        holds: impl AsyncFn() -> bool + 'a,
    ) -> LocalBoxFuture<'a, Duration>
    where
        Self: Sized,
    {
        self.wait().poll_observed(self, what, Box::new(holds))
    }
}

#[track_caller]
fn observe<'a>(
    subject: &'a dyn Observed,
    limit: Duration,
    what: &'a str,
    holds: Condition<'a>,
) -> LocalBoxFuture<'a, Duration> {
    let wait = Wait {
        limit,
        ..subject.wait()
    };
    wait.poll_observed(subject, what, Box::new(async move || holds()))
}

/// The name of a condition that its caller does not name.
const CONDITION: &str = "the condition";

type Condition<'a> = Box<dyn Fn() -> bool + 'a>;

/// An `AsyncFn`, in a form that allows `dyn`.
trait Attempt<T> {
    fn start(&self) -> LocalBoxFuture<'_, T>;
}

impl<T, F: AsyncFn() -> T> Attempt<T> for F {
    fn start(&self) -> LocalBoxFuture<'_, T> {
        Box::pin(self())
    }
}

/// A wait that has begun.
struct Timer<'a> {
    wait: Wait,
    began: Instant,
    caller: &'a Location<'a>,
    what: &'a str,
}

impl Timer<'_> {
    /// Returns the pause before the next poll. Panics with `state` if the limit has passed.
    fn next_step(&self, state: &dyn Fn() -> String) -> Duration {
        let Self {
            wait, caller, what, ..
        } = self;
        let waited = self.began.elapsed();
        assert!(
            waited < wait.limit,
            "{caller}: gave up after {waited:?}, expected: {what}\n{}",
            state()
        );
        if wait.backs_off {
            wait.step + waited / 10
        } else {
            wait.step
        }
    }
}
