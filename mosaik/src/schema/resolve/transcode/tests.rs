//! Conversions between schemas, compared with serde's own reading by name.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use proptest::prelude::*;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Dropped, Transcoder};
use crate::{
    schema::{FullSchema, Schema},
    wire,
};

macro_rules! types {
    ($($item:item)+) => {$(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)+};
}

types! {
    struct Old { id: u8, side: OldSide, legs: BTreeMap<String, Old> }
    enum OldSide { Buy, Sell { limit: i16 } }
    struct New {
        #[serde(default = "venue")]
        venue: String,
        legs: BTreeMap<String, New>,
        #[serde(alias = "id")]
        number: i64,
        side: Wrapped,
    }
    struct Wrapped(NewSide);
    enum NewSide { Short, Sell { limit: i16, memo: Option<String> }, Buy }
}

fn venue() -> String {
    "XLON".into()
}

fn full<T: Serialize + DeserializeOwned>() -> Arc<FullSchema> {
    let (schema, rules) = Schema::trace_written::<T>(false);
    let sent = wire::encode(&FullSchema::of::<T>(&schema.unwrap(), &rules)).unwrap();
    wire::decode(&sent).unwrap()
}

fn both_ways() -> [Transcoder; 2] {
    let (old, new) = (full::<Old>(), full::<New>());
    [
        Transcoder::new(&old, &new).unwrap(),
        Transcoder::new(&new, &old).unwrap(),
    ]
}

fn orders() -> impl Strategy<Value = Old> {
    let order = |((id, limit), legs): ((u8, Option<i16>), _)| Old {
        id,
        side: limit.map_or(OldSide::Buy, |limit| OldSide::Sell { limit }),
        legs,
    };
    let leaf = (any::<(u8, Option<i16>)>(), Just(BTreeMap::new())).prop_map(order);
    leaf.prop_recursive(3, 16, 3, move |inner| {
        (
            any::<(u8, Option<i16>)>(),
            prop::collection::btree_map(".{0,3}", inner, 0..3),
        )
            .prop_map(order)
    })
}

#[test]
fn converted_value_equals_cbor_value_and_converts_back() {
    let [forward, back] = both_ways();
    proptest!(|(order in orders(), noise in any::<Vec<u8>>())| {
        let mut cbor = Vec::new();
        ciborium::into_writer(&order, &mut cbor).unwrap();
        let expected: New = ciborium::from_reader(&cbor[..]).unwrap();
        let old = wire::encode(&order).unwrap();
        let new = forward.convert(&old, Dropped::MustBeDefault).unwrap();
        prop_assert_eq!(&new, &wire::encode(&expected).unwrap());
        prop_assert_eq!(back.convert(&new, Dropped::MustBeDefault).unwrap(), old.clone());
        prop_assert_eq!(
            forward.convert(&[&old[..], &noise].concat(), Dropped::Ignored).is_ok(),
            noise.is_empty()
        );
    });
}

#[test]
fn value_that_would_not_return_is_refused() {
    let [_, back] = both_ways();
    let check = |change: fn(&mut New), words: &str, can_ignore: bool| {
        let mut order = New {
            venue: venue(),
            legs: BTreeMap::new(),
            number: 1,
            side: Wrapped(NewSide::Buy),
        };
        change(&mut order);
        let bytes = wire::encode(&order).unwrap();
        let error = back.convert(&bytes, Dropped::MustBeDefault).unwrap_err();
        assert!(error.contains(words), "{error}");
        assert_eq!(back.convert(&bytes, Dropped::Ignored).is_ok(), can_ignore);
    };
    check(|order| order.venue.clear(), "`New.venue` has a value", true);
    check(|order| order.number = 256, "out of the range", false);
    check(
        |order| order.side.0 = NewSide::Short,
        "`NewSide::Short`",
        false,
    );
}

#[test]
fn new_field_needs_constant_default() {
    fn next() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }
    types! {
        struct Before { id: u8 }
        struct Required { id: u8, at: u64 }
        struct Varying { id: u8, #[serde(default = "next")] at: u64 }
    }
    for new in [full::<Required>(), full::<Varying>()] {
        let error = Transcoder::new(&full::<Before>(), &new).unwrap_err();
        assert!(
            error.contains("at` is not written, and has no constant default"),
            "{error}"
        );
    }
}

#[test]
fn omitted_fields_give_released_bytes() {
    types! {
        struct Sparse { #[serde(skip_serializing_if = "Option::is_none")] memo: Option<u8>, id: u8 }
        enum Gapped { #[serde(skip)] _Hidden, Shown }
    }
    let sparse = full::<Vec<Sparse>>();
    assert_eq!(
        sparse.released(&[2, 0, 0, 1, 0, 7]).unwrap(),
        [2, 0, 1, 0, 7]
    );
    assert!(!sparse.is_irregular && full::<Gapped>().is_irregular);
}

#[test]
fn endless_nesting_fails_within_stack() {
    let [forward, _] = both_ways();
    let error = forward
        .convert(&[0, 0, 1, 0].repeat(10_000), Dropped::Ignored)
        .unwrap_err();
    assert!(error.contains("nests too deeply"), "{error}");
}
