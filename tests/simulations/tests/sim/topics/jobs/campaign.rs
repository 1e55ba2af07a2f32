//! Workers run short and long jobs with keys, while hosts are killed, paused and cut off.
//!
//! - Each job is finished or buried, and only a rejected job is buried.
//! - Once a try counts as `still_working`, no earlier try of its key does.
//! - A try counts only after the earlier jobs of its key have ended.
//!
//! On slow links, some jobs are so large that entries, snapshots and answers to workers take seconds.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik::{
    Network,
    sim::{Campaign, Conditions, Host, Nemesis, Schedule, World},
    streams::Job,
    topics::operator::Operator,
};
use mosaik_tests::{Wait, campaign_faults, campaign_seeds, campaign_size};

use crate::{
    outbox::site::{desk, require},
    topics::{
        queues::SHARE,
        store::{Item, TOPIC},
    },
};

/// All hosts work, and the first of them store the topic.
const HOSTS: usize = 5;
const MEMBERS: usize = 3;
const KEYS: u64 = 6;
/// The time between two calls of `still_working`.
const POLL: Duration = Duration::from_millis(20);
const WAIT: Wait = Wait::secs(180).every_millis(500);

#[derive(Clone, Copy, PartialEq)]
enum Links {
    Fast,
    /// All links have 1 Mbit/s, unless a fault changes them.
    Slow,
}

#[test]
#[ignore = "long"]
fn tries_of_a_key_never_overlap() {
    campaign(campaign_seeds(1..3), Links::Fast);
}

#[test]
#[ignore = "heavy"]
fn tries_of_a_key_never_overlap_on_slow_links() {
    campaign(campaign_seeds(1001..1003), Links::Slow);
}

#[test]
#[ignore = "longest"]
fn longest_tries_of_a_key_never_overlap() {
    campaign(campaign_seeds(3..300), Links::Fast);
    campaign(campaign_seeds(1003..1100), Links::Slow);
}

fn campaign(seeds: Range<u64>, links: Links) {
    // Some faults outlast a lease.
    let nemesis = Nemesis {
        pause: 4,
        every: Duration::from_secs(3),
        shortest: Duration::from_millis(500),
        longest: Duration::from_secs(20),
        duration: Duration::from_secs(40),
        ..Nemesis::default()
    };
    Campaign::new(HOSTS)
        .seeds(seeds)
        .nemesis(campaign_faults(nemesis))
        .run(|world, schedule| {
            world.set_limit(Duration::from_secs(600));
            world.require_equal_replicas();
            if links == Links::Slow {
                world.set_conditions(Conditions {
                    bandwidth: Some(125_000),
                    ..Conditions::lan()
                });
            }
            world.run(Box::pin(scenario(world, schedule, links)));
        });
}

async fn scenario(world: &World, schedule: &Schedule, links: Links) {
    let run = Arc::new(Run {
        world: world.clone(),
        links,
        records: Mutex::default(),
    });
    for (at, host) in world.hosts().iter().enumerate() {
        let run = run.clone();
        host.start(move |host| run.clone().program(host, at));
    }
    let node = desk(world).await;
    let faults = async {
        WAIT.until(|| run.records().tries > 0).await;
        schedule.carry_out(world).await;
    };
    futures::join!(produce(world, &node, links), faults);

    WAIT.find("the end of all jobs", || {
        let open = Vec::from_iter((1..=jobs()).filter(|job| !run.records().ended.contains(job)));
        require(open.is_empty(), open)
    })
    .await;
    let rejected = Vec::from_iter((1..=jobs()).filter(|number| is_rejected(*number)));
    let operator = Operator::new(node.groups());
    WAIT.retry("the dead letters", async || {
        let letters = operator.letters(TOPIC, SHARE, 0, usize::MAX).await;
        let letters = letters.map_err(|error| error.to_string())?;
        let dead = Vec::from_iter(letters.iter().map(|letter| letter.offset));
        require(dead == rejected, dead)
    })
    .await;
    println!(
        "seed {}: {} tries in {:?}",
        world.seed(),
        run.records().tries,
        world.elapsed()
    );
}

/// The number of each job is its offset.
async fn produce(world: &World, node: &Network, links: Links) {
    let producer = Item::producer(node);
    for number in 1..=jobs() {
        let is_large = links == Links::Slow && number % 16 == 3;
        let item = || Item {
            key: number % KEYS,
            number,
            filler: "x".repeat(if is_large { 400_000 } else { 0 }),
        };
        let send = async || {
            let sent = producer.send_once(number, item()).await;
            sent.map_err(|error| error.to_string())
        };
        assert_eq!(WAIT.retry("a stored job", send).await.offset(), number);
        world.sleep(Duration::from_millis(200)).await;
    }
}

/// The number of jobs.
fn jobs() -> u64 {
    campaign_size(90, 36)
}

fn is_rejected(number: u64) -> bool {
    number.is_multiple_of(17)
}

struct Run {
    world: World,
    links: Links,
    records: Mutex<Records>,
}

/// The facts that outlive the crashes.
#[derive(Default)]
struct Records {
    /// The number of tries that have counted as `still_working`.
    tries: u64,
    /// For each key, the latest of those tries.
    holders: BTreeMap<u64, u64>,
    /// The jobs that a worker has acknowledged or rejected.
    ended: BTreeSet<u64>,
}

impl Run {
    async fn program(self: Arc<Self>, host: Host, at: usize) {
        let builder = host.builder("outboxes", &self.world.hosts());
        let node = builder.data_dir("data").build().await.unwrap();
        if at < MEMBERS {
            let topic = Item::topic_builder(&node).founders(MEMBERS);
            match self.links {
                Links::Fast => topic.join(),
                Links::Slow => topic.retain_bytes(32 << 20).join(),
            };
        }
        // No run of faults uses up this many tries.
        let builder = Item::consumer_builder(&node).share(SHARE).tries(100);
        let mut worker = builder.retry_delay(POLL).build();
        loop {
            self.work(worker.recv().await.unwrap()).await;
        }
    }

    async fn work(&self, job: Job<Item>) {
        let control = Job::control(&job);
        let longest = Duration::from_secs(if job.number.is_multiple_of(5) { 20 } else { 1 });
        let end = self.world.elapsed() + self.world.random_duration(longest);
        // Some programs continue without a lease, and report a late result.
        let is_stubborn = self.world.random(0..2) == 0;
        let mut own_try = None;
        loop {
            if control.still_working() {
                let mut records = self.records();
                let own_try = *own_try.get_or_insert_with(|| records.begin_try(&job));
                let holder = records.holders[&job.key];
                assert_eq!(
                    holder, own_try,
                    "two tries hold the key of job {}",
                    job.number
                );
            } else if !is_stubborn {
                return;
            }
            if self.world.elapsed() >= end {
                break;
            }
            self.world.sleep(POLL).await;
        }
        match (job.number % 7, job.failures()) {
            (0, 0) => control.retry_after(Duration::from_secs(2)),
            (1, 0) => drop(job),
            _ => {
                self.records().ended.insert(job.number);
                match is_rejected(job.number) {
                    true => control.never_retry("invalid"),
                    false => drop(job.ack()),
                }
            }
        }
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }
}

impl Records {
    fn begin_try(&mut self, job: &Item) -> u64 {
        let is_next = job.number <= KEYS || self.ended.contains(&(job.number - KEYS));
        assert!(
            is_next,
            "job {} overtakes an earlier job of its key",
            job.number
        );
        self.tries += 1;
        self.holders.insert(job.key, self.tries);
        self.tries
    }
}
