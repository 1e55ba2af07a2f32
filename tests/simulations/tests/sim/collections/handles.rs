//! Each collection type as a standalone store.

use std::{
    assert_matches,
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use mosaik::{
    Cursor, GroupError, Network,
    collections::{
        Cell, CellChange, Counter, CounterChange, End, Inserted, Limit, Map, MapChange, MapWriter,
        Once, OutOfBounds, PriorityQueue, PriorityQueueChange, Set, SetChange, SortedMap,
        Vec as List, VecChange,
    },
    groups::Refusal,
    sim::World,
};
use mosaik_tests::{Simulation, until, within};

use crate::nodes::{node, open, three};

/// The map `name` of three nodes, online on each.
async fn maps(networks: &[Network; 3], name: &str) -> [MapWriter<String, u64>; 3] {
    let maps = networks
        .each_ref()
        .map(|network| Map::builder(network, name).founders(3).writer());
    for map in &maps {
        within(map.when().online()).await;
    }
    maps
}

#[test]
fn map_replicates_and_behaves_like_std() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, two, three] = maps(&networks, "prices").await;
        let key = |name: &str| name.to_owned();
        assert_eq!(within(one.insert(key("a"), 1)).await.unwrap(), None);
        // A node reads its own writes immediately.
        assert_eq!(one.get(&key("a")), Some(1));
        assert_eq!(within(two.insert(key("a"), 2)).await.unwrap(), Some(1));
        assert_eq!(within(three.remove(key("b"))).await.unwrap(), None);
        let more = (0..5).map(|n| (format!("k{n}"), n));
        assert_eq!(within(three.extend(more)).await.unwrap(), 5);
        within(one.refresh()).await.unwrap();
        assert_eq!(one.len(), 6);

        // Views are immutable, and ranges select by key.
        let before = one.view();
        let removed = two.remove_range(key("k1")..=key("k3"));
        assert_eq!(within(removed).await.unwrap(), 3);
        within(one.refresh()).await.unwrap();
        assert_eq!((before.len(), one.len()), (6, 3));
        let mut keys: Vec<_> = one.keys().collect();
        keys.sort();
        assert_eq!(keys, ["a", "k0", "k4"]);

        // `compare_exchange` compares values, regardless of which node wrote or read them.
        let exchanged = three.compare_exchange(key("a"), Some(2), Some(3));
        assert_eq!(within(exchanged).await.unwrap(), Ok(Some(2)));
        let exchanged = one.compare_exchange(key("a"), Some(2), Some(4));
        assert_eq!(within(exchanged).await.unwrap(), Err(Some(3)));
        within(two.insert(key("a"), 3)).await.unwrap();
        let exchanged = one.compare_exchange(key("a"), Some(3), None);
        assert_eq!(within(exchanged).await.unwrap(), Ok(Some(3)));
        let exchanged = two.compare_exchange(key("a"), None, Some(9));
        assert_eq!(within(exchanged).await.unwrap(), Ok(None));

        let gone = two.remove_many(["a", "x", "k0"].map(key));
        assert_eq!(within(gone).await.unwrap(), 2);
        assert_eq!(within(three.clear()).await.unwrap(), 1);
        assert!(three.is_empty() && !before.is_empty());
    });
}

#[test]
fn concurrent_updates_are_not_lost() {
    Simulation::DEFAULT.run(async |world| {
        check_concurrent_updates(world, 60).await;
    });
}

#[test]
#[ignore = "long"]
fn concurrent_updates_are_not_lost_among_120() {
    Simulation::DEFAULT.run(async |world| {
        check_concurrent_updates(world, 120).await;
    });
}

/// Six tasks on three nodes share the updates of one key.
async fn check_concurrent_updates(world: &World, updates: u64) {
    let networks = three(world).await;
    let maps = maps(&networks, "counters").await;
    let add = |map: &MapWriter<String, u64>| {
        let map = map.clone();
        async move {
            for _ in 0..updates / 6 {
                let add = |count: Option<&u64>| Some(count.copied().unwrap_or(0) + 1);
                map.update("count".into(), add).await?;
            }
            Ok::<_, GroupError>(())
        }
    };
    let adding = maps.iter().chain(&maps).map(add);
    within(try_join_all(adding)).await.unwrap();
    for map in &maps {
        within(map.refresh()).await.unwrap();
        assert_eq!(map.get(&"count".into()), Some(updates));
    }
}

#[test]
fn sorted_map_supports_ranges() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let map = SortedMap::<u64, String>::writer(&network, "sorted");
        within(map.when().online()).await;
        let entries = [30, 10, 20].map(|n| (n, n.to_string()));
        assert_eq!(within(map.extend(entries)).await.unwrap(), 3);
        let view = map.view();
        let range = |view: &mosaik::collections::SortedMapView<u64, String>, from| {
            view.range(from..).map(|(key, _)| *key).collect::<Vec<_>>()
        };
        assert_eq!(range(&view, 11), [20, 30]);
        assert_eq!(map.first(), Some((10, "10".into())));
        let keys: Vec<u64> = map.range(..=20).rev().map(|(key, _)| key).collect();
        assert_eq!(keys, [20, 10]);
        assert_eq!(within(map.retain_range(20..30)).await.unwrap(), 2);
        assert_eq!(map.last(), Some((20, "20".into())));
        assert_eq!(range(&view, 11), [20, 30], "the view must not change");
    });
}

#[test]
fn vec_supports_checked_index_operations() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, two, three] = networks
            .each_ref()
            .map(|network| List::<u64>::builder(network, "list").founders(3).writer());
        within(one.when().online()).await;
        within(one.extend([1, 2, 3])).await.unwrap();
        within(two.push_front(0)).await.unwrap();
        within(three.push_back(4)).await.unwrap();
        within(one.refresh()).await.unwrap();
        assert_eq!(one.iter().as_slice(), [0, 1, 2, 3, 4]);
        assert_eq!((one.front(), one.back()), (Some(0), Some(4)));
        assert_eq!(within(two.set(1, 10)).await.unwrap(), Ok(1));
        let beyond = Err(OutOfBounds { len: 5 });
        assert_eq!(within(two.set(5, 9)).await.unwrap(), beyond);
        let beyond = Err(OutOfBounds { len: 5 });
        assert_eq!(within(two.swap(0, usize::MAX)).await.unwrap(), beyond);
        assert_eq!(within(two.insert(6, 9)).await.unwrap(), beyond);
        assert_eq!(within(two.insert(5, 5)).await.unwrap(), Ok(()));
        assert_eq!(within(two.swap(0, 5)).await.unwrap(), Ok(()));
        assert_eq!(within(two.remove(9)).await.unwrap(), None);
        assert_eq!(two.iter().as_slice(), [5, 10, 2, 3, 4, 0]);
        let view = two.view();
        assert_eq!(view.range(1..3).copied().collect::<Vec<_>>(), [10, 2]);
        assert_eq!(view.range(4..9).copied().collect::<Vec<_>>(), [4, 0]);
        assert_eq!(view.index_of(&3), Some(3));
        assert_eq!(within(two.pop_back()).await.unwrap(), Some(0));
        assert_eq!(within(two.pop_front()).await.unwrap(), Some(5));
        assert_eq!(within(two.truncate(1)).await.unwrap(), 3);
        assert_eq!(within(two.clear()).await.unwrap(), 1);
        assert_eq!(within(two.pop_back()).await.unwrap(), None);
    });
}

#[test]
fn set_views_support_set_operations() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let [left, right] = ["left", "right"].map(|name| Set::<u64>::writer(&network, name));
        within(left.when().online()).await;
        within(right.when().online()).await;
        assert!(within(left.insert(1)).await.unwrap());
        assert!(!within(left.insert(1)).await.unwrap());
        assert_eq!(within(left.extend([1, 2, 3])).await.unwrap(), 2);
        assert_eq!(within(right.extend([2, 3, 4])).await.unwrap(), 3);
        let (these, those) = (left.view(), right.view());
        let sorted = |elements: Vec<&u64>| {
            let mut elements: Vec<u64> = elements.into_iter().copied().collect();
            elements.sort_unstable();
            elements
        };
        assert_eq!(sorted(these.union(&those).collect()), [1, 2, 3, 4]);
        assert_eq!(sorted(these.intersection(&those).collect()), [2, 3]);
        assert_eq!(sorted(these.difference(&those).collect()), [1]);
        assert_eq!(sorted(these.symmetric_difference(&those).collect()), [1, 4]);
        assert!(!these.is_subset(&those) && !these.is_disjoint(&those));
        assert_eq!(within(left.remove_range(2..)).await.unwrap(), 2);
        assert!(within(left.remove(1)).await.unwrap() && left.is_empty());
        assert!(left.view().is_subset(&those) && those.is_superset(&left.view()));
    });
}

#[test]
fn once_has_one_winner_seen_by_all() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let cells = networks.each_ref().map(|network| {
            Once::<usize>::builder(network, "genesis")
                .founders(3)
                .writer()
        });
        let reader = Once::<usize>::builder(&networks[0], "genesis")
            .founders(3)
            .reader();
        let waiting = tokio::spawn(async move { reader.wait().await });
        within(cells[1].when().online()).await;
        assert_eq!(cells[1].get(), None);
        let setting = cells.iter().enumerate().map(|(n, cell)| cell.set(n));
        let outcomes = within(join_all(setting)).await;
        let winners: Vec<_> = outcomes
            .iter()
            .enumerate()
            .filter(|(n, outcome)| match outcome.as_ref().unwrap() {
                Ok(()) => true,
                Err(mine) => {
                    assert_eq!(mine, n);
                    false
                }
            })
            .map(|(n, _)| n)
            .collect();
        assert_eq!(winners.len(), 1);
        assert_eq!(within(waiting).await.unwrap().unwrap(), winners[0]);
        for cell in &cells {
            assert_eq!(within(cell.wait()).await.unwrap(), winners[0]);
        }

        let cell = Cell::<u64>::builder(&networks[0], "cell")
            .founders(1)
            .writer();
        within(cell.when().online()).await;
        assert_eq!(within(cell.swap(1)).await.unwrap(), None);
        within(cell.set(2)).await.unwrap();
        let exchanged = cell.compare_exchange(Some(2), Some(3));
        assert_eq!(within(exchanged).await.unwrap(), Ok(Some(2)));
        let doubled = cell.update(|value| value.map(|value| value * 2));
        assert_eq!(within(doubled).await.unwrap(), Some(6));
        assert_eq!(within(cell.clear()).await.unwrap(), Some(6));
        assert_eq!(cell.get(), None);
    });
}

#[test]
fn queue_pops_each_entry_once_in_order() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let queues = networks.each_ref().map(|network| {
            PriorityQueue::<u64, String, u32>::builder(network, "bids")
                .founders(3)
                .writer()
        });
        let [one, two, three] = &queues;
        within(one.when().online()).await;
        let bids = [(99, "a", 10), (101, "b", 5), (101, "c", 7)];
        let bids = bids.map(|(price, id, size)| (price, id.to_owned(), size));
        assert_eq!(within(one.extend(bids)).await.unwrap(), 3);
        within(two.refresh()).await.unwrap();
        assert_eq!(two.peek_max(), Some((101, "b".into(), 5)));
        // A size change keeps the queue position. A price change loses the position, even if the old
        // price is restored.
        assert_eq!(
            within(two.update_value("b".into(), 6)).await.unwrap(),
            Some(5)
        );
        assert_eq!(two.peek_max(), Some((101, "b".into(), 6)));
        for (before, price) in [(101, 102), (102, 101)] {
            let update = two.update_priority("b".into(), price);
            assert_eq!(within(update).await.unwrap(), Some(before));
        }
        assert_eq!(two.peek_max().unwrap().1, "c");
        assert_eq!(two.peek_min().unwrap().1, "a");
        let limit = Limit {
            len: 3,
            evict: End::Min,
        };
        assert_eq!(within(two.set_limit(Some(limit))).await.unwrap(), 0);
        let inserted = Inserted {
            replaced: None,
            evicted: Some((99, "a".into(), 10)),
        };
        assert_eq!(
            within(three.insert(100, "d".into(), 1)).await.unwrap(),
            inserted
        );
        assert_eq!(
            within(three.remove("d".into())).await.unwrap(),
            Some((100, 1))
        );
        within(three.set_limit(None)).await.unwrap();
        within(three.clear()).await.unwrap();

        let items = (0..60).map(|n| (n % 7, format!("{n:02}"), 0));
        within(three.extend(items)).await.unwrap();
        let pop = async |queue: &mosaik::collections::PriorityQueueWriter<u64, String, u32>| {
            let mut popped = Vec::new();
            while let Some((priority, key, _)) = queue.pop_max().await? {
                popped.push((priority, key));
            }
            Ok::<_, GroupError>(popped)
        };
        let popped = within(try_join_all(queues.iter().map(pop))).await.unwrap();
        for one in &popped {
            assert!(one.is_sorted_by(|a, b| a.0 > b.0 || (a.0 == b.0 && a.1 < b.1)));
        }
        let all: BTreeMap<_, _> = popped.iter().flatten().map(|(p, k)| (k, p)).collect();
        assert_eq!(all.len(), 60);
        assert_eq!(popped.iter().map(Vec::len).sum::<usize>(), 60);
    });
}

#[test]
fn readers_follow_and_handles_share_store() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, ..] = maps(&networks, "prices").await;
        let late = node(world, &[&networks[0]]).await;
        within(one.extend((0..100).map(|n| (n.to_string(), n))))
            .await
            .unwrap();
        let reader = Map::<String, u64>::builder(&late, "prices")
            .founders(3)
            .reader();
        within(reader.when().online()).await;
        within(reader.refresh()).await.unwrap();
        assert_eq!(reader.len(), 100);
        // A reader catches up with the writer's version.
        within(one.insert("x".into(), 1)).await.unwrap();
        within(reader.when().reaches(one.version())).await;
        assert_eq!(reader.get(&"x".into()), Some(1));
        assert!(one.explain().to_string().contains("prices"));

        let other = Map::<String, u64>::builder(&networks[0], "prices")
            .founders(3)
            .writer();
        drop(one);
        within(other.insert("y".into(), 2)).await.unwrap();
        within(reader.when().reaches(other.version())).await;
        assert_eq!(reader.get(&"y".into()), Some(2));
        within(reader.leave()).await;
        assert_matches!(
            within(reader.refresh()).await,
            Err(GroupError::Closed { .. })
        );
        assert_eq!(reader.len(), 102, "local data stays readable");
    });
}

#[test]
fn same_name_with_other_types_is_refused() {
    Simulation::DEFAULT.run(async |world| {
        let first = node(world, &[]).await;
        let map = Map::<u64, u64>::writer(&first, "store");
        within(map.when().online()).await;
        let second = node(world, &[&first]).await;
        let other = Map::<u64, String>::builder(&second, "store")
            .command_timeout(Duration::from_secs(60))
            .reader();
        until(|| other.explain().to_string().contains("refuse")).await;
        // Within one process, the refusal is immediate.
        let vec = List::<u64>::writer(&first, "store");
        let refused = within(vec.push_back(1)).await;
        assert_matches!(refused, Err(GroupError::Refused(Refusal::Declared)));
    });
}

#[test]
fn durable_queue_survives_restart() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("disk");
        let network = open(&host).await;
        let queue = PriorityQueue::<u64, u64, String>::writer(&network, "queue");
        within(queue.when().online()).await;
        let items = (0..50).map(|n| (n % 5, n, n.to_string()));
        within(queue.extend(items)).await.unwrap();
        let popped = within(queue.pop_min()).await.unwrap();
        assert_eq!(popped, Some((0, 0, "0".into())));
        within(network.shutdown()).await;
        assert_eq!(queue.len(), 49);
        drop((queue, network));
        let network = open(&host).await;
        let queue = PriorityQueue::<u64, u64, String>::writer(&network, "queue");
        within(queue.when().online()).await;
        within(queue.refresh()).await.unwrap();
        assert_eq!(queue.len(), 49);
        assert_eq!(queue.peek_min(), Some((0, 5, "5".into())));
        let popped = within(queue.pop_max()).await.unwrap();
        assert_eq!(popped, Some((4, 4, "4".into())));
    });
}

#[test]
fn change_feed_reproduces_map() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, two, _] = maps(&networks, "prices").await;
        let key = |n: u64| n.to_string();
        within(one.extend((0..5).map(|n| (key(n), n))))
            .await
            .unwrap();
        within(two.refresh()).await.unwrap();
        let mut changes = two.changes_from(Cursor::START);
        let mut copy = BTreeMap::new();
        let (cursor, change) = within(changes.next()).await.unwrap();
        let MapChange::Reset(view) = change else {
            panic!("{change:?}");
        };
        assert!(cursor.version() <= two.version());
        copy.extend(view.ascending().map(|(key, value)| (key.clone(), *value)));
        assert_eq!(copy.len(), 5);

        within(one.insert(key(1), 10)).await.unwrap();
        within(one.remove(key(2))).await.unwrap();
        within(one.insert(key(7), 7)).await.unwrap();
        within(one.remove(key(99))).await.unwrap();
        let removed = within(one.remove_range(key(3)..)).await.unwrap();
        assert_eq!(removed, 3);
        within(one.insert(key(8), 8)).await.unwrap();
        let mut last = cursor;
        while copy.get(&key(8)) != Some(&8) {
            let (cursor, change) = within(changes.next()).await.unwrap();
            assert!(cursor.version() >= last.version());
            last = cursor;
            match change {
                MapChange::Inserted { key, value } => assert_eq!(copy.insert(key, value), None),
                MapChange::Updated { key, old, new } => {
                    assert_eq!(copy.insert(key, new), Some(old))
                }
                MapChange::Removed { key, old } => assert_eq!(copy.remove(&key), Some(old)),
                other => panic!("{other:?}"),
            }
        }
        let view = two.view();
        let there = view.ascending().map(|(key, price)| (key.clone(), *price));
        assert!(copy.into_iter().eq(there));

        // Resuming from a cursor replays the later changes, also on a node that has had no feed.
        within(one.insert(key(9), 9)).await.unwrap();
        let mut again = two.changes_from(last);
        let (cursor, change) = within(again.next()).await.unwrap();
        assert_matches!(change, MapChange::Inserted { value: 9, .. });
        assert!(cursor.version() > last.version());
        let (_, change) = within(one.changes_from(last).next()).await.unwrap();
        assert_matches!(change, MapChange::Inserted { value: 9, .. });
        within(two.leave()).await;
        while within(changes.next()).await.is_some() {}
    });
}

#[test]
fn all_collections_have_feeds() {
    Simulation::DEFAULT.run(async |world| {
        let network = node(world, &[]).await;
        let list = List::<u64>::writer(&network, "list");
        let set = Set::<u64>::writer(&network, "set");
        let cell = Cell::<u64>::writer(&network, "cell");
        let queue = PriorityQueue::<u64, u64, u64>::writer(&network, "queue");
        within(list.when().online()).await;
        within(set.when().online()).await;
        within(cell.when().online()).await;
        within(queue.when().online()).await;
        let (mut lists, mut sets) = (
            list.changes_from(Cursor::START),
            set.changes_from(Cursor::START),
        );
        let (mut cells, mut queues) = (
            cell.changes_from(Cursor::START),
            queue.changes_from(Cursor::START),
        );
        assert_matches!(within(lists.next()).await, Some((_, VecChange::Reset(_))));
        assert_matches!(within(sets.next()).await, Some((_, SetChange::Reset(_))));
        assert_matches!(
            within(cells.next()).await,
            Some((_, CellChange::Reset(None)))
        );
        assert_matches!(
            within(queues.next()).await,
            Some((_, PriorityQueueChange::Reset(_)))
        );
        within(list.push_front(0)).await.unwrap();
        let (_, change) = within(lists.next()).await.unwrap();
        assert_matches!(change, VecChange::Inserted { index: 0, value: 0 });
        within(set.insert(1)).await.unwrap();
        let (_, change) = within(sets.next()).await.unwrap();
        assert_matches!(change, SetChange::Inserted(1));
        within(cell.set(1)).await.unwrap();
        within(cell.swap(2)).await.unwrap();
        let (_, change) = within(cells.next()).await.unwrap();
        assert_matches!(change, CellChange::Set { old: None, new: 1 });
        let (_, change) = within(cells.next()).await.unwrap();
        assert_matches!(
            change,
            CellChange::Set {
                old: Some(1),
                new: 2
            }
        );
        within(queue.insert(1, 1, 1)).await.unwrap();
        let (_, change) = within(queues.next()).await.unwrap();
        assert_matches!(change, PriorityQueueChange::Inserted { .. });
        within(queue.update_priority(1, 5)).await.unwrap();
        let (_, change) = within(queues.next()).await.unwrap();
        let PriorityQueueChange::Updated { key: 1, old, new } = change else {
            panic!("{change:?}");
        };
        assert_eq!((old, new), ((1, 1), (5, 1)));
    });
}

#[test]
#[ignore = "long"]
fn values_with_unstable_encoding_replicate() {
    Simulation::DEFAULT.run(async |world| {
        type Bags = HashMap<u64, u64>;
        let networks = three(world).await;
        let maps = networks.each_ref().map(|network| {
            Map::<u64, Bags>::builder(network, "bags")
                .founders(3)
                .writer()
        });
        for map in &maps {
            within(map.when().online()).await;
        }
        let bag = |n: u64| (0..20).map(|i| (i, n)).collect::<Bags>();
        // Members compare their results every 1024 entries, and each insert returns the previous bag.
        for n in 0..1100 {
            let old = within(maps[0].insert(1, bag(n))).await.unwrap();
            assert_eq!(old, n.checked_sub(1).map(bag));
        }
        for map in &maps {
            within(map.refresh()).await.unwrap();
            assert_eq!(map.get(&1), Some(bag(1099)));
            let swapped = map.compare_exchange(1, Some(bag(1099)), Some(bag(1099)));
            assert_eq!(within(swapped).await.unwrap(), Ok(Some(bag(1099))));
        }
    });
}

#[test]
#[ignore = "long"]
fn value_too_large_to_return_is_refused() {
    Simulation::DEFAULT.run(async |world| {
        const MIB: usize = 1024 * 1024;
        let network = node(world, &[]).await;
        let list = List::<Vec<u8>>::writer(&network, "list");
        within(list.when().online()).await;
        let is_too_large = |result: Result<(), GroupError>| {
            assert_matches!(result, Err(GroupError::TooLarge { .. }));
        };
        is_too_large(within(list.push_back(vec![1; 5 * MIB])).await);
        is_too_large(within(list.extend([vec![1; 5 * MIB], vec![2]])).await);
        // The limit applies to each value, not to their total size.
        let most = vec![7; 4 * MIB - 4096];
        within(list.extend([most.clone(), most.clone(), most.clone()]))
            .await
            .unwrap();
        assert_eq!(within(list.pop_back()).await.unwrap(), Some(most.clone()));
        assert_eq!(within(list.pop_front()).await.unwrap(), Some(most.clone()));
        let set = within(list.set(0, vec![])).await.unwrap();
        assert_eq!(set, Ok(most));
    });
}

#[test]
fn writer_after_reader_on_one_node_is_refused() {
    Simulation::DEFAULT.run(async |world| {
        let first = node(world, &[]).await;
        let writer = Map::<u64, u64>::writer(&first, "store");
        within(writer.when().online()).await;
        within(writer.insert(1, 1)).await.unwrap();
        let second = node(world, &[&first]).await;
        let reader = Map::<u64, u64>::reader(&second, "store");
        within(reader.when().reaches(writer.version())).await;
        let late = Map::<u64, u64>::writer(&second, "store");
        let refused = within(late.insert(2, 2)).await;
        assert_matches!(refused, Err(GroupError::Refused(Refusal::Declared)));
        assert_eq!(reader.get(&1), Some(1), "the reader still works");
        // A reader opened after a writer shares the writer's member.
        let shared = Map::<u64, u64>::reader(&first, "store");
        assert_eq!(shared.get(&1), Some(1));
        let waiting = Once::<u64>::reader(&second, "store");
        let refused = within(waiting.wait()).await;
        assert_matches!(refused, Err(GroupError::Refused(Refusal::Declared)));
    });
}

#[test]
fn restored_data_is_visible_at_its_version() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("disk");
        let network = open(&host).await;
        let map = Map::<u64, u64>::writer(&network, "map");
        within(map.when().online()).await;
        within(map.insert(0, 0)).await.unwrap();
        let version = map.version();
        for n in 1..200 {
            within(map.insert(n, n)).await.unwrap();
        }
        within(network.shutdown()).await;
        drop((map, network));
        let network = open(&host).await;
        let map = Map::<u64, u64>::writer(&network, "map");
        within(map.when().reaches(version)).await;
        assert_eq!(map.get(&0), Some(0));
        // The futures can be spawned as tasks.
        let inserting = tokio::spawn(map.insert(1, 2));
        assert_eq!(within(inserting).await.unwrap().unwrap(), Some(1));
        let updating = tokio::spawn(map.update(1, |value| value.map(|value| value + 1)));
        assert_eq!(within(updating).await.unwrap().unwrap(), Some(3));
        let keys = [1, 2];
        let removing = tokio::spawn(map.remove_many(keys.iter().copied()));
        assert_eq!(within(removing).await.unwrap().unwrap(), 2);
    });
}

#[test]
fn many_nodes_add_to_one_counter() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let counters = networks
            .each_ref()
            .map(|network| Counter::builder(network, "orders").founders(3).writer());
        for counter in &counters {
            within(counter.when().online()).await;
        }
        let mut changes = counters[2].changes_from(Cursor::START);
        let begun = within(changes.next()).await.map(|(_, change)| change);
        assert_eq!(begun, Some(CounterChange::Reset(0)));
        let adding = counters
            .iter()
            .flat_map(|counter| (0..50).map(move |_| counter.add(1)));
        let mut sums = within(try_join_all(adding)).await.unwrap();
        sums.sort_unstable();
        assert!(sums.into_iter().eq(1..=150), "each sum once");
        assert_eq!(within(counters[0].add(-50)).await.unwrap(), 100);
        assert_eq!(within(counters[1].swap(7)).await.unwrap(), 100);
        within(counters[2].refresh()).await.unwrap();
        assert_eq!((counters[2].get(), counters[2].view().get()), (7, 7));
        let mut last = 0;
        while last != 7 {
            match within(changes.next()).await {
                Some((_, CounterChange::Changed { old, new })) if old == last => last = new,
                other => panic!("{other:?} after {last}"),
            }
        }
        let doubled = counters[1].transaction(|counter| {
            let sum = counter.get();
            counter.add(sum);
            Some(sum)
        });
        assert_eq!(within(doubled).await.unwrap(), 7);
        assert_eq!(counters[1].get(), 14);
    });
}
