//! An idle queue with a waiting worker costs little more than an idle group.

use std::cell::Cell;

use mosaik::{Group, sim::World};
use mosaik_tests::machines::Counter;

use super::{
    queues::SHARE,
    store::{GROUP, Item, item, member},
};
use crate::outbox::site::{Hosted, Program, SIMULATION};

/// The measured time. A quiesced group wakes once in that time, and a topic ages its messages four times.
const SECONDS: u64 = 120;
/// A waiting worker shows that it is alive with a request every two seconds. The rest is for the age of the messages.
const MORE_PACKETS: f64 = 2.5;
const MORE_WAKE_UPS: f64 = 20.0;

/// The work of all three nodes in one second.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    packets: f64,
    wake_ups: f64,
}

/// Founds a group, and measures it once `prepare` has run and the group has come to rest.
fn idle_cost<H: Clone + Send + 'static>(
    group: &'static str,
    program: Program<H>,
    prepare: impl AsyncFn(&Hosted<H>),
) -> Cost {
    let cost = Cell::default();
    SIMULATION.run_and_compare(async |world: &World| {
        let site = Hosted::found(world, group, 3, program, |node| node.data_dir("data")).await;
        prepare(&site).await;
        site.pass(70).await;
        let packets = || site.hosts.iter().map(|host| host.__packets()).sum::<u64>();
        let wake_ups = || site.hosts.iter().map(|host| host.__wake_ups()).sum::<u64>();
        let packets_before = packets();
        let wake_ups_before = wake_ups();
        site.pass(SECONDS).await;
        cost.set(Cost {
            // Both ends count a packet.
            packets: (packets() - packets_before) as f64 / 2.0 / SECONDS as f64,
            wake_ups: (wake_ups() - wake_ups_before) as f64 / SECONDS as f64,
        });
        site
    });
    cost.get()
}

#[test]
#[ignore = "long"]
fn idle_queue_costs_little_more_than_idle_group() {
    let counter: Program<Group<Counter>> = |seat| {
        let builder = seat.network.groups().builder::<Counter>(seat.group);
        builder.founders(seat.founders).join()
    };
    let group = idle_cost("counter", counter, async |site| {
        site.handle().await.execute(1).await.unwrap();
    });

    let queue = idle_cost(
        GROUP,
        |seat| member(seat).queues([SHARE]).join(),
        async |site| {
            let leader = site.leader().await.host.peer();
            let mut nodes = site.running().into_iter();
            let follower = nodes.find(|node| node.host.peer() != leader).unwrap();
            let node = follower.seat.network;
            let started = follower.host.run(async move {
                let mut worker = Item::consumer_builder(&node).share(SHARE).build();
                // The topic keeps the finished job, so it has a message that ages.
                Item::producer(&node).send(item(1)).await.unwrap();
                worker.recv().await.unwrap().ack();
                worker
            });
            let mut worker = started.await.unwrap();
            follower.host.spawn(async move {
                let next = worker.recv().await;
                assert!(next.is_err(), "an idle queue has delivered a job");
            });
        },
    );

    println!("group: {group:?}, queue: {queue:?}");
    assert!(queue.packets <= group.packets + MORE_PACKETS);
    assert!(queue.wake_ups <= group.wake_ups + MORE_WAKE_UPS);
}
