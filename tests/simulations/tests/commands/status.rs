//! The problems in the statuses of nodes, and `mosaik status` and `explain`.

use mosaik::{
    insight::{Obstacle, Role, Status},
    *,
};
use mosaik_tests::{
    DEADLINE, Wait, loopback,
    machines::{Counter, Ledger},
    within,
};

use crate::{
    site::Start as _,
    terminal::{World, run, simulate},
    value,
};

const HOSTILE: &str = "<b>\"a\\b\"\n\u{1b}[2J\r";

async fn named(world: &World, name: &str, peers: &[&Network]) -> Network {
    let peers = peers.iter().map(|peer| peer.local().addr());
    loopback(&world.network)
        .name(name)
        .bootstrap(peers)
        .start()
        .await
}

/// Polls the node's status until it meets a condition.
async fn until_status(node: &Network, holds: impl Fn(&Status) -> bool) -> Status {
    let check = || {
        let status = node.status();
        if holds(&status) {
            Ok(status)
        } else {
            Err(format!("{status:#?}"))
        }
    };
    Wait::DEFAULT.every_millis(20).find("a status", check).await
}

fn has_no_problem(status: &Status) -> bool {
    status.health.problems.is_empty()
}

fn says(status: &Status, text: &str) -> bool {
    status
        .health
        .problems
        .iter()
        .any(|problem| problem.cause.contains(text))
}

#[test]
fn refused_group_keeps_its_node_unready() {
    simulate(async {
        let world = World::new("refused");
        let start = async || {
            let builder = loopback(&world.network).data_dir(world.runtime.path());
            builder.start().await
        };
        let node = start().await;
        within(node.groups().join::<Counter>("counts").execute(1))
            .await
            .unwrap();
        node.shutdown().await;

        let node = start().await;
        drop(node.groups().join::<Ledger>("counts"));
        let status = until_status(&node, |it| {
            it.groups.iter().any(|group| group.role == Role::Ended)
        })
        .await;
        assert!(!status.health.is_ready, "{status:#?}");
        let _group = node.groups().join::<Counter>("counts");
        until_status(&node, has_no_problem).await;
    });
}

#[test]
fn slow_workers_hold_the_producer_back() {
    simulate(async {
        let node = named(&World::new("workers"), "node", &[]).await;
        let topic = || node.streams().topic::<u64>("jobs").stall(DEADLINE);
        let (producer, _worker) = (
            topic().produce(),
            topic().consumer_builder().share("work").build(),
        );
        tokio::spawn(async move { while producer.send(1).await.is_ok() {} });
        until_status(&node, |it| says(it, "share `work` lag")).await;
    });
}

#[test]
fn stream_problems_name_their_cause() {
    simulate(async {
        let world = World::new("streams");
        let first = named(&world, "first", &[]).await;
        let second = named(&world, "second", &[&first]).await;
        let producer = first
            .streams()
            .topic::<u64>("prices")
            .stall(DEADLINE)
            .produce();
        for (obstacle, _handle) in [
            (
                Obstacle::Name,
                Box::new(second.streams().topic::<u64>("prises").consume()) as Box<dyn Send>,
            ),
            (
                Obstacle::Type,
                Box::new(second.streams().topic::<String>("prices").consume()),
            ),
        ] {
            until_status(&second, |it| {
                it.consumers
                    .iter()
                    .flat_map(|it| &it.waits)
                    .any(|it| it.obstacle == obstacle)
            })
            .await;
        }
        let topic = || second.streams().topic::<u64>("prices");
        let (mut slow, mut other) = (topic().consume(), topic().consume());
        until_status(&first, |it| it.producers[0].channels.len() == 2).await;
        within(producer.send(7)).await.unwrap();
        assert_eq!(within(other.next()).await, Some(7));
        drop(other);
        until_status(&second, |it| says(it, "the consumer lags")).await;
        assert_eq!(within(slow.next()).await, Some(7));
        let status = until_status(&second, has_no_problem).await;
        assert_eq!(
            status.consumers[0].datums, 2,
            "a dropped consumer still counts"
        );

        tokio::spawn(async move { while producer.send(u64::MAX).await.is_ok() {} });
        until_status(&first, |it| says(it, "holds the producer back")).await;
    });
}

#[test]
fn status_lists_problems_and_silent_nodes() {
    simulate(async {
        let world = World::new("status");
        let first = named(&world, "first", &[]).await;
        let second = named(&world, HOSTILE, &[&first]).await;
        let ticket = first.local().ticket().to_string();
        let command = |args: &[&str]| world.start(&[args, &["--bootstrap", &ticket]].concat());
        let _handles = (
            first.streams().topic::<u64>("prices").produce(),
            second.streams().topic::<u64>("prices").consume(),
        );
        for node in [&first, &second] {
            until_status(node, has_no_problem).await;
        }
        let (lines, code, notes) = run(command(&["status"])).await;
        assert_eq!(
            (&*lines[0], code),
            ("2 node(s), 2 ready, no problems", 0),
            "{lines:#?} {notes:#?}"
        );
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with(r#"<b>"a\b"\n\u{1b}[2J\r"#)),
            "{lines:#?}"
        );

        let _mistyped = first.streams().topic::<u64>("prises").consume();
        for node in ["first", &first.local().id().short()] {
            let (lines, code, notes) = run(command(&["explain", node])).await;
            assert!(
                code == 0 && lines[0].starts_with("no live peer produces `prises`"),
                "{lines:#?} {notes:#?}"
            );
        }
        let (_, code, notes) = run(command(&["explain", "nobody"])).await;
        assert!(code == 1 && notes[0].contains("`nobody`"), "{notes:#?}");

        let secret = world.runtime.path().join("secret");
        std::fs::write(&secret, "another\n").unwrap();
        let (_, code, notes) = run(command(&[
            "status",
            "--shared-secret-file",
            secret.to_str().unwrap(),
        ]))
        .await;
        assert!(
            code == 1 && notes.concat().contains("no node was found"),
            "{notes:#?}"
        );

        let frozen = command(&["beacon"]);
        until_status(&first, |_| {
            let catalog = first.discovery().catalog();
            catalog
                .iter()
                .filter(|entry| entry.tags().count() == 0)
                .count()
                == 2
        })
        .await;
        frozen.host.pause();
        let (lines, code, _) = run(command(&["status", "--json"])).await;
        let json = value(&lines[0]);
        let nodes = json["nodes"].as_array().unwrap();
        let answers = nodes.iter().filter(|node| !node["status"].is_null());
        assert_eq!((answers.count(), nodes.len()), (2, 3), "{json}");
        let causes = json["problems"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["cause"].as_str().unwrap());
        let causes: Vec<_> = causes.collect();
        assert!(
            code == 1
                && causes
                    .iter()
                    .any(|it| it.contains("but first produces `prices`")),
            "{json}"
        );
        assert!(causes.contains(&"it does not answer in time"), "{json}");
    });
}

#[test]
#[ignore = "long"]
fn stored_group_without_member_is_a_fault() {
    simulate(async {
        const FAULT: &str = "`stored`: its log is in the data directory, but no member runs";
        let world = World::new("unjoined");
        let start = async |dir: &str, peers: &[&Network]| {
            let builder = loopback(&world.network).data_dir(world.runtime.path().join(dir));
            let builder = builder.bootstrap(peers.iter().map(|peer| peer.local().addr()));
            builder.start().await
        };
        let join = |node: &Network, name: &str, founders| {
            let builder = node.groups().builder::<Counter>(name);
            builder.founders(founders).join()
        };
        let has_fault = |status: &Status| status.health.to_string().contains(FAULT);
        let first = start("first", &[]).await;
        let left = join(&first, "left", 1);
        within(left.execute(1)).await.unwrap();
        within(left.leave()).await;
        let second = start("second", &[&first]).await;
        for member in [join(&first, "stored", 2), join(&second, "stored", 2)] {
            within(member.execute(1)).await.unwrap();
        }
        within(futures::future::join(first.shutdown(), second.shutdown())).await;

        let first = start("first", &[]).await;
        let status = until_status(&first, has_fault).await;
        assert!(!status.health.to_string().contains("`left`"), "{status:#?}");
        assert!(status.health.is_ready, "{status:#?}");
        let ticket = first.local().ticket().to_string();
        let args = ["status", "--bootstrap", &ticket];
        let (lines, code, notes) = run(world.start(&args)).await;
        assert!(
            code == 1 && lines.iter().any(|line| line.contains("no member runs")),
            "{lines:#?} {notes:#?}"
        );

        // A running member reports the group itself.
        let second = start("second", &[&first]).await;
        let _member = join(&second, "stored", 2);
        until_status(&first, |status| !has_fault(status)).await;
        within(second.shutdown()).await;
        until_status(&first, has_fault).await;
    });
}
