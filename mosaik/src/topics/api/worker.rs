//! The handle that takes the jobs of a durable share.
//!
//! A worker claims its share by a command, which proves the topic's key. It then joins the volatile share that the leader feeds.

use std::{
    convert::Infallible,
    fmt,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{Stream, StreamExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, mpsc, watch};
use tracing::warn;

use super::condition::TopicWhen;
use crate::{
    rt::{self, next_method},
    streams::{Job, Streams, Worker, WorkerBuilder},
    topics::{
        client::{access::Access, codec::Codec, reader::Reader},
        error::ReadError,
        machine::feed_name,
        message::Start,
        state::{
            block::Layout,
            consumer::{DEFAULT_TRIES, IfNew, Role},
            share::StoredJob,
        },
    },
};

/// A worker that no leader has fed for this time claims its share again, because a restored topic may not know the worker.
const RECLAIM: Duration = Duration::from_secs(3);

/// Configures a worker of a durable share. The options are those of [`WorkerBuilder`].
#[must_use = "call `build` to get the worker"]
pub struct DurableWorkerBuilder<T> {
    access: Access,
    codec: Codec,
    start: Start,
    share: String,
    tries: u32,
    volatile: WorkerBuilder<StoredJob>,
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
        let topic = streams.topic(feed_name(access.caller.shared.name(), &share));
        let volatile = topic
            .of_feed()
            .with_tickets(access.reach.options.all_tickets())
            .consumer_require(access.is_member())
            .consumer_builder()
            .share(&share);
        Self {
            access,
            codec,
            start,
            share,
            tries: DEFAULT_TRIES,
            volatile,
            datum: PhantomData,
        }
    }

    /// The most jobs that the worker holds. Default 32.
    pub fn prefetch(mut self, jobs: u32) -> Self {
        self.volatile = self.volatile.prefetch(jobs);
        self
    }

    /// The time for one job, from the moment that the application takes it. Default 30 s.
    pub fn ack_timeout(mut self, limit: Duration) -> Self {
        self.volatile = self.volatile.ack_timeout(limit);
        self
    }

    /// The number of failures after which a job becomes a dead letter. Default 5.
    pub fn tries(mut self, tries: u32) -> Self {
        self.tries = tries;
        self
    }

    /// The delay after a job's first failure. Default 0.5 s. Each further delay is four times as long, up to 64 times the first.
    pub fn retry_delay(mut self, first: Duration) -> Self {
        self.volatile = self.volatile.retry_delay(first);
        self
    }

    /// Creates the worker. The first worker of a name creates the share, which stays until an operator removes it.
    pub fn build(self) -> DurableWorker<T> {
        let (sender, updates) = mpsc::channel(2);
        let claimant = Claimant {
            share: self.share,
            role: Role::Worker { tries: self.tries },
            updates: sender,
            lacks_layout: Arc::default(),
            has_place: watch::Sender::new(false),
        };
        let intake = Intake {
            when: TopicWhen {
                group: self.access.group().when(),
                has_place: claimant.has_place.subscribe(),
            },
            access: self.access.clone(),
            codec: self.codec,
            updates,
            lacks_layout: claimant.lacks_layout.clone(),
            asked: None,
            volatile: None,
            ended: None,
            has_warned: false,
        };
        claimant.start(
            Reader::new(self.access, self.start),
            self.volatile.tries(self.tries),
        );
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
/// After a change of the topic's leader, the jobs without a stored acknowledgement are repeated. A job that this worker's type cannot
/// read waits for another worker, and uses up no try.
pub struct DurableWorker<T> {
    intake: Intake,
    datum: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> DurableWorker<T> {
    /// The next job. Waits while the topic is offline. Cancel-safe.
    ///
    /// # Errors
    /// Fails for good if the worker is refused or drained, its share is removed, or the network shuts down.
    pub async fn recv(&mut self) -> Result<Job<T>, ReadError> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    next_method! {
        /// Like [`recv`](Self::recv), but returns `None` in place of the error.
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Job<T>, ReadError>> {
        loop {
            let job = ready!(self.intake.poll_job(cx))?;
            let offset = job.offset;
            match self.intake.codec.decode(job.layout, &job.payload) {
                Ok(datum) => return Poll::Ready(Ok(Job::stored(job, datum, offset))),
                Err(why) => self.intake.return_unreadable(job, &why),
            }
        }
    }
}

impl<T> DurableWorker<T> {
    /// Takes no more jobs, hands back the unseen jobs, and waits for the rest.
    pub async fn drain(&mut self) {
        self.intake.ended.get_or_insert(ReadError::Closed);
        self.intake.updates.close();
        while let Ok(update) = self.intake.updates.try_recv() {
            self.intake.apply(update);
        }
        if let Some(volatile) = &mut self.intake.volatile {
            volatile.drain().await;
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
        match (&self.intake.ended, &self.intake.volatile) {
            (Some(why), _) => format!("{group}  the worker has ended: {why}\n"),
            (None, Some(volatile)) => format!("{group}{}", volatile.explain()),
            (None, None) => group.to_string(),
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
    volatile: Option<Box<Worker<StoredJob>>>,
    ended: Option<ReadError>,
    has_warned: bool,
}

enum Update {
    Joined(Box<Worker<StoredJob>>, Vec<Layout>),
    Layouts(Vec<Layout>),
    Ended(ReadError),
}

impl Intake {
    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Result<Job<StoredJob>, ReadError>> {
        loop {
            self.ended.clone().map_or(Ok(()), Err)?;
            if let Poll::Ready(update) = self.updates.poll_recv(cx) {
                self.apply(update.unwrap_or(Update::Ended(ReadError::Closed)));
                continue;
            }
            let Some(volatile) = self
                .volatile
                .as_mut()
                .filter(|_| self.asked.is_none_or(|it| it.1))
            else {
                return Poll::Pending;
            };
            let job = ready!(volatile.poll_next_unpin(cx)).ok_or(ReadError::Closed)?;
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
            Update::Joined(volatile, layouts) => {
                self.volatile = Some(volatile);
                self.codec.learn(&layouts);
            }
            Update::Layouts(layouts) => {
                self.asked = self.asked.map(|(layout, _)| (layout, true));
                self.codec.learn(&layouts);
            }
            Update::Ended(why) => (self.ended, self.volatile) = (Some(why), None),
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
    share: String,
    role: Role,
    updates: mpsc::Sender<Update>,
    lacks_layout: Arc<Notify>,
    has_place: watch::Sender<bool>,
}

impl Claimant {
    fn start(self, mut reader: Reader, volatile: WorkerBuilder<StoredJob>) {
        reader.access.caller.shared.tasks().clone().spawn(async move {
            let error = tokio::select! {
                biased;
                () = self.updates.closed() => ReadError::Closed,
                Err(error) = Box::pin(self.run(&mut reader, volatile)) => error,
            };
            if error != ReadError::Closed {
                warn!(topic = reader.access.topic(), share = self.share, %error, "a worker has ended");
            }
            self.has_place.send_replace(false);
            // The worker may have been dropped.
            drop(self.send(Update::Ended(error)).await);
        });
    }

    async fn run(
        &self,
        reader: &mut Reader,
        volatile: WorkerBuilder<StoredJob>,
    ) -> Result<Infallible, ReadError> {
        let claimed = reader.claim(&self.share, self.role).await.map_err(|error| match error.gap_end() {
            Some(_) => ReadError::Refused("the datums at the start of the new share are gone: choose a later start, or none".into()),
            None => error,
        })?;
        let volatile = Box::new(volatile.build());
        let when = volatile.when();
        self.send(Update::Joined(volatile, claimed.layouts)).await?;
        loop {
            let unfed = async {
                while rt::timeout(RECLAIM, when.online()).await.is_ok() {
                    self.has_place.send_replace(true);
                    when.online().not().await;
                    self.has_place.send_replace(false);
                }
            };
            let lacks_layout = tokio::select! {
                biased;
                () = self.lacks_layout.notified() => true,
                () = unfed => false,
            };
            // A removed share must not begin again by itself, since it would repeat all retained jobs.
            let claimed = reader
                .claim_with(&self.share, self.role, IfNew::Decline)
                .await?
                .ok_or(ReadError::Replaced)?;
            if lacks_layout {
                self.send(Update::Layouts(claimed.layouts)).await?;
            }
        }
    }

    async fn send(&self, update: Update) -> Result<(), ReadError> {
        self.updates
            .send(update)
            .await
            .map_err(|_| ReadError::Closed)
    }
}
