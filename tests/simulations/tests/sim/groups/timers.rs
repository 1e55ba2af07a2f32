//! Timers: their order, their panics, and their way through restarts, deployments and exports.

use std::{
    assert_matches,
    time::{Duration, SystemTime},
};

use mosaik::{
    Ctx, Group, GroupError, Network,
    groups::{Application, DeclaredGroup, Event, GroupClient, Upgrade},
    sim::{Host, World},
};
use mosaik_tests::{Simulation, Trade, build_on};

const MINUTE: u64 = 60_000;

#[mosaik::group(name = "alarms", founders = 3)]
#[derive(Debug, Default)]
struct Alarms {
    /// The key, the time and the entry of each firing.
    rung: Vec<(String, SystemTime, u64)>,
    last: Trade,
}

#[mosaik::group]
impl Alarms {
    /// Returns the due time, if the group has the timer.
    #[command]
    fn set(&mut self, ctx: &Ctx, key: String, millis: u64) -> Option<SystemTime> {
        let timer = Self::timers(ctx).ring(key);
        assert_eq!(
            timer.after(Duration::from_millis(millis)),
            ctx.has_timer("ring")
        );
        timer.due()
    }

    #[command]
    fn cancel(&mut self, ctx: &Ctx, key: String, panics: bool) -> bool {
        let was_set = Self::timers(ctx).ring(key).cancel();
        assert!(!panics, "by design");
        was_set
    }

    #[timer]
    fn ring(&mut self, ctx: &Ctx, key: String) {
        self.rung.push((key.clone(), ctx.now(), ctx.index()));
        if key.starts_with("loop") {
            self.rung.pop();
            Self::timers(ctx).ring(key).at(SystemTime::UNIX_EPOCH);
        } else if key == "bad" {
            Self::timers(ctx).ring("undone".into()).at(ctx.now());
            panic!("by design");
        }
    }
}

/// The same types, without the timer.
mod before {
    use super::{SystemTime, Trade};

    #[mosaik::group(name = "alarms before", founders = 3)]
    #[derive(Debug, Default)]
    pub(super) struct Alarms {
        rung: Vec<(String, SystemTime, u64)>,
        last: Trade,
    }

    #[mosaik::group]
    impl Alarms {
        #[command]
        fn set(&mut self, _key: String, _millis: u64) -> Option<SystemTime> {
            None
        }
    }
}

/// Replaces the timer with a periodic timer.
#[mosaik::group(name = "alarms after", founders = 3, previous = Alarms)]
#[derive(Debug, Default)]
struct Metronome {
    beats: Vec<SystemTime>,
}

impl From<Alarms> for Metronome {
    fn from(old: Alarms) -> Self {
        let beats = old.rung.iter().map(|rung| rung.1).collect();
        Self { beats }
    }
}

#[mosaik::group]
impl Metronome {
    #[timer(every = "1s")]
    fn beat(&mut self, ctx: &Ctx) {
        self.beats.push(ctx.now());
    }

    #[query]
    fn first_beats(&self) -> Vec<SystemTime> {
        self.beats[..3].to_vec()
    }
}

const SIMULATION: Simulation = Simulation::DEFAULT.hosts(3).equal_replicas();

/// Cuts a host's power, and starts it with the program `M`.
async fn start<M: Application + DeclaredGroup>(world: &World, host: &Host) -> (Network, Group<M>) {
    if host.is_up() {
        host.crash().await;
    }
    let network = boot(world, host).await;
    let group = network.groups().declared::<M>().named("alarms").join();
    (network, group)
}

/// Starts a node that lives as long as its host's process.
async fn boot(world: &World, host: &Host) -> Network {
    let builder = host.builder("timers", &world.hosts()).data_dir("data");
    let network = build_on(host, builder).await;
    let kept = network.clone();
    host.spawn(async move {
        std::future::pending::<()>().await;
        drop(kept);
    });
    network
}

/// Restarts all hosts together, and returns the last node.
async fn start_all<M: Application + DeclaredGroup>(world: &World) -> (Network, Group<M>) {
    crash_all(world).await;
    let mut nodes = Vec::new();
    for host in world.hosts() {
        nodes.push(start::<M>(world, &host).await);
    }
    for (_, group) in &nodes {
        group.when().online().await;
    }
    nodes.remove(2)
}

async fn crash_all(world: &World) {
    for host in world.hosts().iter().filter(|host| host.is_up()) {
        host.crash().await;
    }
}

/// Restarts the hosts one by one, and returns the last node.
async fn deploy<M: Application + DeclaredGroup>(world: &World) -> (Network, Group<M>) {
    let mut last = None;
    for host in world.hosts() {
        last.insert(start::<M>(world, &host).await)
            .1
            .when()
            .online()
            .await;
    }
    last.unwrap()
}

/// Starts a member, an observer and a client of the program `M` on new hosts.
async fn newcomers<M: Application + DeclaredGroup>(
    world: &World,
) -> ([Group<M>; 2], GroupClient<M>) {
    let builder = async |name| {
        let network = boot(world, &world.host(name)).await;
        network.groups().declared::<M>().named("alarms")
    };
    let member = builder("new member").await.join();
    let observer = builder("new observer").await.observe();
    ([member, observer], builder("new client").await.connect())
}

async fn set(group: &Group<Alarms>, key: &str, millis: u64) -> Option<SystemTime> {
    let group = AlarmsGroup::from(group.clone());
    group.set(key.into(), millis).await.unwrap()
}

/// Lets simulated time pass, and returns the keys that have rung.
async fn rung_after(world: &World, group: &Group<Alarms>, millis: u64) -> Vec<String> {
    world.sleep(Duration::from_millis(millis)).await;
    let keys = group.read(|it| it.rung.iter().map(|rung| rung.0.clone()).collect());
    keys.await.unwrap()
}

#[test]
#[ignore = "long"]
fn resting_group_fires_on_time_and_in_order() {
    SIMULATION.run(async |world| {
        let (_, group) = start_all::<Alarms>(world).await;
        for (key, millis) in [("moved", 500), ("cancelled", 500), ("never", u64::MAX)] {
            set(&group, key, millis).await;
        }
        let due = set(&group, "moved", MINUTE).await.unwrap();
        set(&group, "first", MINUTE - 1000).await;
        let alarms = AlarmsGroup::from(group.clone());
        assert!(alarms.cancel("cancelled".into(), false).await.unwrap());
        world.sleep(Duration::from_secs(50)).await;
        assert!(group.explain().to_string().contains("rests"));
        assert_eq!(rung_after(world, &group, 12_000).await, ["first", "moved"]);
        let fired = group.read(|it| it.rung[1].1).await.unwrap();
        assert!(fired.duration_since(due).unwrap() <= Duration::from_millis(2));
    });
}

#[test]
#[ignore = "long"]
fn panic_undoes_only_its_own_changes() {
    SIMULATION.run(async |world| {
        let (network, group) = start_all::<Alarms>(world).await;
        let (alarms, mut events) = (AlarmsGroup::from(group.clone()), group.events());
        let timers = ["c", "bad", "a"].map(|key| (key.to_owned(), 1000));
        alarms.set_many(timers).await.unwrap();
        let cancelled = alarms.cancel("c".into(), true).await;
        assert_matches!(cancelled, Err(GroupError::Panicked { .. }));
        assert_eq!(rung_after(world, &group, 2000).await, ["a", "c"]);
        let panicked =
            Event::TimerPanicked("the timer `ring` panicked: by design (key \"bad\")".into());
        while events.next().await.unwrap() != panicked {}
        assert!(
            format!("{:?}", network.health())
                .contains("1 timer(s) have panicked, and were dropped; the latest is `ring`")
        );
        let (_, group) = start_all::<Alarms>(world).await;
        assert_eq!(rung_after(world, &group, 2000).await, ["a", "c"]);
    });
}

#[test]
#[ignore = "heavy"]
fn timers_that_loop_in_the_past_starve_no_other() {
    // More timers loop than one entry fires.
    for count in [1, 300] {
        SIMULATION.run(async |world| {
            let (network, group) = start_all::<Alarms>(world).await;
            let own = Some(network.local().id());
            network
                .groups()
                .transfer("alarms", own, None)
                .await
                .unwrap();
            let (alarms, keys) = (
                AlarmsGroup::from(group.clone()),
                (0..count).map(|n| format!("loop {n}")),
            );
            alarms
                .set_many(keys.clone().map(|key| (key, 0)))
                .await
                .unwrap();
            set(&group, "sound", 500).await;
            assert_eq!(rung_after(world, &group, 1000).await, ["sound"]);
            let is_named = || {
                network
                    .health()
                    .to_string()
                    .contains("the timer `ring` keeps being set")
            };
            assert!(is_named());
            if count == 1 {
                let before = u64::from(group.version());
                world.sleep(Duration::from_secs(1)).await;
                assert!((1..=21).contains(&(u64::from(group.version()) - before)));
            }
            alarms
                .cancel_many(keys.map(|key| (key, false)))
                .await
                .unwrap();
            assert_eq!(rung_after(world, &group, 200).await, ["sound"]);
            assert!(!is_named());
        });
    }
}

#[test]
#[ignore = "long"]
fn backlog_fires_once_in_bounded_entries() {
    SIMULATION.run(async |world| {
        let (_, group) = start_all::<Alarms>(world).await;
        let keys: Vec<_> = (0..600).map(|n| format!("{n:03}")).collect();
        let timers: Vec<_> = keys.iter().map(|key| (key.clone(), MINUTE)).collect();
        AlarmsGroup::from(group).set_many(timers).await.unwrap();
        crash_all(world).await;
        world.sleep(Duration::from_secs(100)).await;
        let (_, group) = start_all::<Alarms>(world).await;
        assert_eq!(rung_after(world, &group, 1000).await, keys);
        let entries = group.read(|it| it.rung.chunk_by(|a, b| a.2 == b.2).count());
        assert_eq!(entries.await.unwrap(), 3);
    });
}

#[test]
#[ignore = "long"]
fn running_group_gets_timers_with_the_switch() {
    // The new build would refuse the old one's first call, so the replicas differ for a moment.
    Simulation::DEFAULT.hosts(3).run(async |world| {
        let (network, _) = start_all::<before::Alarms>(world).await;
        let client = AlarmsClient::from(Alarms::group_builder(&network).connect());
        assert_eq!(client.set("early".into(), 0).await.unwrap(), None);
        let (_, group) = deploy::<Alarms>(world).await;
        let refused = AlarmsGroup::from(group.clone())
            .set("early".into(), 0)
            .await
            .unwrap_err();
        assert_eq!(refused.outcome(), mosaik::Outcome::DidNotRun);
        let why = refused.to_string();
        assert!(why.contains("the timer `ring` only at its switch"), "{why}");
        deploy::<before::Alarms>(world).await;
        let (network, group) = deploy::<Alarms>(world).await;
        let switched = network.groups().upgrade("alarms", Upgrade::Now, None).await;
        assert_eq!(switched, Ok(1));
        assert!(set(&group, "late", 100).await.is_some());
        assert_eq!(rung_after(world, &group, 1000).await, ["late"]);
        let (_, older) = start::<before::Alarms>(world, &world.hosts()[0]).await;
        let why = older.read(|_| ()).await.unwrap_err().to_string();
        assert!(
            why.contains("lacks the group's timer ring(String)"),
            "{why}"
        );
        let (replicas, client) = newcomers::<Alarms>(world).await;
        AlarmsClient::from(client)
            .set("new".into(), 0)
            .await
            .unwrap();
        for replica in replicas {
            assert_eq!(rung_after(world, &replica, 100).await, ["late", "new"]);
        }
    });
}

#[test]
#[ignore = "long"]
fn import_replaces_the_timers() {
    SIMULATION.run(async |world| {
        let (network, group) = start_all::<Alarms>(world).await;
        let groups = network.groups();
        set(&group, "exported", 1000).await;
        let export = groups.export("alarms", None, None).await.unwrap();
        let export = export.collect().await.unwrap();
        assert!(export.decode::<Alarms>().unwrap().rung.is_empty());
        assert_eq!(rung_after(world, &group, 2000).await, ["exported"]);
        set(&group, "replaced", 3000).await;
        let mut importing = groups.import(export, None, None, true).await.unwrap();
        while importing.next().await.unwrap().is_some() {}
        assert_eq!(rung_after(world, &group, 5000).await, ["exported"]);
    });
}

#[test]
#[ignore = "long"]
fn method_is_removed_only_after_its_timers_fired() {
    SIMULATION.run(async |world| {
        let (_, group) = start_all::<Alarms>(world).await;
        set(&group, "last", MINUTE / 2).await;
        let (network, group) = deploy::<Metronome>(world).await;
        let switch = async || network.groups().upgrade("alarms", Upgrade::Now, None).await;
        let why = switch().await.unwrap_err().to_string();
        assert!(why.contains("still set 1 time(s)"), "{why}");
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(switch().await, Ok(1));
        world.sleep(Duration::from_millis(2500)).await;
        assert_eq!(group.read(|it| it.beats.len()).await.unwrap(), 3);
        let beats = group.read(Metronome::first_beats).await.unwrap();
        let (replicas, client) = newcomers::<Metronome>(world).await;
        for replica in replicas {
            assert_eq!(replica.read(Metronome::first_beats).await.unwrap(), beats);
        }
        assert_eq!(
            MetronomeClient::from(client).first_beats().await.unwrap(),
            beats
        );
    });
}
