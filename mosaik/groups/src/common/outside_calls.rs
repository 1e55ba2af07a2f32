//! Lets a leader's calls to other systems finish before an orderly hand-over. The next leader would repeat them.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    rt::{self, watch},
};
use tracing::warn;

/// How long a hand-over waits for a call. With the attempts that follow, a drain ends before its operator gives up.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long a [staged pause](OutsideCalls::pause_in_stages) lets all sources wait for a slow one.
const BRIEF: Duration = Duration::from_secs(3);

/// Identifies a task that makes calls. The calls of one source usually go to one system, and so hang together.
pub(crate) type Source = usize;

/// The running calls of one member's layers.
#[derive(Debug, Default)]
pub struct OutsideCalls(watch::Sender<Calls>);

#[derive(Debug, Default)]
struct Calls {
    /// The number of running calls of each source.
    running: VecMap<Source, usize>,
    /// The scope of each [`Pause`] that exists.
    paused: Vec<Scope>,
}

/// The sources that a pause holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    All,
    Only(Source),
}

impl Calls {
    fn is_paused(&self, source: Source) -> bool {
        self.paused.contains(&Scope::All) || self.paused.contains(&Scope::Only(source))
    }

    /// The sources that have a running call.
    fn busy(&self) -> impl Iterator<Item = &Source> {
        let busy = self.running.iter().filter(|(_, count)| **count > 0);
        busy.map(|(source, _)| source)
    }
}

impl OutsideCalls {
    /// Waits for the end of a pause. The call counts as running until the guard is dropped.
    pub async fn begin(&self, source: Source) -> RunningCall<'_> {
        let try_begin = |calls: &mut Calls| {
            let may_begin = !calls.is_paused(source);
            if may_begin {
                *calls.running.entry(source).or_default() += 1;
            }
            may_begin
        };
        while !self.0.send_if_modified(try_begin) {
            self.until(|calls| !calls.is_paused(source)).await;
        }
        RunningCall(self, source)
    }

    /// Runs `hand_over` once the running calls have finished. No call begins meanwhile.
    pub async fn pause_for<T>(&self, group: &str, hand_over: impl Future<Output = T>) -> T {
        let _pause = self.pause(Scope::All);
        self.finish(group, |_| true).await;
        hand_over.await
    }

    /// Like [`pause_for`](Self::pause_for), but the other sources go on while a slow source finishes its calls.
    ///
    /// The `failing` source stops first. If another source then turns out to be slow too, the rest continue until that
    /// source has finished. So the hand-over can take longer, but a system that hangs delays only the calls to itself.
    pub async fn pause_in_stages(
        &self,
        group: &str,
        failing: Option<Source>,
        hand_over: impl Future<Output = ()>,
    ) {
        let mut stopped = VecMap::new();
        let mut slow = Vec::from_iter(failing);
        // Each round but the last stops a further source, so the loop ends.
        loop {
            for &source in &slow {
                stopped.insert(source, self.pause(Scope::Only(source)));
            }
            self.finish(group, |source| slow.contains(source)).await;

            let _pause = self.pause(Scope::All);
            let is_awaited = |source: &Source| !stopped.contains_key(source);
            let idle = self.until(|calls| !calls.busy().any(is_awaited));
            if rt::timeout(BRIEF, idle).await.is_ok() {
                return hand_over.await;
            }
            slow = self.0.borrow().busy().copied().filter(is_awaited).collect();
        }
    }

    fn pause(&self, scope: Scope) -> Pause<'_> {
        self.0.send_modify(|calls| calls.paused.push(scope));
        Pause(self, scope)
    }

    /// Waits until some paused sources have no running call, but not for ever.
    async fn finish(&self, group: &str, is_awaited: impl Fn(&Source) -> bool) {
        let idle = self.until(|calls| !calls.busy().any(&is_awaited));
        if rt::timeout(PATIENCE, idle).await.is_err() {
            warn!(
                group,
                "an effect has not finished within {PATIENCE:?}, so the next leader may repeat it"
            );
        }
    }

    async fn until(&self, holds: impl FnMut(&Calls) -> bool) {
        // `self` owns the sender, so the channel stays open.
        drop(self.0.subscribe().wait_for(holds).await);
    }
}

/// Counts as a running call until it is dropped.
pub struct RunningCall<'a>(&'a OutsideCalls, Source);

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let end = |calls: &mut Calls| *calls.running.entry(self.1).or_default() -= 1;
        self.0.0.send_modify(end);
    }
}

/// Holds new calls back until it is dropped.
struct Pause<'a>(&'a OutsideCalls, Scope);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|calls| {
            // Two hand-overs can overlap, and each has an entry of its own.
            if let Some(at) = calls.paused.iter().position(|scope| *scope == self.1) {
                calls.paused.swap_remove(at);
            }
        });
    }
}
