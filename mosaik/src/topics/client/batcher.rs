//! Gathers the datums of one producer into batches, and keeps one batch in flight.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, future::Shared};
use tokio::sync::oneshot;

use super::writer::Writer;
use crate::{
    rt::{self, lock},
    topics::{
        error::AppendError,
        state::{
            append::{Append, Appended, BATCH_BYTES},
            block::{MAX_DATUM, Record},
            limits::Limits,
            position::{Hash, TopicPosition, shortened},
        },
    },
};

/// The most bytes that wait for their turn: 256 MiB.
const MAX_QUEUED: usize = 256 << 20;
/// The room for the headers around a full batch. Its log entry must stay below 1 MiB, because redb rounds a value up to a power of two.
///
/// Gain in `tests/compare`, row "disk bytes of a member for each byte": 2.1 with the room, 3.0 without.
const HEADROOM: usize = 4 << 10;
/// The most keys of `send_once` in a batch, which bounds its answer.
const MAX_KEYS: usize = 4096;
/// The interval at which a batch in flight is checked for an outage.
const CHECK: Duration = Duration::from_secs(1);

type Outcome = Result<Arc<Appended>, AppendError>;

pub(crate) struct Batcher {
    pub(crate) writer: Writer,
    batch_bytes: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    batches: VecDeque<Batch>,
    bytes: usize,
    /// The latest datum. `None` while no task sends.
    last: Option<Queued>,
    /// The number of failures, each of which has emptied the queue.
    failures: u64,
}

struct Batch {
    records: Vec<u8>,
    count: u32,
    once: BTreeMap<u32, Hash>,
    done: oneshot::Sender<Outcome>,
    outcome: Shared<oneshot::Receiver<Outcome>>,
}

/// A datum in a batch.
#[derive(Clone)]
pub(crate) struct Queued {
    outcome: Shared<oneshot::Receiver<Outcome>>,
    /// The place in the batch.
    index: u32,
    failures: u64,
}

impl Queued {
    pub(crate) fn shares_batch(&self, other: &Self) -> bool {
        self.outcome.ptr_eq(&other.outcome)
    }

    pub(crate) async fn stored(self) -> Result<TopicPosition, AppendError> {
        Ok(self
            .outcome
            .await
            .map_err(|_| AppendError::Closed)??
            .position(self.index))
    }
}

impl Batcher {
    pub(crate) fn new(writer: Writer, limits: Limits) -> Arc<Self> {
        let batch_bytes = (BATCH_BYTES - HEADROOM).min(limits.segment_bytes() as usize);
        Arc::new(Self {
            writer,
            batch_bytes,
            queue: Mutex::default(),
        })
    }

    /// Queues a datum. With `follows`, fails if any batch has failed since that datum, so that no gap arises.
    pub(crate) fn push(
        self: &Arc<Self>,
        record: Record<'_>,
        once: Option<&str>,
        follows: Option<&Queued>,
    ) -> Result<Queued, AppendError> {
        let len = record.payload.len();
        check_size(len)?;
        let once = once.map(|key| shortened(blake3::hash(key.as_bytes())));
        let mut queue = lock(&self.queue);
        if queue.bytes + len > MAX_QUEUED {
            return Err(AppendError::Unavailable(
                "256 MiB of this producer's datums are waiting".into(),
            ));
        }
        if follows.is_some_and(|previous| previous.failures != queue.failures) {
            return Err(AppendError::Unavailable(
                "an earlier datum of this producer has failed".into(),
            ));
        }
        let has_room = |batch: &mut Batch| {
            batch.records.len() + len <= self.batch_bytes && batch.once.len() < MAX_KEYS
        };
        let mut batch = queue
            .batches
            .pop_back_if(has_room)
            .unwrap_or_else(Batch::new);
        let queued = Queued {
            outcome: batch.outcome.clone(),
            index: batch.count,
            failures: queue.failures,
        };
        queue.bytes -= batch.records.len();
        record.write(&mut batch.records);
        queue.bytes += batch.records.len();
        batch.once.extend(once.map(|key| (queued.index, key)));
        batch.count += 1;
        queue.batches.push_back(batch);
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

    /// The latest datum, unless all batches have ended.
    pub(crate) fn last(&self) -> Option<Queued> {
        lock(&self.queue).last.clone()
    }

    fn next_batch(&self) -> Option<Batch> {
        let mut queue = lock(&self.queue);
        let batch = queue.batches.pop_front();
        match &batch {
            Some(batch) => queue.bytes -= batch.records.len(),
            None => queue.last = None,
        }
        batch
    }

    async fn send(&self, batch: Batch) {
        let mut appended = pin!(self.writer.append(Append {
            records: batch.records.into(),
            once: batch.once,
            ..Append::default()
        }));
        let mut done = Some(batch.done);
        let mut answer = |outcome: Outcome| {
            if let Err(error) = &outcome {
                self.fail_waiting(error);
            }
            // The callers may have been cancelled.
            drop(done.take().map(|done| done.send(outcome)));
        };
        loop {
            match rt::timeout(CHECK, &mut appended).await {
                Ok(outcome) => return answer(outcome.map(Arc::new)),
                Err(_) if let Some(why) = self.writer.outage() => {
                    answer(Err(AppendError::InDoubt(why)))
                }
                Err(_) => {}
            }
        }
    }

    /// Fails the datums behind a failed batch, which must not be stored in its place.
    fn fail_waiting(&self, cause: &AppendError) {
        let error = match cause.clone() {
            AppendError::InDoubt(why) => AppendError::Unavailable(why),
            error => error,
        };
        let mut queue = lock(&self.queue);
        queue.bytes = 0;
        queue.failures += 1;
        for batch in queue.batches.drain(..) {
            // The batch has a receiver of its own.
            drop(batch.done.send(Err(error.clone())));
        }
    }
}

pub(crate) fn check_size(len: usize) -> Result<(), AppendError> {
    if len > MAX_DATUM {
        return Err(AppendError::Encode(format!(
            "it has {len} bytes, and the limit is {MAX_DATUM}: send it in parts"
        )));
    }
    Ok(())
}

impl Batch {
    fn new() -> Self {
        let (done, outcome) = oneshot::channel();
        Self {
            records: Vec::new(),
            count: 0,
            once: BTreeMap::new(),
            done,
            outcome: outcome.shared(),
        }
    }
}

/// The task that empties the queue. If a shutdown cancels the task, the waiting datums fail.
struct Sending(Option<Arc<Batcher>>);

impl Sending {
    async fn run(mut self) {
        while let Some(batcher) = &self.0 {
            match batcher.next_batch() {
                Some(batch) => batcher.send(batch).await,
                None => self.0 = None,
            }
        }
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        if let Some(batcher) = &self.0 {
            while batcher.next_batch().is_some() {}
        }
    }
}
