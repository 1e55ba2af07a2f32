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
    error_text::ErrorText,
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
    let old = full::<Old>();
    let new = full::<New>();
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

/// Feeds a value in parts of this size. Returns the result, and the most output that had to wait.
fn in_parts(
    transcoder: &Transcoder,
    bytes: &[u8],
    dropped: Dropped,
    size: usize,
) -> Result<(Vec<u8>, usize), ErrorText> {
    let mut conversion = transcoder.begin(dropped, bytes.len())?;
    let mut out = Vec::new();
    let mut part = 0..0;
    let mut waiting = 0;
    while !conversion.is_done() {
        part.end = bytes.len().min(part.end + size);
        part.start += conversion.feed(&bytes[part.clone()], part.end == bytes.len())?;
        conversion.release(&mut out).unwrap();
        waiting = waiting.max(conversion.out.len());
    }
    assert_eq!(part.start, bytes.len());
    Ok((out, waiting))
}

#[test]
fn parts_of_any_size_give_the_same_value() {
    let [forward, back] = both_ways();
    proptest!(|(order in orders(), size in 1..40_usize)| {
        let old = wire::encode(&order).unwrap();
        let new = forward.convert(&old, Dropped::MustBeDefault).unwrap();
        let convert = |way, bytes| in_parts(way, bytes, Dropped::MustBeDefault, size);
        prop_assert_eq!(&convert(&forward, &old).unwrap().0, &new);
        prop_assert_eq!(&convert(&back, &new).unwrap().0, &old);
        prop_assert!(convert(&back, &new[..new.len() - 1]).is_err());
    });
}

#[test]
fn large_fields_do_not_wait_in_memory() {
    types! {
        struct Before { a: u8, b: u8, rows: Vec<(u128, String)>, text: String, c: u8, d: u8 }
        enum Shape { Dot, Line([u16; 3], Option<char>) }
        struct After {
            b: u8,
            a: u8,
            #[serde(default)]
            shapes: BTreeMap<u32, Shape>,
            rows: Vec<(u128, String)>,
            text: String,
            d: u8,
            #[serde(default)]
            memo: String,
            c: u8,
        }
    }
    let before = Before {
        a: 1,
        b: 2,
        rows: vec![(u128::MAX, "row".into()); 10_000],
        text: "x".repeat(100_000),
        c: 3,
        d: 4,
    };
    let old = full::<Before>();
    let new = full::<After>();
    let forward = Transcoder::new(&old, &new).unwrap();
    let back = Transcoder::new(&new, &old).unwrap();
    let old = wire::encode(&before).unwrap();
    let (new, waiting) = in_parts(&forward, &old, Dropped::MustBeDefault, 100).unwrap();
    assert!(waiting < 10, "{waiting}");
    let mut after: After = wire::decode(&new).unwrap();
    assert_eq!([after.a, after.b, after.c, after.d], [1, 2, 3, 4]);

    let line = |at| (at, Shape::Line([1, 300, 2], Some('é')));
    after.shapes.extend((0..10_000).map(line));
    after.shapes.insert(7, Shape::Dot);
    after.memo = "y".repeat(100_000);
    let new = wire::encode(&after).unwrap();
    let (returned, waiting) = in_parts(&back, &new, Dropped::Ignored, 100).unwrap();
    assert!(returned == old && waiting < 10, "{waiting}");
    let error = in_parts(&back, &new, Dropped::MustBeDefault, 100).unwrap_err();
    assert!(error.contains("`After.shapes` has a value"), "{error}");

    let source = |to: &mut dyn std::io::Write| to.write_all(&new);
    let mut piped = Vec::new();
    let result = back.pipe(&source, Dropped::Ignored, &mut piped);
    assert!(result.unwrap().is_ok() && piped == old);
    let losses = back.losses(&source).unwrap();
    let losses = Vec::from_iter(losses.iter().map(|(path, count)| (&**path, *count)));
    assert_eq!(losses, [("After.memo", 1), ("After.shapes", 1)]);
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

/// A switch in a stored log must have the same result in each replay.
#[test]
fn limits_are_those_of_released_versions() {
    types! {
        enum Chain { End, Link(Box<Chain>) }
        struct Lost { id: u8, chain: Chain }
        struct Short { id: u8 }
        struct Pair { a: (), b: () }
        struct Swapped { b: (), a: () }
    }
    let check =
        |transcoder: Result<Transcoder, _>, most: usize, value: &dyn Fn(usize) -> Vec<u8>| {
            let transcoder: Transcoder = transcoder.unwrap();
            let fits = |count| transcoder.convert(&value(count), Dropped::Ignored).is_ok();
            assert!(fits(most) && !fits(most + 1), "{most}");
            let pipes = |count| transcoder.losses(&|to| to.write_all(&value(count))).is_ok();
            assert!(pipes(most) && !pipes(most + 1), "{most}");
        };
    let chain = |links| [vec![1; links], vec![0]].concat();
    let kept = Transcoder::new(&full::<Chain>(), &full::<Chain>());
    check(kept, 511, &chain);
    let dropped = Transcoder::new(&full::<Lost>(), &full::<Short>());
    check(dropped, 1022, &|links| [vec![7], chain(links)].concat());
    let swapped = Transcoder::new(&full::<Vec<Pair>>(), &full::<Vec<Swapped>>());
    check(swapped, 21_861, &|rows| wire::encode(&rows).unwrap());
}

#[test]
fn endless_nesting_fails_within_stack() {
    let [forward, _] = both_ways();
    let error = forward
        .convert(&[0, 0, 1, 0].repeat(10_000), Dropped::Ignored)
        .unwrap_err();
    assert!(error.contains("nests too deeply"), "{error}");
}
