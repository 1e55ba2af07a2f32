//! Shares the position and the standing of a replica with the other tasks of its member.
//!
//! The applier writes here after each entry. It leaves a clone of the state at each mark, and wherever an operator has
//! asked for a digest. The [comparison](crate::member::comparison) digests those clones in the background.

mod copies;
mod marks;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use mosaik_base::{
    error_text::ErrorText,
    rt::{lock, watch},
    wire,
};
use tokio::sync::{Notify, RwLock, oneshot};

pub(crate) use self::copies::{DigestCopy, HeldCopy};
use self::{
    copies::{CopyBudget, Room},
    marks::Marks,
};
use super::{Machine, state::DIGEST_EVERY};
use crate::proto::seal::{Behind, Point, Seal, Typed};

/// After a digest of the state, the next one waits this many times as long as that digest took. So
/// the digests take at most 2 % of a core.
pub(crate) const REST: u32 = 50;
/// Maximum number of future indices at which a digest is wanted.
const MAX_WANTED: usize = 16;

/// The digests and the standing of one replica.
#[derive(Debug, Default)]
pub struct Recorder {
    inner: Mutex<Inner>,
    standing: watch::Sender<Standing>,
    /// Wakes the comparison.
    news: Notify,
    /// Notified after each change of the marks.
    marks_changed: Notify,
    snapshot_wanted: Notify,
    room: Room,
    /// The leader holds a read guard while it attempts a switch, and a snapshot waits for the write guard.
    switching: RwLock<()>,
}

#[derive(Debug, Default)]
struct Inner {
    position: Position,
    /// The digests at `position`, without the state.
    point: Option<Point>,
    changes: Changes,
    /// The future indices at which to clone the state, with those who wait for the clone.
    wanted: BTreeMap<u64, Vec<oneshot::Sender<Capture>>>,
    marks: Marks,
    /// The last entry whose events differ from its seal, until the comparison has reported that.
    other_events: Option<(u64, Seal)>,
    /// The time that the last digest of the state took, with its clone.
    cost: Duration,
    /// The same without the clone. `None` before the first digest.
    digest_time: Option<Duration>,
    /// Whether the state's digest changes when the state is encoded and decoded.
    is_unstable: bool,
    copies: CopyBudget,
    held: HeldCopy,
    /// The last costly copy for a digest.
    costly_copy: Weak<DigestCopy>,
    is_copying: bool,
    /// The term in which this member runs entries on a draft.
    drafted_term: Option<u64>,
    /// Why the last clone for a draft has failed.
    clone_failure: Option<ErrorText>,
    /// The methods that were in each entry which this build has failed to reproduce.
    suspects: Vec<u64>,
}

/// Why a replica does less than usual.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub behind: Option<Behind>,
    /// Whether a call has left the state half changed, and the undo cannot read its snapshot.
    pub(crate) is_torn: bool,
    /// Whether the replica is stopping in order to start again from the state of a peer.
    pub(crate) is_replaced: bool,
}

impl Standing {
    /// Whether the state differs from the group's.
    pub fn is_wrong(&self) -> bool {
        self.behind.as_ref().is_some_and(Behind::is_wrong)
    }

    /// Whether the state may answer calls, feed leader tasks, and become a snapshot. The state of a replica that is
    /// merely behind is sound, because it is the group's state at an earlier entry.
    pub fn is_sound(&self) -> bool {
        !self.is_torn && !self.is_wrong()
    }

    /// Whether the replica's earlier answers and events may have been wrong.
    pub(crate) fn is_disowned(&self) -> bool {
        self.is_replaced || self.is_wrong()
    }
}

/// Lets another thread notice that the state has changed while that thread copied it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Changes {
    /// The number of changes to the state that have begun.
    begun: u64,
    is_in_progress: bool,
}

/// How far a replica is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The last applied entry.
    pub index: Option<u64>,
    /// Whether the log has had a command or a switch. Until then, replicas cannot differ.
    pub(crate) has_history: bool,
}

/// The facts about an entry that the applier has just applied or restored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded {
    pub(super) position: Position,
    pub(super) replies: u64,
    /// The events of this entry, if the program declares events and the replica has run the entry.
    pub(super) events: Option<Typed>,
}

/// A point, and a clone of its state that has yet to be digested.
#[derive(Clone)]
pub struct Capture {
    pub point: Point,
    pub state: Arc<DigestCopy>,
}

/// The applier's side.
impl Recorder {
    /// Records that the state is about to change.
    pub(super) fn begin(&self) {
        let changes = &mut lock(&self.inner).changes;
        changes.begun += 1;
        changes.is_in_progress = true;
    }

    /// Records that an entry was applied. An entry that an undo applies again adds nothing.
    pub(super) fn applied(&self, recorded: Recorded, is_marked: bool, machine: &Machine) {
        let mut inner = lock(&self.inner);
        let Some(point) = inner.advance(recorded) else {
            return;
        };
        let waiting = inner.wanted_at(point.index);
        drop(inner);
        if waiting.is_empty() && !is_marked {
            return;
        }
        // A clone may be slow, so it runs without the lock.
        let state = self.blocking(|| self.freeze(machine));
        let capture = Capture { point, state };
        for sender in waiting {
            // The operator may have given up.
            drop(sender.send(capture.clone()));
        }
        if is_marked {
            self.add_mark(capture);
        }
    }

    /// Records that a snapshot or a checkpoint was restored.
    pub(super) fn restored(&self, recorded: Recorded) {
        lock(&self.inner).advance(recorded);
    }

    /// Records that the entry at `index` has emitted other events than its seal records.
    pub(super) fn note_other_events(&self, index: u64, seal: &Seal) {
        lock(&self.inner).other_events = Some((index, seal.clone()));
        self.wake();
    }
}

impl Recorder {
    pub fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// Whether the replica applies no entries for now.
    pub fn is_behind(&self) -> bool {
        self.standing.borrow().behind.is_some()
    }

    /// See [`Standing::is_sound`].
    pub fn is_sound(&self) -> bool {
        self.standing.borrow().is_sound()
    }

    /// Waits until the standing meets a condition.
    pub async fn until(&self, condition: fn(&Standing) -> bool) {
        // `self` owns the sender, so the channel stays open.
        drop(self.standing.subscribe().wait_for(condition).await);
    }

    pub(crate) fn change_standing(&self, change: impl FnOnce(&mut Standing)) {
        self.standing.send_modify(change);
        self.wake();
    }

    /// Records why the replica has stopped applying entries. A wrong state stays wrong until the replica restarts.
    pub(crate) fn set_behind(&self, behind: Option<Behind>) {
        self.change_standing(|standing| {
            if !standing.is_wrong() {
                standing.behind = behind;
            }
        });
    }

    /// Whether the state is exactly at the [position](Self::position).
    pub fn is_at_rest(&self) -> bool {
        !lock(&self.inner).changes.is_in_progress
    }

    pub fn position(&self) -> Position {
        lock(&self.inner).position
    }

    /// The digests after the last entry, without the state.
    pub fn point(&self) -> Option<Point> {
        lock(&self.inner).point
    }

    /// Asks for a snapshot of the entries so far.
    pub fn want_snapshot(&self) {
        self.snapshot_wanted.notify_one();
    }

    pub(crate) async fn snapshot_wanted(&self) {
        self.snapshot_wanted.notified().await;
    }

    /// Clones the state, if it rests at `index`. Blocks. `machine` must share the replica's state.
    pub fn capture(&self, index: u64, machine: &Machine) -> Option<Capture> {
        let inner = lock(&self.inner);
        let changes = inner.changes;
        let point = inner.point.filter(|point| point.index == index)?;
        drop(inner);
        if changes.is_in_progress {
            return None;
        }
        let state = self.freeze(machine);
        // The lock was free during the copy, which may therefore hold a later entry.
        (lock(&self.inner).changes == changes).then_some(Capture { point, state })
    }

    /// Asks for a clone of the state at a future index. Returns `None` if the replica has reached that index. The
    /// receiver fails if a snapshot skips the index.
    pub fn want(&self, index: u64) -> Option<oneshot::Receiver<Capture>> {
        let mut inner = lock(&self.inner);
        if inner.position.index >= Some(index) {
            return None;
        }
        let (sender, capture) = oneshot::channel();
        inner.wanted.entry(index).or_default().push(sender);
        if inner.wanted.len() > MAX_WANTED {
            inner.wanted.pop_last();
        }
        Some(capture)
    }

    /// Takes the last entry whose events differ from its seal.
    pub(crate) fn take_other_events(&self) -> Option<(u64, Seal)> {
        lock(&self.inner).other_events.take()
    }

    /// The time that the last digest of the state took.
    pub fn cost(&self) -> Duration {
        lock(&self.inner).cost
    }

    /// Whether equal states may have different digests, so that only results and messages are compared.
    pub(crate) fn is_unstable(&self) -> bool {
        lock(&self.inner).is_unstable
    }

    pub(crate) fn set_unstable(&self) {
        if !std::mem::replace(&mut lock(&self.inner).is_unstable, true) {
            tracing::warn!(
                "the state has no stable encoding: it changes when it is encoded and decoded. Members \
                 compare only the results, messages and events of its commands"
            );
        }
    }

    /// Records that this member runs the entries of `term` on a draft, before the replica runs them again.
    pub(crate) fn set_drafted_term(&self, term: u64) {
        lock(&self.inner).drafted_term = Some(term);
    }

    pub(crate) fn has_drafted(&self, term: u64) -> bool {
        lock(&self.inner).drafted_term == Some(term)
    }

    pub(crate) fn clone_failure(&self) -> Option<ErrorText> {
        lock(&self.inner).clone_failure.clone()
    }

    pub(crate) fn set_clone_failure(&self, why: Option<ErrorText>) {
        if std::mem::replace(&mut lock(&self.inner).clone_failure, why.clone()) != why {
            self.wake();
        }
    }

    /// The method that is known not to be deterministic.
    pub fn suspect(&self) -> Option<u64> {
        match lock(&self.inner).suspects[..] {
            [only] => Some(only),
            _ => None,
        }
    }

    /// Takes the methods of an entry that has differed, and returns those that were in each such entry. An entry also holds
    /// the calls of sound methods.
    pub(crate) fn narrow_suspects(&self, methods: Vec<u64>) -> Vec<u64> {
        let suspects = &mut lock(&self.inner).suspects;
        suspects.retain(|method| methods.contains(method));
        if suspects.is_empty() {
            *suspects = methods;
        }
        suspects.clone()
    }

    /// Waits until the standing, the marks or the events may have changed, or until [`wake`](Self::wake).
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    pub fn wake(&self) {
        self.news.notify_one();
    }
}

impl Inner {
    /// Moves to a later position, and returns its point.
    fn advance(&mut self, recorded: Recorded) -> Option<Point> {
        let index = recorded.position.index?;
        // During an undo, the state is behind the position.
        self.changes.is_in_progress = Some(index) < self.position.index;
        if Some(index) <= self.position.index {
            return None;
        }
        // The digest of the events begins anew after each multiple, so that a replica which has skipped
        // entries can be compared again.
        let is_first = index == 0 || index % DIGEST_EVERY == 1;
        let before = self.point.and_then(|point| point.events);
        let before = is_first.then_some(0).or(before.map(|events| events.digest));
        let point = Point {
            index,
            replies: recorded.replies,
            events: recorded.events.zip(before).map(|(events, before)| Typed {
                digest: wire::mix(before, events.digest),
                ..events
            }),
            state: None,
        };
        self.position = recorded.position;
        self.point = Some(point);
        Some(point)
    }

    /// Drops the wishes up to `index`, and returns those who still wait for that very index.
    fn wanted_at(&mut self, index: u64) -> Vec<oneshot::Sender<Capture>> {
        let mut waiting = Vec::new();
        while let Some(first) = self.wanted.first_entry()
            && *first.key() <= index
        {
            let (at, senders) = first.remove_entry();
            if at == index {
                waiting = senders;
            }
        }
        waiting.retain(|sender| !sender.is_closed());
        waiting
    }
}

impl fmt::Debug for Capture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Capture").field(&self.point).finish()
    }
}
