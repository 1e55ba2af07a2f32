//! Tests of the lease clock, and of leases in a store's state machine.

use std::sync::Arc;

use mosaik_base::{id::PeerId, schema::Schema, wire};
use mosaik_net::declare::SchemaSource;
use serde::{Serialize, de::DeserializeOwned};

use super::table::{KEPT_FOR_LOCKS, Leases, MAX_KEYS, MAX_LEASES};
use crate::{
    collections::{
        lock::state::{LockState, LockWrite, LockWrote},
        map::state::{MapState, MapWrite, MapWrote},
        replica::{Layout, Replica},
        set::state::{SetState, SetWrite, SetWrote},
        state::{
            leased::{LeaseId, LeaseWrite, Leased, Mode, Standing, Terms},
            stamp::Moment,
            ttl::EXPIRE,
        },
    },
    groups::{Application, Ctx, Cursor, LEASE, LEASED, Reply, number},
};

const A: LeaseId = LeaseId(1);
const B: LeaseId = LeaseId(2);
const C: LeaseId = LeaseId(3);
const PEER: PeerId = PeerId::from_bytes([5; 32]);

/// Opens a lease, applies commands at the given group times and uptimes, and then plays an idle leader. Returns the
/// milliseconds from the last of those commands to the lease's end.
fn left_after(millis: u64, commands: &[(u64, u64)]) -> u64 {
    let mut leases = Leases::default();
    let mut now = Moment::default();
    assert!(leases.grant(A, millis, None, now));
    for &(clock, uptime) in commands {
        now = Moment { clock, uptime };
        leases.advance(now);
    }
    let mut left = 0;
    while leases.due().is_none() {
        let wait = leases.next_command().unwrap();
        left += wait;
        now.clock += wait;
        now.uptime += wait;
        leases.advance(now);
    }
    left
}

#[test]
fn outage_hardly_counts_and_grace_is_limited() {
    assert_eq!(left_after(5_000, &[]), 5_000);
    assert_eq!(left_after(5_000, &[(1_000, 1_000)]), 4_000);
    // An election after three seconds without a leader.
    assert_eq!(left_after(5_000, &[(3_000, 0)]), 8_000);
    // A leader that keeps its term through a pause of a minute.
    assert_eq!(left_after(5_000, &[(60_000, 60_000)]), 13_000);
    // The same for three times a short lease.
    assert_eq!(left_after(900, &[(2_700, 2_700)]), 2_400);
    // Elections don't refill the grace.
    assert_eq!(
        left_after(5_000, &[(8_000, 0), (16_000, 0), (24_000, 0)]),
        15_000
    );
    // A jump of the group's time ends nothing.
    assert_eq!(left_after(5_000, &[(3_600_000, 1_000)]), 14_000);
}

struct Registry;

impl Layout for Registry {
    type States = (MapState<u32, u32>, (SetState<u32>, (LockState, ())));

    const WRITES: &'static [&'static str] = &["map.write", "set.write", "lock.write"];

    fn schema() -> SchemaSource {
        SchemaSource::Traced(Schema::trace::<Vec<u64>>)
    }
}

type Store = Replica<Registry>;

/// A store and its time.
#[derive(Default)]
struct Fixture {
    store: Store,
    now: u64,
}

fn command(name: &str, arguments: &impl Serialize) -> Vec<u8> {
    [
        number(name).to_le_bytes().to_vec(),
        wire::encode(arguments).unwrap(),
    ]
    .concat()
}

impl Fixture {
    fn apply<T: DeserializeOwned>(&mut self, command: &[u8]) -> T {
        let (operation, rest) = Store::decode(command).unwrap();
        assert!(rest.is_empty());
        let mut reply = Reply::default();
        self.store
            .run(&Ctx::example_at(self.now), operation, &mut reply)
            .unwrap();
        wire::decode(reply.bytes()).unwrap()
    }

    fn lease(&mut self, write: LeaseWrite) -> Vec<Standing> {
        self.apply(&command(LEASE, &write))
    }

    fn leased(&mut self, name: &str, write: &impl Serialize, lease: LeaseId, mode: Mode) -> Leased {
        let terms = wire::encode(&Terms { lease, mode }).unwrap();
        self.apply(&[command(LEASED, &()), command(name, write), terms].concat())
    }

    fn put(&mut self, lease: LeaseId, key: u32, mode: Mode) -> Leased {
        self.leased("map.write", &MapWrite::Insert(key, 0_u32), lease, mode)
    }

    fn add(&mut self, lease: LeaseId, element: u32) -> Leased {
        self.leased("set.write", &SetWrite::Insert(element), lease, Mode::Insert)
    }

    fn acquire(&mut self, lease: LeaseId, mode: Mode) -> Leased {
        let write = LockWrite::Acquire {
            peer: PEER,
            lease: 60_000,
        };
        self.leased("lock.write", &write, lease, mode)
    }

    /// Lets time pass under an idle leader.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += 1_000;
            self.apply::<u64>(&command(EXPIRE, &()));
        }
    }

    /// The keys of the map, and the elements of the set.
    fn keys(&mut self) -> [Vec<u32>; 2] {
        self.store.publish(Cursor::bare(1));
        let snapshot = self.store.published().load_full();
        let map = snapshot.state::<MapState<u32, u32>>(0).ascending();
        let set = snapshot.state::<SetState<u32>>(1).ascending();
        [map.map(|(key, _)| *key).collect(), set.copied().collect()]
    }

    fn annex(&self) -> Vec<u8> {
        let copy = Store::copy_leases(&self.store, &Arc::default());
        copy.map_or_else(Vec::new, |encode| encode().unwrap())
    }

    /// Passes the store through its stored form.
    fn restore(&mut self) {
        let annex = self.annex();
        let image = wire::encode(&self.store.image()).unwrap();
        self.store = Store::from_image(wire::decode(&image).unwrap());
        Store::load_leases(&mut self.store, &annex).unwrap();
        assert_eq!(self.annex(), annex);
    }
}

#[test]
fn ended_lease_takes_only_its_untouched_keys() {
    for is_restored in [false, true] {
        let mut store = Fixture::default();
        store.lease(LeaseWrite::Grant(A, 3_000));
        store.lease(LeaseWrite::Grant(B, 9_000));
        for key in 1..=4 {
            assert_eq!(store.put(A, key, Mode::Insert), Leased::Inserted);
            assert_eq!(store.add(A, key), Leased::Inserted);
        }
        if is_restored {
            store.restore();
        }
        // Key 1 stays with the lease, 2 moves to another, 3 is overwritten, and 4 is removed and inserted again.
        assert_eq!(store.put(B, 1, Mode::Claim), Leased::Present);
        assert_eq!(
            [store.put(B, 2, Mode::Insert), store.add(B, 2)],
            [Leased::Present; 2]
        );
        for write in [
            MapWrite::Insert(3_u32, 0_u32),
            MapWrite::Remove(4),
            MapWrite::Insert(4, 0),
        ] {
            store.apply::<MapWrote<u32>>(&command("map.write", &write));
        }
        for write in [
            SetWrite::Insert(3_u32),
            SetWrite::Remove(4),
            SetWrite::Insert(4),
        ] {
            store.apply::<SetWrote>(&command("set.write", &write));
        }
        store.wait(2);
        assert_eq!(store.keys(), [[1, 2, 3, 4]; 2]);
        store.wait(1);
        assert_eq!(store.keys(), [[2, 3, 4]; 2]);
        assert_eq!(store.put(A, 9, Mode::Insert), Leased::Ended);
        assert_eq!(store.lease(LeaseWrite::Revoke(B)), [Standing::Open(9_000)]);
        assert_eq!(store.keys(), [[3, 4]; 2]);
        assert!(store.annex().is_empty());
    }
}

#[test]
fn full_lease_takes_only_its_own_keys() {
    let mut store = Fixture::default();
    store.lease(LeaseWrite::Grant(A, 3_000));
    assert_eq!(store.add(A, 0), Leased::Inserted);
    let rest = (1..MAX_KEYS as u32).map(|key| store.put(A, key, Mode::Insert));
    assert_eq!(
        rest.filter(|leased| *leased == Leased::Inserted).count(),
        MAX_KEYS - 1
    );
    assert_eq!(
        [store.put(A, 0, Mode::Insert), store.add(A, 1)],
        [Leased::Full; 2]
    );
    assert_eq!(
        [store.put(A, 1, Mode::Insert), store.add(A, 0)],
        [Leased::Present; 2]
    );
    store.restore();
    assert_eq!(store.add(A, 1), Leased::Full);
    store.apply::<SetWrote>(&command("set.write", &SetWrite::Remove(0_u32)));
    assert_eq!(
        [store.add(A, 1), store.add(A, 2)],
        [Leased::Inserted, Leased::Full]
    );
}

#[test]
fn table_full_of_plain_leases_has_room_for_locks() {
    let mut store = Fixture::default();
    let mut ids = (0..).map(LeaseId);
    for id in ids.by_ref().take(MAX_LEASES - KEPT_FOR_LOCKS) {
        assert_eq!(store.lease(LeaseWrite::Grant(id, 9)), [Standing::Open(9)]);
    }
    let late = LeaseId(u64::MAX);
    assert_eq!(store.lease(LeaseWrite::Grant(late, 9)), [Standing::Ended]);

    for id in ids.take(KEPT_FOR_LOCKS) {
        let leased = store.acquire(id, Mode::Acquire);
        assert!(matches!(leased, Leased::Granted(_)), "{id}: {leased:?}");
    }
    assert_eq!(store.acquire(late, Mode::Acquire), Leased::Full);

    // A place that becomes free goes to a lock too.
    store.lease(LeaseWrite::Revoke(A));
    assert_eq!(store.lease(LeaseWrite::Grant(late, 9)), [Standing::Ended]);
    assert_eq!(
        store.acquire(late, Mode::Acquire),
        Leased::Granted(Standing::Waiting)
    );
}

#[test]
fn write_of_the_wrong_kind_changes_nothing() {
    let mut store = Fixture::default();
    store.lease(LeaseWrite::Grant(A, 3_000));
    store.put(A, 1, Mode::Insert);
    let before = store.annex();
    let clear = MapWrite::<u32, u32>::Clear;
    assert_eq!(
        store.leased("map.write", &clear, A, Mode::Insert),
        Leased::Unfit
    );
    assert_eq!(store.acquire(A, Mode::Insert), Leased::Unfit);
    assert_eq!(store.lease(LeaseWrite::Grant(A, 1)), [Standing::Ended]);
    assert_eq!(store.annex(), before);
}

#[test]
fn lock_passes_in_order_and_skips_dead_waiters() {
    let mut store = Fixture::default();
    assert_eq!(
        store.acquire(A, Mode::Acquire),
        Leased::Granted(Standing::Holds(1))
    );
    assert_eq!(store.acquire(B, Mode::TryAcquire), Leased::Taken(PEER, 1));
    for waiter in [C, LeaseId(7), LeaseId(8), B] {
        assert_eq!(
            store.acquire(waiter, Mode::Acquire),
            Leased::Granted(Standing::Waiting)
        );
    }
    store.put(A, 1, Mode::Insert);
    store.restore();

    // A revocation by token ends the holder's lease too.
    let release = command("lock.write", &LockWrite::Release { token: 1 });
    assert_eq!(store.apply::<LockWrote>(&release), LockWrote::Was(true));
    assert!(store.keys()[0].is_empty());
    assert_eq!(store.lease(LeaseWrite::Revoke(C)), [Standing::Holds(2)]);

    store.wait(4);
    assert_eq!(
        store.lease(LeaseWrite::Renew(vec![A, B])),
        [Standing::Ended, Standing::Waiting]
    );
    store.wait(1);
    assert_eq!(
        store.lease(LeaseWrite::Renew(vec![B])),
        [Standing::Holds(5_000)]
    );
    store.wait(59);
    assert_eq!(
        store.acquire(A, Mode::TryAcquire),
        Leased::Taken(PEER, 5_000)
    );
    store.wait(1);
    assert_eq!(
        store.acquire(A, Mode::TryAcquire),
        Leased::Granted(Standing::Holds(65_000))
    );
}

#[test]
fn queue_proceeds_after_a_holder_of_an_earlier_version() {
    let mut store = Fixture::default();
    let old = LockWrite::Acquire {
        peer: PEER,
        lease: 3_000,
    };
    store.apply::<LockWrote>(&command("lock.write", &old));
    assert_eq!(
        store.acquire(A, Mode::Acquire),
        Leased::Granted(Standing::Waiting)
    );
    store.wait(2);
    assert_eq!(store.lease(LeaseWrite::Renew(vec![A])), [Standing::Waiting]);
    store.wait(1);
    assert_eq!(
        store.lease(LeaseWrite::Renew(vec![A])),
        [Standing::Holds(3_000)]
    );
}

#[test]
fn import_restarts_each_lease_on_the_new_clocks() {
    let mut store = Fixture::default();
    store.lease(LeaseWrite::Grant(A, 5_000));
    store.put(A, 1, Mode::Insert);
    store.wait(4);
    store.restore();
    store.store.imported([9; 16], 7);
    store.now = 1_000_000;
    store.wait(5);
    assert_eq!(store.keys()[0], [1]);
    store.wait(1);
    assert!(store.keys()[0].is_empty());
}

#[test]
fn copy_of_leases_ignores_later_commands() {
    let mut store = Fixture::default();
    store.lease(LeaseWrite::Grant(A, 5_000));
    store.put(A, 1, Mode::Insert);
    let before = store.annex();
    let encode = Store::copy_leases(&store.store, &Arc::default()).unwrap();
    store.put(A, 2, Mode::Insert);
    store.lease(LeaseWrite::Revoke(A));
    assert_eq!(encode().unwrap(), before);
}

#[test]
fn annex_of_another_state_is_rejected() {
    let mut store = Fixture::default();
    store.lease(LeaseWrite::Grant(A, 5_000));
    store.put(A, 1, Mode::Insert);
    let annex = store.annex();
    let error = Store::load_leases(&mut Store::default(), &annex).unwrap_err();
    assert!(error.contains("not in its collection"), "{error}");
    for len in 0..annex.len() {
        assert!(
            Store::load_leases(&mut store.store, &annex[..len]).is_err(),
            "{len}"
        );
    }
}
