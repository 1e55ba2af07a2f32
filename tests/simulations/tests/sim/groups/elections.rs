//! Elections after the loss of a leader.

use std::time::Duration;

use mosaik::{Group, sim::Conditions};
use mosaik_tests::{Observed, machines::Counter, report_seeds};

use crate::groups::three_voters::Trio;

/// Measurements of one failover.
#[derive(Debug)]
struct Replaced {
    /// The time until the survivors agreed on a new leader.
    took: Duration,
    /// The number of terms begun during the failover, one per election.
    elections: u64,
}

fn term(group: &Group<Counter>) -> u64 {
    let text = group.explain().to_string();
    let (_, rest) = text.split_once(", term ").expect("a term");
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next();
    digits.unwrap().parse().unwrap()
}

fn replace(seed: u64, conditions: Conditions) -> Replaced {
    let trio = Trio::<Counter>::new(seed);
    trio.world.run(async {
        trio.world.set_conditions(conditions);
        trio.start();
        trio.until("online", || trio.all(Group::is_online)).await;
        let old = trio.leader();
        let gone = trio.hosts[old].peer();
        let other = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
        for _ in 0..5 {
            other.execute(1).await.unwrap();
        }
        let pause = trio.world.random_duration(Duration::from_millis(200));
        trio.world.sleep(pause).await;
        let before = term(&other);
        trio.hosts[old].crash().await;
        let changed = |group: &Group<Counter>| group.leader().is_some_and(|leader| leader != gone);
        let took = trio.until("led by another", || trio.all(changed)).await;
        other.execute(1).await.unwrap();
        Replaced {
            took,
            elections: term(&other) - before,
        }
    })
}

/// Two followers that lose their leader at the same moment must not both campaign. Each would vote
/// for itself, forcing a second election. A latency of 5 ms makes such collisions likely, because
/// timeouts are drawn from a 100 ms range.
#[test]
#[ignore = "heavy"]
fn lost_leader_is_replaced_by_the_first_election() {
    let conditions = Conditions {
        latency: Duration::from_millis(5),
        jitter: Duration::from_millis(1),
        ..Conditions::default()
    };
    let seeds = 60;
    let replaced: Vec<Replaced> = (0..seeds)
        .map(|seed| replace(seed, conditions.clone()))
        .collect();
    report_seeds("a lost leader", seeds);
    let lost: Vec<&Replaced> = replaced
        .iter()
        .filter(|replaced| replaced.elections > 1)
        .collect();
    assert!(lost.len() <= 1, "{} of {seeds}: {lost:?}", lost.len());
    let slowest = replaced.iter().map(|replaced| replaced.took).max();
    assert!(slowest < Some(Duration::from_secs(1)), "{slowest:?}");
}
