//! The writer: the one task that commits, for all groups.
//!
//! The writer takes all queued writes, commits them with one sync, notifies the callers, and
//! repeats. A non-urgent write waits for the next urgent write, or until the writer is idle.
//!
//! The writer has a thread of its own, which an urgent write wakes directly. So a leader's sync begins
//! while its entry is still being sent, and no worker thread has to pass a write or its result on.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    rt::{self, Instant, watch},
    status::Stopwatch,
};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    engine::{Change, ChangeResult, LogEngine},
    error::{Failure, RewriteError, WriteError},
    shrink,
    state::GroupState,
};

/// Maximum number of queued writes, across all groups.
const QUEUE: usize = 1024;
/// Approximate size limit for queued and in-flight writes, across all groups: 64 MiB. A larger
/// write is admitted alone.
const QUEUE_BYTES: usize = 64 * 1024 * 1024;
/// Bytes of [`QUEUE_BYTES`] per semaphore permit.
const UNIT: usize = 1024;
/// Maximum number of writes per commit.
const BATCH: usize = 1024;
/// Approximate size limit of a commit: 8 MiB.
const BATCH_BYTES: usize = 8 * 1024 * 1024;
/// Idle time after which non-urgent writes are committed and the mark is synced.
const QUIET: Duration = Duration::from_millis(50);
/// The shortest and the longest time between two syncs of the mark while the writer is busy.
const MARK_EVERY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Within those limits, the pause is this multiple of the last sync. The mark then takes 1 % of the
/// writer's time.
const MARK_PAUSE: u32 = 100;

/// The completion callback of a job. Receives the log's state if the job opened the log.
pub(super) type OnComplete = Box<dyn FnOnce(Result<Option<GroupState>, WriteError>) + Send>;

/// A queued write.
pub(super) struct Job {
    pub(super) change: Change,
    /// Whether a caller is waiting for the write to become durable.
    pub(super) urgent: bool,
    /// Approximate memory use, in bytes.
    pub(super) bytes: usize,
    pub(super) done: OnComplete,
}

enum Message {
    Write(Job, OwnedSemaphorePermit),
    Close(oneshot::Sender<()>),
}

/// A shared handle for submitting writes to the writer task.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    engine: Arc<dyn LogEngine>,
    /// `None` for a non-blocking engine, whose writes are done inline.
    queue: Option<mpsc::Sender<Message>>,
    /// `None` for a non-blocking engine, which has no files.
    rewrites: Option<mpsc::Sender<shrink::Request>>,
    room: Arc<Semaphore>,
    /// Notified for each message that must not wait until the writer is idle.
    urgent: Arc<Notify>,
    failed: watch::Sender<Option<Failure>>,
    counters: Arc<Counters>,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    /// Commits, each with one sync of the log.
    pub(super) commits: AtomicU64,
    /// Writes in all commits together.
    pub(super) writes: AtomicU64,
    /// The time of each commit of the writer task.
    pub(super) syncs: Stopwatch,
}

/// Reserved queue capacity for one write.
pub(super) struct WritePermit<'a> {
    writer: &'a Writer,
    permits: Option<(mpsc::Permit<'a, Message>, OwnedSemaphorePermit)>,
}

impl Writer {
    /// Creates a writer. Spawns the writer task only if `engine` blocks.
    pub(super) fn start(engine: Arc<dyn LogEngine>, tasks: &rt::Tasks) -> Self {
        let mut writer = Self {
            engine: engine.clone(),
            queue: None,
            rewrites: None,
            room: Arc::new(Semaphore::new(QUEUE_BYTES / UNIT)),
            urgent: Arc::default(),
            failed: watch::Sender::new(None),
            counters: Arc::default(),
        };
        if engine.blocks() {
            let (queue, incoming) = mpsc::channel(QUEUE);
            let task = WriterTask {
                engine,
                incoming,
                urgent: writer.urgent.clone(),
                failed: writer.failed.clone(),
                counters: writer.counters.clone(),
                waiting: Vec::new(),
                bytes: 0,
                is_mark_unsynced: false,
                mark_at: rt::now(),
                quiet_at: rt::now(),
            };
            writer.queue = Some(queue);
            let (rewrites, requests) = mpsc::channel(shrink::MAX_REQUESTS);
            writer.rewrites = Some(rewrites);
            let failed = writer.failed.clone();
            let shrinking = shrink::run(writer.engine.clone(), requests, move |failure| {
                fail(&failed, failure)
            });
            tasks.spawn(async move {
                tokio::select! {
                    biased;
                    () = rt::on_own_thread("mosaik storage", Box::pin(task.run())) => {}
                    never = shrinking => never,
                }
            });
        }
        writer
    }

    pub(super) fn engine(&self) -> &Arc<dyn LogEngine> {
        &self.engine
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Watches for an engine failure.
    pub(super) fn failure(&self) -> watch::Receiver<Option<Failure>> {
        self.failed.subscribe()
    }

    /// Records an engine failure.
    pub(super) fn fail(&self, failure: &Failure) {
        fail(&self.failed, failure);
    }

    /// Waits until the queue has capacity for a write of size `bytes`.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<WritePermit<'_>, Failure> {
        let writer = self;
        let Some(queue) = &self.queue else {
            return Ok(WritePermit {
                writer,
                permits: None,
            });
        };
        let units = bytes.div_ceil(UNIT).clamp(1, QUEUE_BYTES / UNIT);
        let units = u32::try_from(units).unwrap_or(u32::MAX);
        let room = self.room.clone().acquire_many_owned(units).await;
        let room = room.map_err(|_| Failure::Closed)?;
        if queue.capacity() <= QUEUE / 2 {
            // Otherwise writes that are not urgent could fill the queue while the writer sleeps.
            self.urgent.notify_one();
        }
        let permit = queue.reserve().await.map_err(|_| Failure::Closed)?;
        Ok(WritePermit {
            writer,
            permits: Some((permit, room)),
        })
    }

    /// Returns once the files hold no entry whose removal was durable before this call.
    pub(super) async fn shrink(&self) -> Result<(), RewriteError> {
        let Some(rewrites) = &self.rewrites else {
            return Ok(());
        };
        let (request, result) = oneshot::channel();
        rewrites.send(request).await.map_err(|_| Failure::Closed)?;
        result.await.map_err(|_| Failure::Closed)?
    }

    /// Finishes all submitted writes, then stops the writer and closes the engine.
    pub(super) async fn close(&self) {
        let Some(queue) = &self.queue else {
            self.engine.close();
            return;
        };
        let (closed, wait) = oneshot::channel();
        if queue.send(Message::Close(closed)).await.is_ok() {
            self.urgent.notify_one();
            // An error means that the writer has already stopped.
            drop(wait.await);
        }
    }
}

impl WritePermit<'_> {
    /// Submits a write. The caller must run the returned closure while holding no lock.
    pub(super) fn send(self, job: Job) -> impl FnOnce() + use<> {
        let completed = match self.permits {
            Some((permit, room)) => {
                let is_urgent = job.urgent;
                permit.send(Message::Write(job, room));
                if is_urgent {
                    self.writer.urgent.notify_one();
                }
                None
            }
            None => {
                let counters = &self.writer.counters;
                let outcome = commit(&*self.writer.engine, counters, &[&job.change]);
                let outcome = outcome.map(|outcomes| outcomes.into_iter().next());
                Some((job, outcome))
            }
        };
        move || {
            if let Some((job, outcome)) = completed {
                complete(job, outcome);
            }
        }
    }
}

struct WriterTask {
    engine: Arc<dyn LogEngine>,
    incoming: mpsc::Receiver<Message>,
    urgent: Arc<Notify>,
    failed: watch::Sender<Option<Failure>>,
    counters: Arc<Counters>,
    /// The jobs of the next commit.
    waiting: Vec<(Job, OwnedSemaphorePermit)>,
    bytes: usize,
    /// Whether there were commits since the mark was synced.
    is_mark_unsynced: bool,
    /// When a busy writer syncs the mark next.
    mark_at: Instant,
    quiet_at: Instant,
}

impl WriterTask {
    async fn run(mut self) {
        loop {
            let has_idle_work = !self.waiting.is_empty() || self.is_mark_unsynced;
            let mut is_quiet = false;
            let mut message = self.incoming.try_recv().ok();
            if message.is_none() && has_idle_work {
                // Each entry is followed by its commit index, which is not worth waking the thread for.
                let woken = rt::timeout_at(self.quiet_at, self.urgent.notified()).await;
                is_quiet = woken.is_err();
                message = self.incoming.try_recv().ok();
            } else if message.is_none() {
                message = self.incoming.recv().await;
                if message.is_none() {
                    return self.end().await;
                }
            }
            if let Some(closed) = message.and_then(|first| self.take(first)) {
                self.incoming.close();
                self.end().await;
                // The caller may have been cancelled.
                let _ = closed.send(());
                return;
            }
            if is_quiet || self.waiting.iter().any(|(job, _)| job.urgent) || self.is_full() {
                self.commit().await;
            }
            if self.is_mark_unsynced && (is_quiet || rt::now() >= self.mark_at) {
                self.mark().await;
            }
        }
    }

    fn is_full(&self) -> bool {
        self.waiting.len() >= BATCH || self.bytes >= BATCH_BYTES
    }

    /// Adds `first` and further queued messages to the batch. On a close request, returns the
    /// request's reply channel.
    fn take(&mut self, first: Message) -> Option<oneshot::Sender<()>> {
        self.quiet_at = rt::now() + QUIET;
        let mut next = Some(first);
        while let Some(message) = next {
            match message {
                Message::Write(job, room) => {
                    self.bytes += job.bytes;
                    self.waiting.push((job, room));
                }
                Message::Close(closed) => return Some(closed),
            }
            next = if self.is_full() {
                None
            } else {
                self.incoming.try_recv().ok()
            };
        }
        None
    }

    /// Commits the batch and notifies the callers.
    async fn commit(&mut self) {
        self.bytes = 0;
        let jobs = std::mem::take(&mut self.waiting);
        if jobs.is_empty() {
            return;
        }
        let failed = self.failed.borrow().clone();
        let (jobs, outcomes) = match failed {
            // After a failed commit the content of the files is unknown, so nothing more is written.
            Some(failure) => (jobs, Err(failure)),
            None => {
                let engine = self.engine.clone();
                let counters = self.counters.clone();
                rt::blocking(move || {
                    let changes: Vec<_> = jobs.iter().map(|(job, _)| &job.change).collect();
                    let began = rt::now();
                    let outcomes = commit(&*engine, &counters, &changes);
                    counters.syncs.record(began.elapsed());
                    (jobs, outcomes)
                })
                .await
            }
        };
        self.is_mark_unsynced = true;
        match outcomes {
            Ok(outcomes) => {
                let mut outcomes = outcomes.into_iter();
                for (job, _) in jobs {
                    complete(job, Ok(outcomes.next()));
                }
            }
            Err(failure) => {
                self.fail(&failure);
                for (job, _) in jobs {
                    complete(job, Err(failure.clone()));
                }
            }
        }
        self.quiet_at = rt::now() + QUIET;
    }

    async fn mark(&mut self) {
        self.is_mark_unsynced = false;
        if self.failed.borrow().is_some() {
            return;
        }
        let engine = self.engine.clone();
        let began = rt::now();
        let marked = rt::blocking(move || engine.mark()).await;
        let pause = rt::now().duration_since(began).saturating_mul(MARK_PAUSE);
        self.mark_at = rt::now() + pause.clamp(MARK_EVERY.0, MARK_EVERY.1);
        if let Err(failure) = marked {
            self.fail(&failure);
        }
    }

    /// Finishes all submitted writes and closes the engine.
    async fn end(mut self) {
        let mut others = Vec::new();
        loop {
            self.commit().await;
            let Some(message) = self.incoming.recv().await else {
                break;
            };
            others.extend(self.take(message));
        }
        if self.is_mark_unsynced {
            self.mark().await;
        }
        let engine = self.engine.clone();
        rt::blocking(move || engine.close()).await;
        for closed in others {
            // The caller may have been cancelled.
            let _ = closed.send(());
        }
    }

    fn fail(&self, failure: &Failure) {
        fail(&self.failed, failure);
    }
}

/// Records and logs the first failure. Ignores later failures.
fn fail(failed: &watch::Sender<Option<Failure>>, failure: &Failure) {
    let is_first = failed.send_if_modified(|held| {
        let is_first = held.is_none();
        held.get_or_insert_with(|| failure.clone());
        is_first
    });
    if is_first {
        tracing::error!(%failure, "the storage of groups is out of service");
    }
}

fn commit(
    engine: &dyn LogEngine,
    counters: &Counters,
    changes: &[&Change],
) -> Result<Vec<ChangeResult>, Failure> {
    let outcomes = engine.commit(changes)?;
    counters.commits.fetch_add(1, Ordering::Relaxed);
    let writes = u64::try_from(changes.len()).unwrap_or(u64::MAX);
    counters.writes.fetch_add(writes, Ordering::Relaxed);
    Ok(outcomes)
}

fn complete(job: Job, outcome: Result<Option<ChangeResult>, Failure>) {
    let result = match outcome {
        Ok(Some(ChangeResult::Opened(state))) => Ok(Some(state)),
        Ok(Some(ChangeResult::Written)) => Ok(None),
        Ok(Some(ChangeResult::Fenced { current })) => {
            let incarnation = match &job.change {
                Change::Write { incarnation, .. } => *incarnation,
                Change::Open { .. } => 0,
            };
            Err(WriteError::Fenced {
                group: job.change.group(),
                incarnation,
                current,
            })
        }
        Ok(Some(ChangeResult::Refused(refusal))) => Err(WriteError::Refused(refusal)),
        // Treat a missing result as a closed engine.
        Ok(None) => Err(WriteError::Failed(Failure::Closed)),
        Err(failure) => Err(WriteError::Failed(failure)),
    };
    (job.done)(result);
}
