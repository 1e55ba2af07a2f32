//! Tests of the store's state machine, without a network.

use std::sync::Arc;

use mosaik_base::{schema::Schema, wire};
use mosaik_net::declare::SchemaSource;
use serde::{Deserialize, Serialize};

use super::{
    lock::state::{LockState, LockWrite, LockWrote},
    map::state::{MapState, MapWrite},
    published::Published,
    replica::{Alone, Layout, Replica, WRITE},
    state::{
        State,
        changes::Changes,
        stamp::{Origin, Stamps},
        ttl::{EXPIRE, MAX_EXPIRED},
    },
    transaction::{Draft, Proposal},
    vec::state::{VecState, VecWrite},
};
use crate::groups::{Application, Ctx, Cursor, Reply, TRANSACTION, number};

type Prices = MapState<String, u64>;
type PriceStore = Replica<Alone<Prices>>;

/// Two collections.
struct Market;

impl Layout for Market {
    type States = (Prices, (VecState<u64>, ()));

    const WRITES: &'static [&'static str] = &["prices.write", "trades.write"];

    fn schema() -> SchemaSource {
        SchemaSource::Traced(Schema::trace::<Vec<u64>>)
    }
}

/// Two collections of one type.
struct Pair<const ORDER: usize>;

impl<const ORDER: usize> Layout for Pair<ORDER> {
    type States = (Prices, (Prices, ()));

    const WRITES: &'static [&'static str] =
        [&["a.write", "b.write"], &["b.write", "a.write"]][ORDER];

    fn schema() -> SchemaSource {
        SchemaSource::Traced(Schema::trace::<Vec<u64>>)
    }
}

/// Applies a command and returns its encoded result.
fn apply<L: Layout>(store: &mut Replica<L>, ctx: &Ctx, name: &str, arguments: &[u8]) -> Vec<u8> {
    let command = [&number(name).to_le_bytes(), arguments].concat();
    let (operation, rest) = Replica::<L>::decode(&command).unwrap();
    assert!(rest.is_empty());
    let mut reply = Reply::default();
    store.run(ctx, operation, &mut reply).unwrap();
    reply.bytes().to_vec()
}

fn insert<L: Layout>(store: &mut Replica<L>, ctx: &Ctx, key: &str, price: u64) {
    let write = wire::encode(&MapWrite::Insert(key.to_owned(), price)).unwrap();
    apply(store, ctx, L::WRITES[0], &write);
}

fn price(published: &Published, key: &str) -> Option<u64> {
    let snapshot = published.load();
    let price = snapshot.state::<Prices>(0).get(&key.to_owned());
    price.map(|price| *price.value())
}

#[test]
fn applied_and_restored_states_are_published() {
    let ctx = Ctx::example();
    let mut store = PriceStore::default();
    let published = &store.published().clone();
    insert(&mut store, &ctx, "a", 1);
    assert_eq!(price(published, "a"), None, "the entry is not applied yet");
    store.publish(Cursor::bare(1));
    let held: Arc<Prices> = published.load().keep(0);
    insert(&mut store, &ctx, "a", 2);
    insert(&mut store, &ctx, "b", 3);
    store.publish(Cursor::bare(2));
    assert_eq!(price(published, "a"), Some(2));
    assert_eq!(*held.get(&"a".to_owned()).unwrap().value(), 1, "a snapshot");

    // Restore a different state that has issued the same number of stamps.
    let mut other = PriceStore::default();
    for _ in 0..3 {
        insert(&mut other, &ctx, "c", 4);
    }
    let encoded = wire::encode(&other.image()).unwrap();
    let mut restored = PriceStore::from_image(wire::decode(&encoded).unwrap());
    restored.succeed(&mut store);
    drop(store);
    assert_eq!(price(published, "a"), Some(2), "not published yet");
    restored.publish(Cursor::bare(3));
    assert_eq!(
        (price(published, "a"), price(published, "c")),
        (None, Some(4))
    );
}

#[test]
fn unchanged_collection_reuses_published_state() {
    let ctx = Ctx::example();
    let mut store = Replica::<Market>::default();
    let published = store.published().clone();
    let trade = wire::encode(&VecWrite::PushBack(7_u64)).unwrap();
    apply(&mut store, &ctx, "trades.write", &trade);
    insert(&mut store, &ctx, "a", 1);
    store.publish(Cursor::bare(1));
    let before = published.load_full();
    insert(&mut store, &ctx, "a", 2);
    store.publish(Cursor::bare(2));
    let after = published.load_full();
    assert_eq!((before.version, after.version), (1, 2));
    let trades = |snapshot: &super::published::StoreSnapshot| snapshot.keep::<VecState<u64>>(1);
    assert!(Arc::ptr_eq(&trades(&before), &trades(&after)));
    assert_eq!(trades(&after).len(), 1);
}

#[test]
fn snapshot_with_unissued_stamps_is_rejected() {
    let mut stamps = Stamps::default();
    let before = stamps.clone();
    let mut prices = Prices::default();
    let insert = MapWrite::Insert("a".into(), 1);
    prices.write(insert, &mut Changes::ignored().edit(&mut stamps));
    let encoded = |stamps: &Stamps| wire::encode(&(stamps, (&prices, ()))).unwrap();
    let is_sound = |bytes: &[u8]| wire::decode::<<PriceStore as Application>::Image>(bytes).is_ok();
    assert!(is_sound(&encoded(&stamps)));
    assert!(!is_sound(&encoded(&before)));
}

#[test]
fn snapshot_preserves_keys_and_values() {
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    enum Side {
        Buy,
        #[serde(skip)]
        Internal,
        Sell,
    }
    type Sides = MapState<Side, Side>;
    type SideStore = Replica<Alone<Sides>>;
    let rules = SideStore::interface().rules().clone();
    assert!(!rules.reads_back() && !Replica::<Market>::interface().rules().reads_back());
    let mut store = SideStore::default();
    let insert = |key, value| {
        let mut write = Vec::new();
        let written = wire::write(&MapWrite::Insert(key, value), &rules, &mut write);
        written.map(|_| write)
    };
    for (key, value) in [(Side::Buy, Side::Sell), (Side::Sell, Side::Buy)] {
        let write = insert(key, value).unwrap();
        apply(&mut store, &Ctx::example(), WRITE, &write);
    }
    assert!(insert(Side::Internal, Side::Buy).is_err());
    let mut snapshot = Vec::new();
    wire::write(&store.image(), &rules, &mut snapshot).unwrap();
    let mut restored = SideStore::from_image(wire::decode(&snapshot).unwrap());
    restored.publish(Cursor::bare(1));
    let snapshot = restored.published().load_full();
    let value = |key| {
        snapshot
            .state::<Sides>(0)
            .get(key)
            .map(|side| side.value().clone())
    };
    assert_eq!(value(&Side::Buy), Some(Side::Sell));
    assert_eq!(value(&Side::Sell), Some(Side::Buy));
}

#[test]
fn store_interface_depends_on_collections() {
    let print = |interface: crate::groups::Interface| interface.fingerprint().unwrap();
    let prices = print(PriceStore::interface());
    assert_eq!(prices, print(PriceStore::interface()));
    assert_ne!(
        prices,
        print(Replica::<Alone<MapState<String, u32>>>::interface())
    );
    assert_ne!(prices, print(Replica::<Market>::interface()));
    let one = print(Replica::<Pair<0>>::interface());
    let other = print(Replica::<Pair<1>>::interface());
    assert_ne!(one, other, "the order of collections must matter");
    let unknown = number("else").to_le_bytes();
    assert!(PriceStore::decode(&unknown).is_err());
}

/// Encodes a transaction that reads the price of `reads`, sets it to 10 and appends a trade.
fn propose(published: &Published, reads: &str) -> Vec<u8> {
    let snapshot = published.load();
    let mut proposal = Proposal::new(&snapshot);
    let mut prices = super::map::transaction::MapTransaction::new(Draft::new(
        0,
        number("prices.write"),
        snapshot.keep(0),
        Arc::default(),
    ));
    prices.get(&reads.to_owned());
    prices.insert(reads.to_owned(), 10_u64);
    let mut trades = super::vec::transaction::VecTransaction::new(Draft::new(
        1,
        number("trades.write"),
        snapshot.keep(1),
        Arc::default(),
    ));
    trades.push_back(10_u64);
    prices.draft.put(&mut proposal);
    trades.draft.put(&mut proposal);
    proposal.encode().unwrap()
}

#[test]
fn transaction_with_valid_reads_applies_atomically() {
    let ctx = Ctx::example();
    let mut store = Replica::<Market>::default();
    let published = store.published().clone();
    insert(&mut store, &ctx, "a", 1);
    store.publish(Cursor::bare(1));
    let first = propose(&published, "a");
    let applied = wire::encode(&true).unwrap();
    let refused = wire::encode(&false).unwrap();
    let trades = |store: &mut Replica<Market>| {
        store.publish(Cursor::bare(9));
        published.load().state::<VecState<u64>>(1).len()
    };
    // A write to a key that the transaction did not read is no conflict.
    insert(&mut store, &ctx, "b", 1);
    assert_eq!(apply(&mut store, &ctx, TRANSACTION, &first), applied);
    assert_eq!(price_after(&mut store, &published, "a"), Some(10));
    assert_eq!(trades(&mut store), 1);
    // On a second run, the transaction's read is stale.
    assert_eq!(apply(&mut store, &ctx, TRANSACTION, &first), refused);
    assert_eq!(price_after(&mut store, &published, "a"), Some(10));
    assert_eq!(trades(&mut store), 1);
}

fn price_after(store: &mut Replica<Market>, published: &Published, key: &str) -> Option<u64> {
    store.publish(Cursor::bare(9));
    price(published, key)
}

#[test]
fn transaction_from_other_charter_must_retry() {
    let ctx = Ctx::example();
    let other = Ctx::example_of([8; 16]);
    let mut store = Replica::<Market>::default();
    let published = store.published().clone();
    insert(&mut store, &ctx, "a", 1);
    store.publish(Cursor::bare(1));
    let first = propose(&published, "a");
    let applied = wire::encode(&true).unwrap();
    let refused = wire::encode(&false).unwrap();
    assert_eq!(apply(&mut store, &other, TRANSACTION, &first), refused);
    store.publish(Cursor::bare(2));
    assert_eq!(
        published.load().origin,
        Origin::of([8; 16]),
        "the new origin must be published for the retry"
    );
    let again = propose(&published, "a");
    assert_eq!(apply(&mut store, &other, TRANSACTION, &again), applied);
    // The charter does not matter for a transaction without reads.
    let snapshot = published.load();
    let mut proposal = Proposal::new(&snapshot);
    let draft = Draft::new(1, number("trades.write"), snapshot.keep(1), Arc::default());
    let mut trades = super::vec::transaction::VecTransaction::new(draft);
    trades.push_back(10_u64);
    trades.draft.put(&mut proposal);
    let blind = proposal.encode().unwrap();
    let third = Ctx::example_of([9; 16]);
    assert_eq!(apply(&mut store, &third, TRANSACTION, &blind), applied);
}

#[test]
fn transaction_from_before_import_is_rejected() {
    let ctx = Ctx::example();
    let mut store = Replica::<Market>::default();
    let mut other = Replica::<Market>::default();
    insert(&mut store, &ctx, "a", 1);
    insert(&mut other, &ctx, "a", 2);
    let published = store.published().clone();
    store.publish(Cursor::bare(1));
    let before = propose(&published, "a");
    // The imported state has the same stamps, whichever charter it comes from.
    let image = wire::encode(&other.image()).unwrap();
    let mut imported = Replica::<Market>::from_image(wire::decode(&image).unwrap());
    imported.succeed(&mut store);
    imported.imported(ctx.charter_id(), 2);
    let applied = wire::encode(&true).unwrap();
    let refused = wire::encode(&false).unwrap();
    assert_eq!(apply(&mut imported, &ctx, TRANSACTION, &before), refused);
    imported.publish(Cursor::bare(3));
    let after = propose(&published, "a");
    assert_eq!(apply(&mut imported, &ctx, TRANSACTION, &after), applied);
    // The same holds after a snapshot of the imported state is restored.
    let image = wire::encode(&imported.image()).unwrap();
    let mut restored = Replica::<Market>::from_image(wire::decode(&image).unwrap());
    restored.succeed(&mut imported);
    restored.publish(Cursor::bare(3));
    let again = propose(&published, "a");
    assert_eq!(apply(&mut restored, &ctx, TRANSACTION, &before), refused);
    assert_eq!(apply(&mut restored, &ctx, TRANSACTION, &again), applied);
}

#[test]
fn expired_keys_are_removed_before_command() {
    let mut store = Replica::<Market>::default();
    let published = store.published().clone();
    let expiry = published.expiry();
    let at = Ctx::example_at;
    let insert_for = |key: &str, millis| {
        wire::encode(&MapWrite::InsertFor(key.to_owned(), 1_u64, millis)).unwrap()
    };
    apply(&mut store, &at(1000), "prices.write", &insert_for("a", 10));
    apply(&mut store, &at(1000), "prices.write", &insert_for("b", 20));
    store.publish(Cursor::bare(1));
    assert_eq!(expiry.borrow().expiry.clock, Some(1010));
    let reads_a = propose(&published, "a");
    let reads_b = propose(&published, "b");
    let applied = wire::encode(&true).unwrap();
    let refused = wire::encode(&false).unwrap();
    assert_eq!(apply(&mut store, &at(1010), TRANSACTION, &reads_a), refused);
    assert_eq!(
        apply(&mut store, &at(1019), TRANSACTION, &reads_b),
        applied,
        "the key has not expired yet"
    );
    store.publish(Cursor::bare(2));
    assert_eq!(
        (price(&published, "a"), price(&published, "b")),
        (None, Some(10))
    );
    assert_eq!(expiry.borrow().left(), None);
    apply(&mut store, &at(1020), "prices.write", &insert_for("c", 5));
    let expire = |store: &mut Replica<Market>, now| apply(store, &at(now), EXPIRE, &[]);
    let count = |count: u64| wire::encode(&count).unwrap();
    assert_eq!(expire(&mut store, 1024), count(0));
    assert_eq!(expire(&mut store, 1025), count(1));
    store.publish(Cursor::bare(3));
    assert_eq!(
        (price(&published, "b"), price(&published, "c")),
        (Some(10), None)
    );
}

#[test]
fn expiry_per_command_is_limited() {
    let mut store = PriceStore::default();
    let many = MAX_EXPIRED + 10;
    for key in 0..many {
        let write = MapWrite::InsertFor(key.to_string(), 1_u64, 0);
        apply(
            &mut store,
            &Ctx::example(),
            WRITE,
            &wire::encode(&write).unwrap(),
        );
    }
    let expire = |store: &mut PriceStore| {
        let expired = apply(store, &Ctx::example_at(1), EXPIRE, &[]);
        wire::decode::<u64>(&expired).unwrap()
    };
    // A key with a zero time to live is removed by the next command.
    assert_eq!(expire(&mut store), 1);
    for key in 0..many {
        let write = MapWrite::InsertFor(key.to_string(), 1_u64, 9);
        apply(
            &mut store,
            &Ctx::example(),
            WRITE,
            &wire::encode(&write).unwrap(),
        );
    }
    let ctx = Ctx::example_at(9);
    for left in [10, 0] {
        apply(&mut store, &ctx, EXPIRE, &[]);
        store.publish(Cursor::bare(1));
        let snapshot = store.published().load_full();
        assert_eq!(snapshot.state::<Prices>(0).len(), left);
    }
}

#[test]
fn malformed_transaction_fails_to_decode() {
    let store = Replica::<Market>::default();
    let published = store.published().clone();
    let arguments = propose(&published, "a");
    let command = [&number(TRANSACTION).to_le_bytes(), arguments.as_slice()].concat();
    assert!(Replica::<Market>::decode(&command).is_ok());
    for len in 0..command.len() {
        assert!(Replica::<Market>::decode(&command[..len]).is_err(), "{len}");
    }
    assert!(
        PriceStore::decode(&command).is_err(),
        "this store has only one collection"
    );
    // The part count exceeds the input.
    let many = wire::encode(&(Origin::default(), u32::MAX)).unwrap();
    let many = [&number(TRANSACTION).to_le_bytes(), many.as_slice()].concat();
    assert!(Replica::<Market>::decode(&many).is_err());
    assert_eq!(Alone::<Prices>::WRITES, [WRITE]);
}

#[test]
fn imported_lock_keeps_lease_and_token_floor() {
    type LockStore = Replica<Alone<LockState>>;
    let acquire = |store: &mut LockStore, now, lease| {
        let peer = mosaik_base::id::PeerId::from_bytes([1; 32]);
        let write = wire::encode(&LockWrite::Acquire { peer, lease }).unwrap();
        match wire::decode(&apply(store, &Ctx::example_at(now), WRITE, &write)).unwrap() {
            LockWrote::Held(holder, _) => (holder.token, holder.until),
            LockWrote::Was(_) => panic!("expected the holder"),
        }
    };
    let mut old = LockStore::default();
    let mut ahead = LockStore::default();
    acquire(&mut old, 90_000, 20_000);
    acquire(&mut ahead, 500_000, 1);
    for (current, exported_at, expected) in [
        (&LockStore::default(), Some(91_000), (90_000, 19_100)),
        // An older version does not mark its export.
        (&LockStore::default(), None, (90_000, 60_100)),
        (&old, Some(91_000), (90_000, 110_000)),
        (&ahead, Some(91_000), (500_001, 19_100)),
    ] {
        let mut image = old.image();
        if let Some(uptime) = exported_at {
            LockStore::exported(&mut image, uptime);
        }
        current.rebase().unwrap()(&mut image, (100, 100));
        let image = wire::decode(&wire::encode(&image).unwrap()).unwrap();
        assert_eq!(acquire(&mut LockStore::from_image(image), 100, 1), expected);
    }
}
