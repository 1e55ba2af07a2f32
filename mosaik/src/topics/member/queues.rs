//! The queues that this member leads, and its answers to their workers.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    metrics,
    rt::{self, Instant, lock},
};
use mosaik_streams::AbandonReason;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::payloads::{Jobs, Payloads, RETRY_WINDOW};
use crate::{
    groups::Group,
    topics::{
        client::access::Access,
        message::{Failure, LONG_POLL},
        proto::{
            dispatcher::{Dispatcher, MAX_BURIALS, QueueReport},
            exchange::{Answer, BELL_POLL, Report, Turn},
        },
        state::{
            log::Log,
            share::{Share, StoredJob},
        },
    },
};

/// An answer ends once its jobs have this size: 1 MiB.
const ANSWER_BYTES: usize = 1 << 20;
/// The time for reading the payloads of one answer or one commit. Leases wait for both.
pub(crate) const READ_TIME: Duration = Duration::from_secs(2);
/// A job whose payload cannot be read waits this long for the next attempt.
const READ_PAUSE: Duration = Duration::from_secs(5);
/// How long an operator's request waits for a new leader to open the queue.
const OPENING: Duration = Duration::from_secs(2);
/// An operator's burial is answered after this time without a further unreadable job.
const BURIAL_LULL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Queues {
    led: Mutex<VecMap<String, Arc<Queue>>>,
    has_opened: Notify,
}

impl Queues {
    /// Serves a queue until the result is dropped.
    pub(crate) fn open<'a>(&'a self, queue: &'a Arc<Queue>) -> Opened<'a> {
        lock(&self.led).insert(queue.name.clone(), queue.clone());
        self.has_opened.notify_waiters();
        Opened {
            queues: self,
            queue,
        }
    }

    /// Returns `None` unless this member leads the queue.
    pub(crate) fn report(&self, share: &str) -> Option<QueueReport> {
        let queue = self.get(share)?;
        let report = lock(&queue.dispatcher).report();
        let (failing_keys, blocked) = lock(&queue.dispatcher).failing_keys();
        Some(QueueReport {
            failing_keys,
            blocked,
            read_error: queue.payloads.error(),
            ..report
        })
    }

    /// Makes dead letters of these unreadable jobs, or of all. Returns `None` unless this member leads the queue.
    pub(crate) async fn bury(
        &self,
        share: &str,
        offsets: Option<Vec<u64>>,
    ) -> Option<Result<u64, ErrorText>> {
        let queue = self.get(share)?;
        let burial = async {
            match offsets {
                Some(offsets) => queue.bury(&offsets).await,
                None => queue.bury_all().await,
            }
        };
        queue.during_turn(burial).await
    }

    /// Waits a moment for the queue, because a leader opens it only after a commit. Returns `None` if another member leads.
    pub(super) async fn opened(&self, share: &str) -> Option<Arc<Queue>> {
        let opened = async {
            loop {
                let mut notified = pin!(self.has_opened.notified());
                notified.as_mut().enable();
                match self.get(share) {
                    Some(queue) => return queue,
                    None => notified.await,
                }
            }
        };
        rt::timeout(OPENING, opened).await.ok()
    }

    pub(super) fn turn(&self, share: &str) -> Result<Turn, Failure> {
        self.get(share).map(|queue| queue.turn).ok_or_else(not_led)
    }

    pub(super) async fn answer(
        &self,
        share: &str,
        turn: u64,
        report: Report,
        per_key: Option<u32>,
    ) -> Result<Option<Answer>, Failure> {
        let queue = self.of_turn(share, turn)?;
        let answer = queue.during_turn(queue.answer(report, per_key)).await;
        answer.ok_or_else(not_led)?
    }

    pub(super) async fn bell(&self, share: &str, turn: u64, worker: u64) -> Result<bool, Failure> {
        let queue = self.of_turn(share, turn)?;
        queue.change(|dispatcher| dispatcher.note_call(worker));
        let rung = rt::timeout(BELL_POLL, queue.rung(worker));
        let rung = queue.during_turn(rung).await;
        Ok(rung.ok_or_else(not_led)?.is_ok())
    }

    pub(super) async fn renew(&self, share: &str, turn: u64, worker: u64) -> Result<bool, Failure> {
        let queue = self.of_turn(share, turn)?;
        let Some(batch) = queue.change(|dispatcher| dispatcher.renew(worker)) else {
            return Ok(false);
        };
        // The commit proves that this member still led after the call, so no other leader has begun to count the lease.
        let stored = queue.during_turn(queue.stored(batch)).await;
        stored.ok_or_else(not_led)?;
        Ok(true)
    }

    fn of_turn(&self, share: &str, turn: u64) -> Result<Arc<Queue>, Failure> {
        self.get(share)
            .filter(|queue| queue.turn.id == turn)
            .ok_or_else(not_led)
    }

    fn get(&self, share: &str) -> Option<Arc<Queue>> {
        lock(&self.led).get(share).cloned()
    }
}

fn not_led() -> Failure {
    Failure::unavailable("the member does not lead the queue now")
}

pub(crate) struct Opened<'a> {
    queues: &'a Queues,
    queue: &'a Arc<Queue>,
}

impl Drop for Opened<'_> {
    fn drop(&mut self) {
        lock(&self.queues.led).retain(|_, queue| !Arc::ptr_eq(queue, self.queue));
        self.queue.ended.cancel();
    }
}

/// One queue during one turn.
pub(crate) struct Queue {
    name: String,
    turn: Turn,
    pub(super) group: Group<Log>,
    pub(crate) payloads: Payloads,
    began: Instant,
    /// Locked after the topic's state.
    dispatcher: Mutex<Dispatcher>,
    changed: Notify,
    bell: Notify,
    ended: CancellationToken,
}

impl Queue {
    pub(crate) fn new(
        name: String,
        turn: Turn,
        group: Group<Log>,
        access: Access,
        dispatcher: Dispatcher,
    ) -> Self {
        Self {
            name,
            turn,
            group,
            payloads: Payloads::new(access),
            began: rt::now(),
            dispatcher: Mutex::new(dispatcher),
            changed: Notify::new(),
            bell: Notify::new(),
            ended: CancellationToken::new(),
        }
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Dispatcher) -> T) -> T {
        let mut dispatcher = lock(&self.dispatcher);
        let awaited = |dispatcher: &Dispatcher| {
            (
                dispatcher.has_batch(),
                dispatcher.wants_jobs(),
                dispatcher.stored_batches,
                dispatcher.awaits_workers(),
            )
        };
        let before = awaited(&dispatcher);
        dispatcher.set_time(self.began.elapsed());
        let result = change(&mut dispatcher);
        dispatcher.dispatch();
        if awaited(&dispatcher) != before {
            self.changed.notify_waiters();
        }
        if dispatcher.needs_bell() {
            self.bell.notify_waiters();
        }
        result
    }

    pub(crate) async fn has_batch(&self) {
        self.until(&self.changed, |dispatcher| dispatcher.has_batch())
            .await;
    }

    pub(crate) async fn wants_jobs(&self) {
        self.until(&self.changed, |dispatcher| dispatcher.wants_jobs())
            .await;
    }

    async fn rung(&self, worker: u64) {
        self.until(&self.bell, |dispatcher| dispatcher.ring(worker))
            .await;
    }

    /// Waits until the dispatcher knows of all jobs that workers have.
    pub(super) async fn knows_workers(&self) {
        self.until(&self.changed, |dispatcher| !dispatcher.awaits_workers())
            .await;
    }

    pub(super) async fn stored(&self, batch: u64) {
        self.until(&self.changed, |dispatcher| {
            dispatcher.stored_batches >= batch
        })
        .await;
    }

    async fn until(&self, signal: &Notify, holds: impl Fn(&mut Dispatcher) -> bool) {
        loop {
            let mut notified = pin!(signal.notified());
            notified.as_mut().enable();
            if holds(&mut lock(&self.dispatcher)) {
                return;
            }
            notified.await;
        }
    }

    /// Returns `None` if this leader's turn ends first.
    pub(super) async fn during_turn<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.ended.run_until_cancelled(work).await
    }

    pub(super) fn last_offset(&self) -> Option<u64> {
        self.group.peek(|log| log.end.offset)
    }

    /// Returns `None` if the share is removed, or the state is being restored.
    pub(super) fn look<T>(&self, look: impl FnOnce(&Share) -> T) -> Option<T> {
        let (_, id) = self.turn.history;
        self.group.peek(|log| {
            log.shares
                .get(&self.name)
                .filter(|share| share.id == id)
                .map(look)
        })?
    }

    async fn answer(
        &self,
        mut report: Report,
        per_key: Option<u32>,
    ) -> Result<Option<Answer>, Failure> {
        let Report { worker, stamp, .. } = report;
        // In the stored register, zero marks a vacant slot.
        if worker == 0 {
            return Err(Failure::unavailable("the worker's id is reserved"));
        }
        report.confine(self.last_offset().ok_or_else(not_led)?);
        let batch =
            self.look(|share| self.change(|dispatcher| dispatcher.receive(share, report, per_key)));
        self.stored(batch.ok_or_else(not_led)?).await;
        let answer = self.deliver(worker, stamp).await;
        if let Some(answer) = &answer {
            metrics::sent(answer.jobs.len() as u64, answer.payload_bytes());
        }
        Ok(answer)
    }

    /// Reads the payloads of a worker's unsent jobs, and makes the answer.
    async fn deliver(&self, worker: u64, stamp: Duration) -> Option<Answer> {
        let unsent = lock(&self.dispatcher).unsent(worker);
        let deadline = rt::now() + READ_TIME;
        let mut page = Arc::default();
        let mut jobs = Vec::new();
        let mut bytes = 0;
        for offset in unsent {
            let Some(job) = self.load(offset, &mut page, deadline).await else {
                self.change(|dispatcher| dispatcher.skip(worker, offset, READ_PAUSE));
                break;
            };
            bytes += job.payload.len() + size_of::<StoredJob>();
            jobs.push(job);
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        self.change(|dispatcher| dispatcher.answer(worker, stamp, jobs))
    }

    /// Reads a job. `page` is the page of the previous job, and mostly has this job too.
    pub(crate) async fn load(
        &self,
        offset: u64,
        page: &mut Arc<Jobs>,
        deadline: Instant,
    ) -> Option<StoredJob> {
        if page.starting_at(offset).is_empty() {
            let letter = |share: &Share| Some(share.letters.get(&offset)?.job.clone());
            if self.look(|share| share.is_finished(offset))? {
                return self.look(letter)?;
            }
            if let Some(job) = self.payloads.take_retry(offset) {
                return Some(job);
            }
            let Ok(read) = rt::timeout_at(deadline, self.payloads.page(offset)).await else {
                self.payloads
                    .fail(offset, format!("no member has served job {offset} in time"));
                return None;
            };
            *page = read?;
            let last = page.last_offset();
            let retries = lock(&self.dispatcher).retried_soon(offset, last, RETRY_WINDOW);
            self.payloads.keep_retries(page, &retries);
        }
        page.starting_at(offset).first().cloned()
    }

    /// Workers see only the first job of a blocked key, so this waits while they try the later jobs.
    async fn bury_all(&self) -> Result<u64, ErrorText> {
        let deadline = rt::now() + LONG_POLL;
        let (heads, followers) = self.change(|dispatcher| {
            let heads = dispatcher.unreadable();
            for offset in &heads {
                dispatcher.add_followers(*offset);
            }
            (heads, dispatcher.followers())
        });
        let buried_heads = self.bury(&heads).await?;
        let mut buried = buried_heads;
        let obstacle = loop {
            let finished = self.until(&self.changed, |dispatcher| {
                !followers
                    .iter()
                    .rev()
                    .any(|offset| dispatcher.knows(*offset))
            });
            let is_finished = rt::timeout(BURIAL_LULL, finished).await.is_ok();
            let before = buried;
            buried = buried_heads + self.count_buried(&followers);
            if is_finished {
                break None;
            } else if buried == before {
                break self.obstacle_of(&followers);
            } else if rt::now() >= deadline {
                break Some("the burial goes on");
            }
        };
        match obstacle {
            None => Ok(buried),
            Some(why) => Err(error_text!(
                "{buried} job(s) are buried, but their keys may still be blocked, because {why}; try again"
            )),
        }
    }

    fn count_buried(&self, followers: &BTreeSet<u64>) -> u64 {
        let reason = AbandonReason::Unreadable.to_string();
        let count = self.look(|share| {
            let letters = share
                .letters
                .iter()
                .filter(|(_, letter)| letter.reason == reason);
            letters
                .filter(|(offset, _)| followers.contains(*offset) && !share.is_open(**offset))
                .count()
        });
        count.unwrap_or(0) as u64
    }

    /// Why the unreadable jobs among these will not be buried.
    fn obstacle_of(&self, followers: &BTreeSet<u64>) -> Option<&'static str> {
        let max_letters = lock(&self.dispatcher).max_letters();
        if self.look(|share| share.has_too_many_letters(max_letters))? {
            return Some("the share is paused until you discard dead letters");
        }
        let dispatcher = lock(&self.dispatcher);
        if dispatcher.report().workers == 0 {
            return Some("no worker runs that could try the later jobs");
        }
        let is_blocked = followers
            .iter()
            .any(|offset| dispatcher.is_unreadable(*offset));
        is_blocked.then_some("the workers have changed")
    }

    async fn bury(&self, offsets: &[u64]) -> Result<u64, ErrorText> {
        let name = &self.name;
        let unreadable = lock(&self.dispatcher).unreadable();
        if let Some(offset) = offsets
            .iter()
            .find(|offset| unreadable.binary_search(offset).is_err())
        {
            return Err(error_text!(
                "the workers of the share `{name}` have not found job {offset} unreadable"
            ));
        }
        for chunk in offsets.chunks(MAX_BURIALS) {
            let batch = self.change(|dispatcher| {
                for offset in chunk {
                    // A worker that has joined since the first chunk may read the job.
                    if !dispatcher.is_unreadable(*offset) {
                        continue;
                    }
                    dispatcher.bury(
                        *offset,
                        "no worker could read the job, and an operator has buried it",
                    );
                }
                dispatcher.next_batch()
            });
            self.stored(batch).await;
        }
        let buried = self.look(|share| {
            let is_dead =
                |offset: &&u64| share.letters.contains_key(*offset) && !share.is_open(**offset);
            offsets.iter().filter(is_dead).count()
        });
        match buried.unwrap_or(0) {
            all if all == offsets.len() => Ok(all as u64),
            some => Err(error_text!(
                "only {some} of {} jobs are buried: if the share `{name}` is paused, discard dead letters, and try again",
                offsets.len()
            )),
        }
    }
}
