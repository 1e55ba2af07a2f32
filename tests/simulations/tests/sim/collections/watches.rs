//! Watches of keys and ranges, on replicas and from clients.

use std::{assert_matches, time::Duration};

use futures::{StreamExt as _, future::try_join_all, stream::select_all};
use mosaik::{
    Cursor, GroupError, Network,
    collections::{Cell, Change, Counter, SortedMap, SortedMapWriter, prefix},
    dynamic::{self, ErrorKind, WatchOptions},
    sim::{Conditions, Host, World},
};
use mosaik_tests::{Simulation, within};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::nodes::node;

/// Three members of the map `flags`, and a fourth node without a replica. Each hop takes a millisecond.
struct Site {
    hosts: Vec<Host>,
    nodes: Vec<Network>,
    maps: Vec<SortedMapWriter<String, u64>>,
}

impl Site {
    async fn start(world: &World) -> Self {
        let hosts = world.make_hosts(4);
        world.set_conditions(Conditions {
            latency: Duration::from_millis(1),
            ..Conditions::default()
        });
        let mut nodes = Vec::new();
        for host in &hosts {
            let built = host.run(host.builder("watches", &hosts).build());
            nodes.push(built.await.unwrap().unwrap());
        }
        let open = |node: &Network| {
            SortedMap::<String, u64>::builder(node, "flags")
                .founders(3)
                .writer()
        };
        let maps = Vec::from_iter(nodes[..3].iter().map(open));
        for map in &maps {
            within(map.when().online().voters(3)).await;
        }
        Self { hosts, nodes, maps }
    }

    async fn put(&self, member: usize, key: &str, value: u64) {
        within(self.maps[member].insert(key.into(), value))
            .await
            .unwrap();
    }

    /// Watches the keys below `eu/` from the fourth node, and takes the reset of the empty range.
    async fn watch_from_client(&self) -> dynamic::Watch {
        let client = dynamic::Client::new(&self.nodes[3]);
        let store = within(client.store("flags")).await.unwrap();
        let mut options = WatchOptions::default();
        options.prefix = Some("eu/".into());
        let mut watch = within(store.watch_with(None, options)).await.unwrap();
        let reset = [json!({ "change": "reset" }), json!({ "change": "listed" })];
        assert_eq!(within(next_lines(&mut watch)).await, reset);
        watch
    }
}

/// Waits for a page with lines, also through an outage.
async fn next_lines(watch: &mut dynamic::Watch) -> Vec<Value> {
    loop {
        match watch.page().await {
            Ok(lines) if lines.is_empty() => {}
            Ok(lines) => return lines.iter().map(|line| line.change.to_value()).collect(),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
        }
    }
}

fn set(key: &str, value: u64) -> Change<String, u64> {
    Change::Set(key.into(), value)
}

#[test]
fn filtered_watch_resumes_on_any_replica() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let map = &site.maps[0];
        site.put(0, "eu/a", 1).await;
        site.put(0, "us/a", 2).await;
        let mut europe = map.watch(prefix("eu/"), Cursor::START);
        let (start, reset) = within(europe.recv()).await.unwrap();
        assert_eq!(reset, [Change::Reset(vec![("eu/a".to_owned(), 1)])]);

        site.put(0, "eu0", 3).await;
        let entries =
            [("eu/b", 4), ("us/b", 5), ("eu/c", 6)].map(|(key, value)| (key.to_owned(), value));
        within(map.extend(entries)).await.unwrap();
        within(map.remove("eu/a".into())).await.unwrap();
        within(map.clear()).await.unwrap();
        let steps = [
            vec![set("eu/b", 4), set("eu/c", 6)],
            vec![Change::Removed("eu/a".into())],
            vec![Change::Cleared],
        ];
        // Each step is also the first step of a new watch, on another replica than that of its cursor.
        let mut cursor = start;
        for (step, other) in steps.iter().zip([1, 2, 0]) {
            assert_eq!(within(europe.recv()).await.unwrap().1, *step);
            let mut resumed = site.maps[other].watch(prefix("eu/"), cursor);
            let changes;
            (cursor, changes) = within(resumed.recv()).await.unwrap();
            assert_eq!(changes, *step);
        }

        // A cursor of other keys resets, and so does one without a history.
        for cursor in [start, Cursor::from_version(start.version())] {
            let (_, step) = within(map.watch(prefix("us/"), cursor).recv())
                .await
                .unwrap();
            assert_eq!(step, [Change::Reset(vec![])]);
        }

        within(map.leave()).await;
        assert_matches!(within(europe.recv()).await, Err(GroupError::Closed { .. }));
        assert!(europe.next().await.is_none());
    });
}

#[mosaik::replicated(name = "tallies")]
struct Tallies {
    hits: Counter,
    misses: Counter,
}

#[test]
fn cursor_of_another_collection_resets() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let store = Tallies::writer(&network);
        within(store.misses.add(1)).await.unwrap();
        let mut hits = store.hits.watch(Cursor::START);
        let (cursor, _) = within(hits.recv()).await.unwrap();
        within(store.misses.add(1)).await.unwrap();

        let (_, step) = within(store.misses.watch(cursor).recv()).await.unwrap();
        assert_eq!(step, [Change::Reset(vec![((), 2)])]);
    });
}

#[test]
fn repair_resets_earlier_cursors_on_every_member() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        site.put(1, "a", 1).await;
        within(site.maps[1].refresh()).await.unwrap();
        let mut idle = site.maps[1].watch(.., Cursor::START);
        let (cursor, reset) = within(idle.recv()).await.unwrap();

        let repair = site.nodes[0]
            .groups()
            .repair("flags", site.hosts[0].peer(), None);
        within(repair).await.unwrap();
        assert_eq!(within(idle.recv()).await.unwrap().1, reset);
        // The first member has kept its state, so only the log can tell it about the repair.
        let mut moved = site.maps[0].watch(.., cursor);
        assert_eq!(within(moved.recv()).await.unwrap().1, reset);
    });
}

#[test]
fn reset_and_entry_of_several_pages_are_one_step_each() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let map = SortedMap::<u32, u32>::writer(&network, "large");
        let items = Vec::from_iter((0..5000).map(|key| (key, 0)));
        within(map.extend(items.clone())).await.unwrap();
        let mut watch = map.watch(1.., Cursor::START);
        let (_, reset) = within(watch.recv()).await.unwrap();
        assert_eq!(reset, [Change::Reset(items[1..].to_vec())]);

        within(map.remove_range(..)).await.unwrap();
        within(map.insert(7, 7)).await.unwrap();
        let (_, removed) = within(watch.recv()).await.unwrap();
        assert!(removed.into_iter().eq((1..5000).map(Change::Removed)));
        assert_eq!(within(watch.recv()).await.unwrap().1, [Change::Set(7, 7)]);
    });
}

#[test]
fn single_values_are_watched_without_a_key() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let cell = Cell::<u8>::writer(&network, "cell");
        let mut values = cell.watch(Cursor::START);
        assert_eq!(
            within(values.recv()).await.unwrap().1,
            [Change::Reset(vec![])]
        );
        within(cell.set(3)).await.unwrap();
        assert_eq!(within(values.recv()).await.unwrap().1, [Change::Set((), 3)]);

        let counter = Counter::writer(&network, "counter");
        within(counter.add(-2)).await.unwrap();
        let (_, reset) = within(counter.watch(Cursor::START).recv()).await.unwrap();
        assert_eq!(reset, [Change::Reset(vec![((), -2)])]);
    });
}

#[test]
#[ignore = "long"]
fn client_misses_no_change_while_its_member_is_cut_off() {
    Simulation::lasting(600).run(async |world| {
        let site = Site::start(world).await;
        let mut watch = site.watch_from_client().await;
        // The client still reaches the leader, which serves it, but the other members do not.
        let leader = site.maps.iter().position(|map| map.is_leader()).unwrap();
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        for other in others {
            world.cut(&site.hosts[leader], &site.hosts[other]);
        }
        let write = site.put(others[0], "eu/a", 1);
        let ((), lines) = tokio::join!(biased; write, within(next_lines(&mut watch)));
        assert_eq!(
            lines,
            [json!({ "change": "set", "key": "eu/a", "value": 1 })]
        );

        world.partition(&site.hosts[..3], &site.hosts[3..]);
        site.put(others[0], "eu/b", 2).await;
        assert_eq!(
            watch.page().await.unwrap_err().kind(),
            ErrorKind::Unavailable
        );
        world.heal_all();
        let lines = next_lines(&mut watch).await;
        assert_eq!(
            lines,
            [json!({ "change": "set", "key": "eu/b", "value": 2 })]
        );
    });
}

#[test]
#[ignore = "long"]
fn client_gets_changes_at_once_and_lets_the_store_rest() {
    Simulation::lasting(600).run(async |world| {
        let site = Site::start(world).await;
        let wake_ups = || site.hosts[..3].iter().map(Host::__wake_ups).sum::<u64>();
        let wake_ups_at_rest = async || {
            world.sleep(Duration::from_secs(30)).await;
            let before = wake_ups();
            world.sleep(Duration::from_secs(20)).await;
            wake_ups() - before
        };
        let unwatched = wake_ups_at_rest().await;

        let mut watch = site.watch_from_client().await;
        let mut delays = Vec::new();
        for value in 0..41 {
            let write = async {
                world
                    .sleep(Duration::from_millis(world.random(200..400)))
                    .await;
                site.put(0, "eu/a", value).await;
                world.elapsed()
            };
            let read = async {
                next_lines(&mut watch).await;
                world.elapsed()
            };
            let (written, seen) = tokio::join!(biased; write, read);
            delays.push(seen.saturating_sub(written));
        }
        delays.sort();
        assert!(delays[20] <= Duration::from_millis(10), "{delays:?}");

        let idle = timeout(Duration::from_secs(50), next_lines(&mut watch));
        let (watched, idle) = tokio::join!(biased; wake_ups_at_rest(), idle);
        assert!(idle.is_err(), "{idle:?}");
        assert!(watched <= 2 * unwatched, "{watched} against {unwatched}");
    });
}

#[test]
#[ignore = "long"]
fn surplus_watches_of_a_client_delay_no_write() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::start(world).await;
        let client = SortedMap::<String, u64>::connect(&site.nodes[3], "flags");
        let mut watches = Vec::new();
        for key in 0..10_000 {
            watches.push(client.watch_key(&key.to_string(), Cursor::START));
        }
        let resets = watches.iter_mut().map(|watch| watch.recv());
        within(try_join_all(resets)).await.unwrap();
        let mut watches = select_all(watches);
        let write = async {
            world.sleep(Duration::from_millis(200)).await;
            let began = world.elapsed();
            client.insert("9999".into(), 1).await.unwrap();
            world.elapsed() - began
        };
        let (delay, seen) = tokio::join!(biased; write, within(watches.next()));
        assert!(delay < Duration::from_millis(100), "{delay:?}");
        assert_eq!(seen.unwrap().unwrap().1, [set("9999", 1)]);
    });
}
