//! Leases and fair locks through deaths, outages, elections, imports and schema migrations.

use std::{assert_matches, cell::RefCell, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use mosaik::{
    Cursor, GroupError, Network,
    collections::{Change, Lease, Lock, LockGuard, Map, Set},
    sim::{Conditions, Host, World},
};
use mosaik_tests::{Simulation, Wait, build_on, until, within};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::nodes::{durable, open};

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(5);

#[mosaik::replicated(name = "leased registry")]
struct Registry {
    nodes: Map<u64, u64>,
    ready: Set<u64>,
    lock: Lock,
}

/// Durable voters, and after them one in-memory writer, which doesn't vote.
struct Site {
    hosts: Vec<Host>,
    nodes: Vec<Network>,
    stores: Vec<RegistryWriter>,
}

impl Site {
    async fn start(world: &World, count: usize) -> Self {
        world.set_conditions(Conditions {
            latency: Duration::from_millis(1),
            ..Conditions::default()
        });
        let hosts = world.make_hosts(count + 1);
        let mut nodes = Vec::new();
        let mut stores = Vec::new();
        for (at, host) in hosts.iter().enumerate() {
            let builder = host.builder("leases", &hosts);
            let node = build_on(
                host,
                if at < count {
                    durable(builder)
                } else {
                    builder
                },
            )
            .await;
            stores.push(Registry::builder(&node).founders(count).writer());
            nodes.push(node);
            if at + 1 >= count {
                within(stores[at].when().online().voters(count)).await;
            }
        }
        Self {
            hosts,
            nodes,
            stores,
        }
    }

    /// Inserts the key 7 into both collections, under a lease of the last writer.
    async fn register(&self) -> Lease {
        let store = self.stores.last().unwrap();
        let lease = within(store.lease(LEASE)).await.unwrap();
        assert!(
            within(store.nodes.insert_with(&lease, 7, 70))
                .await
                .unwrap()
        );
        assert!(within(store.ready.insert_with(&lease, 7)).await.unwrap());
        lease
    }

    /// Reads linearizably whether the key 7 is there. It is in both collections or in none.
    async fn is_registered(&self) -> bool {
        let store = &self.stores[0];
        within(store.refresh()).await.unwrap();
        let view = store.view();
        assert_eq!(view.nodes.contains_key(&7), view.ready.contains(&7));
        view.ready.contains(&7)
    }
}

#[test]
fn keys_last_until_their_lease_is_dropped_or_its_node_dies() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, 3).await;
        let other = &site.stores[0];
        let mut watch = other.nodes.watch_key(&7, Cursor::START);
        let mut next_change = async || within(watch.recv()).await.unwrap().1;
        assert_eq!(next_change().await, [Change::Reset(vec![])]);

        let lease = site.register().await;
        let rival = within(other.lease(LEASE)).await.unwrap();
        assert!(!within(other.nodes.claim(&rival, 7, 71)).await.unwrap());
        assert!(within(rival.revoke()).await.unwrap());
        assert!(timeout(LEASE * 2, lease.at_risk()).await.is_err());
        assert!(site.is_registered().await);
        drop(lease);
        assert_eq!(next_change().await, [Change::Set(7, 70)]);
        assert_eq!(next_change().await, [Change::Removed(7)]);

        let _lease = site.register().await;
        site.hosts[3].crash().await;
        let died = world.elapsed();
        assert_eq!(next_change().await, [Change::Set(7, 70)]);
        assert_eq!(next_change().await, [Change::Expired(7)]);
        let took = world.elapsed() - died;
        assert!(
            took > LEASE - SECOND && took < LEASE + SECOND / 10,
            "{took:?}"
        );
        assert!(!site.is_registered().await);
    });
}

#[test]
fn cut_off_holder_is_warned_before_its_lease_ends() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, 3).await;
        let lease = site.register().await;
        world.partition(&site.hosts[..3], &site.hosts[3..]);
        within(lease.at_risk()).await;
        assert!(!lease.is_held() && site.stores[0].ready.contains(&7));
        until(|| !site.stores[0].ready.contains(&7)).await;
        // The holder cannot tell its isolation from an outage.
        assert!(lease.ended().now_or_never().is_none());
        assert!(site.stores[3].ready.contains(&7));

        world.heal_all();
        within(lease.ended()).await;
        let late = within(site.stores[3].ready.insert_with(&lease, 8)).await;
        assert_matches!(late, Err(GroupError::LeaseEnded));
        assert!(!within(lease.revoke()).await.unwrap());
    });
}

/// Stops the store for three times the lease, and checks that a live holder keeps its keys.
fn check_outage(voters: usize, begin: fn(&World, &[Host])) {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, voters).await;
        let lease = site.register().await;
        let voters = &site.hosts[..voters];
        begin(world, voters);
        world.sleep(LEASE * 3).await;
        assert!(!lease.is_held());
        voters.iter().for_each(Host::resume);
        world.heal_all();
        until(|| lease.is_held()).await;
        assert!(timeout(LEASE * 4, lease.ended()).await.is_err());
        assert!(site.is_registered().await);
    });
}

#[test]
fn lease_survives_pause_of_leader_that_keeps_its_term() {
    check_outage(1, |_, voters| voters[0].pause());
}

#[test]
#[ignore = "long"]
fn lease_survives_lost_quorum() {
    check_outage(3, |world, voters| {
        world.partition(&voters[..1], &voters[1..]);
        world.cut(&voters[1], &voters[2]);
    });
}

#[test]
#[ignore = "long"]
fn elections_do_not_renew_a_dead_holders_lock() {
    for period in [SECOND * 45, SECOND * 4] {
        Simulation::DEFAULT.run(async |world| {
            let site = Site::start(world, 3).await;
            let _guard = within(site.stores[3].lock.acquire(SECOND * 60))
                .await
                .unwrap();
            site.hosts[3].crash().await;
            let died = world.elapsed();
            let stall_leaders = async {
                loop {
                    world.sleep(period).await;
                    if let Some(leader) = (0..3).find(|at| site.stores[*at].is_leader()) {
                        site.hosts[leader].pause();
                        world.sleep(SECOND).await;
                        site.hosts[leader].resume();
                    }
                }
            };
            // A waiter's renewals would record the uptime, so nobody waits.
            let is_held = || site.stores[0].lock.holder().is_some();
            let freed = async {
                until(is_held).await;
                Wait::secs(120).until(|| !is_held()).await;
            };
            tokio::select! {
                biased;
                () = freed => {}
                () = stall_leaders => {}
            }
            let took = world.elapsed() - died;
            assert!(took > SECOND * 59, "{took:?}");
            assert!(period < SECOND * 45 || took < SECOND * 90, "{took:?}");
        });
    }
}

#[test]
fn lock_with_dead_waiters_passes_in_order() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, 3).await;
        let first = within(site.stores[0].lock.acquire(SECOND * 60))
            .await
            .unwrap();
        assert!(
            within(site.stores[0].nodes.claim(first.lease(), 0, 0))
                .await
                .unwrap()
        );
        let mut dead = Vec::new();
        let mut waiters = Vec::new();
        for place in 0..6 {
            let store = &site.stores[2 - place % 3];
            for (waiting, lock) in [
                (&mut dead, &site.stores[3].lock),
                (&mut waiters, &store.lock),
            ] {
                let mut waiter = lock.acquire(SECOND * 60);
                assert!(timeout(SECOND / 10, &mut waiter).await.is_err());
                waiting.push(waiter);
            }
        }
        site.hosts[3].crash().await;
        let died = world.elapsed();
        drop(first);

        let order = RefCell::new(Vec::new());
        let take_turn =
            async |place: usize, waiter: BoxFuture<'static, Result<LockGuard, GroupError>>| {
                let guard = waiter.await.unwrap();
                // The key of the last holder has gone with its lock.
                assert!(
                    site.stores[0]
                        .nodes
                        .claim(guard.lease(), 0, 0)
                        .await
                        .unwrap()
                );
                order.borrow_mut().push(place);
            };
        let mut turns = Vec::new();
        for (place, waiter) in waiters.into_iter().enumerate() {
            turns.push(take_turn(place, waiter));
        }
        within(join_all(turns)).await;
        assert_eq!(*order.borrow(), [0, 1, 2, 3, 4, 5]);
        let took = world.elapsed() - died;
        assert!(took < SECOND * 6, "{took:?}");
    });
}

#[test]
#[ignore = "long"]
fn log_grows_by_the_same_for_each_of_many_waiters() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, 3).await;
        let log = async || {
            within(site.stores[0].refresh()).await.unwrap();
            site.nodes[0]
                .status()
                .groups
                .iter()
                .map(|group| group.log_bytes)
                .sum::<u64>()
        };
        let take = async |task: usize| {
            let guard = site.stores[task % 3]
                .lock
                .acquire(SECOND * 10)
                .await
                .unwrap();
            assert!(guard.release().await.unwrap());
        };
        let add = async |task: usize| {
            let sum = site.stores[task % 3]
                .nodes
                .update(0, |sum| Some(sum.unwrap_or(&0) + 1));
            sum.await.unwrap();
        };
        let mut costs = Vec::new();
        for tasks in [3, 30, 300] {
            let before = log().await;
            within(join_all((0..tasks).map(&take))).await;
            let between = log().await;
            within(join_all((0..tasks).map(&add))).await;
            let after = log().await;
            costs.push([between - before, after - between].map(|bytes| bytes / tasks as u64));
        }
        assert_eq!(site.stores[0].nodes.get(&0), Some(333));
        for (few, many) in costs[1].into_iter().zip(costs[2]) {
            assert!(
                many <= 2 * few,
                "bytes for each lock and each update: {costs:?}"
            );
        }
    });
}

#[test]
fn import_brings_leases_with_their_keys_and_locks() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world, 1).await;
        let store = &site.stores[0];
        let lease = site.register().await;
        let guard = within(store.lock.acquire(LEASE)).await.unwrap();
        let token = guard.token();
        let at = Some(site.hosts[0].peer());
        let groups = site.nodes[0].groups().clone();
        let export = site.hosts[0].run(async move {
            let exporting = groups.export("leased registry", at, None).await;
            exporting.unwrap().collect().await.unwrap()
        });
        let export = within(export).await.unwrap();
        assert!(within(lease.revoke()).await.unwrap() && within(guard.release()).await.unwrap());
        assert!(!site.is_registered().await);

        let groups = site.nodes[0].groups().clone();
        let import = site.hosts[0].run(async move {
            let mut importing = groups.import(export, at, None, true).await.unwrap();
            while importing.next().await.unwrap().is_some() {}
        });
        within(import).await.unwrap();
        assert!(site.is_registered().await);
        assert_eq!(store.lock.holder().map(|holder| holder.token), Some(token));
        // The imported leases have no holders, so they are not renewed.
        let _next = within(store.lock.acquire(LEASE)).await.unwrap();
        assert!(!site.is_registered().await);
    });
}

#[derive(Clone, Serialize, Deserialize)]
struct Address {
    port: u16,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "Address")]
struct ZonedAddress {
    zone: Option<String>,
    port: u16,
}

#[test]
fn leases_stay_open_through_restarts_and_a_switch() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("disk");
        let node = open(&host).await;
        let old = Map::<u8, Address>::builder(&node, "nodes")
            .upgrade_after(LEASE)
            .writer();
        let first = within(old.lease(SECOND * 60)).await.unwrap();
        within(old.insert_with(&first, 1, Address { port: 81 }))
            .await
            .unwrap();
        within(node.shutdown()).await;
        drop((first, old, node));

        let zoned = |node: &Network| {
            Map::<u8, ZonedAddress>::builder(node, "nodes")
                .upgrade_after(LEASE)
                .writer()
        };
        let node = open(&host).await;
        let new = zoned(&node);
        let second = within(new.lease(LEASE)).await.unwrap();
        let address = ZonedAddress {
            zone: None,
            port: 82,
        };
        within(new.insert_with(&second, 2, address)).await.unwrap();
        assert!(!new.when().schema_in_force().holds());
        within(new.when().schema_in_force()).await;
        assert_eq!(new.get(&2).map(|address| address.port), Some(82));
        assert!(within(second.revoke()).await.unwrap());
        within(node.shutdown()).await;
        drop((new, node));

        // The node has taken a snapshot at the switch.
        let node = open(&host).await;
        let new = zoned(&node);
        within(new.refresh()).await.unwrap();
        assert_eq!(
            Vec::from_iter(new.values().map(|address| address.port)),
            [81]
        );
        Wait::secs(70).until(|| new.is_empty()).await;
    });
}
