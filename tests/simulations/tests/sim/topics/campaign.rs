//! Ten producers, readers, two rivals for one name, and workers use a topic under all faults, while retention drops messages.

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Network,
    sim::{Campaign, Damage, DiskNemesis, Fault, Host, Nemesis, Schedule, World},
    streams::Job,
    topics::{AppendError, CommitError, DurableConsumer, ReadError, TopicPosition},
};
use mosaik_tests::{campaign_faults, campaign_seeds};

use super::{
    queues::{SHARE, dead},
    store::{Item, segments},
};
use crate::outbox::site::{WAIT, desk, require};

const PRODUCERS: u64 = 10;
/// The last host is no member.
const HOSTS: usize = 4;
/// The only host that loses data.
const VICTIM: &str = "n1";

#[test]
#[ignore = "long"]
fn guarantees_hold_under_all_faults() {
    campaign(campaign_seeds(1..3));
}

#[test]
#[ignore = "longest"]
fn longest_guarantees_hold_under_all_faults() {
    campaign(campaign_seeds(3..300));
}

fn campaign(seeds: Range<u64>) {
    let logs = ["redb", "wal", "mark"].map(|it| format!("data/groups/groups.{it}"));
    let nemesis = Nemesis {
        wipe: 1,
        disk: 3,
        every: Duration::from_secs(2),
        duration: Duration::from_secs(16),
        ..Nemesis::default()
    };
    Campaign::new(HOSTS)
        .seeds(seeds)
        .nemesis(campaign_faults(nemesis))
        .disk_nemesis(DiskNemesis::default().failed_syncs(1).damage(1, logs))
        .run(|world, schedule| {
            world.set_limit(Duration::from_secs(300));
            world.require_equal_replicas();
            world.run(Box::pin(scenario(world, &aimed_at_victim(schedule))));
        });
}

fn aimed_at_victim(schedule: &Schedule) -> Schedule {
    schedule
        .steps()
        .iter()
        .cloned()
        .fold(Schedule::new(), |all, mut step| {
            if let Fault::CrashAndWipe(host)
            | Fault::DamageFile(host, ..)
            | Fault::RollBackFile(host, _) = &mut step.fault
            {
                *host = VICTIM.into();
            }
            all.with(step.at, step.lasts, step.fault)
        })
}

async fn scenario(world: &World, schedule: &Schedule) {
    let (hosts, run) = (
        world.hosts(),
        Arc::new(Run {
            world: world.clone(),
            records: Mutex::default(),
        }),
    );
    for (at, host) in hosts.iter().enumerate() {
        let run = run.clone();
        host.start(move |host| run.clone().program(host, at));
    }
    let node = desk(world).await;
    let open = || Item::consumer_builder(&node).name("late").build();
    let mut late = open();
    late.when().online().await;
    WAIT.find("a commit and a job", || {
        let records = run.records();
        require(records.committed > 0 && !records.done.is_empty(), "none")
    })
    .await;
    // This name stays far behind, so it reads files that all other readers have passed.
    let trailing = async {
        loop {
            run.pause(1000).await;
            let goal = run.end().saturating_sub(120);
            while late.position().unwrap_or_default().offset() < goal {
                run.next(&mut late).await.unwrap();
            }
            if let Some(position) = late.position() {
                assert_matches!(
                    late.commit(position).await,
                    Ok(()) | Err(CommitError::Unavailable(_))
                );
            }
        }
    };
    let faults = async {
        futures::join!(schedule.carry_out(world), run.damage_segments());
        WAIT.find("more messages than the topic holds", || {
            require(run.end() > 300, run.end())
        })
        .await;
    };
    tokio::select! {
        biased;
        () = faults => {}
        () = trailing => {}
    }
    run.records().is_closed = true;
    join_all(hosts.iter().map(Host::crash)).await;
    join_all(hosts.iter().map(Host::restart)).await;

    let reached = late.position().unwrap_or_default().offset();
    let mut late = open();
    assert!(run.next(&mut late).await.unwrap().offset() <= reached + 1);
    while late.lag() != Some(0) || late.position().unwrap().offset() < run.end() {
        run.next(&mut late).await.unwrap();
    }
    run.check_order();
    assert!(run.records().refusals > 0, "no key was reused");
    run.check_jobs(&node).await;
    WAIT.find("the last commit", || {
        let committed = run.records().committed;
        require(committed == run.end(), committed)
    })
    .await;
    println!(
        "seed {}: {} messages in {:?}",
        world.seed(),
        run.end(),
        world.elapsed()
    );
}

struct Run {
    world: World,
    records: Mutex<Records>,
}

/// The facts that outlive the crashes. Each item has a number of its own.
#[derive(Default)]
struct Records {
    /// For each item, the producer and the time at which its handle was made.
    senders: Vec<(u64, Duration)>,
    /// The items whose error says that they were not stored.
    declined: BTreeSet<u64>,
    /// The position and the item at each offset, as any producer or reader has seen them.
    order: BTreeMap<u64, (TopicPosition, u64)>,
    /// The greatest offsets that the rivals have tried to commit, and have committed.
    attempted: u64,
    committed: u64,
    /// A rival that had the name before this time has lost it.
    fence: Duration,
    /// The offsets of the acknowledged jobs.
    done: BTreeSet<u64>,
    /// The number of items that were refused for their keys.
    refusals: usize,
    is_closed: bool,
}

impl Run {
    async fn program(self: Arc<Self>, host: Host, at: usize) {
        let node = loop {
            // The disk may fail at the start.
            match host
                .builder("outboxes", &self.world.hosts())
                .data_dir("data")
                .build()
                .await
            {
                Ok(node) => break node,
                Err(_) => self.pause(1000).await,
            }
        };
        if at < HOSTS - 1 {
            Item::topic_builder(&node).founders(HOSTS - 1).join();
        }
        let producers = join_all(
            (at as u64..PRODUCERS)
                .step_by(HOSTS)
                .map(|key| self.produce(&node, key)),
        );
        let reading = async {
            match at {
                0 | 2 => self.follow(&node).await,
                _ => loop {
                    self.hold_name(&node).await;
                    self.pause(4000).await;
                },
            }
        };
        futures::join!(producers, reading, self.work(&node));
    }

    /// Half of the producers repeat their items with `send_once`, and also reuse the keys for other items.
    async fn produce(&self, node: &Network, key: u64) {
        let (producer, made) = (Item::producer(node), self.world.elapsed());
        let item = |number| Item {
            key,
            number,
            filler: "x".repeat(220),
        };
        while !self.records().is_closed {
            let numbers = [(); 3].map(|()| {
                let senders = &mut self.records().senders;
                senders.push((key, made));
                senders.len() as u64 - 1
            });
            let sent = loop {
                if key < PRODUCERS / 2 {
                    // The later items wait behind the batch of the first.
                    let send = |number| {
                        let producer = &producer;
                        async move {
                            self.world
                                .sleep(Duration::from_millis(number - numbers[0]))
                                .await;
                            producer.send(item(number)).await
                        }
                    };
                    break join_all(numbers.map(send)).await;
                }
                let sent = join_all(numbers.map(|it| producer.send_once(it, item(it)))).await;
                if sent[0].is_ok() && self.world.random(0..3) == 0 {
                    let reused = producer.send_once(numbers[0], item(u64::MAX)).await;
                    assert!(reused.is_err(), "{} has stored two items", numbers[0]);
                    self.records().refusals += usize::from(reused == Err(AppendError::KeyReused));
                }
                if sent.iter().all(Result::is_ok) && self.world.random(0..5) > 0 {
                    break sent;
                }
                assert!(!sent.contains(&Err(AppendError::KeyReused)), "{numbers:?}");
                self.pause(1000).await;
            };
            for (number, result) in numbers.into_iter().zip(sent) {
                match result {
                    Ok(position) => self.note(position, number),
                    Err(AppendError::Full(_) | AppendError::Unavailable(_)) => {
                        _ = self.records().declined.insert(number)
                    }
                    Err(error) => assert!(matches!(error, AppendError::InDoubt(_)), "{error}"),
                }
            }
            self.pause(2500).await;
        }
    }

    async fn follow(&self, node: &Network) {
        let mut reader = Item::consumer_builder(node)
            .resume(TopicPosition::default())
            .build();
        loop {
            if let Err(error) = self.next(&mut reader).await {
                assert!(
                    matches!(error, ReadError::Dropped { .. }) && reader.skip_gap(),
                    "{error}"
                );
            }
        }
    }

    /// Returns once the rival has taken the name.
    async fn hold_name(&self, node: &Network) {
        let (began, stored) = (self.world.elapsed(), self.records().committed);
        let (mut reader, mut held_at) = (Item::consumer_builder(node).name("audit").build(), None);
        loop {
            let position = match self.next(&mut reader).await {
                Err(ReadError::Replaced) => return,
                result => result.unwrap(),
            };
            let held_at = *held_at.get_or_insert_with(|| {
                let mut records = self.records();
                assert!(
                    (stored..=records.attempted).contains(&(position.offset() - 1)),
                    "the name has moved"
                );
                records.fence = records.fence.max(began);
                self.world.elapsed()
            });
            while reader.lag() == Some(0) {
                self.pause(500).await;
                let is_zombie = {
                    let mut records = self.records();
                    records.attempted = records.attempted.max(position.offset());
                    held_at < records.fence
                };
                match reader.commit(position).await {
                    Err(CommitError::Replaced) => return,
                    Err(CommitError::Unavailable(_)) => continue,
                    result => result.unwrap(),
                }
                assert!(!is_zombie, "a replaced consumer has committed");
                let mut records = self.records();
                records.committed = records.committed.max(position.offset());
                break;
            }
        }
    }

    async fn work(&self, node: &Network) {
        let builder = Item::consumer_builder(node).share(SHARE);
        let mut worker = builder.retry_delay(Duration::from_millis(5)).build();
        loop {
            let job = worker.recv().await.unwrap();
            self.pause(20).await;
            match (job.number % 40, job.failures()) {
                (0, _) => Job::control(&job).never_retry("invalid"),
                (1, _) | (2, 0) => drop(job),
                _ => {
                    self.records().done.extend(Job::offset(&job));
                    job.ack();
                }
            }
        }
    }

    async fn damage_segments(&self) {
        let victim = self.world.host(VICTIM);
        for damage in [Damage::FlipBit, Damage::Cut, Damage::Remove] {
            self.pause(8000).await;
            if let Some((path, _)) = segments(&victim).last() {
                assert!(victim.disk().damage(path, damage));
            }
        }
    }

    /// Checks that the reader's next message follows its last, and is the one that all others have seen.
    async fn next(&self, reader: &mut DurableConsumer<Item>) -> Result<TopicPosition, ReadError> {
        let last = reader.position();
        let (item, position) = loop {
            match reader.recv().await {
                // The members with the file may be out of reach.
                Err(ReadError::Missing { .. }) => {}
                result => break result?,
            }
        };
        assert!(
            last.is_none_or(|it| it.offset() + 1 == position.offset()),
            "{position} follows {last:?}"
        );
        self.note(position, item.number);
        Ok(position)
    }

    fn note(&self, position: TopicPosition, number: u64) {
        let known = *self
            .records()
            .order
            .entry(position.offset())
            .or_insert((position, number));
        assert_eq!(known, (position, number), "one offset has two messages");
    }

    fn check_order(&self) {
        let (records, mut latest) = (self.records(), BTreeMap::new());
        for (offset, (position, number)) in (1..).zip(records.order.values()) {
            assert_eq!(position.offset(), offset);
            assert!(
                !records.declined.contains(number),
                "the declined item {number} is stored"
            );
            let earlier = latest.insert(records.senders[*number as usize], number);
            assert!(earlier < Some(number), "item {number} follows {earlier:?}");
        }
    }

    async fn check_jobs(&self, node: &Network) {
        let deadline = self.world.elapsed() + Duration::from_secs(60);
        loop {
            let dead = dead(node).await;
            let open = Vec::from_iter(
                (1..=self.end())
                    .filter(|it| !dead.contains(it) && !self.records().done.contains(it)),
            );
            if open.is_empty() {
                return assert!(
                    dead.iter().all(|it| self.records().order[it].1 % 40 < 2),
                    "a sound job is among {dead:?}"
                );
            }
            assert!(
                self.world.elapsed() < deadline,
                "the jobs {open:?} are lost"
            );
            self.pause(2000).await;
        }
    }

    /// The greatest offset that was acknowledged or read.
    fn end(&self) -> u64 {
        self.records()
            .order
            .keys()
            .next_back()
            .copied()
            .unwrap_or(0)
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }

    async fn pause(&self, most_millis: u64) {
        self.world
            .sleep(
                self.world
                    .random_duration(Duration::from_millis(most_millis)),
            )
            .await;
    }
}
