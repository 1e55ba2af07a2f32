//! Concurrent workers run plain and delayed jobs of a small topic, while an operator cancels, pauses and purges, and while hosts
//! are killed, paused and cut off. Afterwards the topic is restored from a backup, and the jobs that were open then run again.
//!
//! Between restores:
//!
//! - Each accepted job gets one offset, and ends once: acknowledged, buried, cancelled or purged. No job starts after its
//!   cancellation was confirmed, and after a purge only the jobs that workers already had.
//! - No two handlers run with one key, and a job starts only after the earlier jobs of its key have ended.
//! - No delayed job starts before its time.
//!
//! One job stays postponed while twice the topic's size passes, so the scenario ends only if the leader copies that job.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use anyhow::ensure;
use mosaik::{
    Network,
    sim::{Campaign, Host, Nemesis, Schedule, World},
    streams::JobControl,
    topics::{
        DelayedId, DurableProducer,
        operator::{Operator, OperatorError},
    },
};
use mosaik_tests::{Wait, campaign_faults, campaign_seeds, campaign_size};

use super::scene::{DAY, SECOND};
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
const CONCURRENCY: u32 = 3;
/// The time of one step of a handler.
const STEP: Duration = Duration::from_millis(50);
const WAIT: Wait = Wait::secs(180).every_millis(500);
/// The numbers of the jobs that wait for the operator: one is postponed, one follows it in their key, and one is delayed.
const POSTPONED: u64 = 1001;
const FOLLOWER: u64 = 1002;
const DELAYED: u64 = 1003;

#[test]
#[ignore = "long"]
fn each_job_ends_once() {
    campaign(campaign_seeds(1..3));
}

#[test]
#[ignore = "longest"]
fn longest_each_job_ends_once() {
    campaign(campaign_seeds(3..300));
}

fn campaign(seeds: Range<u64>) {
    // Some faults outlast a lease. No clock jumps, because a delay is only as exact as the leader's clock.
    let nemesis = Nemesis {
        pause: 4,
        clock: 0,
        every: Duration::from_secs(3),
        shortest: Duration::from_millis(500),
        longest: Duration::from_secs(15),
        duration: Duration::from_secs(45),
        ..Nemesis::default()
    };
    Campaign::new(HOSTS)
        .seeds(seeds)
        .nemesis(campaign_faults(nemesis))
        .run(|world, schedule| {
            world.set_limit(Duration::from_secs(900));
            world.require_equal_replicas();
            world.run(Box::pin(scenario(world, schedule)));
        });
}

async fn scenario(world: &World, schedule: &Schedule) {
    let run = Arc::new(Run {
        world: world.clone(),
        ledger: Mutex::default(),
    });
    for (at, host) in world.hosts().iter().enumerate() {
        let run = run.clone();
        host.start(move |host| run.clone().program(host, at));
    }
    let node = desk(world).await;
    let office = Office {
        run: &run,
        producer: Item::producer(&node),
        operator: Operator::new(node.groups()),
        node,
    };
    let faults = async {
        WAIT.until(|| run.ledger().tries > 0).await;
        schedule.carry_out(world).await;
    };
    futures::join!(Box::pin(office.produce()), faults);
    office.until_open(2, 1).await;

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("copy").display().to_string();
    office.command(&["backup", &backup]).await;
    office.finish().await;

    // The restore brings back the three jobs that were waiting.
    run.ledger().forget_waiting_jobs();
    office
        .command(&["restore", &backup, "--replace", "--no-save"])
        .await;
    office.until_open(2, 1).await;
    office.finish().await;
    println!(
        "seed {}: {} tries in {:?}",
        world.seed(),
        run.ledger().tries,
        world.elapsed()
    );
}

/// The number of ordinary jobs.
fn jobs() -> u64 {
    campaign_size(90, 36)
}

fn is_rejected(number: u64) -> bool {
    number.is_multiple_of(17) && number <= jobs()
}

/// The producer and the operator, on a host without faults.
struct Office<'a> {
    run: &'a Run,
    node: Network,
    producer: DurableProducer<Item>,
    operator: Operator,
}

impl Office<'_> {
    async fn produce(&self) {
        let world = &self.run.world;
        for number in 1..=jobs() {
            let delay = number
                .is_multiple_of(4)
                .then(|| world.random_duration(10 * SECOND));
            self.send(number % KEYS, number, delay).await;
            if number == jobs() / 3 {
                self.purge().await;
                self.send(KEYS, POSTPONED, None).await;
                self.send(KEYS, FOLLOWER, None).await;
                self.send(KEYS + 1, DELAYED, Some(DAY)).await;
            } else if number.is_multiple_of(5) {
                self.cancel_some_job().await;
            } else if number.is_multiple_of(11) {
                self.pause_briefly().await;
            }
            world.sleep(Duration::from_millis(200)).await;
        }
    }

    async fn send(&self, key: u64, number: u64, delay: Option<Duration>) {
        let item = || Item {
            key,
            number,
            filler: "x".repeat(200_000 / jobs() as usize),
        };
        let earliest = self.run.world.elapsed() + delay.unwrap_or_default();
        self.run.ledger().earliest.insert(number, earliest);
        let send = async || match delay {
            Some(delay) => self
                .producer
                .send_after_once(number, delay, item())
                .await
                .map(drop),
            None => self.producer.send_once(number, item()).await.map(drop),
        };
        insist("a stored job", send).await;
    }

    async fn purge(&self) {
        let view = insist("the topic's end", async || self.operator.get(TOPIC).await).await;
        {
            let mut ledger = self.run.ledger();
            ledger.maybe_purged = ledger.earliest.keys().copied().collect();
        }
        let purged = insist("a purge", async || self.operator.purge(TOPIC, SHARE).await).await;
        self.run.ledger().purge = Some((view.end.offset(), purged.held));
    }

    async fn cancel_some_job(&self) {
        let Ok(open) = self.operator.jobs(TOPIC, SHARE, None, 1, 100).await else {
            return;
        };
        let numbered = open
            .iter()
            .filter_map(|job| Some((job.offset, job.value.as_ref()?["number"].as_u64()?)));
        let Some((offset, number)) = numbered.rev().find(|(_, number)| *number <= jobs()) else {
            return;
        };
        let is_first_attempt = self.run.ledger().maybe_cancelled.insert(number);
        match self.operator.cancel_jobs(TOPIC, SHARE, &[offset]).await {
            Ok(_) => _ = self.run.ledger().cancelled.insert(number),
            Err(OperatorError::Refused(_)) if is_first_attempt => {
                self.run.ledger().maybe_cancelled.remove(&number);
            }
            Err(_) => {}
        }
    }

    async fn pause_briefly(&self) {
        let paused = insist("a pause", async || self.operator.pause(TOPIC, SHARE).await).await;
        let before = self.run.ledger().tries;
        self.run.world.sleep(SECOND).await;
        let started = self.run.ledger().tries - before;
        assert!(
            started <= paused.held,
            "{started} tries began during a pause with {paused:?}"
        );
        insist("a resumption", async || {
            self.operator.resume(TOPIC, SHARE).await
        })
        .await;
    }

    /// Lets the three waiting jobs run, and checks how each job has ended.
    async fn finish(&self) {
        let postponed = {
            let mut ledger = self.run.ledger();
            ledger.is_released = true;
            ledger.earliest.insert(DELAYED, Duration::ZERO);
            ledger.offsets[&POSTPONED]
        };
        let id = DelayedId::of_key(DELAYED);
        insist("a due message", async || {
            self.operator.run_delayed(TOPIC, id).await
        })
        .await;
        // The job may just be running again, because a fault has lost its snooze.
        WAIT.retry("the end of the postponed job", async || {
            let outcome = self.operator.run_jobs(TOPIC, SHARE, &[postponed]).await;
            require(self.run.ledger().handled.contains(&POSTPONED), outcome)
        })
        .await;
        self.until_open(0, 0).await;

        let view = insist("the topic", async || self.operator.get(TOPIC).await).await;
        assert_eq!(
            view.end.offset(),
            jobs() + 3,
            "a job was lost or stored twice"
        );
        assert_eq!(view.shares[0].missed, 0);
        assert!(
            view.start.offset() > postponed,
            "the postponed job needed no copy"
        );
        let letters = insist("the letters", async || {
            self.operator.letters(TOPIC, SHARE, 0, usize::MAX).await
        })
        .await;
        let reasons = letters
            .into_iter()
            .map(|letter| (letter.value["number"].as_u64().unwrap(), letter.reason));
        self.run.ledger().check_ends(&reasons.collect());
    }

    async fn until_open(&self, jobs: u64, delayed: u64) {
        WAIT.retry("the expected open jobs", async || {
            let view = self
                .operator
                .get(TOPIC)
                .await
                .map_err(|error| error.to_string())?;
            require(view.shares[0].open == jobs && view.delayed == delayed, view)
        })
        .await;
    }

    async fn command(&self, words: &[&str]) {
        let address = self.node.local().ticket().to_string();
        let args = [
            words,
            &[
                "--network",
                "outboxes",
                "--offline",
                "--bootstrap",
                &address,
            ],
        ]
        .concat();
        let host = self.run.world.host("operator");
        insist("a command", async || {
            mosaik::cli::simulate(&host, &args).await
        })
        .await;
    }
}

async fn insist<T, E: ToString>(what: &str, call: impl AsyncFn() -> Result<T, E>) -> T {
    WAIT.retry(what, async || {
        call().await.map_err(|error| error.to_string())
    })
    .await
}

struct Run {
    world: World,
    ledger: Mutex<Ledger>,
}

impl Run {
    async fn program(self: Arc<Self>, host: Host, at: usize) {
        let builder = host.builder("outboxes", &self.world.hosts());
        let node = builder.data_dir("data").build().await.unwrap();
        if at < MEMBERS {
            Item::topic_builder(&node)
                .founders(MEMBERS)
                .queues([SHARE])
                .join();
        }
        // No run of faults uses up this many tries.
        let builder = Item::consumer_builder(&node).share(SHARE).tries(100);
        let handler = |item, job| self.clone().work(item, job);
        builder
            .retry_delay(STEP)
            .run(CONCURRENCY, handler)
            .await
            .unwrap();
    }

    async fn work(self: Arc<Self>, item: Item, job: JobControl) -> anyhow::Result<()> {
        let own_try = self.ledger().begin_try(&item, &job, self.world.elapsed());
        let longest = if item.number.is_multiple_of(7) {
            10 * SECOND
        } else {
            SECOND
        };
        let end = self.world.elapsed() + self.world.random_duration(longest);
        while self.world.elapsed() < end {
            self.world.sleep(STEP).await;
            self.ledger().check_holder(&item, own_try);
        }
        if item.number == POSTPONED && !self.ledger().is_released {
            job.snooze(DAY);
        } else if item.number % 9 == 1 && self.world.random(0..2) == 0 {
            job.snooze(SECOND);
        } else {
            ensure!(
                item.number % 9 != 2 || job.failures() > 0,
                "the first try fails"
            );
            self.ledger().handled.insert(item.number);
            if is_rejected(item.number) {
                job.never_retry("invalid");
            }
        }
        Ok(())
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }
}

/// The facts that outlive the crashes. Each set holds the numbers of jobs.
#[derive(Default)]
struct Ledger {
    /// A panic in a handler would only fail its try, so the handlers record what they find.
    violations: Vec<String>,
    tries: u64,
    /// For each job that was sent, the time before which it must not start.
    earliest: BTreeMap<u64, Duration>,
    /// The offset of each job that has started.
    offsets: BTreeMap<u64, u64>,
    /// For each key, the number of each job that has started, by its offset.
    keys: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// For each key, its latest try.
    holders: BTreeMap<u64, u64>,
    /// The jobs that a handler has completed or rejected.
    handled: BTreeSet<u64>,
    /// The jobs whose cancellation was confirmed, and those for which it may have happened.
    cancelled: BTreeSet<u64>,
    maybe_cancelled: BTreeSet<u64>,
    maybe_purged: BTreeSet<u64>,
    /// The last offset that a confirmed purge has covered, and how many of those jobs may still start.
    purge: Option<(u64, u64)>,
    /// Whether the postponed job may finish.
    is_released: bool,
}

impl Ledger {
    fn begin_try(&mut self, item: &Item, job: &JobControl, now: Duration) -> u64 {
        let number = item.number;
        let offset = job.offset().unwrap();
        self.expect(now >= self.earliest[&number], number, "starts early");
        self.expect(
            !self.cancelled.contains(&number),
            number,
            "starts after its cancellation",
        );
        if let Some((through, held)) = self.purge.filter(|(through, _)| offset <= *through) {
            self.expect(held > 0, number, "starts after the purge");
            self.purge = Some((through, held.saturating_sub(1)));
        }
        let known = self.offsets.insert(number, offset);
        self.expect(
            known.is_none_or(|known| known == offset),
            number,
            "has two offsets",
        );

        let started = self.keys.entry(item.key).or_default().clone();
        let is_last = started.range(offset..).next().is_none();
        self.expect(known.is_some() || is_last, number, "was overtaken");
        let is_next = started
            .range(..offset)
            .all(|(_, earlier)| self.may_have_ended(*earlier));
        self.expect(is_next, number, "overtakes an earlier job of its key");
        self.keys
            .entry(item.key)
            .or_default()
            .insert(offset, number);
        self.tries += 1;
        self.holders.insert(item.key, self.tries);
        self.tries
    }

    fn check_holder(&mut self, item: &Item, own_try: u64) {
        let is_alone = self.holders[&item.key] == own_try;
        self.expect(is_alone, item.number, "runs beside another job of its key");
    }

    fn may_have_ended(&self, number: u64) -> bool {
        [&self.handled, &self.maybe_cancelled, &self.maybe_purged]
            .iter()
            .any(|ended| ended.contains(&number))
    }

    /// `letters` has the reason of each dead letter.
    fn check_ends(&self, letters: &BTreeMap<u64, String>) {
        assert_eq!(self.violations, [""; 0]);
        for &number in self.earliest.keys() {
            let reason = letters.get(&number);
            let is_right = match reason {
                Some(reason) if reason.contains("cancelled") => {
                    self.maybe_cancelled.contains(&number)
                }
                _ if self.cancelled.contains(&number) => false,
                Some(reason) => is_rejected(number) && reason.contains("invalid"),
                None if self.maybe_purged.contains(&number) => true,
                None => self.handled.contains(&number) && !is_rejected(number),
            };
            assert!(
                is_right,
                "job {number} has ended wrongly, with the letter {reason:?}"
            );
        }
    }

    fn forget_waiting_jobs(&mut self) {
        self.is_released = false;
        self.earliest.insert(DELAYED, Duration::MAX);
        self.handled.retain(|number| *number <= jobs());
    }

    fn expect(&mut self, holds: bool, number: u64, violation: &str) {
        if !holds {
            self.violations.push(format!("job {number} {violation}"));
        }
    }
}
