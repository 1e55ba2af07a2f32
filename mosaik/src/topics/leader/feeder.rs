//! Feeds the open jobs of each share to a volatile share, and commits the results.
//!
//! The volatile share brings keys, retries and leases. It also finds a job that kills its workers, unless that job kills the leader
//! too. So after `SUSPICIOUS` leaders without progress, a leader with a worker of its own delivers singly, and commits each try first.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::bail;
use futures::{
    StreamExt as _,
    stream::{BoxStream, FuturesUnordered},
};
use tokio::sync::watch;
use tracing::warn;

use super::jobs;
use crate::{
    compact::Order as _,
    declare::TopicOptions,
    discovery::Entry,
    groups::Lead,
    id::PeerId,
    rt::{self, lock},
    streams::{AbandonReason, Feed, JobResult},
    topics::{
        client::access::insist,
        machine::feed_name,
        member::keeper::{Keeper, RECHECK},
        state::{
            block::MAX_DATUM,
            log::Log,
            share::{Letter, Share, StoredJob},
            upkeep::{Results, Upkeep},
        },
    },
    wire,
};

const SUSPICIOUS: u32 = 2;
/// The time for which a suspicious leader delivers singly. Jobs that ran before the fatal job, but were not committed, fit into it.
const SINGLY: Duration = Duration::from_secs(10);
/// The pause between two commits of one share.
const COMMIT_PAUSE: Duration = Duration::from_millis(5);
/// The time for the last commit at a shutdown.
const FAREWELL: Duration = Duration::from_secs(1);
/// A deposed leader can meet its successor's token before its own turn ends. So a failure counts only if the turn lasts this long.
const DEPOSING: Duration = Duration::from_secs(3);
/// The most jobs that are chosen in one look at the state.
const CHUNK: usize = 256;
/// The most bytes that a dead letter takes beside its job.
const LETTER_COST: usize = 512;

pub(crate) async fn run(keeper: &Keeper, lead: &Lead<Log>) -> anyhow::Result<()> {
    let (mut fed, mut feeders) = (Vec::<String>::new(), FuturesUnordered::new());
    loop {
        let unfed = |log: &Log| {
            log.shares
                .iter()
                .find(|(name, _)| !fed.contains(name))
                .map(|(name, it)| (name.clone(), it.id))
        };
        tokio::select! {
            biased;
            Some(ended) = feeders.next() => {
                if Result::is_err(&ended) {
                    rt::sleep(DEPOSING).await;
                }
                let name: String = ended?;
                fed.retain(|it| *it != name);
            }
            (name, id) = keeper.until(unfed), if !Lead::control(lead).is_stopping() => {
                fed.push(name.clone());
                feeders.push(Feeder::new(keeper, lead, name, id)?.run());
            }
            else => return Ok(()),
        }
    }
}

struct Feeder<'a> {
    keeper: &'a Keeper,
    lead: &'a Lead<Log>,
    name: String,
    id: u64,
    feed: Feed,
    /// The offsets of the jobs in the feed, by their sequence number there.
    open: Mutex<BTreeMap<u64, u64>>,
    /// The queued dead letters that were fed, until their end is committed.
    letters: Mutex<BTreeSet<u64>>,
    /// The offset of a job, until a result of that job is committed.
    watched: watch::Sender<Option<u64>>,
    /// The offset and the earlier failures of the job that is delivered singly.
    unproven: Mutex<Option<(u64, u32)>>,
}

impl<'a> Feeder<'a> {
    fn new(keeper: &'a Keeper, lead: &'a Lead<Log>, name: String, id: u64) -> anyhow::Result<Self> {
        let mut options = TopicOptions {
            tickets: keeper.access.reach.options.tickets.clone(),
            online_when: 0,
            ..TopicOptions::DEFAULT
        };
        let (group, share) = (keeper.group.clone(), name.clone());
        let is_worker = move |peer: &Entry| {
            group.look(|log| {
                log.shares
                    .get(&share)
                    .is_some_and(|it| it.workers.contains(&peer.peer()))
            })
        };
        options
            .consumer_requires
            .add(Arc::new(keeper.access.is_member()));
        options.producer_requires.add(Arc::new(is_worker));
        // A stored claim may have proved an earlier key. A worker's client or member proves its key to each new leader.
        options
            .producer_requires
            .add(Arc::new(keeper.access.knows_key()));
        let topic = feed_name(keeper.group.name(), &name);
        let feed = lead
            .network()
            .streams()
            .feed::<StoredJob>(&topic, &name, options, lead.token())
            .map_err(anyhow::Error::msg)?;
        Ok(Self {
            keeper,
            lead,
            name,
            id,
            feed,
            open: Mutex::default(),
            letters: Mutex::default(),
            watched: watch::Sender::new(None),
            unproven: Mutex::default(),
        })
    }

    /// Returns the share's name once the share is removed, or the node stops.
    async fn run(self) -> anyhow::Result<String> {
        let control = Lead::control(self.lead);
        let _step = control.step();
        let feeding = async {
            tokio::select! {
                biased;
                () = control.stopping() => {}
                failed = Box::pin(self.keep_feeding()) => return failed,
            }
            rt::sleep(FAREWELL).await;
            Ok(())
        };
        tokio::select! {
            biased;
            () = self.keeper.until(|log| self.share(log).is_none().then_some(())) => {}
            ended = Box::pin(self.keep_committing()) => ended?,
            () = self.feed.fenced() => bail!("a greater fencing token has replaced the feed of `{}`", self.name),
            ended = feeding => ended?,
        }
        Ok(self.name)
    }

    fn share<'l>(&self, log: &'l Log) -> Option<&'l Share> {
        log.shares.get(&self.name).filter(|it| it.id == self.id)
    }

    async fn keep_feeding(&self) -> anyhow::Result<()> {
        let mut pages = jobs::of_share(self.keeper, &self.name).boxed();
        let mut read = VecDeque::new();
        let (mut jobs, mut singly_until) = (VecDeque::new(), None);
        // The first jobs show whether this turn makes progress.
        while singly_until.is_none_or(|until| rt::now() < until) {
            let Some((job, failures)) = jobs.pop_front() else {
                jobs = self.next_jobs(&mut pages, &mut read).await;
                continue;
            };
            self.feed.attended().await;
            if singly_until.is_none() && !self.take_over().await? {
                self.watched.send_replace(Some(job.offset));
                jobs.push_front((job, failures));
                break;
            }
            singly_until.get_or_insert(rt::now() + SINGLY);
            self.try_alone(job, failures).await?;
        }
        let progress = async {
            self.watched_result().await;
            self.set_takeovers(0).await
        };
        let rest = async {
            loop {
                for (job, failures) in jobs {
                    self.push(&job, failures).await?;
                }
                jobs = self.next_jobs(&mut pages, &mut read).await;
            }
        };
        futures::future::try_join(progress, rest)
            .await
            .map(|((), ())| ())
    }

    async fn next_jobs(
        &self,
        pages: &mut BoxStream<'_, VecDeque<StoredJob>>,
        read: &mut VecDeque<StoredJob>,
    ) -> VecDeque<(StoredJob, u32)> {
        loop {
            let is_empty = read.is_empty();
            tokio::select! {
                biased;
                jobs = self.keeper.until(|log| choose(self.share(log)?, &mut lock(&self.letters), read)) => return jobs,
                Some(page) = pages.next(), if is_empty => *read = page,
            }
        }
    }

    /// Counts this turn, and returns whether to deliver singly.
    async fn take_over(&self) -> anyhow::Result<bool> {
        let me = self.keeper.group.peer();
        let facts = |share: &Share| (share.takeovers, is_suspicious(share, me));
        let (takeovers, is_singly) = self.keeper.until(|log| self.share(log).map(facts)).await;
        self.set_takeovers(takeovers.saturating_add(1)).await?;
        if is_singly {
            warn!(
                topic = self.keeper.access.topic(),
                share = self.name,
                "a job may have killed the last leaders; delivering singly"
            );
        }
        Ok(is_singly)
    }

    async fn set_takeovers(&self, count: u32) -> anyhow::Result<()> {
        self.commit(Results {
            takeovers: Some(count),
            ..Results::default()
        })
        .await
    }

    async fn try_alone(&self, job: StoredJob, failures: u32) -> anyhow::Result<()> {
        let tries = self.keeper.until(|log| Some(self.share(log)?.tries)).await;
        let results = before_try(&job, failures, tries);
        let is_dead = !results.dead.is_empty();
        self.commit(results).await?;
        if is_dead {
            return Ok(());
        }
        self.watched.send_replace(Some(job.offset));
        *lock(&self.unproven) = Some((job.offset, failures));
        self.push(&job, failures).await?;
        // A job that no worker can take now must not hold up the other jobs.
        while rt::timeout(RECHECK, self.watched_result()).await.is_err()
            && self.feed.has_held_jobs()
        {}
        self.commit(Results {
            failed: self.refund(),
            ..Results::default()
        })
        .await
    }

    /// Ends the watch of a job, and takes back a try that was committed first and has had no result.
    fn refund(&self) -> Vec<(u64, u32)> {
        let watched = self.watched.send_replace(None);
        lock(&self.unproven)
            .take()
            .into_iter()
            .filter(|it| watched == Some(it.0))
            .collect()
    }

    async fn watched_result(&self) {
        // `self` owns the sender, so the channel stays open.
        drop(self.watched.subscribe().wait_for(Option::is_none).await);
    }

    async fn push(&self, job: &StoredJob, failures: u32) -> anyhow::Result<()> {
        let seq = self
            .feed
            .push(job.key, &wire::encode(job)?, failures)
            .await
            .map_err(anyhow::Error::msg)?;
        // The results are read by this same task, so none comes before this line.
        lock(&self.open).insert(seq, job.offset);
        tokio::task::consume_budget().await;
        Ok(())
    }

    /// Returns after the last commit of a node that stops.
    async fn keep_committing(&self) -> anyhow::Result<()> {
        let control = Lead::control(self.lead);
        while !control.is_stopping() {
            tokio::select! {
                biased;
                () = control.stopping() => break,
                () = self.feed.has_results() => self.commit_results().await?,
            }
            rt::sleep(COMMIT_PAUSE).await;
        }
        self.commit_results().await?;
        // No job has killed a leader that stops in good order.
        let is_counted = self.watched.borrow().is_some();
        self.commit(Results {
            takeovers: is_counted.then_some(0),
            failed: self.refund(),
            ..Results::default()
        })
        .await
    }

    async fn commit_results(&self) -> anyhow::Result<()> {
        let (mut results, mut done, mut bytes) = (Results::default(), Vec::new(), 0);
        let (watched, mut has_watched) = (*self.watched.borrow(), false);
        for (seq, result) in self.feed.take_results() {
            let offset = match result {
                JobResult::Failed(_) => lock(&self.open).get(&seq).copied(),
                _ => lock(&self.open).remove(&seq),
            };
            let Some(offset) = offset else { continue };
            has_watched |= watched == Some(offset);
            match result {
                JobResult::Done => done.push(offset),
                JobResult::Failed(failures) => results.failed.push((offset, failures)),
                JobResult::Abandoned(job) if job.reason.is_of_worker() => {
                    bytes += job.payload().len() + LETTER_COST;
                    let stored = wire::decode(job.payload())?;
                    results.dead.push(letter(stored, job.failures, &job.reason));
                }
                // The job stays open, and the next turn feeds it again.
                JobResult::Abandoned(job) => bail!(
                    "the share `{}` cannot deliver its jobs: {}",
                    self.name,
                    job.reason
                ),
            }
            if bytes >= MAX_DATUM {
                bytes = 0;
                self.commit(std::mem::take(&mut results)).await?;
            }
        }
        results.done = runs(done);
        self.commit(results).await?;
        if has_watched {
            self.watched.send_replace(None);
        }
        Ok(())
    }

    async fn commit(&self, results: Results) -> anyhow::Result<()> {
        if results == Results::default() {
            return Ok(());
        }
        let dead = results.dead.iter().map(|it| (it.job.offset, it.job.offset));
        let ended: Vec<_> = results.done.iter().copied().chain(dead).collect();
        let jobs = results.dead.len();
        let settle = Upkeep::Settle(self.name.clone(), self.id, results);
        insist(&self.lead.caller(), &settle).await?;
        if jobs > 0 {
            warn!(
                topic = self.keeper.access.topic(),
                share = self.name,
                jobs,
                "jobs have become dead letters"
            );
        }
        let mut fed = lock(&self.letters);
        ended
            .into_iter()
            .for_each(|(first, last)| fed.extract_if(first..=last, |_| true).for_each(drop));
        Ok(())
    }
}

/// Takes the next jobs with their failures: queued dead letters that are not in `fed`, or else open jobs from `read`.
fn choose(
    share: &Share,
    fed: &mut BTreeSet<u64>,
    read: &mut VecDeque<StoredJob>,
) -> Option<VecDeque<(StoredJob, u32)>> {
    let queued = share
        .queued
        .iter()
        .filter(|it| fed.insert(**it))
        .take(CHUNK);
    let mut jobs: Vec<_> = queued
        .filter_map(|it| Some(share.letters.get(it)?.job.clone()))
        .collect();
    if jobs.is_empty() {
        if read.is_empty() || share.is_paused() {
            return None;
        }
        jobs.extend(
            read.drain(..CHUNK.min(read.len()))
                .filter(|it| share.finished_from(it.offset - 1) < it.offset),
        );
    }
    let counted = |job: StoredJob| {
        let failures = share.failures.get(&job.offset).copied().unwrap_or(0);
        (job, failures)
    };
    Some(jobs.into_iter().map(counted).collect())
}

/// Whether a job may have killed the last leaders, and could kill this leader too.
fn is_suspicious(share: &Share, leader: PeerId) -> bool {
    share.takeovers >= SUSPICIOUS && share.workers.contains(&leader)
}

/// The results to commit before a job is delivered singly. The try counts in advance, because the job may kill this leader.
fn before_try(job: &StoredJob, failures: u32, tries: u32) -> Results {
    let mut results = Results::default();
    if failures < tries {
        results.failed.push((job.offset, failures + 1));
    } else {
        let dead = letter(job.clone(), failures, &AbandonReason::WorkerDied);
        results.dead.push(dead);
    }
    results
}

/// The first and the last of each run of consecutive offsets.
fn runs(mut offsets: Vec<u64>) -> Vec<(u64, u64)> {
    offsets.order();
    let runs = offsets.chunk_by(|offset, next| offset + 1 == *next);
    runs.map(|run| (run[0], run[run.len() - 1])).collect()
}

fn letter(job: StoredJob, failures: u32, reason: &AbandonReason) -> Letter {
    Letter {
        job,
        failures,
        reason: reason.to_string(),
        time: rt::unix_millis(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{groups::Ctx, topics::state::log::Command as _};

    fn job(offset: u64) -> StoredJob {
        StoredJob {
            offset,
            layout: 0,
            key: None,
            payload: bytes::Bytes::new(),
        }
    }

    /// Job 1 is a dead letter of this size, job 3 is done, and job 4 has failed twice.
    fn share(letter_bytes: usize) -> Share {
        let mut dead = letter(job(1), 5, &AbandonReason::WorkerDied);
        dead.job.payload = vec![0_u8; letter_bytes].into();
        let results = Results {
            failed: vec![(4, 2)],
            done: vec![(3, 3)],
            dead: vec![dead],
            takeovers: None,
        };
        let mut log = Log::default();
        log.shares.insert("mail".into(), Share::default());
        log.end.offset = 4;
        assert!(Upkeep::Settle("mail".into(), 0, results).apply(&mut log, &Ctx::example()));
        log.shares.remove("mail").unwrap()
    }

    #[test]
    fn queued_letters_come_first_and_once() {
        let pausing = 16 << 20;
        for (letter_bytes, is_queued, expected) in [
            (0, false, vec![vec![(2, 0), (4, 2)]]),
            (0, true, vec![vec![(1, 0)], vec![(2, 0), (4, 2)]]),
            (pausing, false, vec![]),
            (pausing, true, vec![vec![(1, 0)]]),
        ] {
            let mut share = share(letter_bytes);
            share.queued.extend(is_queued.then_some(1_u64));
            let mut fed = BTreeSet::new();
            let mut read: VecDeque<_> = (1..=4).map(job).collect();
            let brief = |(job, failures): (StoredJob, u32)| (job.offset, failures);
            let chosen: Vec<Vec<_>> = std::iter::from_fn(|| choose(&share, &mut fed, &mut read))
                .take(3)
                .map(|jobs| jobs.into_iter().map(brief).collect())
                .collect();
            assert_eq!(chosen, expected, "{letter_bytes} {is_queued}");
        }
    }

    #[test]
    fn only_a_leader_with_a_worker_is_suspicious() {
        let worker = PeerId::from_bytes([1; 32]);
        let other = PeerId::from_bytes([2; 32]);
        let mut share = share(0);
        share.workers.push_back(worker);
        for (takeovers, leader, expected) in [
            (1, worker, false),
            (2, worker, true),
            (3, worker, true),
            (2, other, false),
        ] {
            share.takeovers = takeovers;
            assert_eq!(is_suspicious(&share, leader), expected, "{takeovers}");
        }
    }

    #[test]
    fn single_try_counts_in_advance() {
        for (failures, failed, dead) in [
            (0, vec![(7, 1)], 0),
            (2, vec![(7, 3)], 0),
            (3, vec![], 1),
            (4, vec![], 1),
        ] {
            let results = before_try(&job(7), failures, 3);
            assert_eq!(results.failed, failed, "{failures}");
            assert_eq!(results.dead.len(), dead, "{failures}");
        }
    }

    #[test]
    fn runs_cover_no_open_job() {
        for (done, expected) in [
            (vec![], vec![]),
            (vec![3, 1, 2], vec![(1, 3)]),
            (vec![6, 1, 4, 3], vec![(1, 1), (3, 4), (6, 6)]),
        ] {
            assert_eq!(runs(done), expected);
        }
    }
}
