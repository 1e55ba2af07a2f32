//! Tests of the comparison between a state and the state that its snapshot decodes to.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
    io,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use mosaik_base::{rt::COSTLY_COPY, wire::Window};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::machine::{
    Ctx, Machine, Program, StateMachine, Unencodable, applier::Applier, captured::Captured,
    recorder::Recorder,
};

/// One sample cannot be written, so the samples prove no type that holds a price.
#[derive(Clone, Serialize, Deserialize)]
enum Price {
    Cents(u64),
    #[serde(skip_serializing)]
    Legacy,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Book<T> {
    prices: HashMap<u8, Price>,
    part: T,
}

trait Part: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Part for T {}

impl<T: Part> StateMachine for Book<T> {
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, (): ()) {}

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

fn machine_with<T: Part>(part: T) -> Machine {
    let (program, _) = Program::of::<Book<T>>().unwrap();
    assert!(program.rules().reads_back());
    let machine = Machine::with::<Book<T>>(program.rules().clone());
    let prices = (0..50).map(|n| (n, Price::Cents(n.into()))).collect();
    let mut book = Book { prices, part };
    machine.local().shared.write().state.hand_over(&mut book);
    machine
}

fn check(captured: Captured, is_same: bool) {
    match captured.into_bytes() {
        Ok(_) => assert!(is_same),
        Err(error) => {
            assert!(!is_same, "{error}");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.get_ref().unwrap().is::<Unencodable>());
            assert!(error.to_string().contains("another value"), "{error}");
        }
    }
}

/// Deserializes its fields in a different order than it serializes them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Swapped")]
struct Fill {
    price: u64,
    size: u64,
}

#[derive(Deserialize)]
struct Swapped {
    size: u64,
    price: u64,
}

impl From<Swapped> for Fill {
    fn from(Swapped { size, price }: Swapped) -> Self {
        Self { price, size }
    }
}

#[test]
fn swapped_fields_beside_a_hash_map_fail() {
    let fill = |size| machine_with(Fill { price: 5, size });
    check(fill(5).snapshot(), true);
    check(fill(7).snapshot(), false);
    check(fill(7).export(0), false);
}

#[test]
fn variant_that_is_read_as_another_fails() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(from = "u8")]
    enum Side {
        #[default]
        BuySell,
        SellBuy,
    }
    impl From<u8> for Side {
        fn from(_: u8) -> Self {
            Self::BuySell
        }
    }
    check(machine_with(Side::BuySell).snapshot(), true);
    check(machine_with(Side::SellBuy).snapshot(), false);
}

#[test]
fn items_in_another_order_are_the_same() {
    /// Neither the list nor the text shows that it holds a set.
    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(from = "(Vec<char>, String)", into = "(Vec<char>, String)")]
    struct Flags(HashSet<char>);
    impl From<Flags> for (Vec<char>, String) {
        fn from(Flags(flags): Flags) -> Self {
            (flags.iter().copied().collect(), flags.iter().collect())
        }
    }
    impl From<(Vec<char>, String)> for Flags {
        fn from((flags, _): (Vec<char>, String)) -> Self {
            Self(flags.into_iter().collect())
        }
    }
    check(machine_with(Flags(('a'..='z').collect())).snapshot(), true);
}

/// Writes another number each time.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Age(#[serde(serialize_with = "elapsed")] u64);

fn elapsed<S: Serializer>(_: &u64, output: S) -> Result<S::Ok, S::Error> {
    static NOW: AtomicU64 = AtomicU64::new(0);
    output.serialize_u64(NOW.fetch_add(1, Relaxed))
}

#[test]
fn value_that_changes_by_itself_is_not_compared() {
    check(machine_with(Age(0)).snapshot(), true);
}

#[test]
fn moving_counter_hides_no_swapped_fields() {
    /// Stands for a counter that the copy shares with a running program. A decoded counter stands still.
    #[derive(Clone, Default, Deserialize)]
    #[serde(from = "u64")]
    struct Counter(Option<u64>);
    impl From<u64> for Counter {
        fn from(count: u64) -> Self {
            Self(Some(count))
        }
    }
    impl Serialize for Counter {
        fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
            match self.0 {
                Some(count) => output.serialize_u64(count),
                None => elapsed(&0, output),
            }
        }
    }
    let snapshot = |size| machine_with((Counter(None), Fill { price: 5, size })).snapshot();
    check(snapshot(5), true);
    check(snapshot(7), false);
}

#[test]
fn lost_unit_fails_beside_a_value_that_changes_by_itself() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Size(#[serde(serialize_with = "unwrapped", deserialize_with = "wrapped")] Option<u8>);
    fn unwrapped<S: Serializer>(size: &Option<u8>, output: S) -> Result<S::Ok, S::Error> {
        match size {
            Some(size) => size.serialize(output),
            None => output.serialize_unit(),
        }
    }
    fn wrapped<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u8>, D::Error> {
        u8::deserialize(input).map(Some)
    }
    let snapshot = |size| machine_with((Size(size), Some(0_u8), Age(0))).snapshot();
    check(snapshot(Some(1)), true);
    // These are also the bytes of `(Size(Some(1)), None, Age(0))`.
    let error = snapshot(None).into_bytes().unwrap_err();
    assert!(error.to_string().contains("writes nothing"), "{error}");
}

#[test]
fn costly_copy_is_digested_before_a_further_copy() {
    static DIGESTS: AtomicU64 = AtomicU64::new(0);
    fn counted<S: Serializer>(byte: &u8, output: S) -> Result<S::Ok, S::Error> {
        DIGESTS.fetch_add(1, Relaxed);
        output.serialize_u8(*byte)
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Slow(#[serde(serialize_with = "counted")] u8);
    impl Clone for Slow {
        #[expect(clippy::disallowed_methods, reason = "the sleep plays a slow clone")]
        fn clone(&self) -> Self {
            std::thread::sleep(COSTLY_COPY);
            Self(self.0)
        }
    }
    let machine = machine_with(Slow(1));
    let recorder = Recorder::default();
    DIGESTS.store(0, Relaxed);
    let first = recorder.freeze(&machine);
    assert_eq!(DIGESTS.load(Relaxed), 0);
    let second = recorder.freeze(&machine);
    assert_eq!(DIGESTS.load(Relaxed), 1);
    assert!(first.digest.is_ok() && first.digest == second.digest);
    assert_eq!(DIGESTS.load(Relaxed), 2);

    // The decoding of a snapshot makes a copy too.
    let mut applier = Applier::new(machine, super::CHARTER_ID, None).unwrap();
    let _waiting = applier.recorder().clone().freeze(applier.machine());
    let restore = applier.restoring();
    DIGESTS.store(0, Relaxed);
    assert!(restore(&mut Window::of(&[])).is_err());
    assert_eq!(DIGESTS.load(Relaxed), 1);
}

#[test]
fn comparison_holds_one_copy_at_a_time() {
    thread_local! {
        static LIVE: Cell<u32> = const { Cell::new(0) };
        static PEAK: Cell<u32> = const { Cell::new(0) };
    }
    #[derive(Serialize, Deserialize)]
    #[serde(from = "u8")]
    struct Counted(u8);
    impl From<u8> for Counted {
        fn from(byte: u8) -> Self {
            LIVE.set(LIVE.get() + 1);
            PEAK.set(PEAK.get().max(LIVE.get()));
            Self(byte)
        }
    }
    impl Clone for Counted {
        fn clone(&self) -> Self {
            self.0.into()
        }
    }
    impl Drop for Counted {
        fn drop(&mut self) {
            LIVE.set(LIVE.get() - 1);
        }
    }
    let machine = machine_with(Some(Counted::from(1)));
    PEAK.set(LIVE.get());
    let captured = machine.snapshot();
    let round_trip = captured.round_trip.clone();
    check(captured, true);
    assert!(round_trip.is_compared());
    assert_eq!([LIVE.get(), PEAK.get()], [1, 2]);
}
