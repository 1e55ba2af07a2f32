//! Serves the workers of mosaik 0.1.3, which take their jobs from a volatile share. To the dispatcher, they are one worker.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use anyhow::bail;

use crate::{
    declare::TopicOptions,
    discovery::Entry,
    groups::Lead,
    streams::{AbandonReason, Feed, JobResult},
    topics::{
        machine::feed_name,
        member::{queues::Queue, replica::TopicReplica},
        proto::{
            dispatcher::{Dispatcher, RELAY},
            exchange::{End, Try},
        },
        state::{log::Log, share::StoredJob},
    },
    wire,
};

pub(super) struct Relay {
    feed: Feed,
    /// The jobs in the feed, by their sequence numbers there.
    open: BTreeMap<u64, Try>,
}

impl Relay {
    pub(super) fn new(
        replica: &TopicReplica,
        lead: &Lead<Log>,
        name: &str,
    ) -> anyhow::Result<Self> {
        let mut options = TopicOptions {
            tickets: replica.access.reach.options.tickets.clone(),
            online_when: 0,
            ..TopicOptions::DEFAULT
        };
        let group = replica.group.clone();
        let share = name.to_owned();
        let is_worker = move |peer: &Entry| {
            group.look(|log| {
                log.shares
                    .get(&share)
                    .is_some_and(|share| share.workers.contains(&peer.peer()))
            })
        };
        options
            .consumer_requires
            .add(Arc::new(replica.access.is_member()));
        options.producer_requires.add(Arc::new(is_worker));
        // A stored claim may have proved an earlier key. A worker's client or member proves its key to each new leader.
        options
            .producer_requires
            .add(Arc::new(replica.access.knows_key()));
        let topic = feed_name(replica.group.name(), name);
        let feed = lead
            .network()
            .streams()
            .feed::<StoredJob>(&topic, name, options, lead.token())
            .map_err(anyhow::Error::msg)?;
        Ok(Self {
            feed,
            open: BTreeMap::new(),
        })
    }

    pub(super) async fn run(&mut self, queue: &Queue) -> anyhow::Result<Infallible> {
        let mut workers = Vec::new();
        loop {
            if self.feed.is_fenced() {
                bail!("a greater fencing token has replaced the feed of a share");
            }
            self.feed
                .shed(queue.change(|dispatcher| dispatcher.has_own_workers()));
            let appetite = self.feed.appetite();
            self.collect(queue)?;
            queue.change(|dispatcher| {
                // A new worker may read the jobs that the others cannot.
                if appetite.workers.iter().any(|id| !workers.contains(id)) {
                    dispatcher.set_relay(0, 0, false);
                }
                dispatcher.set_relay(
                    appetite.workers.len(),
                    appetite.room,
                    appetite.has_held_jobs,
                );
            });
            workers.clone_from(&appetite.workers);
            let answer = queue.deliver(RELAY, Duration::ZERO).await;
            // Jobs that wait behind their keys leave the appetite as it is.
            let has_more = answer
                .as_ref()
                .is_some_and(|answer| answer.has_more || !answer.jobs.is_empty());
            for (job, failures) in answer.into_iter().flat_map(|answer| answer.jobs) {
                let pushed = self.feed.push(job.key, &wire::encode(&job)?, failures);
                self.open
                    .insert(pushed.map_err(anyhow::Error::msg)?, Try::of(&job, failures));
            }
            tokio::task::consume_budget().await;
            if !has_more {
                tokio::select! {
                    biased;
                    () = queue.rung(RELAY) => {}
                    () = self.feed.changed(&appetite, !self.open.is_empty()) => {}
                }
            }
        }
    }

    /// Passes the feed's results to the dispatcher.
    pub(super) fn collect(&mut self, queue: &Queue) -> anyhow::Result<()> {
        let mut results = self.feed.take_results().into_iter();
        queue.change(|dispatcher| {
            results.try_for_each(|(seq, result)| self.pass(dispatcher, seq, result))
        })
    }

    fn pass(
        &mut self,
        dispatcher: &mut Dispatcher,
        seq: u64,
        result: JobResult,
    ) -> anyhow::Result<()> {
        let Some(&job) = self.open.get(&seq) else {
            return Ok(());
        };
        let end = match result {
            JobResult::Failed(failures, delay) => {
                dispatcher.record_failure(job.offset, failures, delay);
                return Ok(());
            }
            JobResult::Done => End::Done,
            JobResult::Abandoned(abandoned) => match abandoned.reason {
                AbandonReason::NoWorker => End::Returned,
                AbandonReason::Unreadable => End::Unreadable,
                reason if reason.is_of_worker() => End::Dead {
                    failures: abandoned.failures,
                    reason: reason.to_string(),
                },
                // The job stays open, and the next turn delivers it again.
                reason => bail!("a share cannot deliver its jobs: {reason}"),
            },
        };
        self.open.remove(&seq);
        dispatcher.end(RELAY, job, end);
        Ok(())
    }
}
