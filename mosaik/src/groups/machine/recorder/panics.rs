//! Shares the records of panics between the applier, the poll of the members, and the comparison.

use std::time::Duration;

use tokio::sync::Notify;

use super::Recorder;
use crate::{
    groups::proto::panics::Panics,
    rt::{self, lock},
};

/// How long a replica rests until a panic has a verdict. The replica then continues, and is withheld, because a
/// longer rest could block Raft.
const VERDICT: Duration = Duration::from_secs(3);

impl Recorder {
    pub(crate) fn panics<T>(&self, read: impl FnOnce(&Panics) -> T) -> T {
        read(&lock(&self.inner).panics)
    }

    pub(crate) fn change_panics(&self, change: impl FnOnce(&mut Panics)) {
        change(&mut lock(&self.inner).panics);
        self.publish_panics();
    }

    /// Like `change_panics`, without closing the gates or waking the review. The review itself sets the gates afterwards.
    pub(crate) fn review_panics(&self, change: impl FnOnce(&mut Panics)) {
        change(&mut lock(&self.inner).panics);
        self.panics_changed.notify_waiters();
    }

    /// See [`Panics::is_in_doubt`].
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.panics(Panics::is_in_doubt)
    }

    /// The time that a peer may need to digest its state on request.
    pub(crate) fn digest_allowance(&self) -> Duration {
        match self.cost() {
            Duration::MAX => Duration::ZERO,
            cost => cost * 4,
        }
    }

    /// Whether all results in the state will last, as far as this member can know.
    pub(crate) fn is_certain(&self) -> bool {
        !self.is_in_doubt() && self.gates().is_trusted()
    }

    /// Waits until the panics of the last entry have their verdicts, or the replica runs ahead or is withheld.
    pub(crate) async fn await_verdicts(&self) {
        let may_continue =
            |panics: &Panics| !panics.is_in_doubt() || panics.delays_from().is_some();
        self.await_in_time(VERDICT, &may_continue).await;
        self.change_panics(|panics| {
            if panics.delays_from().is_none() {
                panics.pass();
            }
        });
        self.want_snapshot();
    }

    /// Withholds a replica that has run ahead of a verdict for too long. Runs until it is cancelled.
    pub(crate) async fn limit_delays(&self) {
        loop {
            let is_ahead = |panics: &Panics| panics.delays_from().is_some() && !panics.withholds();
            self.until_panics(&is_ahead).await;
            // A panic is known before its entry counts as applied.
            let applied = self.position().index.max(self.panics(Panics::doubted));
            let is_decided =
                |panics: &Panics| panics.doubted().is_none_or(|first| Some(first) > applied);
            let limit = VERDICT + self.digest_allowance();
            if !self.await_in_time(limit, &is_decided).await {
                self.change_panics(Panics::pass);
            }
        }
    }

    /// Waits until a condition holds, or the replica is withheld. Returns false if that takes too long.
    async fn await_in_time(&self, limit: Duration, condition: &Condition<'_>) -> bool {
        let ends = |panics: &Panics| condition(panics) || panics.withholds();
        let is_in_time = rt::timeout(limit, self.until_panics(&ends)).await.is_ok();
        if !is_in_time {
            tracing::warn!(
                "this member answers nothing until a majority of the voters confirms a panic"
            );
        }
        is_in_time
    }

    /// Waits for a condition that only a change of the records can meet.
    pub(crate) async fn until_panics(&self, condition: &Condition<'_>) {
        self.wait(&self.panics_changed, condition).await;
    }

    /// Waits for a condition that a further entry can meet too.
    pub(crate) async fn until_applied(&self, condition: &Condition<'_>) {
        self.wait(&self.advanced, condition).await;
    }

    async fn wait(&self, changes: &Notify, condition: &Condition<'_>) {
        loop {
            let changed = changes.notified();
            if self.panics(condition) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn publish_panics(&self) {
        self.close_gates();
        self.panics_changed.notify_waiters();
        self.advanced.notify_waiters();
        self.news.notify_one();
    }
}

type Condition<'a> = dyn Fn(&Panics) -> bool + Sync + 'a;
