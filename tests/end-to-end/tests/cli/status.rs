//! Statuses, probes and metrics of real nodes.

use std::{
    io::Write as _,
    net::SocketAddr,
    process::{Command, Stdio},
};

use mosaik::{
    insight::{Code, Obstacle, Role, Status},
    *,
};
use mosaik_tests::{
    DEADLINE, Wait, loopback,
    machines::{Counter, Ledger},
    within,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::{operating::run, terminal::World, value};

const HOSTILE: &str = "<b>\"a\\b\"\n\u{1b}[2J\r";
const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../book/src/alerts.yml");

/// The options of a node that serves HTTP.
fn serving(world: &World, name: &str, peers: &[&Network]) -> Builder {
    let builder = loopback(&world.network)
        .name(name)
        .http(([127, 0, 0, 1], 0).into());
    builder.bootstrap(peers.iter().map(|peer| peer.local().addr()))
}

/// Starts a durable node that serves HTTP.
async fn probed(world: &World, name: &str, peers: &[&Network]) -> Network {
    let dir = world.runtime.path().join(mosaik_tests::unique("node"));
    let builder = serving(world, name, peers).data_dir(dir);
    builder.build().await.expect("a node on loopback")
}

fn addr(node: &Network) -> SocketAddr {
    node.http_addr().expect("the node serves HTTP")
}

/// Sends bytes, and returns all that the server sends before it closes the connection.
async fn exchange(node: &Network, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(addr(node)).await.expect("a server");
    let mut response = Vec::new();
    // The server may reset a connection whose request it refuses.
    if stream.write_all(request).await.is_ok() {
        drop(within(stream.read_to_end(&mut response)).await);
    }
    String::from_utf8(response).expect("text")
}

pub(crate) async fn get(node: &Network, path: &str) -> (u16, String) {
    let response = exchange(
        node,
        format!("GET {path} HTTP/1.1\r\nHost: pod\r\n\r\n").as_bytes(),
    )
    .await;
    let (head, body) = response.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().expect("a status code"), body.into())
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

/// Ignores a nearly full disk, which belongs to the machine that runs the test.
fn has_no_problem(status: &Status) -> bool {
    let mut problems = status.health.problems.iter();
    problems.all(|problem| problem.code == Code::DiskNearlyFull)
}

fn says(status: &Status, text: &str) -> bool {
    status
        .health
        .problems
        .iter()
        .any(|problem| problem.cause.contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_follows_the_quorum_and_liveness_does_not() {
    let world = World::new("probes");
    let first = probed(&world, "first", &[]).await;
    let (second, third) = (
        probed(&world, "second", &[&first]).await,
        probed(&world, "third", &[&first]).await,
    );
    let join = |node: &Network| {
        node.groups()
            .builder::<Counter>("counts")
            .founders(3)
            .join()
    };
    let group = join(&first);
    let (code, text) = get(&first, "/ready").await;
    assert!(code == 503 && text.contains("group `counts`"), "{text}");
    let _others = [join(&second), join(&third)];
    within(group.execute(1)).await.unwrap();
    let status = until_status(&first, has_no_problem).await;
    assert_eq!(
        (
            status.groups[0].spare,
            status.groups[0].commands.outcomes["ok"]
        ),
        (Some(1), 1)
    );
    assert!(
        matches!(status.groups[0].role, Role::Leader | Role::Voter)
            && status.groups[0].log_bytes > 0
    );
    let (code, text) = get(&first, "/ready").await;
    let lines = text
        .lines()
        .filter(|it| !it.contains("disk is nearly full"));
    assert_eq!((code, Vec::from_iter(lines)), (200, vec!["ready"]));

    third.shutdown().await;
    assert!(!third.health().is_ready);
    until_status(&first, |it| {
        it.health.is_ready && says(it, "no voter is left to spare")
    })
    .await;
    second.shutdown().await;
    until_status(&first, |it| !it.health.is_ready && says(it, "quorum")).await;
    assert_eq!(
        (get(&first, "/ready").await.0, get(&first, "/live").await.0),
        (503, 200)
    );

    first.readiness().ignore_group("counts");
    assert_eq!(get(&first, "/ready").await.0, 200);
    assert!(says(&first.status(), "quorum"));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_ready_once_its_program_has_begun() {
    let world = World::new("conditions");
    let builder = loopback(&world.network).http(([127, 0, 0, 1], 0).into());
    let node = builder.clone().ready_after("warm").build().await.unwrap();
    let starting = node.status();
    assert!(
        says(&starting, "`warm`") && says(&starting, "no handle yet"),
        "{starting:?}"
    );
    let _handle = node.streams().topic::<u64>("numbers").consume();
    assert!(!node.health().is_ready);
    node.readiness().set("warm", true);
    assert!(node.health().is_ready);

    let taken = builder.clone().http(addr(&node)).build().await.unwrap_err();
    assert!(matches!(taken, BuildError::Http { .. }), "{taken}");
    assert!(matches!(
        builder.name("").build().await,
        Err(BuildError::Name)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_group_keeps_its_node_unready() {
    let world = World::new("refused");
    let start = async || {
        let builder = loopback(&world.network).data_dir(world.runtime.path());
        builder.build().await.unwrap()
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
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_workers_hold_the_producer_back() {
    let node = probed(&World::new("workers"), "node", &[]).await;
    let topic = || node.streams().topic::<u64>("jobs").stall(DEADLINE);
    let (producer, _worker) = (
        topic().produce(),
        topic().consumer_builder().share("work").build(),
    );
    tokio::spawn(async move { while producer.send(1).await.is_ok() {} });
    until_status(&node, |it| says(it, "share `work` lag")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_or_oversized_requests_are_cut_off() {
    let node = probed(&World::new("requests"), "node", &[]).await;
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(addr(&node)).await.unwrap());
    }
    assert_eq!(get(&node, "/live").await.0, 200);
    assert_eq!(get(&node, "/other").await.0, 404);
    assert!(
        exchange(&node, b"POST /live HTTP/1.1\r\n\r\n")
            .await
            .contains(" 405 ")
    );
    let large = format!("GET /live HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(1 << 20));
    assert!(!exchange(&node, large.as_bytes()).await.contains(" 200 "));
    assert_eq!(exchange(&node, b"GET /live HTTP/1.1\r\nHost:").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_problems_name_their_cause() {
    let world = World::new("streams");
    let first = probed(&world, "first", &[]).await;
    let second = probed(&world, "second", &[&first]).await;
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
}

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_problems_and_silent_nodes() {
    let world = World::new("status");
    let first = serving(&world, "first", &[]).build().await.unwrap();
    let second = serving(&world, HOSTILE, &[&first]).build().await.unwrap();
    let ticket = first.local().ticket().to_string();
    let command = |args: &[&str]| world.start(&[args, &["--bootstrap", &ticket]].concat());
    let _handles = (
        first.streams().topic::<u64>("prices").produce(),
        second.streams().topic::<u64>("prices").consume(),
    );
    for node in [&first, &second] {
        until_status(node, has_no_problem).await;
    }
    let (lines, code, notes) = run(command(&["status", "--timeout", "20s"])).await;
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

    let untagged = || {
        let catalog = first.discovery().catalog();
        catalog.iter().filter(|it| it.tags().count() == 0).count()
    };
    // With a longer timeout, the frozen node would always be found dead. On a busy machine, a live node can miss this one.
    let answered = Wait::DEFAULT.retry("the answers of both live nodes", async || {
        // Each attempt needs a frozen node that is not yet found dead.
        until_status(&first, |_| untagged() == 1).await;
        let frozen = command(&["beacon"]);
        until_status(&first, |_| untagged() == 2).await;
        frozen.signal("-STOP");
        let (lines, code, notes) = run(command(&["status", "--json", "--timeout", "3s"])).await;
        let json = value(lines.first().ok_or_else(|| notes.concat())?);
        let nodes = json["nodes"].as_array().unwrap();
        match nodes
            .iter()
            .filter(|node| !node["status"].is_null())
            .count()
        {
            2 => Ok((json, code)),
            _ => Err(json.to_string()),
        }
    });
    let (json, code) = answered.await;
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
    // A loaded machine can take so long that the others have already found the frozen node dead.
    assert_eq!(
        causes.contains(&"it does not answer in time"),
        json["nodes"].as_array().unwrap().len() == 3,
        "{json}"
    );
}

struct Clock;

#[mosaik::service(name = "status.clock")]
impl Clock {
    #[call]
    async fn tick(&self) -> u64 {
        1
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs promtool"]
async fn promtool_accepts_metrics_and_alerts() {
    let world = World::new("promtool");
    let node = probed(&world, HOSTILE, &[]).await;
    let topic = || node.streams().topic::<u64>("<b>\"a\\b\"");
    let (producer, _worker) = (
        topic().produce(),
        topic().consumer_builder().share("work").build(),
    );
    within(producer.send(1)).await.unwrap();
    let group = node.groups().join::<Counter>("counts");
    within(group.execute(1)).await.unwrap();
    let (_server, client) = (Clock.serve(&node), Clock::client(&node));
    within(client.tick()).await.unwrap();
    let _alerting = node.streams().topic::<u64>("unproduced").consume();
    until_status(&node, |it| it.disk.is_some()).await;

    let (_, metrics) = get(&node, "/metrics").await;
    let promtool = |args: &[&str], input: &str| {
        let started = Command::new("promtool")
            .args(args)
            .stdin(Stdio::piped())
            .spawn();
        let mut child = started.expect("promtool, from the package `prometheus`");
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        assert!(
            child.wait().unwrap().success(),
            "promtool {args:?}\n{input}"
        );
    };
    promtool(&["check", "metrics"], &metrics);
    promtool(&["check", "rules", ALERTS], "");
    assert!(
        metrics.contains(r#"service="status.clock",method="tick",outcome="ok"} 1"#),
        "{metrics}"
    );

    // The rules use only metrics that exist, and the book lists all that exist.
    let alerts = std::fs::read_to_string(ALERTS).unwrap();
    let words = alerts.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    for name in words.filter(|word| word.starts_with("mosaik_")) {
        assert!(metrics.contains(&format!("\n{name}{{")), "no metric {name}");
    }
    let book = include_str!("../../../../book/src/metrics.md");
    for line in metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
    {
        let name = line.split(' ').next().unwrap();
        assert!(book.contains(&format!("`{name}`")), "the book lacks {name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn stored_group_without_member_is_a_fault() {
    const FAULT: &str = "`stored`: its log is in the data directory, but no member runs";
    let world = World::new("unjoined");
    let start = async |dir: &str, peers: &[&Network]| {
        let builder = loopback(&world.network).data_dir(world.runtime.path().join(dir));
        let builder = builder.bootstrap(peers.iter().map(|peer| peer.local().addr()));
        builder.build().await.unwrap()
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
    let args = ["status", "--bootstrap", &ticket, "--timeout", "20s"];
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
}

/// With one thread, the `leave` comes before the member's task first runs.
#[tokio::test]
async fn immediate_leave_gives_stored_group_up() {
    let world = World::new("given up");
    let dir = world.runtime.path().join("data");
    let start = async || {
        loopback(&world.network)
            .data_dir(&dir)
            .build()
            .await
            .unwrap()
    };
    let join =
        |node: &Network, name: &str| node.groups().builder::<Counter>(name).founders(1).join();
    let node = start().await;
    for name in ["kept", "given up"] {
        within(join(&node, name).execute(7)).await.unwrap();
    }
    within(node.shutdown()).await;
    // A shutdown right after the start must release the logs.
    let stopped = start().await;
    within(stopped.shutdown()).await;
    let node = start().await;
    within(join(&node, "given up").leave()).await;
    drop(stopped);
    within(node.shutdown()).await;

    let node = start().await;
    let status = until_status(&node, |status| says(status, "no member runs")).await;
    let health = status.health.to_string();
    assert!(
        health.contains("`kept`") && !health.contains("`given up`"),
        "{health}"
    );
    assert_eq!(within(join(&node, "kept").query(())).await.unwrap(), 7);
    until_status(&node, |status| !says(status, "no member runs")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_or_damaged_log_is_never_hidden() {
    let world = World::new("hidden");
    let dir = world.runtime.path().join("data");
    let start = async || {
        loopback(&world.network)
            .data_dir(&dir)
            .build()
            .await
            .unwrap()
    };
    let write = async |node: &Network, durability| {
        let builder = node.groups().builder::<Counter>("hidden").founders(1);
        within(builder.durable(durability).join().execute(7))
            .await
            .unwrap();
    };
    let node = start().await;
    write(&node, groups::Durability::Required).await;
    within(node.shutdown()).await;

    let node = start().await;
    assert!(says(&node.status(), "in the data directory"));
    // The new group has the name of the stored one, but not its state.
    write(&node, groups::Durability::Volatile).await;
    until_status(&node, |status| {
        says(status, "its log is in the data directory")
    })
    .await;
    let other = mosaik_tests::node(&world.network, &[&node]).await;
    write(&other, groups::Durability::Volatile).await;
    until_status(&node, |status| says(status, "with another charter")).await;
    within(node.shutdown()).await;

    let database = dir.join("groups/groups.redb");
    std::fs::write(&database, "damaged").unwrap();
    let node = start().await;
    until_status(&node, |status| says(status, "cannot be listed")).await;
    within(node.shutdown()).await;
    assert_eq!(std::fs::read(database).unwrap(), b"damaged");
}
