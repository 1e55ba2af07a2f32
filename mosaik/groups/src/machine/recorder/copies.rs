//! Limits the time and the memory that the copies of a state take. Commands wait during each copy.

use std::{
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use mosaik_base::{
    error_text::ErrorText,
    rt::{self, COSTLY_COPY, Instant, lock},
};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};

use super::{Inner, REST, Recorder};
use crate::{
    common::guard::dropping,
    machine::{Machine, stored_state::FrozenState},
    proto::seal::Typed,
};

/// The interval at which a comparison checks whether a [`HeldCopy`] is gone.
const WHILE_HELD: Duration = Duration::from_secs(1);

/// The longest time that an export waits for another copy. A stuck disk may keep the copy of a snapshot for good.
const EXPORT_PATIENCE: Duration = Duration::from_secs(20);

/// The longest time that a snapshot waits for a switch. The commit of that switch may need a new snapshot for a follower.
const SWITCH_PATIENCE: Duration = Duration::from_secs(300);

/// A state whose digest takes less time than this is kept for the check of its encoding. A later state may have too few
/// items to show an unstable order.
const SMALL: Duration = Duration::from_micros(200);

/// A costly state is digested in place, unless that takes more than this many times as long as its clone.
///
/// Commands wait in either case, but a clone must also be digested and dropped, and needs fresh memory. A state that is
/// mostly in persistent collections is far quicker to clone than to digest, and keeps its clone.
const IN_PLACE_UP_TO: u32 = 3;

/// The time that the copies of one replica have taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CopyBudget {
    /// The time of the last copy.
    pub(crate) last: Duration,
    /// The time of the copy before the last copy.
    earlier: Duration,
    /// When the last copy was complete.
    copied_at: Option<Instant>,
    /// From this time on, a further copy stays within the budget.
    pub(crate) due: Option<Instant>,
}

impl CopyBudget {
    /// A costly state is not copied just because a peer has made a digest.
    pub(crate) fn is_costly(&self) -> bool {
        self.last >= COSTLY_COPY
    }

    /// Whether a comparison that nobody waits for may copy the state now.
    pub(crate) fn allows_copy(&self) -> bool {
        !self.is_costly() || self.due <= Some(rt::now())
    }

    /// The time from which a further copy keeps the copies within one part in `share` of the time.
    pub(crate) fn due_after(&self, share: u32) -> Option<Instant> {
        Some(self.copied_at? + self.last * share)
    }

    /// The shorter time of the last two copies. One slow copy may be due to a busy machine.
    pub(crate) fn usual(&self) -> Duration {
        self.last.min(self.earlier)
    }

    fn spend(&mut self, took: Duration) {
        self.earlier = std::mem::replace(&mut self.last, took);
        self.copied_at = Some(rt::now());
        self.due = Some(rt::now() + took * REST);
    }
}

/// A copy of the state that waits for its digest. The first access blocks, and replaces the copy with that digest.
pub(crate) type DigestCopy = LazyLock<Digested, Box<dyn FnOnce() -> Digested + Send>>;

/// The digest of a copy of the state.
pub struct Digested {
    pub digest: Result<Typed, ErrorText>,
    /// The time of the copy and of its digest.
    pub(crate) cost: Duration,
    /// The time of the digest alone.
    pub(super) digest_time: Duration,
    /// The copy, if it is [`SMALL`].
    pub(crate) small: Mutex<Option<FrozenState>>,
}

/// Stands for the copy of a snapshot or an export. While a costly copy is held, the budget allows no further copy.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldCopy(Arc<()>);

/// Delays snapshots, routine digests and further exports while an export holds a costly copy.
#[derive(Debug)]
pub struct ExportTurn {
    _held: HeldCopy,
    _room: OwnedRwLockWriteGuard<()>,
}

/// Each costly [`DigestCopy`] holds a read guard, and an [`ExportTurn`] holds the write guard.
pub(super) type Room = Arc<RwLock<()>>;

impl Inner {
    pub(super) fn budget(&self) -> CopyBudget {
        let mut budget = self.copies;
        // The log rests during a slow copy, which invites a digest before the cost of that copy is known.
        if self.is_copying {
            budget.last = budget.last.max(COSTLY_COPY);
        }
        if budget.is_costly() && (self.is_copying || self.is_held()) {
            budget.due = budget.due.max(Some(rt::now() + WHILE_HELD));
        }
        budget
    }

    fn prefers_no_copy(&self) -> bool {
        // A digest in place measures no clone, so a clone that a busy machine has delayed must not decide for good. A member
        // that a deployment has just restarted may have made only one, and commands would wait for a second one at the hand-over.
        let is_first = self.copies.earlier.is_zero();
        let clone_time = match is_first {
            true => self.copies.last,
            false => self.copies.usual(),
        };
        let worthwhile = SMALL..=clone_time * IN_PLACE_UP_TO;
        clone_time >= COSTLY_COPY
            && self
                .digest_time
                .is_some_and(|took| worthwhile.contains(&took))
    }

    fn is_held(&self) -> bool {
        Arc::strong_count(&self.held.0) > 1
    }
}

impl Recorder {
    pub(crate) fn copy_budget(&self) -> CopyBudget {
        lock(&self.inner).budget()
    }

    /// Whether a snapshot, a digest or an export holds a costly copy.
    pub(crate) fn has_costly_copy(&self) -> bool {
        let is_digested = self.room.try_write().is_err();
        let inner = lock(&self.inner);
        inner.budget().is_costly() && (is_digested || inner.is_held())
    }

    pub(crate) fn hold_copy(&self) -> HeldCopy {
        lock(&self.inner).held.clone()
    }

    /// Makes a copy of the state, and charges its time to the budget.
    pub fn charge<T>(&self, copy: impl FnOnce() -> T) -> T {
        let began = rt::now();
        lock(&self.inner).is_copying = true;
        let copy = copy();
        let mut inner = lock(&self.inner);
        inner.is_copying = false;
        inner.copies.spend(began.elapsed());
        copy
    }

    /// Runs a copy or a digest of the state on the replica's task. If the state is costly, the other tasks of this thread
    /// move to another thread first.
    ///
    /// tokio lets no idle worker steal the task that this thread has woken last, and may leave the sockets unpolled. The
    /// followers would then learn late of a commit, or miss their heartbeats and start an election.
    pub(crate) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        match self.copy_budget().is_costly() {
            true => rt::block_in_place(work),
            false => work(),
        }
    }

    /// Waits until no comparison and no export holds a costly copy, so that a snapshot's copy is the only one. Also
    /// waits while snapshots are [postponed](Self::postpone_snapshots).
    pub(crate) async fn until_room_for_copy(&self) {
        drop(self.room.write().await);
        drop(rt::timeout(SWITCH_PATIENCE, self.switching.write()).await);
    }

    /// Keeps new snapshots waiting while the guard lives.
    ///
    /// A switch in place keeps the early values that commands store after their count, and a snapshot before that switch
    /// omits them. If all members took one in between and then crashed, none could reproduce the switch.
    pub(crate) async fn postpone_snapshots(&self) -> RwLockReadGuard<'_, ()> {
        self.switching.read().await
    }

    /// Waits until the state has no other costly copy. Returns `None` if the state is cheap, or after a time limit.
    pub async fn export_turn(&self) -> Option<ExportTurn> {
        if !self.copy_budget().is_costly() {
            return None;
        }
        let turn = async {
            let room = self.room.clone().write_owned().await;
            // A snapshot may wait for days at a closed gate.
            while self.is_sound() && lock(&self.inner).is_held() {
                rt::sleep(WHILE_HELD).await;
            }
            ExportTurn {
                _held: self.hold_copy(),
                _room: room,
            }
        };
        rt::timeout(EXPORT_PATIENCE, turn).await.ok()
    }

    /// Drops the checkpoint of a costly state. It only speeds up the undo of a further panic, and must not be a second copy.
    pub(crate) fn make_room(&self, machine: &Machine) {
        if self.copy_budget().is_costly() {
            machine.forget();
        }
    }

    /// Replaces a costly copy that still waits with its digest. Blocks.
    pub(crate) fn digest_waiting_copy(&self) {
        let waiting = lock(&self.inner).costly_copy.upgrade();
        if let Some(waiting) = waiting {
            LazyLock::force(&waiting);
        }
    }

    /// Copies the state for a digest, or digests it at once if that is cheaper.
    pub(crate) fn freeze(&self, machine: &Machine) -> Arc<DigestCopy> {
        if machine.digests_in_place() && lock(&self.inner).prefers_no_copy() {
            return self.digest_in_place(machine);
        }
        self.make_room(machine);
        // A replay or an operator may need the next digest before the comparison has got to the last copy.
        self.digest_waiting_copy();
        let room = self.room.clone().try_read_owned().ok();
        let state = self.charge(|| machine.freeze());
        let budget = self.copy_budget();
        let room = room.filter(|_| budget.is_costly());
        let copy = Arc::new(DigestCopy::new(Box::new(move || {
            let began = rt::now();
            let digest = state.digest();
            let took = began.elapsed();
            let mut small = Some(state);
            dropping(|| drop(small.take_if(|_| took >= SMALL)));
            drop(room);
            Digested {
                digest,
                cost: budget.last + took,
                digest_time: took,
                small: Mutex::new(small),
            }
        })));
        if budget.is_costly() {
            lock(&self.inner).costly_copy = Arc::downgrade(&copy);
        }
        copy
    }

    fn digest_in_place(&self, machine: &Machine) -> Arc<DigestCopy> {
        let began = rt::now();
        let digest = machine.digest_within(usize::MAX);
        let took = began.elapsed();
        // Commands have waited as they would for a copy.
        lock(&self.inner).copies.due = Some(rt::now() + took * REST);
        Arc::new(DigestCopy::new(Box::new(move || Digested {
            digest: digest.ok_or_else(|| "it cannot be encoded".into()),
            cost: took,
            digest_time: took,
            small: Mutex::new(None),
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_costly_copy_must_wait_for_the_budget() {
        let mut budget = CopyBudget::default();
        budget.spend(COSTLY_COPY / 2);
        assert!(budget.allows_copy());
        budget.spend(Duration::from_secs(2));
        assert_eq!(budget.usual(), COSTLY_COPY / 2);
        rt::sleep(Duration::from_secs(99)).await;
        assert!(!budget.allows_copy());
        rt::sleep(Duration::from_secs(1)).await;
        assert!(budget.allows_copy());
    }

    #[tokio::test(start_paused = true)]
    async fn copy_is_skipped_only_if_it_is_usually_as_slow_as_the_digest() {
        let millis = Duration::from_millis;
        for (clone_times, digest_time, is_skipped) in [
            ([100, 100], Some(millis(120)), true),
            ([100, 100], None, false),
            ([100, 100], Some(SMALL / 2), false),
            ([0, 100], Some(millis(120)), true),
            ([1, 100], Some(millis(120)), false),
            ([20, 20], Some(millis(120)), false),
            ([1, 1], Some(millis(1)), false),
        ] {
            let mut inner = Inner {
                digest_time,
                ..Inner::default()
            };
            for took in clone_times {
                inner.copies.spend(millis(took));
            }
            let case = (clone_times, digest_time);
            assert_eq!(inner.prefers_no_copy(), is_skipped, "{case:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn costly_copy_lets_other_tasks_of_its_thread_run() {
        let recorder = Recorder::default();
        lock(&recorder.inner).copies.spend(COSTLY_COPY);
        let tasks = rt::Tasks::new(tracing::Span::none());
        let others = tasks.clone();
        let (report, reported) = tokio::sync::oneshot::channel();
        tasks.spawn(async move {
            let (beat, heard) = std::sync::mpsc::channel();
            others.spawn(async move { beat.send(()).unwrap() });
            let heard = recorder.blocking(|| heard.recv_timeout(Duration::from_secs(30)));
            report.send(heard).unwrap();
        });
        assert_eq!(reported.await.unwrap(), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn first_copy_allows_no_other_until_its_cost_is_known() {
        let recorder = Recorder::default();
        assert!(!recorder.charge(|| recorder.copy_budget().allows_copy()));
        assert!(recorder.copy_budget().allows_copy());
    }

    #[tokio::test(start_paused = true)]
    async fn export_takes_turns_with_other_costly_copies() {
        let recorder = Recorder::default();
        assert!(recorder.export_turn().await.is_none());
        lock(&recorder.inner).copies.spend(COSTLY_COPY);
        let of_snapshot = recorder.hold_copy();
        assert!(recorder.export_turn().await.is_none());
        let ends_snapshot = async {
            rt::sleep(EXPORT_PATIENCE / 2).await;
            drop(of_snapshot);
        };
        let (turn, ()) = tokio::join!(recorder.export_turn(), ends_snapshot);
        assert!(turn.is_some() && !recorder.copy_budget().allows_copy());
        assert!(recorder.export_turn().await.is_none());
        let room = rt::timeout(EXPORT_PATIENCE, recorder.until_room_for_copy());
        assert!(room.await.is_err());
        drop(turn);
        recorder.until_room_for_copy().await;
        assert!(recorder.copy_budget().allows_copy());
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_waits_for_a_switch_within_a_limit() {
        let recorder = Recorder::default();
        for (switch_time, wait) in [(7, 7), (1000, SWITCH_PATIENCE.as_secs())] {
            let began = rt::now();
            let postponed = recorder.postpone_snapshots().await;
            let switch = async {
                rt::sleep(Duration::from_secs(switch_time)).await;
                drop(postponed);
            };
            let snapshot = async {
                recorder.until_room_for_copy().await;
                began.elapsed()
            };
            let ((), waited) = tokio::join!(switch, snapshot);
            assert_eq!(waited.as_secs(), wait);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn held_copy_delays_only_costly_copies() {
        for (took, is_allowed) in [(COSTLY_COPY / 2, true), (COSTLY_COPY, false)] {
            let recorder = Recorder::default();
            let held = recorder.hold_copy();
            lock(&recorder.inner).copies.spend(took);
            rt::sleep(Duration::from_secs(3600)).await;
            assert_eq!(recorder.copy_budget().allows_copy(), is_allowed);
            drop(held);
            assert!(recorder.copy_budget().allows_copy());
        }
    }
}
