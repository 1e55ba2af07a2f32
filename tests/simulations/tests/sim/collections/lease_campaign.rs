//! Holders, waiters and watchers of leases under partitions, pauses, crashes and wrong clocks.
//!
//! While a holder trusts its lease, every linearizable read shows its keys, and nobody else holds its lock. Dead leases
//! end, the lock goes round in order, and all watchers have the same copy at each cursor.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik::{
    Cursor, Network,
    collections::{Change, Lock, Map, Set},
    groups::{Durability, Version},
    sim::{Campaign, Host, Nemesis, Schedule, World},
};
use mosaik_tests::{Wait, campaign_faults, report_seeds};

const HOSTS: usize = 3;
const LEASE: Duration = Duration::from_secs(3);
/// The pause between two reads of a holder, and after a failure.
const PAUSE: Duration = Duration::from_millis(200);
/// The time allowed for recovery after the last fault.
const RECOVERY: Wait = Wait::secs(120);

#[mosaik::replicated(name = "leased under faults", founders = 3)]
struct Registry {
    /// The ids of the leases that hosts have registered with.
    alive: Set<String>,
    lock: Lock,
    /// The key 0 has the token of the lock's holder, under that holder's lease.
    leader: Map<u8, u64>,
}

/// The observations of all hosts.
#[derive(Default)]
struct Seen {
    /// The lease with which each host has last registered.
    leases: BTreeMap<String, String>,
    /// The hosts that have got the lock, in order.
    holders: Vec<String>,
    /// The first copy of `alive` that a watcher had at each version.
    copies: BTreeMap<Version, BTreeSet<String>>,
    /// The present copy of each host's watcher.
    watched: BTreeMap<String, BTreeSet<String>>,
    /// The number of reads that a trusting holder has checked.
    checks: u64,
}

#[derive(Clone)]
struct Run {
    world: World,
    seen: Arc<Mutex<Seen>>,
}

impl Run {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap()
    }

    /// The program of one simulated process.
    async fn run_node(self, host: Host) {
        let network = self.network(&host).await;
        let store = Registry::builder(&network)
            .command_timeout(Duration::from_secs(3))
            .durable(Durability::Required)
            .writer();
        let name = host.name();
        futures::join!(
            self.register(&store, name),
            self.take_turns(&store, name),
            self.watch(&store, name)
        );
    }

    async fn network(&self, host: &Host) -> Network {
        loop {
            let builder = host.builder("leases", &self.world.hosts());
            if let Ok(network) = builder.data_dir("data").build().await {
                return network;
            }
            self.world.sleep(PAUSE).await;
        }
    }

    /// Stays registered, with a new lease after each end or failure.
    async fn register(&self, store: &RegistryWriter, name: &str) {
        loop {
            self.world.sleep(PAUSE).await;
            let Ok(lease) = store.lease(LEASE).await else {
                continue;
            };
            let id = lease.id().to_string();
            if store.alive.insert_with(&lease, id.clone()).await.is_err() {
                continue;
            }
            self.seen().leases.insert(name.into(), id.clone());
            let check = async {
                loop {
                    if store.refresh().await.is_ok() {
                        let is_there = store.alive.contains(&id);
                        if lease.is_held() {
                            assert!(is_there, "{name} trusts a lease that has ended");
                            self.seen().checks += 1;
                        }
                    }
                    self.world.sleep(PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = lease.ended() => {}
                () = check => {}
            }
        }
    }

    async fn take_turns(&self, store: &RegistryWriter, name: &str) {
        loop {
            let Ok(guard) = store.lock.acquire(LEASE).await else {
                self.world.sleep(PAUSE).await;
                continue;
            };
            self.seen().holders.push(name.into());
            let token = guard.token();
            match store.leader.claim(guard.lease(), 0, token).await {
                Ok(is_claimed) => assert!(is_claimed, "a key has outlived its lock"),
                Err(_) => continue,
            }
            self.world
                .sleep(PAUSE + self.world.random_duration(LEASE / 2))
                .await;
            if store.refresh().await.is_ok() {
                let holder = store.lock.holder().map(|holder| holder.token);
                let leader = store.leader.get(&0);
                if guard.is_held() {
                    assert_eq!(
                        [holder, leader],
                        [Some(token); 2],
                        "{name} trusts a lost lock"
                    );
                    self.seen().checks += 1;
                }
            }
        }
    }

    async fn watch(&self, store: &RegistryWriter, name: &str) {
        let mut watch = store.alive.watch(Cursor::START);
        let mut copy = BTreeSet::new();
        loop {
            let (cursor, changes) = watch.recv().await.unwrap();
            for change in changes {
                match change {
                    Change::Reset(items) => copy = items.into_iter().map(|(id, ())| id).collect(),
                    Change::Set(id, ()) => assert!(copy.insert(id)),
                    Change::Removed(id) => assert!(copy.remove(&id)),
                    other => panic!("{other:?}"),
                }
            }
            if store.version() == cursor.version() {
                assert_eq!(
                    copy,
                    BTreeSet::from_iter(store.alive.iter()),
                    "{name} at {cursor:?}"
                );
            }
            let mut seen = self.seen();
            let first = seen
                .copies
                .entry(cursor.version())
                .or_insert_with(|| copy.clone());
            assert_eq!(copy, *first, "{name} at {cursor:?}");
            seen.watched.insert(name.into(), copy.clone());
        }
    }

    /// Whether each watcher shows the present lease of each host, and no other lease.
    fn shows_only_live_leases(&self) -> bool {
        let seen = self.seen();
        let live = BTreeSet::from_iter(seen.leases.values().cloned());
        live.len() == HOSTS
            && seen.watched.len() == HOSTS
            && seen.watched.values().all(|copy| *copy == live)
    }

    /// Waits for further holders of the lock, and returns them.
    async fn next_holders(&self, count: usize) -> Vec<String> {
        let from = self.seen().holders.len();
        RECOVERY
            .until(|| self.seen().holders.len() >= from + count)
            .await;
        self.seen().holders[from..].to_vec()
    }
}

/// Runs one world, and returns the number of checked reads.
fn run(world: &World, schedule: &Schedule) -> u64 {
    let run = Run {
        world: world.clone(),
        seen: Arc::default(),
    };
    world.run(async {
        for host in world.hosts() {
            let run = run.clone();
            host.start(move |host| run.clone().run_node(host));
        }
        schedule.carry_out(world).await;
        // The records of an earlier process prove nothing, so each host must first get the lock again.
        let from = run.seen().holders.len();
        RECOVERY
            .until(|| BTreeSet::from_iter(&run.seen().holders[from..]).len() == HOSTS)
            .await;
        RECOVERY.until(|| run.shows_only_live_leases()).await;
        // Each host queues again as soon as it has released the lock.
        let holders = run.next_holders(2 * HOSTS).await;
        for round in holders.windows(HOSTS) {
            assert_eq!(BTreeSet::from_iter(round).len(), HOSTS, "{holders:?}");
        }
    });
    run.seen().checks
}

mod campaign {
    use mosaik_tests::campaign_seeds;

    use super::*;

    #[test]
    #[ignore = "long"]
    fn trusted_lease_keeps_its_keys_and_its_lock() {
        let nemesis = Nemesis {
            clock: 4,
            pause: 6,
            every: Duration::from_secs(2),
            longest: Duration::from_secs(12),
            duration: Duration::from_secs(25),
            ..Nemesis::default()
        };
        let checks = AtomicU64::default();
        let campaign = Campaign::new(HOSTS)
            .seeds(campaign_seeds(4200..4210))
            .nemesis(campaign_faults(nemesis));
        let count = campaign.run(|world, schedule| {
            checks.fetch_add(run(world, schedule), Ordering::Relaxed);
        });
        report_seeds("leases", count);
        assert!(checks.into_inner() > count * 30);
    }
}
