//! Gathers the messages of one producer into batches, and sends them as the [`Pipeline`] decides.
//!
//! A batch takes further messages until it is full, or until no other batch is in flight. So only full batches overlap, and a slow
//! feed does not send more and smaller batches.
//!
//! Batches overlap only as far as the topic can store them within [`IN_FLIGHT_TIME`]. On a slow link, further batches would gain
//! nothing, and all other commands would wait behind them in the log, including those that renew the leases of workers.
//!
//! Delayed messages travel in the same batches as plain ones, so they keep their order, and a producer that alternates between the
//! two kinds still fills its batches.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::Shared, stream::FuturesOrdered};
use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::{Notify, oneshot};

use super::{codec::Codec, writer::Writer};
use crate::{
    groups::layer::{Caller, Principal},
    topics::{
        error::AppendError,
        proto::pipeline::{Pipeline, Verdict},
        sent::Sent,
        state::{
            append::{Append, BATCH_BYTES},
            block::{MAX_DATUM, Record},
            limits::{Capacity, Limits},
            once::{AppendOnce, AppendedOnce, KeyUse, NewDelayed},
            position::{Hash, TopicPosition, shortened},
        },
    },
};

/// The most bytes that wait for an answer: 256 MiB.
const MAX_QUEUED: usize = 256 << 20;
/// The room for the headers around a full batch. Its log entry must stay below 1 MiB, because redb rounds a value up to a power of two.
///
/// Gain in `tests/compare`, row "disk bytes of a member for each byte": 2.1 with the room, 3.0 without.
const HEADROOM: usize = 4 << 10;
/// The most keys of `send_once` and delayed messages in a batch, which bounds its answer.
const MAX_KEYS: usize = 4096;
/// The most bytes that the id, the request, the time and the key of a delayed message add to its payload.
const DELAYED_HEADER: usize = 64;
/// The interval at which a batch in flight is checked for an outage.
const CHECK: Duration = Duration::from_secs(1);
/// The least time between the beginnings of two runs. It limits the log entries that a producer wastes on a topic that keeps
/// declining its batches.
const RUN_PAUSE: Duration = Duration::from_secs(1);
/// The bytes in flight are limited to what the topic stores in this time, at the pace of the last batch.
const IN_FLIGHT_TIME: Duration = Duration::from_secs(3);

type Outcome = Result<Arc<AppendedOnce>, AppendError>;

/// The idempotency key of a request.
#[derive(Clone, Copy)]
pub(crate) struct OnceKey<'a> {
    pub(crate) key: &'a str,
    pub(crate) principal: Option<Principal>,
}

pub(crate) struct Batcher {
    pub(crate) writer: Writer,
    batch_bytes: usize,
    queue: Mutex<Queue>,
    /// Wakes the sending task when a batch is full.
    has_filled: Notify,
}

#[derive(Default)]
struct Queue {
    /// The batch that takes the next message.
    open: Option<OpenBatch>,
    pipeline: Pipeline<Batch>,
    bytes: usize,
    /// The latest message. `None` while no task sends.
    last: Option<Queued>,
    /// The number of failures, each of which has emptied the queue.
    failures: u64,
    /// The number of stored batches in which the topic has rejected a message, and the error of the latest such message.
    rejections: u64,
    last_rejection: Option<AppendError>,
    run_allowed_at: Option<Instant>,
    /// The most bytes in batches that overlap. A single batch may be larger.
    window: usize,
}

struct OpenBatch {
    records: Vec<u8>,
    count: u32,
    once: BTreeMap<u32, Hash>,
    requests: Vec<u64>,
    delayed: Vec<NewDelayed>,
    max_delayed: Capacity,
    /// The size of all messages.
    bytes: usize,
    done: oneshot::Sender<Outcome>,
    outcome: Shared<oneshot::Receiver<Outcome>>,
}

struct Batch {
    append: AppendOnce,
    bytes: usize,
    done: oneshot::Sender<Outcome>,
}

/// A message in a batch.
#[derive(Clone)]
pub(crate) struct Queued {
    outcome: Shared<oneshot::Receiver<Outcome>>,
    /// The place among the records of the batch, or among its delayed messages.
    index: u32,
    failures: u64,
}

impl Queued {
    pub(crate) fn shares_batch(&self, other: &Self) -> bool {
        self.outcome.ptr_eq(&other.outcome)
    }

    pub(crate) async fn stored(self) -> Result<TopicPosition, AppendError> {
        Ok(self.sent().await?.value)
    }

    pub(crate) async fn sent(self) -> Result<Sent<TopicPosition>, AppendError> {
        let index = self.index;
        let batch = self.batch().await?;
        Sent::new(batch.appended.position(index), batch.key_use(index))
    }

    /// Like [`sent`](Self::sent), for a delayed message.
    pub(crate) async fn accepted(self) -> Result<KeyUse, AppendError> {
        let index = self.index as usize;
        let batch = self.batch().await?;
        let accepted = batch.delayed.get(index).copied().flatten();
        accepted.ok_or_else(too_many_delayed)
    }

    async fn batch(self) -> Outcome {
        let closed = |_| AppendError::Closed {
            may_be_applied: true,
        };
        self.outcome.await.map_err(closed)?
    }
}

impl Batcher {
    pub(crate) fn new(caller: Caller, codec: Codec, limits: Limits) -> Arc<Self> {
        let batch_bytes = (BATCH_BYTES - HEADROOM).min(limits.segment_bytes() as usize);
        Arc::new(Self {
            writer: Writer::new(caller, codec),
            batch_bytes,
            queue: Mutex::default(),
            has_filled: Notify::new(),
        })
    }

    /// Queues a message. With `follows`, fails if any batch has failed since that message, so that no gap arises.
    pub(crate) fn push(
        self: &Arc<Self>,
        record: Record<'_>,
        once: Option<OnceKey<'_>>,
        follows: Option<&Queued>,
    ) -> Result<Queued, AppendError> {
        let len = record.payload.len();
        check_size(len)?;
        let once = once.map(|OnceKey { key, principal }| {
            let request = self.writer.request_digest(principal, [record.payload]);
            (shortened(blake3::hash(key.as_bytes())), request)
        });
        self.enqueue(len, follows, |batch| {
            let index = batch.count;
            let before = batch.records.len();
            record.write(&mut batch.records);
            batch.bytes += batch.records.len() - before;
            batch.count += 1;
            if let Some((key, request)) = once {
                batch.once.insert(index, key);
                batch.requests.push(request);
            }
            index
        })
    }

    /// Queues a delayed message. The topic rejects it if the waiting messages would exceed `limit`.
    pub(crate) fn push_delayed(
        self: &Arc<Self>,
        message: NewDelayed,
        limit: Capacity,
    ) -> Result<Queued, AppendError> {
        check_size(message.payload.len())?;
        let len = message.payload.len() + DELAYED_HEADER;
        self.enqueue(len, None, |batch| {
            let index = batch.delayed.len() as u32;
            batch.delayed.push(message);
            batch.max_delayed = limit;
            batch.bytes += len;
            index
        })
    }

    /// Finds a batch with room for `len` bytes. `add` puts the message into that batch, and returns its place there.
    fn enqueue(
        self: &Arc<Self>,
        len: usize,
        follows: Option<&Queued>,
        add: impl FnOnce(&mut OpenBatch) -> u32,
    ) -> Result<Queued, AppendError> {
        let mut queue = lock(&self.queue);
        if queue.bytes + len > MAX_QUEUED {
            return Err(AppendError::Unavailable(
                "256 MiB of this producer's messages are waiting".into(),
            ));
        }
        if follows.is_some_and(|previous| previous.failures != queue.failures) {
            return Err(AppendError::Unavailable(
                "an earlier message of this producer has failed".into(),
            ));
        }
        let is_full = queue.open.as_ref().is_some_and(|batch| {
            batch.bytes + len > self.batch_bytes
                || batch.once.len() + batch.delayed.len() >= MAX_KEYS
        });
        if is_full {
            // The next batch is likely to fill up too, and a buffer that grows is copied.
            let capacity = queue.close_batch().min(self.batch_bytes) + HEADROOM;
            queue.open = Some(OpenBatch::new(capacity));
            self.has_filled.notify_one();
        }
        let mut batch = queue.open.take().unwrap_or_else(|| OpenBatch::new(0));
        let before = batch.bytes;
        let index = add(&mut batch);
        queue.bytes += batch.bytes - before;
        let queued = Queued {
            outcome: batch.outcome.clone(),
            index,
            failures: queue.failures,
        };
        queue.open = Some(batch);
        let was_idle = queue.last.replace(queued.clone()).is_none();
        drop(queue);
        if was_idle {
            self.writer
                .caller
                .shared
                .tasks()
                .spawn(Sending(Some(self.clone())).run());
        }
        Ok(queued)
    }

    /// Waits for the messages that are in flight.
    pub(crate) async fn flush(&self) -> Result<(), AppendError> {
        let (last, rejections) = {
            let queue = lock(&self.queue);
            (queue.last.clone(), queue.rejections)
        };
        if let Some(last) = last {
            last.batch().await?;
        }
        // Unlike any other failure, the rejection of a single message does not fail the messages behind it.
        let queue = lock(&self.queue);
        match &queue.last_rejection {
            Some(error) if queue.rejections != rejections => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns once all batches have ended. The next message then starts another task.
    async fn send_batches(self: &Arc<Self>) {
        let mut calls = FuturesOrdered::new();
        let mut check_at = rt::now() + CHECK;
        loop {
            {
                let mut queue = lock(&self.queue);
                if queue.pipeline.is_idle() {
                    queue.close_batch();
                }
                while (calls.is_empty() || queue.has_room_in_window())
                    && let Some((batch, mode)) = queue.pipeline.next_call()
                {
                    let bytes = batch.bytes;
                    let began = rt::now();
                    let call = self.writer.send(batch.append.clone(), mode);
                    calls.push_back(
                        call.map(move |outcome| (outcome, window(bytes, began.elapsed()))),
                    );
                }
                if calls.is_empty() {
                    queue.last = None;
                    return;
                }
                queue.allow_run_if_wanted();
            }
            tokio::select! {
                biased;
                Some((outcome, window)) = calls.next() => {
                    let mut queue = lock(&self.queue);
                    queue.window = window;
                    if let Some(verdict) = queue.pipeline.end_call(outcome) {
                        queue.answer(verdict);
                    }
                }
                () = rt::sleep_until(check_at) => {
                    check_at = rt::now() + CHECK;
                    if let Some(why) = self.writer.outage() {
                        let mut queue = lock(&self.queue);
                        let verdict = queue.pipeline.give_up(AppendError::InDoubt(why));
                        queue.answer(verdict);
                    }
                }
                () = self.has_filled.notified() => {}
            }
        }
    }
}

/// The bytes that may be in flight after a batch of `bytes` has taken `time`.
fn window(bytes: usize, time: Duration) -> usize {
    let window = bytes as u128 * IN_FLIGHT_TIME.as_micros() / time.as_micros().max(1);
    usize::try_from(window).unwrap_or(usize::MAX)
}

impl Queue {
    fn has_room_in_window(&self) -> bool {
        let sizes = self.pipeline.with_next_call().map(|batch| batch.bytes);
        sizes.sum::<usize>() <= self.window
    }

    /// Lets the batches overlap once one of them has to wait for its predecessor.
    fn allow_run_if_wanted(&mut self) {
        let is_recent = |time: Instant| time.elapsed() < RUN_PAUSE;
        if self.pipeline.wants_run() && !self.run_allowed_at.is_some_and(is_recent) {
            self.run_allowed_at = Some(rt::now());
            self.pipeline.allow_run(rt::random_u64());
        }
    }

    /// Moves the open batch to the pipeline, and returns the size of its records.
    fn close_batch(&mut self) -> usize {
        let Some(batch) = self.open.take() else {
            return 0;
        };
        let len = batch.records.len();
        let append = Append {
            records: batch.records.into(),
            once: batch.once,
            ..Append::default()
        };
        let append = AppendOnce {
            requests: batch.requests,
            delayed: batch.delayed,
            max_delayed: batch.max_delayed,
            ..append.into()
        };
        self.pipeline.push(Batch {
            append,
            bytes: batch.bytes,
            done: batch.done,
        });
        len
    }

    /// Passes a verdict to the callers of its batches. Errors of the channels are ignored, because the callers may have been cancelled.
    fn answer(&mut self, verdict: Verdict<Batch, AppendedOnce, AppendError>) {
        match verdict {
            Verdict::Stored(batch, appended) => {
                self.bytes -= batch.bytes;
                if let Some(error) = rejection(&appended) {
                    self.rejections += 1;
                    self.last_rejection = Some(error);
                }
                drop(batch.done.send(Ok(Arc::new(appended))));
            }
            Verdict::Failed {
                cause,
                in_doubt,
                unstored,
            } => {
                self.bytes = 0;
                self.failures += 1;
                for batch in in_doubt {
                    drop(batch.done.send(Err(cause.clone())));
                }
                let error = match cause {
                    AppendError::InDoubt(why) => AppendError::Unavailable(why),
                    AppendError::Closed { .. } => AppendError::Closed {
                        may_be_applied: false,
                    },
                    error => error,
                };
                // The open batch fails too, because its messages must not be stored in the place of the failed ones.
                let open = self.open.take().map(|batch| batch.done);
                for done in unstored.into_iter().map(|batch| batch.done).chain(open) {
                    drop(done.send(Err(error.clone())));
                }
            }
        }
    }
}

/// The error of a message that the topic has rejected, although it has stored the rest of the batch.
fn rejection(batch: &AppendedOnce) -> Option<AppendError> {
    if !batch.reused.is_empty() || batch.delayed.contains(&Some(KeyUse::Reused)) {
        return Some(AppendError::KeyReused);
    }
    batch.delayed.contains(&None).then(too_many_delayed)
}

fn too_many_delayed() -> AppendError {
    AppendError::Full(
        "too many delayed messages wait; see `max_delayed` and `max_delayed_bytes`".into(),
    )
}

fn check_size(len: usize) -> Result<(), AppendError> {
    if len > MAX_DATUM {
        return Err(AppendError::Encode(format!(
            "it has {len} bytes, and the limit is {MAX_DATUM}: send it in parts"
        )));
    }
    Ok(())
}

impl OpenBatch {
    fn new(capacity: usize) -> Self {
        let (done, outcome) = oneshot::channel();
        Self {
            records: Vec::with_capacity(capacity),
            count: 0,
            once: BTreeMap::new(),
            requests: Vec::new(),
            delayed: Vec::new(),
            max_delayed: Capacity::default(),
            bytes: 0,
            done,
            outcome: outcome.shared(),
        }
    }
}

/// The task that empties the queue. If a shutdown cancels the task, the waiting messages fail.
struct Sending(Option<Arc<Batcher>>);

impl Sending {
    async fn run(mut self) {
        if let Some(batcher) = &self.0 {
            batcher.send_batches().await;
        }
        self.0 = None;
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if let Some(batcher) = &self.0 {
            let mut queue = lock(&batcher.queue);
            // The open batch has never been sent. The batches in the pipeline stay in doubt.
            if let Some(open) = queue.open.take() {
                // The callers may have been cancelled.
                drop(open.done.send(Err(AppendError::Closed {
                    may_be_applied: false,
                })));
            }
            *queue = Queue {
                failures: queue.failures,
                rejections: queue.rejections,
                last_rejection: queue.last_rejection.take(),
                ..Queue::default()
            };
        }
    }
}
