//! All hosts create and call the same keys under seeded faults, while an operator moves the keys.

mod money;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Network, PeerId,
    sim::{Campaign, Host, Nemesis, Schedule, World},
};
use mosaik_tests::{campaign_seeds, campaign_size};

use super::engines::{ENGINE, EVICT_AFTER, Engines, builder, is_settled, markets};
use crate::outbox::site::faults;

const KEYS: u64 = 5;

/// The time after which the callers use one more key.
fn stage() -> Duration {
    Duration::from_secs(campaign_size(4, 2))
}

#[test]
#[ignore = "long"]
fn each_key_has_one_history_under_faults() {
    campaign(campaign_seeds(1..2));
}

#[test]
#[ignore = "longest"]
fn longest_each_key_has_one_history_under_faults() {
    campaign(campaign_seeds(2..300));
}

fn campaign(seeds: Range<u64>) {
    let nemesis = Nemesis {
        disk: 1,
        every: Duration::from_secs(2),
        longest: EVICT_AFTER * 3,
        duration: stage() * KEYS as u32,
        ..Nemesis::default()
    };
    Campaign::new(5)
        .seeds(seeds)
        .nemesis(nemesis)
        .run(|world, schedule| {
            world.require_equal_replicas();
            world.run(Box::pin(scenario(world, schedule)));
        });
}

/// The records that outlive the crashes.
#[derive(Default)]
struct Run {
    nodes: BTreeMap<PeerId, Network>,
    /// The key, the position and the number of each acknowledged order.
    answers: Vec<(u32, usize, u64)>,
}

async fn scenario(world: &World, schedule: &Schedule) {
    let run = Arc::new(Mutex::new(Run::default()));
    for host in world.hosts() {
        let (run, world) = (run.clone(), world.clone());
        host.start(move |host| program(run.clone(), world.clone(), host));
    }
    let desk = Engines::none(world).await;
    desk.markets.create(0).await.unwrap();
    let moving = async {
        loop {
            world.sleep(world.random_duration(stage())).await;
            if let Ok(info) = desk.info(world.random(0..KEYS) as u32).await
                && let Some(from) = info.hosts.first()
            {
                // A fault may fail the move, and the key must settle all the same.
                drop(
                    desk.markets
                        .operator()
                        .move_key(&info.key, *from, None)
                        .await,
                );
            }
        }
    };
    tokio::select! {
        biased;
        () = schedule.carry_out(world) => {}
        () = moving => {}
    }
    for key in 0..KEYS as u32 {
        desk.until_ok("a settled key", async || {
            let nodes = Vec::from_iter(run.lock().unwrap().nodes.values().cloned());
            let settled = desk.info(key).await.and_then(|it| is_settled(&it, &nodes));
            settled.map_err(|it| (it, Vec::from_iter(nodes.iter().map(faults))))
        })
        .await;
    }
    let answers = run.lock().unwrap().answers.clone();
    assert!(!answers.is_empty());
    for key in 0..KEYS as u32 {
        let mut orders = desk.markets.get(key).orders().await.unwrap();
        for (_, position, order) in answers.iter().filter(|it| it.0 == key) {
            assert_eq!(orders.get(*position), Some(order), "key {key}");
        }
        orders.sort();
        assert!(
            orders.is_sorted_by(|a, b| a < b),
            "key {key} has an order twice"
        );
    }
}

async fn program(run: Arc<Mutex<Run>>, world: World, host: Host) {
    let node = loop {
        // The disk may fail at the start.
        match builder(&world, &host).build().await {
            Ok(node) => break node,
            Err(_) => world.sleep(Duration::from_secs(1)).await,
        }
    };
    let (_hosting, markets) = (ENGINE(&node), markets(&node));
    run.lock().unwrap().nodes.insert(host.peer(), node.clone());
    loop {
        let keys = KEYS.min(1 + world.elapsed().as_secs() / stage().as_secs());
        let (key, order) = (world.random(0..keys) as u32, world.random(0..u64::MAX));
        if markets.create(key).await.is_ok()
            && let Ok(position) = markets.get(key).submit(order).await
        {
            run.lock().unwrap().answers.push((key, position, order));
        }
        world
            .sleep(world.random_duration(Duration::from_secs(2)))
            .await;
    }
}
