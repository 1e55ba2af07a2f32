//! Stores with several collections under stress: readers joining during writes, snapshots,
//! panicking commands and quorum loss.

use std::{assert_matches, cmp::Ordering, time::Duration};

use futures::{
    FutureExt as _,
    future::{join_all, select_all},
};
use mosaik::{
    Cursor, GroupError, Network,
    collections::{Counter, Map, SortedMap, Vec as List},
    sim::World,
};
use mosaik_tests::{Simulation, within};
use serde::{Deserialize, Serialize};

use crate::nodes::{durable, node, three, three_with};

/// The size in bytes of a filler value that grows the log.
const BALLAST: usize = 512 * 1024;
/// The number of filler writes before readers join: enough for a snapshot to replace the start of
/// the log.
const BALLASTS: u64 = 150;

/// The writers' actions, recorded redundantly so that views can be checked for consistency.
#[mosaik::replicated(name = "deeds", founders = 3)]
struct Deeds {
    /// The number of actions per writer.
    counts: Map<u64, u64>,
    /// All actions in commit order, as (writer, sequence number).
    done: List<(u64, u64)>,
    all: Counter,
    ballast: Map<u64, String>,
}

impl DeedsTransaction {
    fn act(&mut self, writer: u64) -> Option<u64> {
        let count = self.counts.get(&writer).unwrap_or(0);
        self.counts.insert(writer, count + 1);
        self.done.push_back((writer, count));
        self.all.add(1);
        Some(count)
    }
}

impl DeedsView {
    /// Asserts that the collections agree, and returns the number of actions.
    fn check(&self) -> usize {
        let mut counts = std::collections::BTreeMap::new();
        for (writer, n) in self.done.iter() {
            let count: &mut u64 = counts.entry(*writer).or_default();
            assert_eq!((count, n), (&mut n.clone(), n), "of {writer}");
            *counts.entry(*writer).or_default() += 1;
        }
        assert!(self.counts.ascending().eq(&counts));
        assert_eq!(self.all.get(), self.done.len() as i128);
        self.done.len()
    }
}

/// Writes until the future is dropped.
async fn act(deeds: DeedsWriter, writer: u64) {
    loop {
        match deeds.transaction(|deeds| deeds.act(writer)).await {
            // Either outcome leaves the store consistent.
            Err(GroupError::Timeout(pending)) => drop(pending.outcome::<()>().await),
            Ok(_) | Err(GroupError::Unavailable(_) | GroupError::Contended | GroupError::Busy) => {}
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Joins as a reader, and follows for a while.
async fn join(world: &World, first: &Network, behind: mosaik::Version) -> usize {
    let network = node(world, &[first]).await;
    let reader = Deeds::reader(&network);
    within(reader.when().reaches(behind)).await;
    let held = reader.view();
    let before = held.check();
    assert!(held.version() >= behind);
    let mut changes = reader.all.changes_from(Cursor::START);
    while reader.view().done.len() < before + 50 {
        within(changes.next()).await.unwrap();
    }
    assert_eq!(held.check(), before, "the view must not change");
    within(reader.refresh()).await.unwrap();
    let seen = reader.view().check();
    within(network.shutdown()).await;
    seen
}

#[test]
#[ignore = "long"]
fn readers_join_during_writes_and_snapshots() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let writers = networks.each_ref().map(Deeds::writer);
        for writer in &writers {
            within(writer.when().online()).await;
        }
        let acting = select_all(
            (0..)
                .zip(&writers)
                .map(|(n, writer)| act(writer.clone(), n).boxed()),
        );
        let readers = async {
            // These writes trigger snapshots while the other writers are active.
            for n in 0..BALLASTS {
                let ballast = (n % 10).to_string().repeat(BALLAST);
                within(writers[0].ballast.insert(n % 8, ballast))
                    .await
                    .unwrap();
            }
            let behind = writers[0].view().version();
            // The first entries are compacted, so the readers start from a snapshot.
            let joining = (0..4).map(|_| join(world, &networks[0], behind));
            join_all(joining).await
        };
        let seen = tokio::select! {
            biased;
            seen = readers => seen,
            _ = acting => panic!("a writer ended"),
        };
        within(writers[1].refresh()).await.unwrap();
        let all = writers[1].view().check();
        assert!(seen.iter().all(|seen| *seen <= all), "{seen:?} of {all}");
        assert_eq!(writers[1].ballast.len(), 8);
    });
}

/// A key whose comparison panics if either side is 13.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Touchy(u8);

impl Ord for Touchy {
    fn cmp(&self, other: &Self) -> Ordering {
        assert!(self.0 != 13 && other.0 != 13, "thirteen");
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Touchy {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[test]
fn counter_refuses_a_sum_that_does_not_fit() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let counters = networks
            .each_ref()
            .map(|network| Counter::writer(network, "wei"));
        within(counters[0].when().online()).await;
        assert_eq!(
            within(counters[0].add(i128::MAX - 1)).await.unwrap(),
            i128::MAX - 1
        );
        let refused = within(counters[1].add(2)).await.unwrap_err();
        assert_eq!(refused.outcome(), mosaik::Outcome::DidNotRun, "{refused}");
        for counter in &counters {
            assert_eq!(within(counter.add(0)).await.unwrap(), i128::MAX - 1);
        }
    });
}

/// A store in which writes to `touchy` can panic.
#[mosaik::replicated(name = "fragile store", founders = 3)]
struct Fragile {
    before: Map<u64, u64>,
    touchy: SortedMap<Touchy, u64>,
    behind: List<u64>,
}

#[test]
fn panicking_write_leaves_store_unchanged() {
    Simulation::DEFAULT.run(async |world| {
        let networks = three(world).await;
        let [one, two, _three] = networks.each_ref().map(Fragile::writer);
        for writer in [&one, &two] {
            within(writer.when().online()).await;
        }
        let fill = one.transaction(|store| {
            store.before.insert(1, 1);
            store.touchy.insert(Touchy(1), 1);
            store.behind.push_back(1);
            Some(())
        });
        within(fill).await.unwrap();
        let held = one.view();
        let panicked = within(one.touchy.extend([(Touchy(2), 2), (Touchy(13), 13)])).await;
        assert_matches!(panicked, Err(GroupError::Panicked { .. }));
        let content = |view: &FragileView| {
            let touchy: Vec<_> = view
                .touchy
                .iter()
                .map(|(key, value)| (key.0, *value))
                .collect();
            (view.before.len(), touchy, view.behind.len())
        };
        for store in [&one, &two] {
            within(store.refresh()).await.unwrap();
            assert_eq!(content(&store.view()), (1, vec![(1, 1)], 1));
        }
        // Earlier views stay valid, and the store keeps working.
        let moved = two.transaction(|store| {
            let value = store.touchy.remove(&Touchy(1))?;
            store.before.insert(2, value);
            store.behind.push_back(value);
            Some(value)
        });
        assert_eq!(within(moved).await.unwrap(), 1);
        within(one.refresh()).await.unwrap();
        assert_eq!(content(&one.view()), (2, vec![], 2));
        assert_eq!(content(&held), (1, vec![(1, 1)], 1));
    });
}

#[test]
fn recovered_store_keeps_its_data() {
    Simulation::DEFAULT.run(async |world| {
        // Only durable voters keep their votes after a shutdown.
        let networks = three_with(world, durable).await;
        let writers = networks.each_ref().map(Deeds::writer);
        for writer in &writers {
            within(writer.when().voters(3)).await;
            within(writer.when().online()).await;
        }
        let [one, two, three] = writers;
        for n in 0..10 {
            within(two.transaction(|deeds| deeds.act(n % 2)))
                .await
                .unwrap();
        }
        within(one.refresh()).await.unwrap();
        let before = one.view();
        let [first, second, third] = networks;
        within(second.shutdown()).await;
        within(third.shutdown()).await;
        drop((two, three));
        within(one.when().offline()).await;
        // The two stopped members never return.
        let recovered = tokio::time::timeout(Duration::from_secs(40), one.recover()).await;
        recovered.unwrap().unwrap();
        within(one.when().online()).await;
        assert_eq!(one.view().check(), 10);
        assert_eq!(
            within(one.transaction(|deeds| deeds.act(0))).await.unwrap(),
            5
        );
        assert_eq!((before.check(), one.view().check()), (10, 11));
        within(first.shutdown()).await;
    });
}
