//! Changes that resolve, changes that are refused, and input that is no value.

use std::{collections::BTreeMap, fmt::Debug, marker::PhantomData, num::NonZeroU32};

use proptest::prelude::*;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Resolver;
use crate::{
    schema::{
        Kind, Readable, Schema, SchemaError,
        model::{Body, Field, Table, Type},
    },
    wire,
};

macro_rules! types {
    ($($item:item)+) => {$(#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)] $item)+};
}

fn resolver<W: DeserializeOwned, R: DeserializeOwned>() -> Result<Resolver<R>, SchemaError> {
    Resolver::new(&Schema::trace::<W>().unwrap())
}

#[track_caller]
fn check<W: Serialize + DeserializeOwned, R: DeserializeOwned + PartialEq + Debug>(
    written: W,
    read: R,
) {
    let bytes = wire::encode(&written).unwrap();
    assert_eq!(resolver::<W, R>().unwrap().decode(&bytes), Ok(read));
}

#[track_caller]
fn check_refused<W: DeserializeOwned, R: DeserializeOwned>(reason: &str) {
    let error = resolver::<W, R>().unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

types! {
    struct Plain { id: u32 }
    struct Optional { memo: Option<String>, id: u32 }
    struct Required { id: u32, size: u8 }
    struct Renamed { #[serde(alias = "id")] number: u32, #[serde(default)] size: u8 }
}

#[test]
fn fields_are_added_removed_and_renamed() {
    check(Plain { id: 7 }, Optional { memo: None, id: 7 });
    check(
        Optional {
            memo: Some("m".into()),
            id: 7,
        },
        Plain { id: 7 },
    );
    check(Plain { id: 7 }, Renamed { number: 7, size: 0 });
    check(Renamed { number: 7, size: 1 }, Plain { id: 7 });
    types! { struct Empty {} }
    check(Plain { id: 7 }, Empty {});
}

#[test]
fn integers_widen_and_newtypes_are_ignored() {
    types! { struct Cents(u64); }
    check(
        (200_u8, -100_i8, u32::MAX, u64::MAX, i64::MIN),
        (
            200_i16,
            -100_i64,
            Cents(u32::MAX.into()),
            i128::from(u64::MAX),
            i128::from(i64::MIN),
        ),
    );
    check(Cents(9), 9_u128);
    check_refused::<u64, u32>("written as u64 and cannot be read as u32");
    check_refused::<u32, i32>("cannot be read");
    check_refused::<i8, u64>("cannot be read");
}

#[test]
fn unsafe_changes_are_refused_with_reason() {
    types! {
        #[serde(deny_unknown_fields)] struct Strict { id: u32 }
        struct Unrelated { other: Option<u8> }
        struct Both { id: u32, number: u32 }
        struct With { id: u32, #[serde(deserialize_with = "Option::deserialize")] memo: Option<u8> }
        #[derive(Eq, PartialOrd, Ord)] struct LongKey { a: u8, b: u8 }
        #[derive(Eq, PartialOrd, Ord)] struct ShortKey { a: u8 }
    }
    check_refused::<Vec<Option<Plain>>, Vec<Option<Required>>>("missing field `size`");
    check_refused::<Plain, With>("missing field `memo`");
    check_refused::<Optional, Strict>("unknown field `memo`");
    check_refused::<Plain, Unrelated>("shares no name");
    check_refused::<Optional, Renamed>("`Renamed.memo` is written, but `Renamed.size` is read");
    check_refused::<Both, Renamed>("duplicate field");
    check_refused::<Renamed, Both>("matches two members");
    check_refused::<(u8, u8), (u8, u8, u8)>("cannot be read");
    check_refused::<BTreeMap<LongKey, u8>, BTreeMap<ShortKey, u8>>("keys cannot change");
}

#[test]
fn schema_without_alias_names_is_refused() {
    let released = Schema::decode(&Schema::trace::<Renamed>().unwrap().encode()).unwrap();
    let error = Resolver::<Optional>::new(&released).unwrap_err();
    assert!(error.to_string().contains("has aliases"), "{error}");
}

#[test]
fn each_struct_variant_is_tried() {
    types! {
        enum Old { A { id: u8 }, B { id: u8 } }
        enum New { A { id: u8, #[serde(default)] n: u8 }, B { id: u8, n: u8 } }
    }
    check_refused::<Old, New>("`New::B` does not accept the written fields: missing field `n`");
}

#[test]
fn unknown_variant_fails_one_value_or_becomes_other() {
    types! {
        enum New { Amend(String, u64), Cancel }
        enum Old { Cancel }
        enum Lenient { Cancel, #[serde(other)] Other }
    }
    let amend = New::Amend("a".into(), 300);
    check(New::Cancel, Old::Cancel);
    check((amend.clone(), 5), (Lenient::Other, 5));
    let read = resolver::<New, Old>()
        .unwrap()
        .decode(&wire::encode(&amend).unwrap());
    assert!(
        read.unwrap_err()
            .to_string()
            .contains("unknown variant `Amend`")
    );
}

#[test]
fn fields_that_reject_samples_pass_trial() {
    type Picky = (
        uuid::Uuid,
        url::Url,
        chrono::DateTime<chrono::Utc>,
        NonZeroU32,
        std::time::Duration,
    );
    types! {
        struct Old { picky: Picky, inner: Plain }
        struct New { inner: Optional, picky: Picky, memo: Option<u8> }
    }
    let picky = (
        uuid::Uuid::max(),
        "file:///a".parse().unwrap(),
        chrono::DateTime::UNIX_EPOCH,
        NonZeroU32::MAX,
        std::time::Duration::MAX,
    );
    let old = Old {
        picky,
        inner: Plain { id: 1 },
    };
    check(
        old.clone(),
        New {
            inner: Optional { memo: None, id: 1 },
            picky: old.picky,
            memo: None,
        },
    );
}

#[test]
fn endless_writer_types_hit_limits() {
    let field = |name: &str, ty| Field {
        name: name.into(),
        ty,
    };
    let named = |body| Type::Struct {
        name: "S".into(),
        body,
    };
    for endless in [
        named(Body::NewType(2)),
        Type::Array {
            item: 3,
            len: u32::MAX,
        },
        Type::Seq(3),
    ] {
        let root = named(Body::Struct(vec![field("id", 1), field("more", 2)]));
        let types = [root, Type::U32, endless, Type::Unit];
        let schema = |root| Schema::of_kind(Kind::Traced(Table::canonical(&types, root)));
        let read = Resolver::<Plain>::new(&schema(0))
            .unwrap()
            .decode(&wire::encode(&(1_u32, u32::MAX)).unwrap());
        assert!(read.unwrap_err().to_string().contains("nests too deeply"));
        assert!(Resolver::<Plain>::new(&schema(2)).is_err());
    }
}

/// One value of each kind that a reader may have to skip.
type Dropped = (
    bool,
    i8,
    i64,
    u16,
    f32,
    f64,
    char,
    Option<String>,
    [u32; 6],
    BTreeMap<u8, Vec<i16>>,
    Result<(), u8>,
);

types! {
    struct OldOrder { dropped: Dropped, px: u8, kind: OldKind, fills: BTreeMap<String, Plain>, children: Vec<OldOrder> }
    enum OldKind { Market, Limit { price: i32, gone: u64 }, Pair(char, bool), Text(String), Retired(u8) }
    struct NewOrder {
        children: Vec<NewOrder>,
        memo: Option<String>,
        fills: BTreeMap<String, Renamed>,
        #[serde(alias = "px")] price: i64,
        kind: NewKind,
    }
    enum NewKind { Added, Pair(char, bool), #[serde(alias = "Text")] Note(String), Limit { #[serde(default)] post: bool, price: i64 }, Market }
}

fn orders(depth: usize) -> BoxedStrategy<OldOrder> {
    let kind = prop_oneof![
        4 => Just(OldKind::Market),
        4 => any::<(i32, u64)>().prop_map(|(price, gone)| OldKind::Limit { price, gone }),
        4 => any::<(char, bool)>().prop_map(|(a, b)| OldKind::Pair(a, b)),
        4 => any::<String>().prop_map(OldKind::Text),
        1 => any::<u8>().prop_map(OldKind::Retired),
    ];
    let map = prop::collection::btree_map(any::<u8>(), any::<Vec<i16>>(), 0..3);
    let dropped = (
        any::<(bool, i8, i64, u16, f32, f64, char)>(),
        any::<(Option<String>, [u32; 6], Result<(), u8>)>(),
        map,
    )
        .prop_map(|(a, b, map)| (a.0, a.1, a.2, a.3, a.4, a.5, a.6, b.0, b.1, map, b.2));
    let fills =
        prop::collection::btree_map(".{0,4}", any::<u32>().prop_map(|id| Plain { id }), 0..3);
    let children = match depth {
        0 => Just(Vec::new()).boxed(),
        _ => prop::collection::vec(orders(depth - 1), 0..3).boxed(),
    };
    (dropped, any::<u8>(), kind, fills, children)
        .prop_map(|(dropped, px, kind, fills, children)| OldOrder {
            dropped,
            px,
            kind,
            fills,
            children,
        })
        .boxed()
}

/// CBOR writes the names, so serde alone decides what the new type reads.
#[test]
fn resolved_value_equals_cbor_value() {
    // The types lose and gain fields at once, as those in the history of a durable topic may.
    let written = Schema::trace::<OldOrder>().unwrap();
    let own = Schema::trace::<NewOrder>().unwrap();
    let plan = own.resolve_readable(Readable::of::<NewOrder>(), &written);
    let resolver = Resolver::<NewOrder> {
        plan: Some(plan.unwrap()),
        reader: PhantomData,
    };
    proptest!(|(order in orders(2), cut in any::<prop::sample::Index>())| {
        let mut cbor = Vec::new();
        ciborium::into_writer(&order, &mut cbor).unwrap();
        let expected = ciborium::from_reader::<NewOrder, _>(&cbor[..]).ok();
        let mut bytes = wire::encode(&order).unwrap();
        prop_assert_eq!(resolver.decode(&bytes).ok(), expected);
        prop_assert!(resolver.decode(&bytes[..cut.index(bytes.len())]).is_err());
        bytes.push(0);
        prop_assert!(resolver.decode(&bytes).is_err());
    });
}
