//! Typed clients of stores, which hold no replica.

use std::{assert_matches, ops::Bound, pin::pin, time::Duration};

use futures::{TryStreamExt as _, future::try_join_all};
use mosaik::{
    Cursor, GroupError, Network,
    collections::{
        self as c, Cell, Change, Client, Connect as _, Counter, Items, Lock, Map, Once,
        PriorityQueue, Set, SortedMap, prefix,
    },
    sim::{Host, World},
};
use mosaik_tests::{Simulation, build_on, until, within};
use tokio::{sync::watch, time::timeout};

use crate::nodes::node;

const LEASE: Duration = Duration::from_secs(3);

#[mosaik::replicated(name = "config with clients", founders = 3)]
struct Config {
    limits: Map<String, u64>,
    flags: SortedMap<String, u64>,
    banned: Set<u8>,
    motto: Cell<String>,
    visits: Counter,
    log: c::Vec<u8>,
    opened: Once<u8>,
    bids: PriorityQueue<u8, String, u8>,
    settlement: Lock,
}

/// Three members on the first hosts, and two nodes with a client on the others.
struct Site {
    hosts: Vec<Host>,
    nodes: Vec<Network>,
    writers: Vec<ConfigWriter>,
    clients: [Client<Config>; 2],
}

impl Site {
    async fn start(world: &World) -> Self {
        let hosts = world.make_hosts(5);
        let mut nodes = Vec::new();
        for host in &hosts {
            nodes.push(build_on(host, host.builder("clients", &hosts)).await);
        }
        let writers = Vec::from_iter(nodes[..3].iter().map(Config::writer));
        let clients = [3, 4].map(|at| Config::connect(&nodes[at]));
        for writer in &writers {
            within(writer.when().online().voters(3)).await;
        }
        Self {
            hosts,
            nodes,
            writers,
            clients,
        }
    }
}

async fn all<T>(items: Items<T>) -> Result<Vec<T>, GroupError> {
    items.try_collect().await
}

fn text(text: &str) -> String {
    text.into()
}

#[test]
fn client_reads_and_writes_each_collection() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let writer = &site.writers[0];
        let [client, other] = &site.clients;

        let limits = &client.limits;
        assert!(limits.is_empty().await?);
        assert_eq!(limits.insert(text("a"), 1).await?, None);
        assert_eq!(limits.extend([(text("b"), 2), (text("c"), 3)]).await?, 2);
        assert_eq!(limits.remove(text("c")).await?, Some(3));
        assert_eq!(other.limits.get(&text("a")).await?, Some(1));
        assert!(!other.limits.contains_key(&text("c")).await?);
        let exchange = |current, new| limits.compare_exchange(text("a"), current, new);
        assert_eq!(exchange(None, Some(7)).await?, Err(Some(1)));
        assert_eq!(exchange(Some(1), Some(7)).await?, Ok(Some(1)));
        assert_eq!(exchange(Some(7), None).await?, Ok(Some(7)));
        assert_eq!(exchange(Some(7), Some(8)).await?, Err(None));
        limits.insert_for(text("d"), 4, LEASE).await?;
        assert_eq!(limits.len().await?, 2);
        world.sleep(LEASE + Duration::from_millis(10)).await;
        assert_eq!(all(limits.iter()).await?, [(text("b"), 2)]);

        assert!(client.banned.insert(5).await?);
        assert!(other.banned.contains(&5).await? && !other.banned.contains(&6).await?);
        assert_eq!(all(other.banned.iter()).await?, [5]);

        assert_eq!(other.motto.get().await?, None);
        client.motto.set(text("go")).await?;
        let louder = |motto: Option<&String>| motto.map(|motto| motto.to_uppercase());
        assert_eq!(client.motto.update(louder).await?, Some(text("GO")));
        assert_eq!(other.motto.get().await?, Some(text("GO")));

        assert_eq!(other.visits.get().await?, 0);
        assert_eq!(client.visits.add(-2).await?, -2);
        assert_eq!(other.visits.get().await?, -2);

        // A client only reads these.
        writer.log.extend([4, 5, 6]).await?;
        assert_eq!(writer.opened.set(9).await?, Ok(()));
        writer.bids.insert(2, text("high"), 20).await?;
        writer.bids.insert(1, text("low"), 10).await?;
        assert_eq!(client.log.get(1).await?, Some(5));
        assert_eq!(client.log.get(3).await?, None);
        assert_eq!(all(client.log.range(1..=9)).await?, [5, 6]);
        assert_eq!(client.opened.get().await?, Some(9));
        assert_eq!(client.bids.get(&text("high")).await?, Some((2, 20)));
        assert_eq!(client.bids.peek_min().await?, Some((1, text("low"), 10)));
        assert_eq!(all(client.bids.ascending()).await?.len(), 2);
        assert_eq!(client.members().len(), 3);
        Ok(())
    })
}

#[test]
fn range_of_several_pages_keeps_its_bounds() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let member = node(world, &[]).await;
        let thin = node(world, &[&member]).await;
        let _squares = SortedMap::<u32, u32>::writer(&member, "squares");
        let client = SortedMap::<u32, u32>::connect(&thin, "squares");
        client.extend((0..2500).map(|key| (key, key * key))).await?;
        for (range, keys) in [
            ((Bound::Unbounded, Bound::Unbounded), 0..2500),
            ((Bound::Excluded(3), Bound::Included(2051)), 4..2052),
            ((Bound::Included(3), Bound::Excluded(5)), 3..5),
            ((Bound::Included(9), Bound::Excluded(2)), 0..0),
        ] {
            let expected = Vec::from_iter(keys.map(|key: u32| (key, key * key)));
            assert_eq!(all(client.range(range)).await?, expected, "{range:?}");
        }
        Ok(())
    })
}

#[test]
fn concurrent_updates_of_clients_all_count() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let updates = site.clients.iter().cycle().take(40).map(|client| {
            let add = |count: Option<&u64>| Some(count.unwrap_or(&0) + 1);
            client.limits.update(text("hits"), add)
        });
        let mut counts = within(try_join_all(updates)).await?;
        counts.sort();
        assert_eq!(counts, Vec::from_iter((1..=40).map(Some)));
        Ok(())
    })
}

#[test]
fn client_of_a_minority_fails_and_never_reads_stale() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let flags = &site.clients[0].flags;
        flags.insert(text("eu/a"), 1).await?;
        let mut europe = flags.watch(prefix("eu/"), Cursor::START);
        let (_, reset) = within(europe.recv()).await?;
        assert_eq!(reset, [Change::Reset(vec![(text("eu/a"), 1)])]);

        // The client reaches only the former leader.
        let leader = site.writers.iter().position(|writer| writer.is_leader());
        let leader = leader.unwrap();
        let minority = [leader, 3].map(|at| site.hosts[at].clone());
        let majority = [(leader + 1) % 3, (leader + 2) % 3];
        world.partition(&minority, &majority.map(|at| site.hosts[at].clone()));
        let writer = &site.writers[majority[0]];
        within(writer.flags.insert(text("eu/a"), 2)).await?;
        let read = flags.get(&text("eu/a")).await;
        assert_matches!(read, Err(GroupError::Unavailable(_)));

        world.heal_all();
        let changes = loop {
            match within(europe.recv()).await {
                Ok((_, changes)) => break changes,
                Err(error) => assert!(error.is_transient(), "{error}"),
            }
        };
        assert_eq!(changes, [Change::Set(text("eu/a"), 2)]);
        assert_eq!(flags.get(&text("eu/a")).await?, Some(2));
        Ok(())
    })
}

#[test]
fn crashed_client_loses_keys_and_lock() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let [doomed, survivor] = &site.clients;
        let lease = doomed.lease(LEASE).await?;
        assert!(doomed.limits.claim(&lease, text("web1"), 1).await?);
        let guard = doomed.settlement.acquire(LEASE).await?;
        let holder = survivor.settlement.holder().await?.unwrap();
        assert_eq!(holder.peer, site.nodes[3].local().id());
        assert_eq!(holder.token, guard.token());
        let mut key = survivor.limits.watch_key(&text("web1"), Cursor::START);
        within(key.recv()).await?;

        let mut waiting = pin!(survivor.settlement.acquire(LEASE));
        assert!(timeout(3 * LEASE, &mut waiting).await.is_err());
        assert_eq!(survivor.limits.get(&text("web1")).await?, Some(1));

        site.hosts[3].crash().await;
        let crashed = world.elapsed();
        assert_eq!(within(key.recv()).await?.1, [Change::Expired(text("web1"))]);
        let next = within(waiting).await?;
        assert!(world.elapsed() - crashed < LEASE + Duration::from_millis(200));
        assert!(next.token() > holder.token);

        // A revocation reaches the holder before its next renewal is due.
        assert!(site.writers[0].settlement.revoke(next.token()).await?);
        timeout(LEASE / 10, next.lost()).await?;
        Ok(())
    })
}

#[test]
fn task_of_a_client_runs_only_under_the_lock() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let lock = &site.clients[1].settlement;
        let guard = lock.try_acquire(LEASE).await?.unwrap();
        let (runs, count) = watch::channel(0);
        let task = site.clients[0].settlement.hold(move |_| {
            runs.send_modify(|count| *count += 1);
            std::future::pending()
        });
        world.sleep(LEASE).await;
        assert_eq!(*count.borrow(), 0);

        assert!(guard.release().await?);
        until(|| *count.borrow() == 1).await;
        assert!(lock.try_acquire(LEASE).await?.is_err());
        drop(task);
        timeout(LEASE, lock.acquire(LEASE))
            .await??
            .release()
            .await?;
        Ok(())
    })
}

/// Declares a release of a store. The second release adds a field to the values, and appends a collection.
macro_rules! release {
    ($module:ident, $name:literal, $key:ty, [$($field:tt)*], [$($collection:tt)*]) => {
        mod $module {
            use mosaik::collections::{Cell, Map};

            #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
            pub(super) struct Server {
                $($field)*
                pub(super) port: u16,
            }

            #[mosaik::replicated(name = $name)]
            pub(super) struct Servers {
                pub(super) all: Map<$key, Server>,
                pub(super) primary: Cell<Server>,
                $($collection)*
            }
        }
    };
}

release!(old, "old servers", String, [], []);
release!(
    new,
    "new servers",
    String,
    [#[serde(default)] pub(super) zone: String,],
    [pub(super) moves: mosaik::collections::Counter,]
);
release!(
    rekeyed,
    "rekeyed servers",
    u8,
    [],
    [pub(super) moves: mosaik::collections::Counter,]
);

fn zoned(zone: &str, port: u16) -> new::Server {
    let zone = zone.into();
    new::Server { zone, port }
}

#[test]
fn older_client_skips_new_fields_and_never_erases_them() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let member = node(world, &[]).await;
        let thin = node(world, &[&member]).await;
        let store = new::Servers::builder(&member).named("servers").writer();
        let client = old::Servers::builder(&thin).named("servers").connect();
        let server = |port| old::Server { port };
        store.all.insert(text("a"), zoned("eu", 1)).await?;
        store.primary.set(zoned("eu", 1)).await?;

        assert_eq!(client.all.get(&text("a")).await?, Some(server(1)));
        assert_eq!(client.primary.get().await?, Some(server(1)));
        let mut changes = client.all.watch(Cursor::START);
        let (_, reset) = within(changes.recv()).await?;
        assert_eq!(reset, [Change::Reset(vec![(text("a"), server(1))])]);
        let lease = client.lease(LEASE).await?;
        client.all.insert_with(&lease, text("b"), server(2)).await?;
        let (_, inserted) = within(changes.recv()).await?;
        assert_eq!(inserted, [Change::Set(text("b"), server(2))]);

        let raise = |known: Option<&old::Server>| known.map(|known| server(known.port + 10));
        assert_eq!(client.all.update(text("b"), raise).await?, Some(server(12)));
        let updated = client.all.update(text("a"), raise).await;
        assert_matches!(updated, Err(GroupError::ArgumentEncoding(_)));
        let exchanged = client
            .primary
            .compare_exchange(Some(server(1)), Some(server(2)));
        assert_matches!(exchanged.await, Err(GroupError::ArgumentEncoding(_)));
        // The client has read both values, so a plain write might be based on what it saw of them.
        for refused in [
            client.all.insert(text("a"), server(2)).await.err(),
            client.all.extend([(text("a"), server(2))]).await.err(),
            client.primary.set(server(2)).await.err(),
        ] {
            assert_matches!(refused, Some(GroupError::ArgumentEncoding(_)));
        }
        store.refresh().await?;
        assert_eq!(store.all.get(&text("a")), Some(zoned("eu", 1)));
        assert_eq!(store.all.get(&text("b")), Some(zoned("", 12)));
        assert_eq!(store.primary.get(), Some(zoned("eu", 1)));

        client.all.remove(text("a")).await?;
        assert_eq!(client.all.get(&text("a")).await?, None);
        client.all.insert(text("a"), server(3)).await?;
        Ok(())
    })
}

#[test]
fn newer_client_gets_defaults_or_errors() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let member = node(world, &[]).await;
        let thin = node(world, &[&member]).await;
        let store = old::Servers::builder(&member).named("servers").writer();
        let client = new::Servers::builder(&thin).named("servers").connect();
        // This key has the bytes of the `u8` zero.
        store.all.insert(text(""), old::Server { port: 1 }).await?;

        assert_eq!(all(client.all.iter()).await?, [(text(""), zoned("", 1))]);
        let replaced = client.all.insert(text(""), zoned("", 2)).await?;
        assert_eq!(replaced, Some(zoned("", 1)));
        let early = client.all.insert(text(""), zoned("eu", 3)).await;
        assert_matches!(early, Err(GroupError::Unsupported(_)));
        assert_matches!(client.moves.add(1).await, Err(GroupError::Unsupported(_)));
        let error = client.moves.get().await.unwrap_err().to_string();
        assert!(error.contains("`moves` cannot be read"), "{error}");

        let rekeyed = rekeyed::Servers::builder(&thin).named("servers").connect();
        let error = rekeyed.all.get(&0).await.unwrap_err().to_string();
        assert!(error.contains("its keys differ"), "{error}");
        Ok(())
    })
}

#[test]
fn client_needs_the_secret_of_its_store() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let member = node(world, &[]).await;
        let thin = node(world, &[&member]).await;
        let builder = |node: &Network| Counter::builder(node, "secret visits");
        builder(&member).key("right").writer().add(3).await?;
        assert!(builder(&thin).key("wrong").connect().get().await.is_err());
        assert_eq!(builder(&thin).key("right").connect().get().await?, 3);
        Ok(())
    })
}
