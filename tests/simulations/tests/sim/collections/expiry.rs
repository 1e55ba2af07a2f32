//! Entries with a time to live (TTL).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mosaik::{
    Cursor, Network,
    collections::{Map, MapChange, SortedMap},
    sim::World,
};
use mosaik_tests::{Simulation, within};

use crate::nodes::{durable, node, open, three, three_with};

/// A TTL that expires during a test.
const SHORT: Duration = Duration::from_secs(4);
/// A TTL that outlasts every test.
const LONG: Duration = Duration::from_secs(3600);

/// The time of day on the simulated hosts.
fn wall_clock(world: &World) -> SystemTime {
    let first_day = UNIX_EPOCH + Duration::from_secs(1_750_000_000);
    first_day + world.elapsed()
}

#[test]
fn ttl_expires_without_writes() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, two, three] = networks.each_ref().map(|network| {
            Map::<String, u64>::builder(network, "sessions")
                .founders(3)
                .writer()
        });
        for map in [&one, &two, &three] {
            within(map.when().online()).await;
        }
        let mut changes = three.changes_from(Cursor::START);
        // The feed starts at its first poll, which must precede the expiry.
        within(changes.next()).await.unwrap();
        let key = |name: &str| name.to_owned();
        let began = wall_clock(world);
        assert_eq!(
            within(one.insert_for(key("a"), 1, SHORT)).await.unwrap(),
            None
        );
        let end = one.expires_at(&key("a")).unwrap();
        within(two.insert_for(key("b"), 2, LONG)).await.unwrap();
        within(two.insert(key("c"), 3)).await.unwrap();
        // A plain insert clears the key's TTL.
        within(one.insert_for(key("d"), 4, LONG)).await.unwrap();
        let old = within(two.insert(key("d"), 5)).await.unwrap();
        assert_eq!(old, Some(4));
        within(three.refresh()).await.unwrap();
        // Group time has millisecond resolution.
        assert!(end + Duration::from_millis(1) >= began + SHORT, "{end:?}");
        assert_eq!(three.expires_at(&key("c")), None);
        assert_eq!(three.expires_at(&key("d")), None);
        let gone = async {
            loop {
                if let Some((_, MapChange::Expired { key, old })) = changes.next().await {
                    return (key, old);
                }
            }
        };
        assert_eq!(within(gone).await, (key("a"), 1));
        let delay = wall_clock(world)
            .duration_since(end)
            .expect("no early expiry");
        assert!(delay < Duration::from_millis(100), "{delay:?}");
        within(one.refresh()).await.unwrap();
        assert_eq!(one.get(&key("a")), None);
        assert_eq!((one.len(), one.get(&key("d"))), (3, Some(5)));
        assert!(one.view().expires_at(&key("b")).is_some());
    });
}

#[test]
fn ttl_survives_restart() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("disk");
        let sorted = |network: &Network| SortedMap::<u64, u64>::writer(network, "map");
        let network = open(&host).await;
        let map = sorted(&network);
        within(map.when().online()).await;
        within(map.insert_for(1, 1, SHORT)).await.unwrap();
        within(map.insert_for(2, 2, LONG)).await.unwrap();
        let end = map.expires_at(&2);
        within(network.shutdown()).await;
        drop((map, network));
        let network = open(&host).await;
        let map = sorted(&network);
        within(map.when().online()).await;
        let mut changes = map.changes_from(Cursor::START);
        while map.contains_key(&1) {
            within(changes.next()).await;
        }
        assert_eq!(map.expires_at(&2), end);
        assert_eq!(map.last(), Some((2, 2)));
    });
}

#[test]
fn transaction_inserts_with_ttl() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let map = Map::<u64, u64>::writer(&network, "map");
        within(map.when().online()).await;
        let put = map.transaction(|map| {
            map.insert_for(1, 1, SHORT);
            map.get(&1)
        });
        assert_eq!(within(put).await.unwrap(), 1);
        let mut changes = map.changes_from(Cursor::START);
        while map.contains_key(&1) {
            within(changes.next()).await;
        }
    });
}

#[test]
fn cut_off_reader_hides_key_at_its_deadline() {
    // The reader's wall clock is right, an hour behind, or an hour ahead.
    for ahead in [0, -3_600_000, 3_600_000] {
        Simulation::DEFAULT.run(async |world| {
            let first = node(world, &[]).await;
            let writer = SortedMap::<u64, u64>::writer(&first, "sessions");
            within(writer.insert(1, 1)).await.unwrap();
            within(writer.insert_for(2, 2, SHORT * 5)).await.unwrap();
            let deadline = world.elapsed() + SHORT * 5;
            // The reader replays an entry that is old by then.
            world.sleep(SHORT * 2).await;
            let second = node(world, &[&first]).await;
            let hosts = world.hosts();
            hosts[1].set_clock(ahead);
            let opened = hosts[1].run(async move {
                let reader = SortedMap::<u64, u64>::reader(&second, "sessions");
                reader.when().online().await;
                (second, reader)
            });
            let (_second, reader) = within(opened).await.unwrap();
            let keys = async || {
                let reader = reader.clone();
                let read =
                    async move { (Vec::from_iter(reader.keys()), reader.len(), reader.get(&2)) };
                hosts[1].run(read).await.unwrap()
            };
            // A reader must learn the group's time within a second of coming online.
            world.sleep(Duration::from_secs(1)).await;
            world.cut(&hosts[0], &hosts[1]);

            let margin = Duration::from_millis(100);
            world.sleep(deadline - margin - world.elapsed()).await;
            assert_eq!(keys().await, (vec![1, 2], 2, Some(2)), "{ahead}");
            let view = reader.view();
            world.sleep(margin * 2).await;
            assert_eq!(keys().await, (vec![1], 1, None), "{ahead}");
            assert_eq!(view.last(), Some((&2, &2)));
        });
    }
}

#[test]
fn restarted_node_hides_expired_key_without_a_leader() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three_with(world, durable).await;
        let sessions = |network: &Network| {
            Map::<u64, u64>::builder(network, "sessions")
                .founders(3)
                .writer()
        };
        let maps = networks.each_ref().map(sessions);
        within(maps[0].insert_for(1, 1, SHORT * 2)).await.unwrap();
        within(maps[0].insert_for(2, 2, LONG)).await.unwrap();
        // This write makes the disk record that the others are committed.
        within(maps[0].insert(3, 3)).await.unwrap();
        let hosts = world.hosts();
        for host in &hosts {
            host.kill().await;
        }
        drop((maps, networks));
        world.sleep(SHORT * 3).await;

        let network = open(&hosts[0]).await;
        let read = hosts[0].run(async move {
            let map = sessions(&network);
            map.when().loaded().await;
            (map.is_online(), map.get(&1), map.get(&2))
        });
        assert_eq!(within(read).await.unwrap(), (false, None, Some(2)));
    });
}
