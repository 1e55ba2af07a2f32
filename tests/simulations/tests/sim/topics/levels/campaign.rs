//! Members crash and leaders change in the milliseconds around the raise, while a producer keeps sending.
//!
//! - No acknowledged message is lost, doubled or reordered, except for those that a restore undoes.
//! - The level of a member that is online never falls, and all members end at the same level.
//! - If any member has applied a hold at level 4, the level stays, and the topic can be rolled back.
//!   Otherwise the level reaches 5.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use futures::future::join;
use mosaik::{
    groups::Upgrade,
    insight::Role,
    sim::{Campaign, World},
    topics::{AppendError, TopicMember},
};
use mosaik_tests::{Wait, campaign_seeds, within};
use tokio::sync::Notify;

use super::site::{MIXED, NEW, OLD, Topic};
use crate::{
    outbox::site::{Program, WAIT, require},
    topics::store::{GROUP, Item, member},
};

/// The length of the countdown.
const DELAY: Duration = Duration::from_secs(2);
/// The race begins this many milliseconds before the countdown ends. An order takes about as long to reach the log.
const LEAD_MILLIS: u64 = 30;
/// Retention must drop no message.
const RETAIN_BYTES: u64 = 1 << 20;

const COUNTING: Program<TopicMember> = |seat| {
    let builder = member(seat).retain_bytes(RETAIN_BYTES);
    builder.upgrade_after(DELAY).join()
};
const AWAITING_ORDER: Program<TopicMember> = |seat| member(seat).retain_bytes(RETAIN_BYTES).join();

/// What causes the raise, and what races with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Countdown,
    CountdownAndHold,
    Order,
    /// The order overrides the hold, whichever comes first.
    OrderAndHold,
    OrderAndRestore,
}

/// The seeds take these plans in turn.
const PLANS: [Plan; 6] = [
    Plan::Countdown,
    Plan::CountdownAndHold,
    Plan::OrderAndRestore,
    Plan::Order,
    Plan::CountdownAndHold,
    Plan::OrderAndHold,
];

#[test]
#[ignore = "long"]
fn raise_under_faults_loses_nothing() {
    campaign(campaign_seeds(1..7));
}

#[test]
#[ignore = "longest"]
fn longest_raise_under_faults_loses_nothing() {
    let races = campaign(campaign_seeds(7..207));
    let held = races.values().filter(|level| **level == OLD).count();
    let raised = races.len() - held;
    println!("the hold has won {held} races, and the raise {raised}");
    // A variable of the environment may have chosen only a few seeds.
    if races.len() >= 50 {
        assert!(held > 0 && raised > 0, "the hold and the raise do not race");
    }
}

/// Returns the final level of each seed in which a hold has raced with the countdown.
fn campaign(seeds: Range<u64>) -> BTreeMap<u64, u8> {
    let races = RefCell::new(BTreeMap::new());
    // The faults must follow the moment of the raise, so the scenario draws them itself, and needs no schedule.
    Campaign::new(0).seeds(seeds).run(|world, _| {
        let plan = PLANS[world.seed() as usize % PLANS.len()];
        world.set_limit(Duration::from_secs(300));
        world.require_equal_replicas();
        let (level, topic) = world.run(Box::pin(scenario(world, plan)));
        // Outside its world, a dropped node waits a real second for its tasks.
        world.run(async { drop(topic) });
        println!(
            "seed {}: {plan:?} ends at level {level} after {:?}",
            world.seed(),
            world.elapsed()
        );
        if plan == Plan::CountdownAndHold {
            races.borrow_mut().insert(world.seed(), level);
        }
    });
    races.into_inner()
}

/// Returns the final level, and the topic, whose replicas are still to be compared.
async fn scenario(world: &World, plan: Plan) -> (u8, Topic) {
    let program = match plan {
        Plan::Countdown | Plan::CountdownAndHold => COUNTING,
        Plan::Order | Plan::OrderAndHold | Plan::OrderAndRestore => AWAITING_ORDER,
    };
    let topic = Topic::on_versions(world, MIXED, program).await;
    let run = Run {
        topic: &topic,
        plan,
        program,
        sends: RefCell::default(),
        undone: RefCell::default(),
        levels: RefCell::default(),
        has_hold_won: Cell::new(false),
    };
    let level = Box::pin(run.play()).await;
    (level, topic)
}

struct Run<'a> {
    topic: &'a Topic,
    plan: Plan,
    program: Program<TopicMember>,
    /// The outcome of each send. The items have the numbers 1, 2 and so on.
    sends: RefCell<Vec<Sent>>,
    /// The items that were sent between the backup and the end of its restore.
    undone: RefCell<Range<u64>>,
    /// The highest level with which each host has been online.
    levels: RefCell<BTreeMap<String, u8>>,
    /// Whether a member has applied a hold at level 4.
    has_hold_won: Cell<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sent {
    Acknowledged,
    Rejected,
    InDoubt,
}

impl Run<'_> {
    async fn play(&self) -> u8 {
        let topic = self.topic;
        let saved = self.send_until_acknowledged().await;
        let backup = match self.plan {
            Plan::OrderAndRestore => Some(topic.back_up().await),
            _ => None,
        };
        let deployment = async {
            topic.upgrade(&topic.hosts[2], self.program).await;
            match &backup {
                Some(backup) => {
                    let dir = format!("{}/copy", backup.path().display());
                    Box::pin(self.race_with_restore(&dir, saved)).await;
                }
                None => Box::pin(self.race()).await,
            }
            self.until_decided().await
        };
        let level = tokio::select! {
            biased;
            level = Box::pin(deployment) => level,
            _ = join(self.keep_sending(), self.keep_observing()) => unreachable!("neither ends"),
        };
        self.observe();
        topic.check_level(level);

        if level == OLD {
            topic.restart_all(OLD, self.program).await;
            topic.until_online().await;
        }
        let last = self.send_until_acknowledged().await;
        self.check_items(&topic.read_through(last).await);
        level
    }

    /// Starts the raise, or waits until it is about to start, and injects the faults meanwhile.
    async fn race(&self) {
        let is_ordered = !matches!(self.plan, Plan::Countdown | Plan::CountdownAndHold);
        if !is_ordered {
            self.until_nearly_due().await;
        }
        let ordering = async {
            if is_ordered {
                self.pause(0..20).await;
                self.topic.insist_on(Upgrade::Now).await;
            }
        };
        let holding = async {
            if matches!(self.plan, Plan::CountdownAndHold | Plan::OrderAndHold) {
                self.pause(0..LEAD_MILLIS).await;
                self.topic.insist_on(Upgrade::Hold).await;
                // A raise that wrongly follows the hold would soon hide that the hold came first.
                self.observe();
            }
        };
        futures::join!(ordering, holding, Box::pin(self.inject_faults()));
    }

    /// Begins the race when `mosaik restore` begins its import. The backup has the items through `saved`.
    async fn race_with_restore(&self, dir: &str, saved: u64) {
        let import_begins = Rc::new(Notify::new());
        let line = format!("restore {dir} --replace --no-save");
        let restoring = async {
            WAIT.retry("a restore", async || {
                let import_begins = Rc::clone(&import_begins);
                let on_note = move |note: &str| {
                    println!("{note}");
                    if note.contains("group 1 of 1") {
                        import_begins.notify_one();
                    }
                };
                let (code, _) = self.topic.output_of(&line, on_note).await;
                require(code == 0, code)
            })
            .await;
            *self.undone.borrow_mut() = saved + 1..self.last_number() + 1;
        };
        let racing = async {
            within(import_begins.notified()).await;
            Box::pin(self.race()).await;
        };
        futures::join!(restoring, racing);
    }

    async fn until_nearly_due(&self) {
        let leader = self.topic.leader().await;
        let is_nearly_due = || {
            leader.seat.status().topic.is_some_and(|status| {
                let left = status.format.rises_in_ms;
                status.format.level == NEW || left.is_some_and(|millis| millis <= LEAD_MILLIS)
            })
        };
        Wait::DEFAULT.every_millis(5).until(is_nearly_due).await;
    }

    /// Injects one fault around the raise and one around the election that may follow, and then mends both.
    async fn inject_faults(&self) {
        self.pause(15..65).await;
        self.inject_fault().await;
        self.pause(0..400).await;
        self.inject_fault().await;
        self.pause(0..1000).await;
        self.topic.world.heal_all();
        self.topic.start(self.program).await;
    }

    async fn inject_fault(&self) {
        let topic = self.topic;
        let world = &topic.world;
        let any = &topic.hosts[world.random(0..3) as usize];
        let running = topic.running();
        let leader = running
            .iter()
            .find(|node| node.seat.status().role == Role::Leader)
            .map_or(any, |node| &node.host);
        match world.random(0..6) {
            0 => leader.crash().await,
            1 => leader.kill().await,
            2 => any.crash().await,
            3 => topic.crash().await,
            4 => {
                // A leader that is cut off may append a raise that is never committed.
                for host in &topic.hosts {
                    if host.peer() != leader.peer() {
                        world.cut(leader, host);
                    }
                }
            }
            _ => {
                // After an earlier fault, the transfer may fail or hang.
                let transfer = topic.desk.groups().transfer(GROUP, None, None);
                drop(tokio::time::timeout(Duration::from_millis(200), transfer).await);
            }
        }
    }

    /// Waits until the level is final, and returns the level that all members must then have.
    async fn until_decided(&self) -> u8 {
        let topic = self.topic;
        if self.plan == Plan::CountdownAndHold {
            for host in &topic.hosts {
                topic
                    .until_status(host, "the hold", |status| status.format.is_held)
                    .await;
            }
            self.observe();
            if self.has_hold_won.get() {
                // All members are back, so only the hold prevents the raise in this time.
                topic.world.sleep(DELAY * 2).await;
                return OLD;
            }
        }
        topic.until_raised().await;
        NEW
    }

    async fn keep_observing(&self) {
        loop {
            self.observe();
            self.topic.world.sleep(Duration::from_millis(25)).await;
        }
    }

    fn observe(&self) {
        for node in self.topic.running() {
            let group = node.seat.status();
            let Some(status) = group.topic else { continue };
            let level = status.format.level;
            if status.format.is_held && level == OLD {
                self.has_hold_won.set(true);
            }
            // A member that replays its log passes through level 4, but is not online then.
            if group.is_online {
                let name = node.host.name();
                let before = self.levels.borrow_mut().insert(name.into(), level);
                assert!(before <= Some(level), "the level of {name} has fallen");
            }
        }
    }

    async fn keep_sending(&self) {
        loop {
            self.send_next().await;
            self.pause(0..20).await;
        }
    }

    /// Returns the number of the acknowledged item.
    async fn send_until_acknowledged(&self) -> u64 {
        while self.send_next().await != Sent::Acknowledged {
            self.pause(100..200).await;
        }
        self.last_number()
    }

    async fn send_next(&self) -> Sent {
        // The item stays in doubt if this future is dropped.
        self.sends.borrow_mut().push(Sent::InDoubt);
        let number = self.last_number();
        let item = Item {
            key: number,
            number,
            filler: String::new(),
        };
        let sent = match self.topic.producer.send(item).await {
            Ok(_) => Sent::Acknowledged,
            Err(AppendError::Unavailable(_)) => Sent::Rejected,
            Err(AppendError::InDoubt(_)) => Sent::InDoubt,
            Err(error) => panic!("item {number}: {error}"),
        };
        self.sends.borrow_mut()[number as usize - 1] = sent;
        sent
    }

    fn last_number(&self) -> u64 {
        self.sends.borrow().len() as u64
    }

    fn check_items(&self, stored: &[u64]) {
        assert!(
            stored.is_sorted_by(|earlier, later| earlier < later),
            "items are doubled or reordered: {stored:?}"
        );
        let undone = self.undone.borrow();
        // A restore undoes the items before its import, and none after the first item that follows the import.
        let first_kept = stored.iter().find(|number| **number >= undone.start);
        for (number, sent) in (1..).zip(self.sends.borrow().iter()) {
            let is_stored = stored.binary_search(&number).is_ok();
            let may_be_undone = undone.contains(&number) && Some(&number) < first_kept;
            match sent {
                Sent::Acknowledged => assert!(is_stored || may_be_undone, "item {number} is lost"),
                Sent::Rejected => assert!(!is_stored, "the rejected item {number} is stored"),
                Sent::InDoubt => {}
            }
        }
    }

    async fn pause(&self, millis: Range<u64>) {
        let world = &self.topic.world;
        let duration = Duration::from_millis(world.random(millis));
        world.sleep(duration).await;
    }
}
