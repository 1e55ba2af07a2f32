//! The `mosaik` command, as its users run it: processes, pipes, signals and exit codes.
//!
//! The tests of its logic and timing are in `simulations/tests/commands`.

mod backups;
mod deleting;
mod dht;
mod history;
mod mistakes;
mod names;
mod outboxes;
mod page;
mod readable;
mod remedies;
mod site;
mod stalls;
mod status;
mod terminal;
mod topic_backups;
mod traces;

use std::{io::Write as _, sync::mpsc, thread};

use mosaik::PeerAddr;
use terminal::{Mosaik, World};

#[test]
fn lines_arrive_once_and_in_order_via_beacon() {
    const LINES: usize = 20_000;
    let world = World::new("three terminals");
    let (mut beacon, ticket) = world.beacon();
    let (mut sub, mut publish) = {
        // With separate rendezvous folders, the processes can only meet through the ticket.
        let elsewhere = |args: &[&str]| {
            let other = World {
                network: world.network.clone(),
                ..World::new("elsewhere")
            };
            (
                other.start(&[args, &["--bootstrap", &ticket]].concat()),
                other,
            )
        };
        let (sub, publish) = (elsewhere(&["sub", "logs"]), elsewhere(&["pub", "logs"]));
        (sub, publish)
    };
    publish.0.err.expect("waiting for a consumer of `logs`");
    // The last line has no trailing newline.
    let lines: Vec<_> = (0..LINES).map(|n| format!("{n:06} some line")).collect();
    publish.0.feed(lines.join("\n"));
    for expected in &lines {
        assert_eq!(sub.0.out.line().as_ref(), Some(expected));
    }
    assert_eq!(publish.0.code(), 0, "{:#?}", publish.0.err.rest());
    sub.0.signal("-INT");
    assert_eq!(sub.0.code(), 130);
    assert_eq!(sub.0.out.rest(), [""; 0]);
    beacon.signal("-TERM");
    assert_eq!(beacon.code(), 0);
}

fn value(line: &str) -> serde_json::Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
}

#[test]
fn options_may_come_from_the_environment() {
    let world = World::new("environment");
    let node = ["--bind", "127.0.0.1:0"];
    let served = [
        ("MOSAIK_NETWORK", &*world.network),
        ("MOSAIK_SHARED_SECRET", "open sesame"),
        ("MOSAIK_OFFLINE", "1"),
    ];
    let mut beacon = Mosaik::start_with(&world, &[&["beacon"], &node[..]].concat(), &served);
    let ticket = beacon.out.line().expect("a ticket");
    // With another rendezvous folder, the processes can only meet through the variables.
    let peers = |network: &str, secret: &str, bootstrap: &str| {
        let elsewhere = World::new("elsewhere");
        let variables = [
            ("MOSAIK_NETWORK", network),
            ("MOSAIK_SHARED_SECRET", secret),
            ("MOSAIK_OFFLINE", "true"),
            ("MOSAIK_BOOTSTRAP", bootstrap),
        ];
        let args = [&["peers", "--json"], &node[..]].concat();
        let mut peers = Mosaik::start_with(&elsewhere, &args, &variables);
        let found = peers.out.rest().len();
        assert_eq!(peers.code(), 0, "{:#?}", peers.err.rest());
        found
    };
    let (network, secret) = (&*world.network, "open sesame");
    assert_eq!(peers(network, secret, &ticket), 1);
    // A search that finds nobody takes five seconds, so these run at the same time.
    thread::scope(|scope| {
        scope.spawn(|| assert_eq!(peers(network, "wrong", &ticket), 0, "another secret"));
        scope.spawn(|| assert_eq!(peers("another", secret, &ticket), 0, "another network"));
        scope.spawn(|| assert_eq!(peers(network, secret, ""), 0, "no bootstrap peer"));
    });
    // Command-line options override environment variables.
    let args = [
        "peers",
        "--json",
        "--network",
        network,
        "--bind",
        "127.0.0.1:0",
    ];
    let variables = [
        ("MOSAIK_NETWORK", "another"),
        ("MOSAIK_SHARED_SECRET", secret),
    ];
    let mut peers = Mosaik::start_with(&world, &[&args[..], &["--offline"]].concat(), &variables);
    assert_eq!(peers.out.rest().len(), 1, "{:#?}", peers.err.rest());
    let mut bad = Mosaik::start_with(&world, &["peers"], &[("MOSAIK_BOOTSTRAP", "nonsense")]);
    assert_eq!(bad.code(), 2);
    bad.err.expect("nonsense");
}

#[test]
fn peers_watch_shows_arrivals_and_departures() {
    let world = World::new("watch");
    let mut watch = world.start(&["peers", "--watch"]);
    let mut sub = world.start(&["sub", "logs", "--tag", "reader"]);
    watch.out.expect("discovered ");
    watch.out.expect("  tags       reader");
    sub.err.expect("waiting for a producer of `logs`");
    sub.signal("-INT");
    watch.out.expect("departed ");
    assert_eq!(sub.code(), 130);
    watch.signal("-INT");
    assert_eq!(watch.code(), 130);
}

#[test]
fn startup_failures_are_readable() {
    let world = World::new("failures");
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();
    let mut beacon = Mosaik::start(&world, &["beacon", "--offline", "--bind", &addr]);
    assert_eq!(beacon.code(), 1);
    beacon.err.expect(&addr);
}

#[test]
fn beacon_serves_several_networks_and_keeps_id() {
    let world = World::new("beacon");
    let data = world.runtime.path().join("data");
    let data = data.to_str().unwrap();
    let tickets = || {
        let args = ["beacon", "--network", "other", "--data-dir", data];
        let mut beacon = world.start(&args);
        [beacon.out.line(), beacon.out.line()].map(|line| {
            let line = line.expect("a ticket");
            let (network, ticket) = line.rsplit_once(' ').expect("a name before the ticket");
            let peer: PeerAddr = ticket.parse().unwrap();
            (network.to_owned(), peer.peer)
        })
    };
    let first = tickets();
    let names = [&*first[0].0, &*first[1].0];
    assert_eq!(names, ["other", &world.network]);
    assert_eq!(tickets(), first);
}

#[test]
fn unsendable_input_reports_line_number() {
    let check = |input: Vec<u8>, named: &str| {
        let world = World::new("bad input");
        let mut sub = world.start(&["sub", "logs", "--count", "2"]);
        let mut publish = world.start(&["pub", "logs"]);
        publish.feed([b"one\ntwo\n", &*input].concat());
        assert_eq!(sub.out.rest(), ["one", "two"]);
        assert_eq!(publish.code(), 1);
        publish.err.expect(named);
        assert_eq!(sub.code(), 0);
    };
    check(vec![b'x'; 17 * 1024 * 1024], "line 3 is too long");
    check(b"caf\xe9\nfour\n".to_vec(), "line 3 is not UTF-8");
}

#[test]
fn second_consumer_takes_over_from_first() {
    let world = World::new("second consumer");
    let mut first = world.start(&["sub", "logs"]);
    let mut publish = world.start(&["pub", "logs"]);
    let mut stdin = publish.stdin.take().unwrap();
    writeln!(stdin, "one").unwrap();
    assert_eq!(first.out.line().unwrap(), "one");
    first.signal("-INT");
    assert_eq!(first.code(), 130);
    // Lines that all consumers received before leaving do not count as lost.
    let mut second = world.start(&["sub", "logs", "--count", "1"]);
    writeln!(stdin, "two").unwrap();
    assert_eq!(second.out.line().unwrap(), "two");
    drop(stdin);
    assert_eq!((second.code(), publish.code()), (0, 0));
}

#[test]
fn sub_exits_cleanly_on_closed_pipe() {
    let world = World::new("closed pipe");
    let mut sub = world.start(&["sub", "logs"]);
    let mut publish = world.start(&["pub", "logs"]);
    let mut stdin = publish.stdin.take().unwrap();
    let feeding = thread::spawn(move || while writeln!(stdin, "line").is_ok() {});
    assert_eq!(sub.out.line().unwrap(), "line");
    let (_, nothing) = mpsc::sync_channel(0);
    drop(std::mem::replace(&mut sub.out.lines, nothing));
    assert_eq!(sub.code(), 0);
    publish.kill();
    feeding.join().unwrap();
}
