//! A member's replica of a topic, together with the record of its files.

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::rt;
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tracing::{info, warn};

use super::{check::Checker, chores::Chores, files::Files, progress::Progress, queues::Queues};
use crate::{
    groups::Group,
    topics::{
        client::access::Access,
        message::Holdings,
        queue_options::QueueOptions,
        segment,
        state::{
            delayed::Times,
            limits::Limits,
            log::{Log, SegmentId},
        },
    },
};

/// A member leaves this many bytes of its disk free, for the logs and snapshots of all its groups. It adds `RESERVE_SEGMENTS` for
/// its own tail.
pub(super) const RESERVE: u64 = 256 << 20;
const RESERVE_SEGMENTS: u64 = 32;
/// The most files that are read at once.
const MAX_READS: usize = 8;
/// The interval at which a task looks at the state without a new entry, because a repair replaces the state unannounced.
pub(crate) const RECHECK: Duration = Duration::from_secs(1);

pub(crate) struct TopicReplica {
    pub(crate) group: Group<Log>,
    pub(crate) access: Access,
    /// The limits that this node's program declares.
    pub(super) program: Limits,
    pub(crate) queue_options: QueueOptions,
    pub(super) checker: Checker,
    pub(super) consumers: std::sync::Mutex<Progress>,
    pub(crate) queues: Queues,
    pub(crate) holdings: watch::Sender<Holdings>,
    /// The segments whose files are synced, and not known to be damaged.
    pub(super) held: watch::Sender<BTreeSet<SegmentId>>,
    /// Notified when a file turns out to be damaged or absent.
    pub(super) has_lost: Notify,
    /// Held from the decision to delete files until they are gone. A restore waits for it.
    pub(super) deleting: Mutex<()>,
    chores: Chores,
    files: Arc<Files>,
    reads: Semaphore,
}

impl TopicReplica {
    pub(crate) fn new(
        group: Group<Log>,
        access: Access,
        dir: PathBuf,
        program: Limits,
        queue_options: QueueOptions,
        checker: Checker,
    ) -> Self {
        Self {
            group,
            access,
            program,
            queue_options,
            checker,
            consumers: std::sync::Mutex::default(),
            queues: Queues::default(),
            holdings: watch::Sender::default(),
            held: watch::Sender::default(),
            has_lost: Notify::new(),
            deleting: Mutex::default(),
            chores: Chores::default(),
            files: Arc::new(Files::new(dir)),
            reads: Semaphore::new(MAX_READS),
        }
    }

    /// Calls `find` after each applied entry, until it returns a value.
    pub(crate) async fn until<T>(&self, mut find: impl FnMut(&Log) -> Option<T>) -> T {
        let progress = self.group.joined().shared.progress();
        loop {
            let next = progress.get().map_or(0, |applied| applied + 1);
            if let Some(found) = self.group.peek(&mut find).flatten() {
                return found;
            }
            _ = rt::timeout(RECHECK, progress.wait_for(next)).await;
        }
    }

    /// Like [`until`](Self::until), but the calling task sleeps until `find` has returned a value. Use this for long waits.
    pub(crate) async fn until_work<T: Send + 'static>(
        &self,
        find: impl FnMut(&Log) -> Option<T> + Send + 'static,
    ) -> T {
        let mut find = Some(find);
        // We register under the lock of the state, so a check follows each entry that we have not seen.
        let find_or_register = |log: &Log| {
            let mut find = find.take()?;
            Some(find(log).ok_or_else(|| self.chores.add(find)))
        };
        match self.until(find_or_register).await {
            Ok(work) => work,
            Err(later) => later.await.expect("a chore is kept while its task waits"),
        }
    }

    /// Checks the conditions of [`until_work`](Self::until_work) after each applied entry.
    pub(crate) async fn wake_chores(&self) -> ! {
        self.until(|log| {
            self.chores.check(log);
            None
        })
        .await
    }

    /// Reads the local state, once it is not being restored.
    pub(crate) async fn look<T>(&self, mut look: impl FnMut(&Log) -> T) -> T {
        self.until(|log| Some(look(log))).await
    }

    /// The group's time in milliseconds since 1970, so that a new leader with a wrong clock shortens no delay.
    pub(crate) fn now(&self) -> u64 {
        let time = self.access.reach.groups.time_of(self.group.id());
        // Without a replica, this member commits nothing.
        time.unwrap_or_else(rt::unix_millis)
    }

    /// The times by which delayed messages are due now.
    pub(crate) fn times(&self) -> Times {
        let group = self.now();
        let of_day = self.access.reach.groups.time_of_day_in(self.group.id());
        Times {
            of_day: of_day.unwrap_or(group).min(group),
            group,
        }
    }

    pub(super) fn holds(&self, id: &SegmentId) -> bool {
        self.held.borrow().contains(id)
    }

    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> T + Send + 'static,
    ) -> T {
        let files = self.files.clone();
        rt::blocking(move || work(&files)).await
    }

    /// Reads from the file of a segment. After a failure that is not transient, the file counts as missing, unless a later
    /// version has written it.
    pub(super) async fn read_file<T: Send + 'static>(
        &self,
        id: SegmentId,
        read: impl FnOnce(&Files) -> io::Result<Option<T>> + Send + 'static,
    ) -> io::Result<Option<T>> {
        let _permit = self.reads.acquire().await;
        let was_held = self.holds(&id);
        let result = self.on_disk(read).await;
        match &result {
            Ok(None) if was_held => self.lose(id, "the file is damaged or gone"),
            Err(error) if segment::is_unknown_format(error) => {}
            Err(error) if was_held && !rt::is_transient(error) => self.lose(id, &error.to_string()),
            _ => {}
        }
        result
    }

    pub(super) fn lose(&self, id: SegmentId, why: &str) {
        if self.held.send_if_modified(|held| held.remove(&id)) {
            warn!(
                topic = self.access.topic(),
                file = id.file_name(),
                why,
                "a segment must be replaced"
            );
            self.note(|holdings| holdings.damaged += 1);
            self.has_lost.notify_one();
        }
    }

    /// Reads a file again, and returns whether it is sound. This also accepts a file that an operator has put back.
    pub(super) async fn verify(&self, id: SegmentId) -> io::Result<bool> {
        rt::retry(|| self.verify_once(id)).await
    }

    async fn verify_once(&self, id: SegmentId) -> io::Result<bool> {
        let is_new = !self.holds(&id);
        let is_sound = self
            .read_file(id, move |files| files.load(id))
            .await?
            .is_some();
        if is_sound && is_new {
            self.on_disk(move |files| files.sync(id)).await?;
            self.held.send_if_modified(|held| held.insert(id));
        }
        Ok(is_sound)
    }

    /// Verifies and stores a file from another node.
    pub(super) async fn put(&self, id: SegmentId, file: Bytes) -> io::Result<()> {
        let file = rt::compute(move || segment::verify(id, &file).map(|()| file)).await?;
        rt::retry(|| {
            let file = file.clone();
            self.store(id, || Ok(vec![file]))
        })
        .await
    }

    pub(super) async fn store(
        &self,
        id: SegmentId,
        make: impl FnOnce() -> io::Result<Vec<Bytes>> + Send + 'static,
    ) -> io::Result<()> {
        self.check_room().await?;
        let written = self.on_disk(move |files| files.write(id, &make()?)).await;
        self.set_trouble(written.as_ref().err());
        written.map(|()| _ = self.held.send_if_modified(|held| held.insert(id)))
    }

    pub(super) async fn check_room(&self) -> io::Result<()> {
        let reserve =
            RESERVE + RESERVE_SEGMENTS * self.look(|log| log.limits.segment_bytes()).await;
        self.on_disk(move |files| files.check_room(reserve))
            .await
            .inspect_err(|error| self.set_trouble(Some(error)))
    }

    pub(super) fn set_trouble(&self, error: Option<&io::Error>) {
        // Trouble makes the topic refuse messages. During a shortage, the member only counts as slow.
        if error.is_some_and(rt::is_transient) {
            return;
        }
        let topic = self.access.topic();
        let trouble = error.map(io::Error::to_string);
        match (self.note(|holdings| holdings.trouble = trouble), error) {
            (false, _) => {}
            (true, Some(error)) => warn!(topic, %error, "this member cannot write segments"),
            (true, None) => info!(topic, "this member writes segments again"),
        }
    }

    /// Returns whether the holdings have changed.
    pub(super) fn note(&self, change: impl FnOnce(&mut Holdings)) -> bool {
        self.holdings.send_if_modified(|holdings| {
            let before = holdings.clone();
            change(holdings);
            *holdings != before
        })
    }
}
