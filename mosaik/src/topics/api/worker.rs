//! The handle that takes the jobs of a durable share.
//!
//! A worker claims its share by a command, which proves the topic's key. Its session then gets jobs from each leader in turn.

use std::{
    fmt,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::Stream;
use mosaik_base::rt::{self, next_method};
use mosaik_streams::{Job, JobControl, RETRY_DELAY, Shift, Streams, Terms, run_handlers};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, mpsc, watch};
use tracing::warn;

use super::condition::TopicWhen;
use crate::topics::{
    client::{
        access::Access,
        codec::Codec,
        reader::Reader,
        worker_session::{SharedWorker, WorkerSession},
    },
    error::{DrainError, ReadError},
    message::Start,
    state::{
        block::Layout,
        consumer::{IfNew, Role},
        share::StoredJob,
    },
};

/// At most one update of each kind is unread.
const MAX_UPDATES: usize = 3;
/// A worker that no leader has fed for this time claims its share again, because a restored topic may not know the worker.
const RECLAIM: Duration = Duration::from_secs(3);

/// Configures a worker of a durable share. The options are those of [`WorkerBuilder`](crate::streams::WorkerBuilder).
#[must_use = "call `run`, or `build` to get the worker"]
pub struct DurableWorkerBuilder<T> {
    access: Access,
    codec: Codec,
    start: Start,
    share: String,
    streams: Streams,
    terms: Terms,
    retry_delay: Duration,
    datum: PhantomData<fn() -> T>,
}

impl<T> DurableWorkerBuilder<T> {
    pub(super) fn new(
        access: Access,
        codec: Codec,
        streams: &Streams,
        start: Start,
        share: String,
    ) -> Self {
        Self {
            access,
            codec,
            start,
            share,
            streams: streams.clone(),
            terms: Terms::DEFAULT,
            retry_delay: RETRY_DELAY,
            datum: PhantomData,
        }
    }

    /// The most jobs that the worker holds. With [`run`](Self::run), the most that it holds beyond one for each handler. Default 32.
    ///
    /// Prefetching saves quick jobs a round trip. A worker with slow jobs stops prefetching by itself.
    pub fn prefetch(mut self, jobs: u32) -> Self {
        self.terms.prefetch = jobs;
        self
    }

    /// The time for one job, from the moment that the application takes it. Default 30 s.
    pub fn ack_timeout(mut self, limit: Duration) -> Self {
        self.terms.timeout = limit;
        self
    }

    /// The number of failures after which a job becomes a dead letter. Default 5.
    pub fn tries(mut self, tries: u32) -> Self {
        self.terms.tries = tries;
        self
    }

    /// The delay after a job's first failure. Default 0.5 s. Each further delay is four times as long, up to 64 times the first.
    pub fn retry_delay(mut self, first: Duration) -> Self {
        self.retry_delay = first;
        self
    }

    /// Creates the worker. The first worker of a name creates the share, which stays until an operator removes it.
    /// After that, a worker is refused unless it chooses a start, such as `latest()`, because it would repeat finished jobs.
    ///
    /// You then call [`recv`](DurableWorker::recv) in a loop. To run several jobs at once, prefer [`run`](Self::run).
    pub fn build(self) -> DurableWorker<T> {
        self.start(None)
    }

    /// Calls `handler` for each job of the queue, for up to `concurrency` jobs at once, until the node stops.
    ///
    /// Each call runs in a task of its own. The jobs of one key run one after another, in the order of the topic, and a job
    /// that waits for its key uses up no try.
    ///
    /// If the handler returns `Ok`, the job is acknowledged. An `Err` or a panic is a failed try, so the job is retried
    /// after a delay. After its last try it becomes a dead letter, which quotes the error. For another outcome, such as a
    /// [`snooze`](JobControl::snooze), use the handler's second argument.
    ///
    /// **A handler can be cancelled at any `await`,** because another worker is about to get its job and its key. That happens
    /// after `ack_timeout`, which [`still_working`](JobControl::still_working) restarts, and after 8 seconds without a
    /// response from the topic's leader. Jobs run at least once, so make the handler safe to repeat.
    ///
    /// When the node shuts down, the running handlers get its `task_grace` to finish. The call then returns `Ok`, also if
    /// the topic has stopped too and can't store the last results. The worker logs a warning then, and those jobs run again.
    ///
    /// # Errors
    ///
    /// Fails if the worker is refused, if `concurrency` is 0, or if an operator removes the share.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the running handlers. Their jobs go back to the queue without using up a try.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// #[mosaik::stream(name = "mails", retain = "1d", join = tag("storage"))]
    /// struct Mail {
    ///     #[key]
    ///     to: String,
    ///     text: String,
    /// }
    ///
    /// # async fn deliver(_: &Mail) -> std::io::Result<()> { Ok(()) }
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// let senders = Mail::consumer_builder(&network).share("senders");
    /// senders.run(100, |mail, _job| async move { deliver(&mail).await }).await?;
    /// # Ok(()) }
    /// # fn main() {}
    /// ```
    #[doc(alias("for_each_concurrent", "process"))]
    pub async fn run<F, E>(
        self,
        concurrency: u32,
        handler: impl FnMut(T, JobControl) -> F,
    ) -> Result<(), ReadError>
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        if concurrency == 0 {
            return Err(ReadError::Refused(
                "a worker's concurrency must be at least 1".into(),
            ));
        }
        let mut worker = self.start(Some(concurrency));
        run_handlers(&mut worker, concurrency, handler).await;
        // The program may exit after this call, so the last results must be stored.
        worker.intake.drain().await;
        match worker.intake.ended.take() {
            None | Some(ReadError::Closed) => Ok(()),
            Some(error) => Err(error),
        }
    }

    fn start(self, concurrency: Option<u32>) -> DurableWorker<T> {
        let at_work = watch::Sender::new(());
        let session = WorkerSession {
            access: self.access,
            share: self.share,
            shared: Arc::new(SharedWorker::new(self.terms, self.retry_delay, concurrency)),
            has_place: watch::Sender::new(false),
            _at_work: at_work.subscribe(),
        };
        let role = Role::Worker {
            tries: self.terms.tries,
        };
        let shift = self.streams.begin_shift();
        let intake = Intake::start(session, role, shift, at_work, self.codec, self.start);
        DurableWorker {
            intake,
            datum: PhantomData,
        }
    }
}

impl<T> fmt::Debug for DurableWorkerBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableWorkerBuilder")
            .field("share", &self.share)
            .finish_non_exhaustive()
    }
}

/// Takes the jobs of a durable share. Each job is acknowledged, or becomes a stored dead letter.
///
/// A worker keeps its jobs when the topic's leader changes, and loses them after 8 s without a leader's answer. A job that this
/// worker's type cannot read waits for another worker, and uses up no try.
pub struct DurableWorker<T> {
    intake: Intake,
    datum: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> DurableWorker<T> {
    /// Waits for the next job of the consumer group, also while the topic is offline.
    ///
    /// Call [`Job::ack`] when the work is done. Otherwise the job is delivered again, and becomes a
    /// dead letter once its tries are used up. Delivery is at least once, and [`Job::offset`] lets
    /// you recognize a repeated job.
    ///
    /// # Errors
    ///
    /// Fails for good if the worker is refused or drained, its share is removed, or the network shuts down.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut worker: mosaik::topics::DurableWorker<String>) -> anyhow::Result<()> {
    /// let job = worker.recv().await?;
    /// println!("settling {}", *job);
    /// job.ack();
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<Job<T>, ReadError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    next_method! {
        /// Like [`recv`](Self::recv), but returns `None` in place of the error.
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Job<T>, ReadError>> {
        loop {
            let job = ready!(self.intake.poll_job(cx))?;
            match self.intake.codec.decode(job.layout, &job.payload) {
                Ok(message) => return Poll::Ready(Ok(Job::stored(job, message))),
                Err(why) => self.intake.return_unreadable(job, &why),
            }
        }
    }
}

impl<T> DurableWorker<T> {
    /// Leaves the consumer group without interrupting the jobs in progress.
    ///
    /// The worker takes no more jobs, and hands back those that the application has not seen. The
    /// call then waits until each other job is acknowledged, dropped or timed out, and until the
    /// topic has stored these results. So don't hold a job in the task that drains.
    /// Even after `Ok`, a job can run again if you acknowledged it only after its try had ended.
    ///
    /// # Errors
    ///
    /// Fails if the topic may not have stored an acknowledgement that was still unconfirmed at the
    /// call, or came later. That happens if no leader answers within 5 seconds after the last job has
    /// ended, or if the worker has lost its lease or its queue. Those jobs may then run again. The
    /// worker has ended in either case, so another call doesn't help.
    ///
    /// # Cancel safety
    ///
    /// Draining starts when the future is first polled. If you drop the future after that, the
    /// worker still takes no more jobs, and you can call `drain` again to wait for the rest.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut worker: mosaik::topics::DurableWorker<String>) -> anyhow::Result<()> {
    /// let job = worker.recv().await?;
    /// job.ack();
    /// worker.drain().await?;
    /// # Ok(()) }
    /// ```
    pub async fn drain(&mut self) -> Result<(), DrainError> {
        self.intake.drain().await;
        if self.intake.shared.has_stored_all_acks() {
            Ok(())
        } else {
            Err(DrainError)
        }
    }

    /// Builds conditions that wait for a state of the worker.
    pub fn when(&self) -> TopicWhen {
        self.intake.when.clone()
    }

    /// Whether the topic is online, and its leader feeds this worker.
    pub fn is_online(&self) -> bool {
        self.intake.when.is_online()
    }

    /// Describes the topic's group, and the worker's connection to its leader.
    pub fn explain(&self) -> String {
        let group = self
            .intake
            .codec
            .explain(self.intake.access.group().explain());
        match &self.intake.ended {
            Some(why) => format!("{group}  the worker has ended: {why}\n"),
            None => format!("{group}{}", self.intake.shared.explain()),
        }
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        self.intake.access.topic()
    }
}

impl<T: DeserializeOwned> Stream for DurableWorker<T> {
    type Item = Job<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Job<T>>> {
        self.poll_recv(cx).map(Result::ok)
    }
}

impl<T> fmt::Debug for DurableWorker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableWorker")
            .field("topic", &self.topic())
            .finish_non_exhaustive()
    }
}

/// The part of a worker that does not depend on its type.
struct Intake {
    access: Access,
    when: TopicWhen,
    codec: Codec,
    updates: mpsc::Receiver<Update>,
    lacks_layout: Arc<Notify>,
    /// The layout that was asked for last, and whether the answer has come.
    asked: Option<(u64, bool)>,
    shared: Arc<SharedWorker>,
    at_work: watch::Sender<()>,
    ended: Option<ReadError>,
    has_warned: bool,
}

enum Update {
    Joined(Vec<Layout>),
    Layouts(Vec<Layout>),
    Ended(ReadError),
}

impl Drop for Intake {
    fn drop(&mut self) {
        self.shared.drain();
    }
}

impl Intake {
    fn start(
        session: WorkerSession,
        role: Role,
        shift: Shift,
        at_work: watch::Sender<()>,
        codec: Codec,
        start: Start,
    ) -> Self {
        let (sender, updates) = mpsc::channel(MAX_UPDATES);
        let intake = Self {
            access: session.access.clone(),
            when: TopicWhen {
                group: session.access.group().when(),
                has_place: session.has_place.subscribe(),
            },
            codec,
            updates,
            lacks_layout: Arc::default(),
            asked: None,
            shared: session.shared.clone(),
            at_work,
            ended: None,
            has_warned: false,
        };
        let session = Arc::new(session);
        let reporter = Arc::downgrade(&session);
        intake.access.caller.shared.add_reporter(reporter);
        let claimant = Claimant {
            role,
            updates: sender,
            lacks_layout: intake.lacks_layout.clone(),
            shift,
            session,
        };
        claimant.start(Reader::new(intake.access.clone(), start));
        intake
    }

    /// Returns when the worker's session has ended.
    async fn drain(&mut self) {
        self.ended.get_or_insert(ReadError::Closed);
        self.updates.close();
        self.shared.drain();
        self.at_work.closed().await;
    }

    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Result<Job<StoredJob>, ReadError>> {
        loop {
            self.ended.clone().map_or(Ok(()), Err)?;
            if let Poll::Ready(update) = self.updates.poll_recv(cx) {
                self.apply(update.unwrap_or(Update::Ended(ReadError::Closed)));
                continue;
            }
            if self.asked.is_some_and(|(_, is_answered)| !is_answered) {
                return Poll::Pending;
            }
            let Some(job) = ready!(self.shared.poll_job(cx)) else {
                // The task may have sent its error just now.
                let update = self.updates.try_recv();
                self.apply(update.unwrap_or(Update::Ended(ReadError::Closed)));
                continue;
            };
            if self.codec.knows(job.layout) || self.asked == Some((job.layout, true)) {
                return Poll::Ready(Ok(job));
            }
            // The job's lease could end before the layout comes.
            self.asked = Some((job.layout, false));
            Job::return_unseen(job);
            self.lacks_layout.notify_one();
        }
    }

    fn apply(&mut self, update: Update) {
        match update {
            Update::Joined(layouts) => self.codec.learn(&layouts),
            Update::Layouts(layouts) => {
                self.asked = self.asked.map(|(layout, _)| (layout, true));
                self.codec.learn(&layouts);
            }
            Update::Ended(why) => self.ended = Some(why),
        }
    }

    fn return_unreadable(&mut self, job: Job<StoredJob>, why: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            warn!(
                topic = self.access.topic(),
                offset = job.offset,
                why,
                "this worker cannot read a job, which waits for another worker"
            );
        }
        Job::return_unreadable(job);
    }
}

/// The task that keeps a worker known to its share.
struct Claimant {
    session: Arc<WorkerSession>,
    role: Role,
    updates: mpsc::Sender<Update>,
    lacks_layout: Arc<Notify>,
    shift: Shift,
}

impl Claimant {
    fn start(self, mut reader: Reader) {
        let tasks = reader.access.caller.shared.tasks().clone();
        tasks.spawn(async move {
            let error = Box::pin(self.run(&mut reader)).await;
            if error != ReadError::Closed {
                warn!(topic = reader.access.topic(), share = self.session.share, %error, "a worker has ended");
            }
            self.send(Update::Ended(error)).await;
        });
    }

    async fn run(&self, reader: &mut Reader) -> ReadError {
        let claimed = tokio::select! {
            biased;
            () = self.session.is_dismissed(&self.shift) => return ReadError::Closed,
            claimed = reader.claim_queue(&self.session.share, self.role) => claimed,
        };
        match claimed {
            Ok(claimed) => self.send(Update::Joined(claimed.layouts)).await,
            Err(error) if error.gap_end().is_some() => {
                let why = "the messages at the start of the new share are gone: choose a later start, or none";
                return ReadError::Refused(why.into());
            }
            Err(error) => return error,
        }
        tokio::select! {
            biased;
            () = self.session.run(&self.shift) => ReadError::Closed,
            Err(error) = self.keep_claiming(reader) => error,
        }
    }

    async fn keep_claiming(&self, reader: &mut Reader) -> Result<!, ReadError> {
        let mut has_place = self.session.has_place.subscribe();
        loop {
            let unfed = async {
                // The session owns the sender, so the channel stays open.
                while rt::timeout(RECLAIM, has_place.wait_for(|has_place| *has_place))
                    .await
                    .is_ok()
                {
                    drop(has_place.wait_for(|has_place| !has_place).await);
                }
            };
            let lacks_layout = tokio::select! {
                biased;
                () = self.lacks_layout.notified() => true,
                () = unfed => false,
            };
            // A removed share must not begin again by itself, since it would repeat all retained jobs.
            let claimed = reader
                .claim_with(&self.session.share, self.role, IfNew::Decline)
                .await?
                .ok_or(ReadError::Replaced)?;
            if lacks_layout {
                self.send(Update::Layouts(claimed.layouts)).await;
            }
        }
    }

    async fn send(&self, update: Update) {
        // The jobs of a dropped or drained worker still need this task.
        drop(self.updates.send(update).await);
    }
}
