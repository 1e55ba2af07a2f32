//! Runs the dispatcher of each share: feeds it the open jobs, and commits its results.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tracing::warn;

use super::relay::Relay;
use crate::{
    groups::Lead,
    rt,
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
            legacy::{self, Notes, Origin},
            log::Log,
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

pub(crate) async fn run(replica: &TopicReplica, lead: &Lead<Log>) -> anyhow::Result<()> {
    let mut fed = Vec::<String>::new();
    let mut feeders = FuturesUnordered::new();
    loop {
        let unfed = |log: &Log| {
            log.shares
                .iter()
                .find(|(name, _)| !fed.contains(name))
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
            (name, id) = replica.until(unfed), if !Lead::control(lead).is_stopping() => {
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
            () = self.replica.until(|log| self.share(log).is_none().then_some(())) => {}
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

    /// The group's time, so that a successor with a wrong clock shortens no delay.
    fn now(&self) -> u64 {
        let groups = &self.replica.access.reach.groups;
        // Without a replica, the turn has ended, and commits nothing.
        groups
            .time_of(self.replica.group.id())
            .unwrap_or_else(rt::unix_millis)
    }

    async fn serve(&self) -> anyhow::Result<()> {
        let replica = self.replica;
        let mut relay = Relay::new(replica, self.lead, &self.name)?;
        // After this commit, the state has all that earlier turns have stored, and those turns grant no further lease.
        self.commit(Results::default()).await?;
        let now = self.now();
        let begin = |share: &Share| {
            let (notes, delays) = Notes::read(share, now);
            let limit = replica.queue_options.bury_unreadable_after;
            (
                Dispatcher::new(share, &notes.workers(), &delays, limit),
                notes,
            )
        };
        let (mut dispatcher, mut notes) = self.look(begin).await;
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
            Err(error) = relay.run(&queue) => return Err(error),
            Err(error) = self.complete_register(origin, stray_lease) => return Err(error),
            never = self.keep_feeding(&queue) => match never {},
        }
        // Workers of mosaik 0.1.3 do not repeat their results to the next leader.
        relay.collect(&queue)?;
        self.store(&queue, &mut notes).await
    }

    /// For how long a worker that is not registered may still have a lease. `None` if the register is marked as complete.
    ///
    /// A restore or the removal of a share replaces the register, but ends no lease.
    async fn stray_lease(&self, origin: Origin) -> Option<Duration> {
        if self.look(|share| legacy::is_complete(share, origin)).await {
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
        legacy::mark_complete(origin, &mut results.failed);
        self.commit(results).await
    }

    async fn keep_feeding(&self, queue: &Queue) -> Infallible {
        let mut after = 0;
        loop {
            queue.wants_jobs().await;
            let next = |log: &Log| {
                let offset = self.share(log)?.finished_from(after) + 1;
                (offset <= log.end.offset).then_some(offset)
            };
            let offset = self.replica.until(next).await;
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

    /// Returns when the node stops.
    async fn keep_committing(&self, queue: &Queue, notes: &mut Notes) -> anyhow::Result<()> {
        let control = Lead::control(self.lead);
        loop {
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
        let mut results = batch.results(notes, self.now());
        self.add_letters(queue, &mut batch, &mut results).await?;
        self.commit(results).await?;
        self.look(|share| queue.change(|dispatcher| dispatcher.stored(share, &batch)))
            .await;
        Ok(())
    }

    /// Commits the results whenever they grow too large. A job that cannot be buried now waits again.
    async fn add_letters(
        &self,
        queue: &Queue,
        batch: &mut Batch,
        results: &mut Results,
    ) -> anyhow::Result<()> {
        let mut deadline = rt::now() + READ_TIME;
        let mut page = Arc::default();
        let mut bytes = 0;
        for burial in std::mem::take(&mut batch.dead) {
            let job = if burial.can_wait && self.look(Share::is_paused).await {
                None
            } else {
                queue.load(burial.offset, &mut page, deadline).await
            };
            let Some(mut job) = job else {
                batch.returned.push(burial.offset);
                continue;
            };
            // A slice would keep its whole page in memory.
            job.payload = Bytes::copy_from_slice(&job.payload);
            bytes += job.payload.len() + LETTER_COST;
            results.dead.push(Letter {
                job,
                failures: burial.failures,
                reason: burial.reason.clone(),
                time: rt::unix_millis(),
            });
            batch.dead.push(burial);
            if bytes >= MAX_DATUM {
                self.commit(std::mem::take(results)).await?;
                bytes = 0;
                deadline = rt::now() + READ_TIME;
            }
        }
        Ok(())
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
