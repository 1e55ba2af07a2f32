//! Leaders that can send to their followers but receive nothing.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{Group, sim::Conditions};
use mosaik_tests::{Observed, machines::Counter};

use crate::groups::three_voters::Trio;

/// Every entry that the leader sends counts as a heartbeat. The leader must stop sending, or no
/// follower would ever campaign.
#[test]
#[ignore = "heavy"]
fn leader_that_cannot_receive_is_replaced() {
    let replaced_after = |seed| {
        let trio = Trio::<Counter>::new(seed);
        trio.world.run(async {
            // With this latency, requests in flight last about as long as a lease.
            trio.world.set_conditions(Conditions {
                latency: Duration::from_millis(30),
                ..Conditions::default()
            });
            trio.start();
            trio.until("online", || trio.all(Group::is_online)).await;
            let deaf = trio.leader();
            let others: Vec<usize> = (0..3).filter(|host| *host != deaf).collect();
            for other in &others {
                trio.world
                    .cut_one_way(&trio.hosts[*other], &trio.hosts[deaf]);
            }
            let group = |host: usize| trio.group(&trio.hosts[host]).unwrap();
            // Keep the leader supplied with commands to replicate.
            let busy = async {
                let group = group(deaf);
                let client = |at: u64| {
                    let (group, world) = (group.clone(), &trio.world);
                    async move {
                        loop {
                            world.sleep(Duration::from_millis(at)).await;
                            drop(group.execute(1).await);
                        }
                    }
                };
                join_all((1..50).map(client)).await
            };
            let peer = trio.hosts[deaf].peer();
            let replaced = trio.until("led by another", || {
                let led = |host: &usize| group(*host).leader().is_some_and(|led| led != peer);
                others.iter().all(led)
            });
            let took = tokio::select! {
                biased;
                took = replaced => took,
                _ = busy => unreachable!("the clients loop forever"),
            };
            group(others[0]).execute(1).await.unwrap();
            trio.world.heal_all();
            trio.until("online", || trio.all(Group::is_online)).await;
            group(deaf).execute(1).await.unwrap();
            took
        })
    };
    let took: Vec<Duration> = (0..5).map(replaced_after).collect();
    // Allow one 1.8 s lease until the leader stops sending, another until the followers time out,
    // and an election.
    let slowest = took.iter().max();
    assert!(slowest < Some(&Duration::from_secs(6)), "{took:?}");
}
