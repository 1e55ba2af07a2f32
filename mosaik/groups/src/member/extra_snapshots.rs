//! Takes snapshots before the length of the log calls for them.
//!
//! A restart replays the log with the code of a new build, so the replay should be short. A replica whose
//! state is wrong takes none of these snapshots, because an earlier build may need its log.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, Tasks};
use tracing::{info, warn};

use crate::{
    leader::drafts::Drafts,
    machine::{Machine, recorder::Standing},
    proto::log_id::LogId,
    raft::{Applied, Node},
    snapshot::{state_image::StateImage, store::SnapshotStore},
    storage::GroupLog,
};

/// The age of a command at which a snapshot replaces it.
const OLD: Duration = Duration::from_secs(3600);
/// A costly state waits this many times as long as its last snapshot took, if that is longer.
const OLD_PER_COST: u32 = 1000;
/// The least pause between two of these snapshots.
const PAUSE: Duration = Duration::from_secs(10);
/// Like [`OLD_PER_COST`], for the pause.
const PAUSE_PER_COST: u32 = 50;
/// The interval at which a request is repeated. Raft ignores a request while it works on a snapshot.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Takes a snapshot after a failed snapshot, and once commands are old. Runs until Raft stops.
pub(super) async fn run(node: Node, applied: Applied, store: SnapshotStore, checker: Arc<Machine>) {
    let recorder = applied.recorder();
    let mut progress = applied.watch();
    loop {
        let aged = async {
            let fresh =
                progress.wait_for(|progress| progress.last_deletion >= Some(covered(&store)));
            // `applied` keeps the channel open.
            let command = fresh.await.ok().and_then(|progress| progress.last_deletion);
            rt::sleep(OLD.max(applied.snapshot_cost() * OLD_PER_COST)).await;
            command
        };
        let goal = tokio::select! {
            biased;
            () = recorder.snapshot_wanted() => recorder.position().index,
            command = aged => command,
        };
        let has_failed = || progress.borrow().snapshot_failure.is_some();
        let is_due = || has_failed() || goal >= Some(covered(&store));
        if is_due() && !has_failed() {
            // The state may stay wrong for days, and a regular snapshot may fail meanwhile.
            let mut failures = applied.watch();
            tokio::select! {
                biased;
                () = recorder.until(Standing::is_sound) => {}
                _ = failures.wait_for(|facts| facts.snapshot_failure.is_some()) => {}
            }
            let checker = checker.clone();
            if rt::blocking(move || checker.has_early_values()).await {
                rt::sleep(PAUSE).await;
                continue;
            }
        }
        while is_due() {
            recorder.until_room_for_copy().await;
            if node.snapshot().await.is_err() {
                return;
            }
            rt::sleep(ASK_AGAIN).await;
        }
        rt::sleep(PAUSE.max(applied.snapshot_cost() * PAUSE_PER_COST)).await;
    }
}

/// One past the last entry of the current snapshot.
fn covered(store: &SnapshotStore) -> u64 {
    LogId::next_index(store.last())
}

/// The snapshots that the members of a node write at an orderly stop. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct LastSnapshots {
    tasks: Tasks,
    /// When the node began to stop, and the time that it has from then.
    grace: Arc<OnceLock<(Instant, Duration)>>,
}

impl LastSnapshots {
    pub(crate) fn new(tasks: &Tasks) -> Self {
        Self {
            tasks: tasks.nested(),
            grace: Arc::default(),
        }
    }

    /// Starts the time for stopping. A member that stops earlier takes no snapshot.
    pub(crate) fn allow(&self, grace: Duration) {
        self.grace.get_or_init(|| (rt::now(), grace));
    }

    /// Saves the state of a replica as soon as that replica has stopped, and its draft if that is ahead.
    pub(super) fn take(
        &self,
        name: &str,
        applied: &Applied,
        drafts: Arc<Drafts>,
        store: SnapshotStore,
        log: GroupLog,
    ) {
        if applied.snapshot_cost() >= self.time_left() {
            return;
        }
        let image = applied.last_image();
        let applied = applied.clone();
        let last_snapshots = self.clone();
        let group = name.to_owned();
        self.tasks.spawn(async move {
            let limit = |image| last_snapshots.clone().limited(image);
            let written = async {
                // A replica sends no image if it has no new commands, or if its state is wrong.
                if let Ok(image) = image.await {
                    store.publish(&log, store.write(limit(image)).await?).await?;
                }
                // The next leader may commit the entries in flight, and its build may not reproduce them.
                let shown = applied.recorder().position().index;
                if let Some(draft) = drafts.facts()
                    && Some(draft.last.index) > shown
                {
                    drafts.save_at(draft.last, (&store, &log), limit).await?;
                }
                io::Result::Ok(())
            };
            if let Err(error) = written.await {
                warn!(group, %error, "the last snapshot has failed, so the next start replays the log");
            }
        });
    }

    /// Waits until all snapshots are written, or the time is over.
    pub(crate) async fn finish(&self) {
        if rt::timeout(self.time_left(), self.tasks.wait())
            .await
            .is_err()
        {
            info!(
                "a last snapshot does not fit into the time for stopping, so the next start replays the log"
            );
        }
        self.tasks.cancel();
    }

    fn time_left(&self) -> Duration {
        match self.grace.get() {
            Some((began, grace)) => grace.saturating_sub(began.elapsed()),
            None => Duration::ZERO,
        }
    }

    /// Makes the encoding end with the time for stopping. Its thread cannot be cancelled.
    fn limited(self, mut image: StateImage) -> StateImage {
        let encode = image.encode;
        image.encode = Box::new(move |write| {
            let limited = Limited {
                write,
                tasks: &self.tasks,
            };
            // The buffer keeps the check off the many small writes.
            let mut buffered = io::BufWriter::new(limited);
            encode(&mut buffered)?;
            buffered.into_inner()?;
            Ok(())
        });
        image
    }
}

/// A writer that fails once its tasks are cancelled.
struct Limited<'a> {
    write: &'a mut dyn io::Write,
    tasks: &'a Tasks,
}

impl io::Write for Limited<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.tasks.is_cancelled() {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => self.write.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write.flush()
    }
}
