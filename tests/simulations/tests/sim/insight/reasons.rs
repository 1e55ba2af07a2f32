//! When the cause of a wait is known, warnings and `explain()` name the cause.

use std::{assert_matches, io, sync::Arc, time::Duration};

use mosaik::{
    Group, Network,
    collections::Map,
    declare::Lag,
    groups::{Durability, ExportError, GroupError, Unavailable},
    insight::Code,
    sim::World,
    streams::Event,
};
use mosaik_tests::{build_on, machines::Counter, simulated, within};

use crate::log::{Log, capture};

/// Several times the delay after which a wait is logged.
const LONG: Duration = Duration::from_secs(30);

/// Runs a scenario in a new world and captures its log output.
fn logged<F: Future<Output = ()>>(scenario: impl FnOnce(Arc<World>, Log) -> F) {
    let world = Arc::new(World::new(1));
    capture(|log| world.run(scenario(world.clone(), log)));
}

/// The cause that `explain()` begins with.
fn cause(network: &Network) -> String {
    let explained = network.explain().to_string();
    let first = explained.lines().next().unwrap();
    assert!(!first.starts_with("network "), "{explained}");
    first.to_owned()
}

#[test]
fn similar_topic_is_named_once() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(2);
        let producing = simulated(&world, &hosts[0]).await;
        let consuming = simulated(&world, &hosts[1]).await;
        let producer = producing.streams().topic::<u64>("first/Price").produce();
        let consumer = consuming.streams().topic::<u64>("second/Price").consume();
        let both = async { tokio::join!(producer.send(1), consumer.when().online()) };
        assert!(tokio::time::timeout(LONG, both).await.is_err());
        for (network, other) in [
            (&producing, "`second/Price`"),
            (&consuming, "`first/Price`"),
        ] {
            let cause = cause(network);
            assert!(
                cause.contains(other) && cause.contains("same `name"),
                "{cause}"
            );
            assert_eq!(log.warnings(&cause).len(), 1, "{cause}");
        }
        // A later wait is logged again.
        let again = tokio::time::timeout(LONG, producer.when().online());
        assert!(again.await.is_err());
        assert_eq!(log.warnings(&cause(&producing)).len(), 2);
    });
}

#[test]
#[ignore = "long"]
fn refused_secret_is_logged_per_failed_call() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(2);
        let member = hosts[0].builder("secrets", &hosts).shared_secret("right");
        let member = build_on(&hosts[0], member).await;
        let group: Group<Counter> = member.groups().join("counter");
        within(group.when().online()).await;
        let stranger = hosts[1].builder("secrets", &hosts).shared_secret("wrong");
        let stranger = build_on(&hosts[1], stranger).await;
        let client = stranger.groups().connect::<Counter>("counter");
        let error = within(client.query(())).await.unwrap_err();
        assert!(error.is_transient(), "{error}");
        let names_cause =
            |error: &GroupError| error.to_string().contains("the shared secrets differ");
        assert!(names_cause(&error), "{error}");
        let cause = cause(&stranger);
        assert!(cause.contains("the shared secrets differ"), "{cause}");
        // Both nodes dial, so that either may be the one that was refused last.
        let logged = || {
            let causes = log.warnings("the shared secrets differ");
            let of_groups = causes.iter().filter(|line| line.contains("the group is"));
            of_groups.count()
        };
        assert_eq!(logged(), 1);
        // This call times out before the delay for logging a wait has passed.
        world.sleep(LONG).await;
        let hasty = stranger.groups().builder::<Counter>("counter");
        let hasty = hasty.command_timeout(Duration::from_secs(1)).connect();
        let error = within(hasty.query(())).await.unwrap_err();
        assert!(names_cause(&error), "{error}");
        assert_eq!(logged(), 2);
    });
}

#[test]
fn wrong_network_is_named_by_error_and_log() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(2);
        let refusing = build_on(&hosts[0], hosts[0].builder("right", &hosts[..1])).await;
        let refused = build_on(&hosts[1], hosts[1].builder("wrong", &hosts)).await;
        let map = Map::<u64, u64>::builder(&refused, "map")
            .founders(3)
            .writer();
        let error = within(map.insert(1, 1)).await.unwrap_err();
        let GroupError::Unavailable(Unavailable::NotAdmitted(why)) = &error else {
            panic!("{error}");
        };
        assert!(why.contains("belongs to another network"), "{why}");
        assert!(cause(&refused).contains(why), "{}", cause(&refused));
        assert!(!log.warnings(why).is_empty());
        // A stranger does not change the errors of the node that refuses it.
        let client = refusing.groups().connect::<Counter>("counter");
        let error = within(client.query(())).await.unwrap_err();
        assert!(
            matches!(error, GroupError::Unavailable(Unavailable::NoMember)),
            "{error}"
        );
    });
}

#[test]
fn lone_consumer_logs_wait_reason() {
    logged(|world, log| async move {
        let network = simulated(&world, &world.host("a")).await;
        let mut consumer = network.streams().topic::<u64>("prices").consume();
        assert!(tokio::time::timeout(LONG, consumer.next()).await.is_err());
        let warnings = log.warnings("no other node of this network was found");
        assert_eq!(warnings.len(), 1, "{warnings:?}");
    });
}

#[test]
fn lone_node_and_similar_group_are_named() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(2);
        let first = simulated(&world, &hosts[0]).await;
        let map = Map::<u64, u64>::builder(&first, "Bank");
        let map = map.founders(3).writer();
        let error = within(map.insert(1, 1)).await.unwrap_err();
        assert!(
            matches!(error, GroupError::Unavailable(Unavailable::NotFounded)),
            "{error}"
        );
        let alone = cause(&first);
        assert!(alone.contains("1 of 3 founders are here"), "{alone}");
        assert_eq!(
            log.warnings("no other node of this network was found")
                .len(),
            1
        );

        let groups = first.groups().clone();
        let exported = hosts[0].run(async move { groups.export("nobody", None, None).await });
        let error = within(exported).await.unwrap().unwrap_err();
        assert!(matches!(error, ExportError::NoMember { .. }), "{error}");
        assert!(
            error.to_string().contains("check the group's name"),
            "{error}"
        );

        let second = simulated(&world, &hosts[1]).await;
        let client = second.groups().connect::<Counter>("bank");
        while second.discovery().catalog().is_empty() {
            world.sleep(Duration::from_millis(10)).await;
        }
        let error = within(client.execute(1)).await.unwrap_err();
        assert!(
            matches!(error, GroupError::Unavailable(Unavailable::NoMember)),
            "{error}"
        );
        let similar = cause(&second);
        assert!(similar.contains("takes part in `Bank`"), "{similar}");
        assert_eq!(log.warnings(&similar).len(), 1);
    });
}

#[test]
fn fail_fast_call_without_quorum_fails_at_once() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(3);
        let mut groups: Vec<Group<Counter>> = Vec::new();
        // Dropping the last handle would stop the node.
        let mut networks = Vec::new();
        for host in &hosts {
            let network = simulated(&world, host).await;
            let options = network.groups().builder("counter").founders(3);
            let options = options.fail_fast(true);
            groups.push(host.run(async move { options.join() }).await.unwrap());
            networks.push(network);
        }
        for group in &groups {
            within(group.when().voters(3)).await;
            within(group.when().online()).await;
        }
        hosts[1].crash().await;
        hosts[2].crash().await;
        crate::groups::rollback::explained(&world, &groups[0], "voters needed").await;
        let no_quorum = async {
            loop {
                let began = world.elapsed();
                let error = groups[0].execute(1).await.unwrap_err();
                if let GroupError::Unavailable(Unavailable::NoQuorum { need: 2, .. }) = &error {
                    assert!(error.is_transient());
                    return world.elapsed() - began;
                }
            }
        };
        let took = within(no_quorum).await;
        assert!(took < Duration::from_millis(100), "{took:?}");
    });
}

#[test]
fn lost_quorum_is_not_blamed_on_refused_peer() {
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(4);
        let mut members: Vec<(Network, Group<Counter>)> = Vec::new();
        for host in &hosts[..3] {
            let network = simulated(&world, host).await;
            let options = network.groups().builder("counter").founders(3);
            let group = host.run(async move { options.join() }).await.unwrap();
            members.push((network, group));
        }
        let (network, group) = &members[0];
        within(group.when().voters(3)).await;
        within(group.when().online()).await;
        let stranger = hosts[3].builder("simulated", &hosts);
        let _stranger = build_on(&hosts[3], stranger.shared_secret("wrong")).await;
        hosts[1].crash().await;
        hosts[2].crash().await;
        within(group.when().offline()).await;
        let refused = format!("refused {}", hosts[3].peer().short());
        let alone_but_for_the_stranger = async {
            while !network.discovery().catalog().is_empty()
                || !network.explain().to_string().contains(&refused)
            {
                world.sleep(Duration::from_millis(100)).await;
            }
        };
        let alone = tokio::time::timeout(LONG * 10, alone_but_for_the_stranger);
        alone.await.unwrap();
        let cause = cause(network);
        assert!(cause.contains("voters needed are connected"), "{cause}");
    });
}

#[test]
fn full_disk_is_named_and_group_recovers() {
    let world = World::new(1);
    world.run(async {
        let host = world.host("a");
        let builder = host.builder("full", &world.hosts()).data_dir("data");
        let network = build_on(&host, builder).await;
        let options = network.groups().builder("counter").founders(1);
        let options = options.durable(Durability::Required);
        let group: Group<Counter> = host.run(async move { options.join() }).await.unwrap();
        within(group.when().online()).await;
        let execute = async || {
            let group = group.clone();
            within(host.run(async move { group.execute(1).await }))
                .await
                .unwrap()
        };
        execute().await.unwrap();
        // Fail all writes: a full disk alone would still allow overwriting free pages of the log.
        host.disk().fail_writes(Some(io::ErrorKind::StorageFull));
        let mut errors = Vec::new();
        // The first command may be in flight when the disk is found full.
        for _ in 0..3 {
            errors.push(execute().await.unwrap_err().to_string());
        }
        for text in errors.iter().chain([&network.explain().to_string()]) {
            assert!(text.contains("the disk is full"), "{errors:#?}");
            assert!(!text.contains("storage is closed"), "{errors:#?}");
        }
        host.disk().repair();
        within(group.when().online()).await;
        execute().await.unwrap();
    });
}

#[test]
fn full_disk_before_founding_is_named() {
    let world = World::new(1);
    world.run(async {
        let host = world.host("a");
        let builder = host.builder("full", &world.hosts()).data_dir("data");
        let network = build_on(&host, builder).await;
        host.disk().fail_writes(Some(io::ErrorKind::StorageFull));
        let options = network.groups().builder::<Counter>("counter");
        let executed = host.run(async move { options.join().execute(1).await });
        let error = within(executed).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("the disk is full"), "{error}");
    });
}

#[test]
fn duplicate_key_is_refused_with_reason() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(4);
        let [watching, original, copying, other] = &hosts[..] else {
            panic!("four hosts");
        };
        let consuming = simulated(&world, watching).await;
        let _more = simulated(&world, other).await;
        let mut consumer = consuming.streams().topic::<u64>("topic").consume();
        let first = simulated(&world, original).await;
        let producer = first.streams().topic::<u64>("topic").produce();
        within(producer.send(1)).await.unwrap();
        let copy = copying
            .builder("simulated", &hosts)
            .secret_key(original.key());
        let copy = build_on(copying, copy).await;
        let second = copy.streams().topic::<u64>("topic").produce();
        assert!(tokio::time::timeout(LONG, second.send(2)).await.is_err());
        within(producer.send(3)).await.unwrap();
        let joined = Event::Joined(original.peer());
        for expected in [joined, Event::Datum(1), Event::Datum(3)] {
            assert_eq!(within(consumer.next_event()).await, Some(expected));
        }
        let cause = cause(&copy);
        assert!(cause.contains("the same secret key"), "{cause}");
        assert!(!log.warnings("the same secret key").is_empty());
        let explained = consuming.explain().to_string();
        assert!(explained.contains("the same secret key"), "{explained}");
        let reports_copy = || {
            let problems = consuming.health().problems;
            problems
                .iter()
                .any(|problem| problem.code == Code::NodeApart)
        };
        // The problem outlasts the pauses between the attempts of the copy.
        for _ in 0..15 {
            assert!(reports_copy(), "{}", consuming.health());
            world.sleep(LONG / 3).await;
        }
        // The copy takes over once the original has ended.
        within(first.shutdown()).await;
        // The copy searches for peers about every 30 s.
        let taken_over = tokio::time::timeout(LONG * 4, second.send(4));
        taken_over.await.unwrap().unwrap();
        assert!(!reports_copy(), "{}", consuming.health());
    });
}

#[test]
fn each_member_logs_each_new_leader() {
    logged(|world, log| async move {
        let mut members = Vec::new();
        for host in world.make_hosts(3) {
            let network = simulated(&world, &host).await;
            let group = network.groups().builder::<Counter>("g").founders(3).join();
            members.push((host, network, group));
        }
        for _ in 0..2 {
            for (_, _, group) in &members {
                within(group.execute(1)).await.unwrap();
            }
            world.sleep(Duration::from_secs(1)).await;
            let leads = members.iter().position(|(_, _, group)| group.is_leader());
            let count = members.len();
            let (host, _network, _group) = members.remove(leads.unwrap());
            let named = format!("new leader group=\"g\" leader={}", host.peer().short());
            assert_eq!(
                log.lines(&named).len(),
                count,
                "{:?}",
                log.lines("new leader")
            );
            host.kill().await;
        }
    });
}

#[test]
fn dropped_datums_are_logged_with_their_number() {
    logged(|world, log| async move {
        let node = simulated(&world, &world.make_hosts(1)[0]).await;
        let topic = || node.streams().topic::<u64>("numbers");
        let producer = topic().lag(Lag::DropOldest).capacity(8).produce();
        let mut consumer = topic().consume();
        producer.when().online().await;
        (0..20).for_each(|n| producer.try_send(n).unwrap());
        assert_eq!(consumer.next().await, Some(12));
        world.sleep(LONG).await;
        let warnings = log.warnings("a slow consumer skips messages");
        assert_matches!(&warnings[..], [line] if line.contains("dropped=12"));
    });
}

#[test]
fn frozen_consumer_is_logged_with_its_backlog() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(2);
        let producing = simulated(&world, &hosts[0]).await;
        let consuming = simulated(&world, &hosts[1]).await;
        let producer = producing.streams().topic::<u64>("numbers").produce();
        let _consumer = consuming.streams().topic::<u64>("numbers").consume();
        producer.when().online().await;
        hosts[1].pause();
        (0..10).for_each(|number| producer.try_send(number).unwrap());
        world.sleep(LONG).await;
        let warnings = log.warnings("may miss messages");
        assert_matches!(&warnings[..], [line] if line.contains("unread=10"));
    });
}

#[mosaik::group(name = "slips", founders = 5, voters = 3)]
#[derive(Default)]
struct Slips {
    fees: u32,
}

#[mosaik::group]
impl Slips {
    const FIRST_LINE: u32 = line!();

    #[command]
    fn charge(&mut self, ctx: &mosaik::Ctx) {
        if ctx.schema_has("Slips.fees") && ctx.schema_has("Slips.feez") {
            self.fees += ctx.revision();
        }
    }
}

#[mosaik::group(name = "no slips", founders = 7, revision = 1..=2)]
#[derive(Default)]
struct NoSlips(u32);

#[mosaik::group]
impl NoSlips {
    #[command]
    fn charge(&mut self, ctx: &mosaik::Ctx) {
        self.0 += ctx.revision();
    }
}

#[test]
fn slips_in_declaration_are_named_at_join() {
    logged(|world, log| async move {
        let hosts = world.make_hosts(1);
        let network = simulated(&world, &hosts[0]).await;
        let _handles = (Slips::join(&network), NoSlips::join(&network));
        let line = Slips::FIRST_LINE + 4;
        let expected = [
            format!("reasons.rs:{}: `revision()` always returns 1", line + 1),
            format!("reasons.rs:{line}: `schema_has(\"Slips.feez\")` will panic"),
            "`voters = 3` has no effect, because `founders = 5`".into(),
        ];
        let warnings = log.warnings("slips");
        assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
        for (warning, words) in warnings.iter().zip(expected) {
            assert!(warning.contains(&words), "{warning}");
        }
    });
}
