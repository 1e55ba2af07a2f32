//! Runs the dispatcher of each share: feeds it the open jobs, and commits its results.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::rt;
use tracing::{debug, warn};

use super::copier::{self, Standstill};
use crate::{
    groups::Lead,
    topics::{
        client::access::insist,
        member::{
            queues::{Queue, READ_TIME},
            replica::{RECHECK, TopicReplica},
        },
        proto::{
            batch::Batch,
            dispatcher::Dispatcher,
            exchange::{LEASE, Turn},
        },
        state::{
            block::MAX_DATUM,
            log::Log,
            queue_notes::{self, Notes, Origin},
            queue_upkeep::{QueueChange, QueueUpkeep},
            share::{Letter, Share},
            upkeep::{Results, Upkeep},
        },
    },
};

/// The pause between two commits of one share.
const COMMIT_PAUSE: Duration = Duration::from_millis(5);
/// The time for the last commit at a shutdown.
const FAREWELL: Duration = Duration::from_secs(1);
/// A deposed leader can meet its successor's token before its own turn ends. So a failure counts only if the turn lasts this long.
const DEPOSING: Duration = Duration::from_secs(3);
/// The most jobs that are added in one look at the state.
const CHUNK: usize = 2048;
/// The most bytes that a dead letter takes beside its job.
const LETTER_COST: usize = 512;
/// The interval at which the slots of due times are checked, and the number of slots that are never worth a command.
const COMPACT_EVERY: Duration = Duration::from_secs(30);
const SPARE_SLOTS: usize = 256;

pub(crate) async fn run(replica: &TopicReplica, lead: &Lead<Log>) -> anyhow::Result<()> {
    let mut fed = Vec::<String>::new();
    let mut feeders = FuturesUnordered::new();
    loop {
        let known = fed.clone();
        let unfed = move |log: &Log| {
            log.shares
                .iter()
                .find(|(name, _)| !known.contains(name))
                .map(|(name, share)| (name.clone(), share.id))
        };
        tokio::select! {
            biased;
            Some(ended) = feeders.next() => {
                if Result::is_err(&ended) {
                    rt::sleep(DEPOSING).await;
                }
                let name: String = ended?;
                fed.retain(|other| *other != name);
            }
            (name, id) = replica.until_work(unfed), if !Lead::control(lead).is_stopping() => {
                fed.push(name.clone());
                feeders.push(Feeder { replica, lead, name, id }.run());
            }
            else => return Ok(()),
        }
    }
}

struct Feeder<'a> {
    replica: &'a TopicReplica,
    lead: &'a Lead<Log>,
    name: String,
    id: u64,
}

impl Feeder<'_> {
    /// Returns the share's name once the share is removed, or the node stops.
    async fn run(self) -> anyhow::Result<String> {
        let control = Lead::control(self.lead);
        let _step = control.step();
        let is_overdue = async {
            control.stopping().await;
            rt::sleep(FAREWELL).await;
        };
        tokio::select! {
            biased;
            () = self.until_work(|_, share| share.is_none().then_some(())) => {}
            ended = Box::pin(self.serve()) => ended?,
            () = is_overdue => {}
        }
        Ok(self.name)
    }

    fn share<'l>(&self, log: &'l Log) -> Option<&'l Share> {
        log.shares
            .get(&self.name)
            .filter(|share| share.id == self.id)
    }

    async fn look<T>(&self, mut look: impl FnMut(&Share) -> T) -> T {
        self.replica
            .until(|log| self.share(log).map(&mut look))
            .await
    }

    /// Sleeps until `find` returns a value. Its second argument is `None` once the share is removed.
    async fn until_work<T: Send + 'static>(
        &self,
        mut find: impl FnMut(&Log, Option<&Share>) -> Option<T> + Send + 'static,
    ) -> T {
        let name = self.name.clone();
        let id = self.id;
        let with_share =
            move |log: &Log| find(log, log.shares.get(&name).filter(|share| share.id == id));
        self.replica.until_work(with_share).await
    }

    async fn serve(&self) -> anyhow::Result<()> {
        let replica = self.replica;
        // After this commit, the state has all that earlier turns have stored, and those turns grant no further lease.
        self.commit(Results::default()).await?;
        let now = self.replica.now();
        let begin = |log: &Log| {
            let share = self.share(log)?;
            let (notes, delays) = Notes::read(share, now);
            let options = &replica.queue_options;
            let is_paused = log.annex.paused.contains(&self.name);
            let dispatcher = Dispatcher::new(
                share,
                &notes.workers(),
                &delays,
                options.bury_unreadable_after,
                options.letters,
                is_paused,
            );
            Some((dispatcher, notes))
        };
        let (mut dispatcher, mut notes) = replica.until(begin).await;
        let charter = replica.until(|_| replica.access.charter()).await;
        let groups = &replica.access.reach.groups;
        let import = replica
            .until(|_| groups.last_import(replica.group.id()))
            .await;
        let origin = Origin::new(charter, import);
        let stray_lease = self.stray_lease(origin).await;
        dispatcher.await_strays(stray_lease.unwrap_or_default());
        let turn = Turn {
            id: rt::random_u64(),
            history: (charter, self.id),
        };
        let queue = Arc::new(Queue::new(
            self.name.clone(),
            turn,
            replica.group.clone(),
            replica.access.clone(),
            dispatcher,
        ));
        let _opened = replica.queues.open(&queue);
        tokio::select! {
            biased;
            ended = self.keep_committing(&queue, &mut notes) => ended?,
            Err(error) = self.complete_register(origin, stray_lease) => return Err(error),
            never = self.keep_feeding(&queue) => never,
            never = self.keep_copying(&queue) => never,
        }
        self.store(&queue, &mut notes).await
    }

    /// For how long a worker that is not registered may still have a lease. `None` if the register is marked as complete.
    ///
    /// A restore or the removal of a share replaces the register, but ends no lease.
    async fn stray_lease(&self, origin: Origin) -> Option<Duration> {
        if self
            .look(|share| queue_notes::is_complete(share, origin))
            .await
        {
            return None;
        }
        let lost_at = self.replica.look(|log| log.register_lost_at).await;
        Some(lost_at.map_or(Duration::ZERO, |time| LEASE.saturating_sub(time.elapsed())))
    }

    /// Marks the register as complete, so that a later leader need not wait after its start from a snapshot.
    async fn complete_register(
        &self,
        origin: Origin,
        stray_lease: Option<Duration>,
    ) -> anyhow::Result<()> {
        let Some(wait) = stray_lease else {
            return Ok(());
        };
        rt::sleep(wait).await;
        let mut results = Results::default();
        queue_notes::mark_complete(origin, &mut results.failed);
        self.commit(results).await
    }

    async fn keep_feeding(&self, queue: &Queue) -> ! {
        let mut after = 0;
        loop {
            queue.wants_jobs().await;
            let next = move |log: &Log, share: Option<&Share>| {
                let offset = share?.finished_from(after) + 1;
                (offset <= log.end.offset).then_some(offset)
            };
            let offset = self.until_work(next).await;
            let Some(page) = queue.payloads.page(offset).await else {
                rt::sleep(RECHECK).await;
                continue;
            };
            let jobs = page.starting_at(offset);
            let jobs = &jobs[..jobs.len().min(CHUNK)];
            let add = |share: &Share| queue.change(|dispatcher| dispatcher.add(share, jobs));
            after = self.look(add).await.unwrap_or(after);
            tokio::task::yield_now().await;
        }
    }

    async fn keep_copying(&self, queue: &Queue) -> ! {
        let room = self.replica.queue_options.copies();
        let mut standstill = Standstill::new();
        loop {
            let pinned = move |log: &Log, share: Option<&Share>| {
                let share = share.filter(|share| standstill.is_long(share))?;
                Some((copier::pinned_through(log, share)?, standstill))
            };
            let (through, watched) = self.until_work(pinned).await;
            standstill = watched;
            let choose = |share: &Share| {
                (
                    copier::choose(queue, share, through, room),
                    share.queued_size(),
                )
            };
            let (offsets, used) = self.look(choose).await;
            let jobs = copier::read(queue, &offsets, used, room).await;
            if jobs.is_empty() {
                rt::sleep(copier::PAUSE).await;
            } else if let Err(error) = self.change(QueueChange::Copy(jobs)).await {
                // The queue works without the copies, so the turn goes on.
                debug!(share = self.name, %error, "open jobs were not copied");
                rt::sleep(copier::PAUSE).await;
            }
        }
    }

    /// Frees the slots that a burst of delays has left. No other commit may write notes meanwhile, because the slots move.
    async fn compact_dues(&self, notes: &mut Notes) -> anyhow::Result<()> {
        if notes.slots() <= SPARE_SLOTS {
            return Ok(());
        }
        let now = self.replica.now();
        let read = |share: &Share| Notes::read(share, now);
        let (_, delays) = self.look(read).await;
        if delays.len() <= notes.slots() / 2 {
            // After an error the slots may have moved or not, so the turn ends, and the next one reads them again.
            self.change(QueueChange::CompactDues).await?;
            (*notes, _) = self.look(read).await;
        }
        Ok(())
    }

    /// Returns when the node stops.
    async fn keep_committing(&self, queue: &Queue, notes: &mut Notes) -> anyhow::Result<()> {
        let control = Lead::control(self.lead);
        let mut compacted = rt::now();
        loop {
            if compacted.elapsed() >= COMPACT_EVERY {
                self.compact_dues(notes).await?;
                compacted = rt::now();
            }
            let tick = |share: &Share| {
                queue.payloads.forgive(|offset| share.is_finished(offset));
                queue.change(|dispatcher| dispatcher.tick(share))
            };
            let pause = self.look(tick).await;
            tokio::select! {
                biased;
                () = control.stopping() => return Ok(()),
                () = queue.has_batch() => {
                    self.store(queue, notes).await?;
                    rt::sleep(COMMIT_PAUSE).await;
                }
                () = rt::sleep(pause) => {}
            }
        }
    }

    async fn store(&self, queue: &Queue, notes: &mut Notes) -> anyhow::Result<()> {
        let Some(mut batch) = queue.change(Dispatcher::take_batch) else {
            return Ok(());
        };
        if let Some(is_paused) = batch.is_paused {
            self.change(QueueChange::SetPaused(is_paused)).await?;
        }
        let now = self.replica.now();
        let mut results = self.look(|share| batch.results(share, notes, now)).await;
        self.add_letters(queue, &mut batch, &mut results).await?;
        self.commit(results).await?;
        self.look(|share| queue.change(|dispatcher| dispatcher.stored(share, &batch)))
            .await;
        Ok(())
    }

    /// Commits the letters whenever they grow too large. A job that cannot be buried now waits again.
    async fn add_letters(
        &self,
        queue: &Queue,
        batch: &mut Batch,
        results: &mut Results,
    ) -> anyhow::Result<()> {
        let mut deadline = rt::now() + READ_TIME;
        let mut page = Arc::default();
        let mut bytes = 0;
        for mut burial in std::mem::take(&mut batch.dead) {
            let max_letters = self.replica.queue_options.letters;
            // A job that was purged while it ran has ended already.
            let may_bury = |share: &Share| {
                share.is_open(burial.offset)
                    && !(burial.can_wait && share.has_too_many_letters(max_letters))
            };
            let job = match burial.job.take() {
                _ if !self.look(may_bury).await => None,
                Some(job) => Some(job),
                None => queue
                    .load(burial.offset, &mut page, deadline)
                    .await
                    .map(|job| job.detached()),
            };
            let Some(job) = job else {
                batch.returned.push(burial.offset);
                continue;
            };
            bytes += job.payload.len() + LETTER_COST;
            results.dead.push(Letter {
                job,
                failures: burial.failures,
                reason: burial.reason.clone(),
                time: rt::unix_millis(),
            });
            batch.dead.push(burial);
            if bytes >= MAX_DATUM {
                // The other results come last, because they void the delays of cancelled jobs that have no letter yet.
                let dead = std::mem::take(&mut results.dead);
                self.commit(Results {
                    dead,
                    ..Results::default()
                })
                .await?;
                bytes = 0;
                deadline = rt::now() + READ_TIME;
            }
        }
        Ok(())
    }

    async fn change(&self, change: QueueChange) -> anyhow::Result<()> {
        let upkeep = QueueUpkeep {
            name: self.name.clone(),
            id: self.id,
            change,
        };
        Ok(insist(&self.lead.caller(), &upkeep).await?)
    }

    async fn commit(&self, results: Results) -> anyhow::Result<()> {
        let topic = self.replica.access.topic();
        let jobs = results.dead.len();
        if let Some(times @ 2..) = results.takeovers {
            warn!(
                topic,
                share = self.name,
                times,
                "a job may have killed the last leaders; delivering singly"
            );
        }
        let settle = Upkeep::Settle(self.name.clone(), self.id, results);
        insist(&self.lead.caller(), &settle).await?;
        if jobs > 0 {
            warn!(
                topic,
                share = self.name,
                jobs,
                "jobs have become dead letters"
            );
        }
        Ok(())
    }
}
