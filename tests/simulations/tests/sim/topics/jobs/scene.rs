//! Workers with handlers, and a record of the tries that they start.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Network,
    insight::{Code, Problem},
    sim::Host,
    streams::JobControl,
    topics::{DurableWorkerBuilder, TopicMember},
};
use mosaik_tests::build_on;

use crate::{
    outbox::site::{Program, require},
    topics::{
        queues::SHARE,
        store::{Item, Store, member},
    },
};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const DAY: Duration = Duration::from_secs(86_400);
/// A topic with a queue, and with room for all jobs of a scenario.
pub(super) const ROOMY: Program<TopicMember> =
    |seat| member(seat).retain_bytes(32 << 20).queues([SHARE]).join();

pub(super) type Topic = Store<TopicMember>;

/// An item without a filler.
pub(super) fn job(key: u64, number: u64) -> Item {
    Item {
        key,
        number,
        filler: String::new(),
    }
}

/// The number of each started job, in the order of the starts.
#[derive(Clone, Default)]
pub(super) struct Starts(Arc<Mutex<Vec<u64>>>);

impl Starts {
    pub(super) fn add(&self, number: u64) {
        self.0.lock().unwrap().push(number);
    }

    pub(super) fn all(&self) -> Vec<u64> {
        self.0.lock().unwrap().clone()
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

impl Topic {
    /// Runs a worker until its host stops, and records its starts.
    pub(super) fn work_on<F>(
        &self,
        host: &Host,
        builder: DurableWorkerBuilder<Item>,
        concurrency: u32,
        mut handler: impl FnMut(Item, JobControl) -> F + Send + 'static,
    ) -> Starts
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let starts = Starts::default();
        let record = starts.clone();
        let running = builder.run(concurrency, move |item, job| {
            record.add(item.number);
            handler(item, job)
        });
        host.spawn(async move { running.await.unwrap() });
        starts
    }

    /// Like [`work_on`](Self::work_on), on the node of the scenario, and with short delays between tries.
    pub(super) fn work<F>(
        &self,
        concurrency: u32,
        handler: impl FnMut(Item, JobControl) -> F + Send + 'static,
    ) -> Starts
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let builder = self.reader().share(SHARE).retry_delay(SECOND / 100);
        self.work_on(&self.world.host("desk"), builder, concurrency, handler)
    }

    /// Starts a node without groups on a further host.
    pub(super) async fn other_node(&self, name: &str) -> (Host, Network) {
        let host = self.world.host(name);
        let node = build_on(&host, host.builder("outboxes", &self.world.hosts())).await;
        (host, node)
    }

    pub(super) async fn send_jobs(&self, jobs: impl IntoIterator<Item = Item>) {
        let jobs = futures::stream::iter(jobs);
        self.producer.send_all(jobs).await.unwrap();
    }

    pub(super) async fn until_started(&self, starts: &Starts, numbers: &[u64]) {
        self.until_ok("the expected starts", || {
            require(starts.all() == numbers, starts.all())
        })
        .await;
    }

    /// Waits until the leader counts this number of open jobs.
    pub(super) async fn until_open(&self, jobs: u64) {
        let leader = self.leader().await;
        self.until_ok("the expected open jobs", || {
            let topic = leader.seat.status().topic.ok_or("no status")?;
            require(
                topic.readers.iter().any(|share| share.backlog == jobs),
                topic.readers,
            )
        })
        .await;
    }

    pub(super) async fn problem(&self, code: Code) -> Option<Problem> {
        let mut problems = self.network().await.health().problems.into_iter();
        problems.find(|problem| problem.code == code)
    }
}
