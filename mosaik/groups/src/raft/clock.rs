//! The clock that openraft sees, whose rate follows the member's timing.
//!
//! openraft reads its timeouts only at its start. To double them, this clock runs at half the speed. So a
//! member changes its timing without a restart, and a leader keeps its term. No guarantee depends on the
//! rate, because each read confirms the leader with a majority.

use std::{
    ops::{Add, AddAssign, Sub, SubAssign},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::rt::{self, Bundle, Elapsed, Instant, lock};
use tokio::sync::Notify;

use super::log_filter::Quiet;
use crate::proto::timing::Timing;

tokio::task_local! {
    /// The clock of the Raft whose code runs. openraft's own tests have none.
    static CLOCK: Option<Arc<RaftClock>>;
    /// The bundle that takes the tasks which this code spawns.
    static BUNDLE: Option<Bundle>;
}

/// The timing of one Raft, and the clock that gives openraft this timing.
#[derive(Debug)]
pub(super) struct RaftClock {
    /// The lease in openraft's configuration.
    configured: Duration,
    rate: Mutex<Rate>,
    /// Notified when the real times of all deadlines change.
    adjusted: Notify,
}

/// A timing, and the instant of its adoption on both clocks.
#[derive(Debug)]
struct Rate {
    timing: Timing,
    real: Instant,
    raft: RaftInstant,
}

impl RaftClock {
    /// Creates the clock for a Raft that is configured with `timing`.
    pub(super) fn new(timing: Timing) -> Self {
        let real = rt::now();
        Self {
            configured: timing.election_max,
            rate: Mutex::new(Rate {
                timing,
                real,
                raft: RaftInstant(real),
            }),
            adjusted: Notify::new(),
        }
    }

    pub(super) fn timing(&self) -> Timing {
        lock(&self.rate).timing
    }

    /// Changes the rate. The clock does not jump, so running timeouts keep their remaining fractions.
    pub(super) fn set_timing(&self, timing: Timing) {
        let mut rate = lock(&self.rate);
        let real = rt::now();
        *rate = Rate {
            timing,
            real,
            raft: self.read(&rate, real),
        };
        drop(rate);
        self.adjusted.notify_waiters();
    }

    /// Advances the clock by one lease.
    pub(super) fn skip_lease(&self) {
        lock(&self.rate).raft += self.configured;
        self.adjusted.notify_waiters();
    }

    fn now(&self) -> RaftInstant {
        let rate = lock(&self.rate);
        self.read(&rate, rt::now())
    }

    fn read(&self, rate: &Rate, real: Instant) -> RaftInstant {
        rate.raft + scale(real - rate.real, self.configured, rate.timing.election_max)
    }

    /// Converts an instant of this clock, as if the rate had never been another.
    pub(super) fn real_instant(&self, at: RaftInstant) -> Instant {
        let rate = lock(&self.rate);
        let real = |span| scale(span, rate.timing.election_max, self.configured);
        rate.real + real(at - rate.raft) - real(rate.raft - at)
    }

    /// Converts a duration that openraft has chosen.
    pub(super) fn real_duration(&self, span: Duration) -> Duration {
        scale(span, self.timing().election_max, self.configured)
    }

    /// Converts a duration for which openraft shall wait.
    pub(super) fn raft_duration(&self, span: Duration) -> Duration {
        scale(span, self.configured, self.timing().election_max)
    }
}

/// Rounds up, so that a timer never fires before this clock has reached its deadline.
fn scale(span: Duration, times: Duration, per: Duration) -> Duration {
    if times == per {
        return span;
    }
    let nanos = span
        .as_nanos()
        .saturating_mul(times.as_nanos())
        .div_ceil(per.as_nanos());
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Reads the clock of the Raft whose code runs, if there is one.
fn current<T>(read: impl FnOnce(&Arc<RaftClock>) -> T) -> Option<T> {
    CLOCK.try_with(|clock| clock.as_ref().map(read)).ok()?
}

/// The real length of a duration in the running Raft.
pub(super) fn real_duration(span: Duration) -> Duration {
    current(|clock| clock.real_duration(span)).unwrap_or(span)
}

/// The real time of a deadline in the running Raft.
pub(super) fn real_instant(at: RaftInstant) -> Instant {
    current(|clock| clock.real_instant(at)).unwrap_or(at.0)
}

/// Waits for a deadline of the running Raft, even if the rate changes meanwhile.
pub(super) async fn reached(deadline: RaftInstant) -> Elapsed {
    let clock = current(Arc::clone);
    let never = Notify::new();
    let adjusted = clock.as_ref().map_or(&never, |clock| &clock.adjusted);
    loop {
        // Listen before the conversion, so that no adjustment is missed.
        let adjusted = adjusted.notified();
        if let Err(elapsed) = rt::timeout_at(real_instant(deadline), adjusted).await {
            return elapsed;
        }
    }
}

/// The clock and the log filter under which all code of one Raft must run, and the place of the tasks that the code spawns.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    clock: Option<Arc<RaftClock>>,
    quiet: Quiet,
    /// Without a bundle, each spawned future gets a task of its own.
    pub(super) bundle: Option<Bundle>,
}

impl Scope {
    pub(super) fn new(clock: Arc<RaftClock>, quiet: Quiet) -> Self {
        Self {
            clock: Some(clock),
            quiet,
            bundle: None,
        }
    }

    /// The scope in which the caller runs.
    pub(super) fn inherited() -> Self {
        Self {
            clock: current(Arc::clone),
            quiet: Quiet::inherited(),
            bundle: BUNDLE.try_with(Clone::clone).ok().flatten(),
        }
    }

    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let bundled = || BUNDLE.sync_scope(self.bundle.clone(), || self.quiet.run(work));
        CLOCK.sync_scope(self.clock.clone(), bundled)
    }

    pub(super) fn boxed<'a, F: Future + Send + 'a>(&self, future: F) -> BoxFuture<'a, F::Output> {
        let bundled = BUNDLE.scope(self.bundle.clone(), future);
        self.quiet.boxed(CLOCK.scope(self.clock.clone(), bundled))
    }
}

/// A reading of a [`RaftClock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftInstant(Instant);

impl openraft::Instant for RaftInstant {
    fn now() -> Self {
        current(|clock| clock.now()).unwrap_or_else(|| Self(rt::now()))
    }

    fn checked_add(&self, span: Duration) -> Option<Self> {
        self.0.checked_add(span).map(Self)
    }

    fn checked_sub(&self, span: Duration) -> Option<Self> {
        self.0.checked_sub(span).map(Self)
    }
}

impl Add<Duration> for RaftInstant {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0 + span)
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, span: Duration) {
        self.0 += span;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(self.0 - span)
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, span: Duration) {
        self.0 -= span;
    }
}

impl Sub for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn changed_timing_changes_rate_without_jump() {
        let fast = Timing::default();
        let second = Duration::from_secs(1);
        let clock = RaftClock::new(fast);
        for factor in [1, 4, 20, 1] {
            let before = clock.now();
            clock.set_timing(Timing {
                election_max: fast.election_max * factor,
                ..fast
            });
            assert_eq!(clock.now(), before);
            assert_eq!(
                clock.real_instant(before + second),
                rt::now() + second * factor
            );
            rt::sleep(second * factor).await;
            assert_eq!(clock.now() - before, second);
        }
    }
}
