//! The cost of a transaction: each operation takes constant time, however many came before.

use std::{cell::Cell, cmp::Ordering, sync::Arc, time::Duration};

use mosaik_base::rt;
use serde::{Deserialize, Serialize};

use super::Write;
use crate::collections::{
    End, Limit, Map, PriorityQueue, Set, Vec as List,
    map::{state::MapWrite, transaction::MapTransaction},
    queue::{state::QueueWrite, transaction::PriorityQueueTransaction},
    set::{state::SetWrite, transaction::SetTransaction},
    state::{
        State as _,
        testing::{Replica, encode},
    },
    store_layout::Stored,
    transaction::Draft,
    vec::{state::VecWrite, transaction::VecTransaction},
};

type Queue<P> = PriorityQueue<P, u32, u8>;

thread_local! {
    /// How often priorities were compared.
    static COMPARED: Cell<u64> = const { Cell::new(0) };
}

/// A priority whose comparisons are counted.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Counted(u32);

impl Ord for Counted {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARED.set(COMPARED.get() + 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Counted {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn replica<C: Stored>(writes: &[Write<C>]) -> Replica<C::State> {
    let mut replica = Replica::default();
    replica.write_all(writes);
    replica
}

fn begin<C: Stored>(replica: &Replica<C::State>) -> C::Transaction {
    let state = Arc::new(replica.state.clone());
    C::begin(Draft::new(0, 0, state, Arc::default()))
}

/// How often priorities are compared when a transaction pops all of `count` items, is validated and
/// is applied.
fn comparisons(count: u32, end: End) -> u64 {
    let items = (0..count).map(|number| (Counted(number), number, 0));
    let mut replica = replica::<Queue<Counted>>(&[QueueWrite::Extend(items.collect())]);
    let before = COMPARED.get();
    let mut queue = begin::<Queue<Counted>>(&replica);
    for _ in 0..count {
        let popped = match end {
            End::Min => queue.pop_min(),
            End::Max => queue.pop_max(),
        };
        assert!(popped.is_some());
    }
    let (read, writes) = Queue::<Counted>::end(queue).recorded();
    assert!(replica.state.reads_still_valid(&read));
    replica.write_all(&writes);
    assert!(replica.state.is_empty());
    COMPARED.get() - before
}

#[test]
fn comparisons_grow_linearly_with_pops() {
    for end in [End::Min, End::Max] {
        let few = comparisons(200, end);
        let many = comparisons(2_000, end);
        // The larger tree is also deeper, which adds about 50% more comparisons.
        assert!(many < 30 * few, "{end:?}: {few}, then {many}");
    }
}

/// Times fifty pops. Takes the minimum of several runs to exclude other load on the machine.
fn time_of_pops(queue: &mut PriorityQueueTransaction<u32, u32, u8>) -> Duration {
    let times = (0..20).map(|_| {
        let began = rt::now();
        for _ in 0..50 {
            assert!(queue.pop_min().is_some());
        }
        began.elapsed()
    });
    times.min().unwrap_or_default()
}

/// Skipping an item in `pop_min` order needs no comparison, so this test measures time instead.
#[test]
fn pop_after_thousands_takes_as_long_as_the_first() {
    let items = (0..20_000).map(|number| (number, number, 0));
    let replica = replica::<Queue<u32>>(&[QueueWrite::Extend(items.collect())]);
    let mut queue = begin::<Queue<u32>>(&replica);
    let first = time_of_pops(&mut queue);
    for _ in 0..17_000 {
        assert!(queue.pop_min().is_some());
    }
    let last = time_of_pops(&mut queue);
    assert!(last < 8 * first, "{first:?}, then {last:?}");
}

/// Checks that the read set of `body` encodes to a few bytes.
fn check_few_bytes<C: Stored>(writes: &[Write<C>], body: impl Fn(&mut C::Transaction)) {
    let replica = replica::<C>(writes);
    let mut transaction = begin::<C>(&replica);
    body(&mut transaction);
    let (read, _) = C::end(transaction).recorded();
    assert!(replica.state.reads_still_valid(&read));
    let bytes = encode(&read).len();
    assert!(bytes <= 16, "{bytes} bytes");
}

#[test]
fn whole_read_keeps_read_set_small() {
    let numbers = || 0..1_000u32;
    let entries = numbers().map(|number| (number, 0));
    check_few_bytes::<Map<u32, u8>>(
        &[MapWrite::Extend(entries.collect())],
        |map: &mut MapTransaction<u32, u8>| {
            assert!(numbers().all(|number| map.contains_key(&number)));
            assert_eq!(map.len(), 1_000);
            assert!(!numbers().any(|number| map.contains_key(&(number + 1_000))));
        },
    );
    check_few_bytes::<Set<u32>>(
        &[SetWrite::Extend(numbers().collect())],
        |set: &mut SetTransaction<u32>| {
            assert!(numbers().all(|number| set.remove(&number)));
            assert!(set.is_empty());
        },
    );
    check_few_bytes::<List<u32>>(
        &[VecWrite::Extend(numbers().collect())],
        |vec: &mut VecTransaction<u32>| {
            assert!(numbers().all(|number| vec.pop_front() == Some(number)));
            assert_eq!(vec.index_of(&0), None);
            assert_eq!((vec.back(), vec.len()), (None, 0));
        },
    );
}

#[test]
fn limited_or_cleared_queue_records_no_items() {
    let items = || (0..1_000u32).map(|number| (number, number, 0));
    let limit = Limit {
        len: 1_000,
        evict: End::Max,
    };
    check_few_bytes::<Queue<u32>>(
        &[
            QueueWrite::Extend(items().collect()),
            QueueWrite::SetLimit(Some(limit)),
        ],
        |queue: &mut PriorityQueueTransaction<u32, u32, u8>| {
            assert!(items().all(|item| queue.pop_min() == Some(item)));
            assert_eq!((queue.peek_max(), queue.limit()), (None, Some(limit)));
        },
    );
    check_few_bytes::<Queue<u32>>(
        &[QueueWrite::Extend(items().collect())],
        |queue: &mut PriorityQueueTransaction<u32, u32, u8>| {
            queue.clear();
            assert_eq!((queue.peek_min(), queue.get(&1)), (None, None));
            queue.insert(1, 1, 0);
            assert_eq!(queue.pop_max(), Some((1, 1, 0)));
        },
    );
}
