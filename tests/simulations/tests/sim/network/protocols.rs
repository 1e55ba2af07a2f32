//! Nodes with different protocol numbers work together, and only an old node is blamed for its version.

use std::time::Duration;

use mosaik::{sim::World, *};
use mosaik_tests::{Fleet, Simulation, bank::Bank, until, within};

/// The protocol number of this build.
const CURRENT: u8 = 5;
/// The index of the node whose number is limited.
const LIMITED: usize = 2;

#[mosaik::stream(name = "protocols.ticks")]
struct Tick(u32);

/// Starts three durable nodes, of which one speaks at most the protocol `number`.
async fn start_with_limit(world: &World, number: u8) -> Fleet {
    let mut fleet = Fleet::new(world, 3, |host, hosts| {
        host.builder("protocols", hosts).data_dir("/data")
    });
    fleet.hosts[LIMITED].__limit_protocol(number);
    fleet.start_all().await;
    fleet
}

#[test]
#[ignore = "long"]
fn group_serves_under_a_leader_of_each_number() {
    for number in 2..=CURRENT {
        Simulation::DEFAULT.run(async |world| {
            let fleet = start_with_limit(world, number).await;
            let members: Vec<_> = fleet.nodes.iter().map(Bank::join).collect();
            let mut deposited = 0;
            for leader in [LIMITED, 0] {
                for member in &members {
                    within(member.when().online()).await;
                    deposited += 1;
                    let balance = member.deposit("a".into(), 1).await.unwrap();
                    assert_eq!(balance, deposited, "protocol {number}");
                }
                let peer = fleet.hosts[leader].peer();
                let former = members.iter().find(|member| member.is_leader()).unwrap();
                former.transfer_leadership(peer).await.unwrap();
                until(|| members.iter().all(|member| member.leader() == Some(peer))).await;
            }
            assert_eq!(members[LIMITED].total().await.unwrap(), deposited);
        });
    }
}

#[test]
#[ignore = "long"]
fn stream_flows_to_and_from_each_number() {
    for number in 0..=CURRENT {
        for (from, to) in [(0, LIMITED), (LIMITED, 0)] {
            Simulation::DEFAULT.run(async |world| {
                let fleet = start_with_limit(world, number).await;
                let producer = Tick::producer(&fleet.nodes[from]);
                let mut consumer = Tick::consumer(&fleet.nodes[to]);
                for sent in 0..3 {
                    within(producer.send(Tick(sent))).await.unwrap();
                    let Tick(received) = within(consumer.next()).await.unwrap();
                    assert_eq!(received, sent, "protocol {number}");
                }
            });
        }
    }
}

#[test]
#[ignore = "long"]
fn silent_member_is_blamed_for_its_version_only_if_it_is_old() {
    let old = compact_with_stalled_member(3);
    assert!(old.contains("runs a version before 0.1.4"), "{old}");
    for number in [4, CURRENT] {
        let why = compact_with_stalled_member(number);
        assert!(why.starts_with("it does not answer: "), "{why}");
        assert!(!why.contains("version"), "{why}");
    }
}

/// Pauses the limited member while it executes an order to compact, and returns the reason for its failure.
fn compact_with_stalled_member(number: u8) -> String {
    Simulation::DEFAULT.run(async |world| {
        let fleet = start_with_limit(world, number).await;
        let members: Vec<_> = fleet.nodes.iter().map(Bank::join).collect();
        within(members[0].when().online()).await;
        members[0].deposit("a".into(), 1).await.unwrap();
        until(|| members.iter().all(|member| member.leader().is_some())).await;
        if members[LIMITED].is_leader() {
            let peer = fleet.hosts[0].peer();
            members[LIMITED].transfer_leadership(peer).await.unwrap();
        }

        // With a stalled disk, the member still answers the reports that precede the order, but cannot finish the order.
        let host = &fleet.hosts[LIMITED];
        host.disk().stall(Duration::from_secs(3600));
        let pause = async {
            world.sleep(Duration::from_secs(10)).await;
            host.pause();
        };
        let compact = fleet.nodes[0].groups().compact("bank", None);
        let (compacted, ()) = tokio::join!(compact, pause);
        let mut results = compacted.unwrap().members.into_iter();
        let (_, result) = results.find(|(peer, _)| *peer == host.peer()).unwrap();
        result.unwrap_err()
    })
}
