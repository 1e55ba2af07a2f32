//! The progress of a replica, as other tasks see it.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    id::MemberId,
    rt::{self, Backoff, Instant, lock, watch},
};
use tokio::sync::oneshot;

use super::types;
use crate::{
    common::{problem::SnapshotFailure, status::TimerPanic},
    machine::{
        Applier, FatalError, Superseded, UsedCommands, applied_index::AppliedIndex,
        recorder::Recorder, timers::TimerStatus,
    },
    proto::{log_id::LogId, membership::Membership},
    snapshot::state_image::StateImage,
};

/// The delay before a failed snapshot is tried again. On a full disk, each attempt briefly uses up all remaining space.
const SNAPSHOT_RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// The delay after another I/O error.
const IO_RETRY: Duration = Duration::from_secs(5);
/// A costly attempt is followed by a delay of this many times its duration.
const IO_RETRY_PER_COST: u32 = 10;

/// A shared handle for observing a replica's progress.
#[derive(Clone, Debug)]
pub struct Applied {
    shared: Arc<AppliedInner>,
}

#[derive(Debug)]
struct AppliedInner {
    index: Arc<AppliedIndex>,
    recorder: Arc<Recorder>,
    /// The group time that commands last saw, and the local time at which it was published.
    time: Mutex<Option<(u64, Instant)>>,
    progress: watch::Sender<Progress>,
    /// See [`Applied::watch_facts`].
    facts: watch::Sender<Progress>,
    snapshots: Mutex<Snapshots>,
}

#[derive(Debug)]
struct Snapshots {
    /// The time that the last attempt took.
    cost: Duration,
    retry: Backoff,
    /// Gets the image of the final state.
    last: Option<oneshot::Sender<StateImage>>,
    has_stopped: bool,
}

/// The published status of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry that was applied.
    pub applied: Option<LogId>,
    /// The last membership that was applied.
    pub membership: Option<Arc<Membership>>,
    /// Whether a command was ever applied.
    pub commands: bool,
    /// The total time during which the group had a leader.
    pub uptime: Duration,
    pub(crate) open_sessions: usize,
    /// The least epoch of fencing tokens, which the last import has set.
    pub floor: u64,
    /// Identifies the last import, and is 0 if there was none.
    pub(crate) import: u64,
    /// Which commands were ever applied.
    pub used: Arc<UsedCommands>,
    /// The index of the last attempt to switch the schema.
    pub switched_at: Option<u64>,
    /// See [`Applier::unrepeatable`].
    pub(crate) unrepeatable: Option<u64>,
    /// See [`Applier::size_limit`].
    pub size_limit: Option<u64>,
    pub timers: TimerStatus,
    /// Whether an operator has made the timers and the leader tasks wait.
    pub(crate) is_paused: bool,
    /// The number of timers that have panicked, and a description of the latest.
    pub timer_panics: (u32, TimerPanic),
    /// Set if another charter has replaced this charter.
    pub(crate) superseded: Option<Superseded>,
    /// See [`Applier::last_command`].
    pub(crate) last_command: Option<u64>,
    /// See [`Applier::last_deletion`].
    pub(crate) last_deletion: Option<u64>,
    /// Why the last attempt to write a snapshot has failed.
    pub(crate) snapshot_failure: Option<SnapshotFailure>,
    /// The fatal error that stopped the replica.
    pub(crate) halted: Option<FatalError>,
}

impl Progress {
    /// Whether a leader's entry has been applied, which establishes the charter. The founders write
    /// the first entry in term 0, without a leader.
    pub(crate) fn is_established(&self) -> bool {
        self.applied.is_some_and(|applied| applied.term > 0)
    }

    /// Compares the fields that change rarely. `commands` matters because it decides conflicts between charters.
    pub(crate) fn differs_in_facts(&self, other: &Self) -> bool {
        self.is_established() != other.is_established()
            || self.commands != other.commands
            || self.import != other.import
            || self.is_paused != other.is_paused
            || self.timer_panics.0 != other.timer_panics.0
            || self.membership != other.membership
            || !(Arc::ptr_eq(&self.used, &other.used) || self.used == other.used)
            || self.superseded != other.superseded
            || self.switched_at != other.switched_at
            || self.snapshot_failure != other.snapshot_failure
            || self.halted != other.halted
    }

    /// Whether a member is in the last membership that was applied.
    pub fn lists(&self, member: &MemberId) -> bool {
        let membership = self.membership.as_ref();
        membership.is_some_and(|membership| membership.members().contains(member))
    }
}

impl Applied {
    /// The index of the last entry that was applied.
    #[cfg(test)]
    pub fn index(&self) -> Option<u64> {
        self.shared.index.get()
    }

    /// Watches the progress. One update may cover several entries, whereas `index`
    /// never lags.
    pub fn watch(&self) -> watch::Receiver<Progress> {
        self.shared.progress.subscribe()
    }

    /// Like `watch`, with an update only if [a fact](Progress::differs_in_facts) or the next timer changes.
    pub(crate) fn watch_facts(&self) -> watch::Receiver<Progress> {
        self.shared.facts.subscribe()
    }

    pub fn recorder(&self) -> &Arc<Recorder> {
        &self.shared.recorder
    }

    /// The group time that commands last saw, and the local time at which they had been applied.
    pub fn time(&self) -> Option<(u64, Instant)> {
        *lock(&self.shared.time)
    }

    /// The time that the last snapshot of this replica took.
    pub(crate) fn snapshot_cost(&self) -> Duration {
        lock(&self.shared.snapshots).cost
    }

    /// Asks for an image of the state with which the replica stops, if a snapshot of that state is safe and useful.
    pub(crate) fn last_image(&self) -> oneshot::Receiver<StateImage> {
        let (sender, image) = oneshot::channel();
        let mut snapshots = lock(&self.shared.snapshots);
        snapshots.last = (!snapshots.has_stopped).then_some(sender);
        image
    }
}

/// The replica's side.
impl Applied {
    pub(super) fn new(index: Arc<AppliedIndex>, recorder: Arc<Recorder>) -> Self {
        let snapshots = Snapshots {
            cost: Duration::ZERO,
            retry: SNAPSHOT_RETRY,
            last: None,
            has_stopped: false,
        };
        Self {
            shared: Arc::new(AppliedInner {
                index,
                recorder,
                time: Mutex::new(None),
                progress: watch::Sender::default(),
                facts: watch::Sender::default(),
                snapshots: Mutex::new(snapshots),
            }),
        }
    }

    pub(crate) fn visible(&self) -> &Arc<AppliedIndex> {
        &self.shared.index
    }

    /// Publishes the replica's progress to watchers.
    pub(super) fn publish(&self, applier: &Applier) {
        let mut time = lock(&self.shared.time);
        // An entry without a timestamp, such as a leader's first, must not restart the time since the last.
        if time.is_none_or(|(known, _)| known != applier.now()) {
            *time = Some((applier.now(), rt::now()));
        }
        drop(time);
        let size_limit = applier.size_limit();
        self.change(|progress| {
            let (membership, at) = applier.membership();
            let known = progress.membership.as_ref().map(|known| known.log_id);
            if known != at
                && let Some(at) = at
            {
                match types::decode_membership(membership) {
                    Ok(decoded) => {
                        let membership = types::committed_membership(&decoded, at);
                        progress.membership = Some(Arc::new(membership));
                    }
                    // Unexpected: the membership came from openraft, or was already decoded for it.
                    Err(error) => tracing::error!(%error, "cannot decode the applied membership"),
                }
            }
            if progress.superseded.as_ref() != applier.superseded() {
                progress.superseded = applier.superseded().cloned();
            }
            if *progress.used != *applier.used() {
                progress.used = Arc::new(applier.used().clone());
            }
            progress.switched_at = applier.switched_at();
            progress.last_command = applier.last_command();
            progress.unrepeatable = applier.unrepeatable();
            progress.size_limit = size_limit;
            progress.last_deletion = applier.last_deletion();
            progress.commands = applier.has_commands();
            progress.timers = applier.timers();
            progress.is_paused = applier.is_paused();
            if progress.timer_panics.0 != applier.timer_panics().0 {
                progress.timer_panics.clone_from(applier.timer_panics());
            }
            progress.floor = applier.floor();
            progress.import = applier.import_tag();
            progress.uptime = applier.uptime();
            progress.open_sessions = applier.open_sessions();
            let before = std::mem::replace(&mut progress.applied, applier.last());
            before != progress.applied
        });
    }

    pub(super) fn set_snapshot_failure(&self, failure: Option<SnapshotFailure>) {
        if failure.is_none() {
            lock(&self.shared.snapshots).retry.reset();
        }
        self.change(|progress| {
            let changed = progress.snapshot_failure != failure;
            progress.snapshot_failure = failure;
            changed
        });
    }

    pub(super) fn set_snapshot_cost(&self, cost: Duration) {
        lock(&self.shared.snapshots).cost = cost;
    }

    /// Returns the delay after a further failed snapshot.
    pub(super) fn snapshot_delay(&self) -> Duration {
        let failure = self.shared.progress.borrow().snapshot_failure.clone();
        let mut snapshots = lock(&self.shared.snapshots);
        match failure {
            // Such an error often passes soon, and a repair may wait for the snapshot.
            Some(SnapshotFailure::Io(_)) => IO_RETRY.max(snapshots.cost * IO_RETRY_PER_COST),
            _ => snapshots.retry.delay(),
        }
    }

    pub(super) fn take_last_image_wish(&self) -> Option<oneshot::Sender<StateImage>> {
        let mut snapshots = lock(&self.shared.snapshots);
        snapshots.has_stopped = true;
        snapshots.last.take()
    }

    /// Publishes a fatal error and converts it to an I/O error.
    pub(super) fn halt(&self, halt: FatalError) -> io::Error {
        tracing::error!(%halt, "the state machine of a group has stopped");
        self.change(|progress| {
            progress.halted.get_or_insert(halt.clone());
            true
        });
        io::Error::other(halt)
    }

    /// `modify` returns whether it has changed the progress.
    fn change(&self, modify: impl FnOnce(&mut Progress) -> bool) {
        self.shared.progress.send_if_modified(|progress| {
            let is_modified = modify(progress);
            // Under this lock, the facts are never older than the progress that a watcher has read.
            self.shared.facts.send_if_modified(|facts| {
                let is_new =
                    facts.differs_in_facts(progress) || facts.timers.next != progress.timers.next;
                if is_new {
                    facts.clone_from(progress);
                }
                is_new
            });
            is_modified
        });
    }
}
