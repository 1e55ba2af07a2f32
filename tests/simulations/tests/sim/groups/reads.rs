//! Linearizable reads: how many round trips they take, and that a deposed leader serves none.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{
    Group, GroupClient, Network,
    sim::{Conditions, Host, World},
};
use mosaik_tests::{Wait, build_on, machines::Counter, within};

const LATENCY: Duration = Duration::from_millis(4);
const ROUND_TRIP: Duration = LATENCY.saturating_mul(2);

/// Durable voters and a client, all `LATENCY` apart. The leader comes first, and the client's host last.
struct Site {
    hosts: Vec<Host>,
    members: Vec<Group<Counter>>,
    client: GroupClient<Counter>,
    _nodes: Vec<Network>,
}

impl Site {
    async fn start(world: &World, voters: usize) -> Self {
        world.set_conditions(Conditions {
            latency: LATENCY,
            ..Conditions::default()
        });
        let hosts = world.make_hosts(voters + 1);
        let mut nodes = Vec::new();
        for host in &hosts {
            nodes.push(build_on(host, host.builder("reads", &hosts).data_dir("data")).await);
        }
        let builder = |node: &Network| node.groups().builder::<Counter>("g").founders(voters);
        let members = nodes[..voters].iter().map(|node| builder(node).join());
        let members: Vec<_> = members.collect();
        let client = builder(&nodes[voters]).connect();
        let is_online = || members.iter().all(Group::is_online);
        Wait::secs(30).until(is_online).await;
        let leader = members.iter().find(|member| member.is_leader()).unwrap();
        leader.transfer_leadership(hosts[0].peer()).await.unwrap();
        within(client.execute(1)).await.unwrap();
        for member in &members {
            assert_eq!(within(member.query(())).await.unwrap(), 1);
        }
        Self {
            hosts,
            members,
            client,
            _nodes: nodes,
        }
    }
}

/// The median time of 100 reads that begin at random within `span`.
async fn median(world: &World, span: Duration, read: impl AsyncFn() -> u64) -> Duration {
    let timed = async |after| {
        world.sleep(after).await;
        let began = world.elapsed();
        assert_eq!(read().await, 1);
        world.elapsed() - began
    };
    let mut times = join_all((0..100).map(|_| timed(world.random_duration(span)))).await;
    times.sort();
    times[times.len() / 2]
}

/// The reads arrive more often than a round trip, so most of them meet a round in flight.
#[test]
fn overlapping_reads_take_fewest_round_trips() {
    // The round trips of a read on the leader, on a follower and on a client.
    for (voters, expected) in [(3, [1, 1, 2]), (5, [1, 2, 2])] {
        let world = World::new(1);
        world.run(async {
            let site = Site::start(&world, voters).await;
            let span = ROUND_TRIP * 50;
            let times = [
                median(&world, span, async || {
                    site.members[0].query(()).await.unwrap()
                })
                .await,
                median(&world, span, async || {
                    site.members[1].query(()).await.unwrap()
                })
                .await,
                median(&world, span, async || site.client.query(()).await.unwrap()).await,
            ];
            for (time, round_trips) in times.into_iter().zip(expected) {
                let least = ROUND_TRIP * round_trips;
                assert!(least <= time && time <= least.mul_f64(1.15), "{times:?}");
            }
        });
    }
}

#[test]
fn paused_follower_delays_only_one_read() {
    let world = World::new(2);
    world.run(async {
        let site = Site::start(&world, 3).await;
        let mut delayed = 0;
        // The leader probes one of the two followers first.
        for follower in &site.hosts[1..3] {
            follower.pause();
            for number in 0..20 {
                let began = world.elapsed();
                assert_eq!(site.members[0].query(()).await.unwrap(), 1);
                let time = world.elapsed() - began;
                let limit = if number == 0 { 7 } else { 2 };
                assert!(time < ROUND_TRIP * limit, "read {number} took {time:?}");
                delayed += u32::from(time >= ROUND_TRIP * 2);
            }
            follower.resume();
            world.sleep(Duration::from_secs(1)).await;
        }
        assert!(delayed > 0, "no probe has met a paused follower");
    });
}

/// The old leader is paused during the election, so it still believes that it leads. Among five voters, it keeps a follower
/// that holds its vote.
#[test]
fn deposed_leader_serves_no_stale_read() {
    for (voters, minority) in [(3, 1), (5, 2)] {
        let world = World::new(3);
        world.run(async {
            let site = Site::start(&world, voters).await;
            let (behind, ahead) = site.hosts[..voters].split_at(minority);
            world.partition(behind, ahead);
            behind.iter().for_each(Host::pause);
            let current = &site.members[minority];
            assert_eq!(within(current.execute(1)).await.unwrap(), 2);
            assert!(site.members[0].is_leader());

            behind.iter().for_each(Host::resume);
            let stale = &site.members[..minority];
            let reads = join_all(stale.iter().map(|member| member.query(())));
            let heal = async {
                world.sleep(Duration::from_secs(1)).await;
                world.heal_all();
            };
            let (reads, of_client, ()) = tokio::join!(reads, site.client.query(()), heal);
            for read in reads.into_iter().chain([of_client]) {
                assert_eq!(read.unwrap(), 2);
            }
        });
    }
}
