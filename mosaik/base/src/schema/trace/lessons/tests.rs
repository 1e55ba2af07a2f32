//! Tests that values with serde attributes either round-trip or fail at the writer.

use std::{
    assert_matches,
    collections::BTreeMap,
    fmt::Debug,
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering},
};

use serde::{Deserialize, de::DeserializeOwned};

use super::*;
use crate::schema::{Readable, Schema, SchemaError};

fn rules<T: Serialize + DeserializeOwned>() -> Rules {
    let (schema, rules) = Schema::trace_written::<T>(false);
    assert_eq!(schema, Schema::trace::<T>(), "comparing changes no schema");
    schema.expect("the type can be traced");
    rules
}

/// Writes a value as producers do.
fn written<T: Serialize + DeserializeOwned>(
    value: &T,
    rules: &Rules,
) -> Result<Vec<u8>, Unwritable> {
    let mut bytes = Vec::new();
    let remarks = wire::write(value, rules, &mut bytes)?;
    if rules.is_partial() {
        let sent = Sent {
            bytes: &bytes,
            units: remarks.units,
            original: Some(&|rules, out| wire::write_erased(value, rules, out)),
        };
        wire::read_back::<T>(sent, rules)?;
    }
    Ok(bytes)
}

/// Checks that readers get each value as it was written.
#[track_caller]
fn carries<T: Serialize + DeserializeOwned + PartialEq + Debug>(values: Vec<T>) {
    let rules = rules::<T>();
    for value in values {
        let bytes = written(&value, &rules).unwrap();
        assert_eq!(wire::decode::<T>(&bytes), Ok(value));
    }
}

#[track_caller]
fn refuses<T: Serialize + DeserializeOwned>(value: &T, words: &str) {
    let written = written(value, &rules::<T>());
    let error = written.unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

/// Checks that a type is refused as a whole.
#[track_caller]
fn never_carries<T: Serialize + DeserializeOwned>(words: &str) {
    let (schema, _) = Schema::trace_written::<T>(false);
    let error = schema.unwrap_err();
    assert!(matches!(error, SchemaError::Mismatched { .. }), "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Side {
    #[serde(skip)]
    Draft,
    Buy,
    #[serde(skip)]
    Internal(u8),
    Sell {
        fee: Option<u8>,
    },
    Nested(Box<Self>, u8),
    Cancel,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Wrap<T>(T);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Page<T> {
    items: Vec<T>,
    last: Result<T, Option<Side>>,
}

fn sides() -> Vec<Side> {
    let nested = Side::Nested(Box::new(Side::Cancel), 3);
    vec![
        Side::Buy,
        Side::Sell { fee: Some(2) },
        Side::Nested(Box::new(nested.clone()), 4),
        nested,
        Side::Cancel,
    ]
}

#[test]
fn variants_after_skipped_variant_round_trip() {
    carries(sides());
    carries(sides().into_iter().map(Wrap).map(Some).collect());
    carries(vec![BTreeMap::from_iter(sides().into_iter().zip(sides()))]);
    let page = |side| Page {
        items: sides(),
        last: Ok(side),
    };
    carries(sides().into_iter().map(page).collect());
    let other = Page {
        items: vec![Wrap(Side::Cancel)],
        last: Err(Some(Side::Cancel)),
    };
    carries(vec![other]);
    refuses(&Side::Draft, "Side::Draft cannot be serialized");
    refuses(
        &Wrap(Side::Internal(1)),
        "Side::Internal cannot be serialized",
    );
}

#[test]
fn renamed_and_aliased_variants_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "lowercase", deserialize = "UPPERCASE"))]
    enum Renamed {
        One,
        #[serde(skip)]
        Gone,
        Two,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Aliased {
        #[serde(alias = "Uno")]
        One,
        #[serde(skip)]
        Gone,
        Two(NonZeroU32),
        #[serde(alias = "Tres")]
        Three,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Fallback {
        #[serde(alias = "Uno")]
        One,
        #[serde(skip)]
        Gone,
        Two,
        #[serde(other)]
        Other,
    }
    carries(vec![Renamed::One, Renamed::Two]);
    refuses(&Renamed::Gone, "cannot be serialized");
    let two = || Aliased::Two(NonZeroU32::MIN);
    carries(vec![
        (Aliased::One, NonZeroU32::MIN),
        (two(), NonZeroU32::MIN),
        (Aliased::Three, NonZeroU32::MAX),
    ]);
    refuses(&Aliased::Gone, "cannot be serialized");
    carries(vec![Fallback::One, Fallback::Two, Fallback::Other]);
    refuses(&Fallback::Gone, "cannot be serialized");
}

#[test]
fn type_rejecting_some_samples_round_trips() {
    /// A sell order has a price; a buy order has none.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(try_from = "(Side, Option<u8>)")]
    struct Order(Side, Option<u8>);

    impl TryFrom<(Side, Option<u8>)> for Order {
        type Error = &'static str;

        fn try_from((side, price): (Side, Option<u8>)) -> Result<Self, &'static str> {
            let is_sound = (side == Side::Buy) == price.is_none();
            is_sound.then_some(Self(side, price)).ok_or("not sound")
        }
    }
    carries(vec![
        Order(Side::Buy, None),
        Order(Side::Sell { fee: None }, Some(1)),
        Order(Side::Cancel, Some(2)),
    ]);
}

#[test]
fn variant_that_one_side_skips_is_refused() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Half {
        One,
        #[serde(skip_serializing)]
        Unwritten,
        Two,
        #[serde(skip_deserializing)]
        Unread,
        Three(u8),
    }
    carries(vec![Half::One, Half::Two, Half::Three(3)]);
    refuses(&Half::Unwritten, "cannot be serialized");
    refuses(&vec![Half::One, Half::Unread], "`Half::Unread`");
}

#[test]
fn field_may_be_omitted_only_if_empty() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Client {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        desk: Option<u8>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        #[serde(skip_serializing_if = "is_seven")]
        fee: u8,
    }
    fn is_seven(fee: &u8) -> bool {
        *fee == 7
    }
    let client = |desk, tags, name: &str, fee| Client {
        id: 1,
        desk,
        tags,
        name: name.into(),
        fee,
    };
    carries(vec![
        client(None, vec![], "", 0),
        client(Some(0), vec!["a".into()], "b", 1),
    ]);
    carries(vec![BTreeMap::from([(3, client(None, vec![], "", 2))])]);
    refuses(&client(None, vec![], "", 7), "the field `fee` of `Client`");
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pair(
        #[serde(skip_serializing_if = "Option::is_none")] Option<u8>,
        u8,
    );
    carries(vec![Pair(Some(1), 2)]);
    refuses(&Pair(None, 2), "`Pair` is written with 1 of its 2 fields");
}

#[test]
fn type_that_writes_unread_fields_is_refused() {
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Unwritten {
        id: u8,
        #[serde(skip_serializing)]
        secret: u8,
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Unread {
        id: u8,
        #[serde(skip_deserializing)]
        seen: u8,
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Both {
        #[serde(skip_serializing)]
        secret: u8,
        #[serde(skip_deserializing)]
        seen: u8,
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    struct Tuple(u8, #[serde(skip_serializing)] u8, u8);
    #[derive(PartialEq, Serialize, Deserialize)]
    enum Short {
        One(#[serde(skip_serializing)] u8),
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Tagged {
        id: u8,
    }
    never_carries::<Unwritten>("reads the field `secret` of `Unwritten`");
    never_carries::<Vec<Option<Unread>>>("writes the field `seen` of `Unread`");
    never_carries::<Wrap<Both>>("the field `seen` of `Both`");
    never_carries::<Tuple>("writes 2 of the fields of `Tuple` and reads 3");
    never_carries::<Page<Short>>("`Short::One`");
    never_carries::<Tagged>("writes the field `type` of `Tagged`");
}

#[test]
fn differences_with_equal_bytes_are_ignored() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Names {
        #[serde(rename(serialize = "newId", deserialize = "old_id"))]
        id: u8,
        #[serde(skip_serializing)]
        nothing: (),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Aliases {
        #[serde(skip_deserializing)]
        nothing: (),
        #[serde(alias = "previous_id")]
        id: u8,
    }
    carries(vec![Names { id: 3, nothing: () }]);
    carries(vec![Aliases { id: 3, nothing: () }]);
}

#[test]
fn renamed_and_normalized_fields_are_accepted() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "camelCase"))]
    struct Order {
        order_id: u64,
        #[serde(deserialize_with = "upper")]
        symbol: String,
        #[serde(deserialize_with = "upper", rename(serialize = "venue"))]
        market: String,
        opened_at: chrono::DateTime<chrono::Utc>,
        no_type: std::marker::PhantomData<u8>,
    }
    fn upper<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
        String::deserialize(from).map(|text| text.to_uppercase())
    }
    let order = |symbol: &str| Order {
        order_id: 5,
        symbol: symbol.into(),
        market: "XNAS".into(),
        opened_at: chrono::DateTime::UNIX_EPOCH,
        no_type: std::marker::PhantomData,
    };
    carries(vec![order("ETH")]);
    // As with JSON, the reader changes the value.
    let bytes = written(&order("eth"), &rules::<Order>()).unwrap();
    assert_eq!(wire::decode(&bytes), Ok(order("ETH")));
}

/// Drops trailing zeros, so samples are not written as they were read.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<u32>")]
struct Digits(Vec<u32>);

impl From<Vec<u32>> for Digits {
    fn from(mut digits: Vec<u32>) -> Self {
        digits.truncate(
            digits
                .iter()
                .rposition(|digit| *digit > 0)
                .map_or(0, |at| at + 1),
        );
        Self(digits)
    }
}

#[test]
fn variant_next_to_refused_samples_is_compared() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        #[serde(skip)]
        #[expect(dead_code, reason = "only there to be skipped")]
        Draft,
        Limit {
            price: u8,
        },
        #[serde(alias = "Order")]
        Market {
            size: u8,
        },
        Cancel,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Event<T> {
        kind: Kind,
        at: T,
        total: Digits,
    }
    /// Validated after deserialization.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Day(String);

    impl TryFrom<String> for Day {
        type Error = &'static str;

        fn try_from(text: String) -> Result<Self, &'static str> {
            (text == "1970-01-01").then_some(Self(text)).ok_or("no day")
        }
    }
    fn check<T>(at: &T)
    where
        T: Clone + PartialEq + Debug + Serialize + DeserializeOwned,
    {
        let kinds = [
            Kind::Limit { price: 3 },
            Kind::Market { size: 4 },
            Kind::Cancel,
        ];
        let event = |kind| Event {
            kind,
            at: at.clone(),
            total: Digits(vec![0, 7]),
        };
        carries(kinds.into_iter().map(event).collect());
    }
    check(&chrono::DateTime::<chrono::Utc>::UNIX_EPOCH);
    check(&Day("1970-01-01".into()));
}

#[test]
fn trace_stops_at_sample_limit() {
    let traced = Tracer::new(3).schema(Readable::of::<Side>());
    assert_matches!(traced, Err(TraceError::Limit(_)));
    assert!(Tracer::new(1000).schema(Readable::of::<Side>()).is_ok());
}

#[test]
fn omitted_field_round_trips_at_any_depth() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Client {
        #[serde(skip_serializing_if = "Option::is_none")]
        desk: Option<u8>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        #[serde(skip_serializing_if = "std::time::Duration::is_zero")]
        wait: std::time::Duration,
        last: u8,
    }
    let wait = std::time::Duration::from_secs(1);
    let client = Client {
        desk: None,
        tags: vec![],
        wait,
        last: 9,
    };
    let clients = || vec![client.clone(), client.clone()];
    carries(clients());
    carries(vec![clients()]);
    carries(vec![Some(BTreeMap::from([(1, Some(clients()))]))]);
    carries(vec![(client.clone(), client.clone())]);
    let wait = std::time::Duration::ZERO;
    refuses(&Client { wait, ..client }, "the field `wait` of `Client`");
}

#[test]
fn field_omitted_for_nonzero_value_is_refused() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Fee {
        Fixed(u64),
        Percent(u64),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Terms {
        #[serde(skip_serializing_if = "is_free")]
        fee: Fee,
        #[serde(skip_serializing_if = "is_usd")]
        currencies: Vec<String>,
        last: u8,
    }
    fn is_free(fee: &Fee) -> bool {
        *fee == Fee::Fixed(0)
    }
    fn is_usd(currencies: &[String]) -> bool {
        currencies == ["USD"]
    }
    let terms = |fee, currency: &str| Terms {
        fee,
        currencies: vec![currency.into()],
        last: 1,
    };
    carries(vec![
        terms(Fee::Fixed(1), "EUR"),
        terms(Fee::Percent(0), ""),
    ]);
    refuses(&terms(Fee::Fixed(0), "EUR"), "the field `fee` of `Terms`");
    refuses(&terms(Fee::Percent(1), "USD"), "the field `currencies`");
}

#[test]
fn field_omitted_for_several_values_is_refused() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Status {
        Idle,
        Paused,
        Active,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Job {
        #[serde(skip_serializing_if = "is_blank")]
        note: String,
        #[serde(skip_serializing_if = "is_spent")]
        quantity: i64,
        #[serde(skip_serializing_if = "is_unlimited")]
        limit: u64,
        status: Status,
        #[serde(skip_serializing_if = "is_resting")]
        last: Status,
        #[serde(skip_serializing_if = "Option::is_none")]
        desk: Option<i8>,
    }
    fn is_blank(note: &str) -> bool {
        note.trim().is_empty()
    }
    fn is_spent(quantity: &i64) -> bool {
        *quantity <= 0
    }
    fn is_unlimited(limit: &u64) -> bool {
        [0, u64::MAX].contains(limit)
    }
    fn is_resting(status: &Status) -> bool {
        *status != Status::Active
    }
    let job = Job {
        note: " a".into(),
        quantity: 5,
        limit: 7,
        status: Status::Paused,
        last: Status::Active,
        desk: None,
    };
    carries(vec![job.clone()]);
    let changed = |change: fn(&mut Job), field: &str| {
        let mut job = job.clone();
        change(&mut job);
        refuses(&job, &format!("the field `{field}` of `Job`"));
    };
    changed(|job| job.note = "  ".into(), "note");
    changed(|job| job.quantity = -5, "quantity");
    changed(|job| job.limit = u64::MAX, "limit");
    changed(|job| job.last = Status::Paused, "last");
}

/// Values that are written as one type and read as another.
mod converted {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(from = "RawSide")]
    enum Side {
        Buy,
        #[serde(skip)]
        #[expect(dead_code, reason = "only there to be skipped")]
        Internal,
        Sell,
        Cancel,
    }

    #[derive(Deserialize)]
    enum RawSide {
        Buy,
        Sell,
        Cancel,
    }

    impl From<RawSide> for Side {
        fn from(side: RawSide) -> Self {
            match side {
                RawSide::Buy => Self::Buy,
                RawSide::Sell => Self::Sell,
                RawSide::Cancel => Self::Cancel,
            }
        }
    }

    #[test]
    fn variant_read_as_another_type_arrives_or_is_refused() {
        carries(vec![Side::Buy]);
        carries(vec![vec![Some(Side::Buy)]]);
        refuses(&Side::Sell, "another value");
        refuses(&vec![Side::Buy, Side::Cancel], "readers");
    }

    #[test]
    fn fields_read_in_another_order_are_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(from = "RawOrder")]
        struct Order {
            price: u64,
            size: u64,
        }
        #[derive(Deserialize)]
        struct RawOrder {
            size: u64,
            price: u64,
        }
        impl From<RawOrder> for Order {
            fn from(RawOrder { size, price }: RawOrder) -> Self {
                Self { price, size }
            }
        }
        let order = |price, size| Order { price, size };
        refuses(&order(5, 312_554), "another value");
        refuses(&(order(5, 312_554), order(1, 1)), "another value");
        carries(vec![order(7, 7)]);
    }

    #[test]
    fn fields_read_by_other_names_are_carried() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(from = "RawOrder")]
        struct Order {
            price: u64,
            size: u64,
        }
        #[derive(Deserialize)]
        struct RawOrder {
            px: u64,
            qty: u64,
        }
        impl From<RawOrder> for Order {
            fn from(RawOrder { px, qty }: RawOrder) -> Self {
                let price = px;
                let size = qty;
                Self { price, size }
            }
        }
        assert!(!rules::<Vec<Order>>().is_partial());
        let price = 5;
        let size = 312_554;
        carries(vec![Order { price, size }]);
    }

    #[test]
    fn number_read_as_another_type_arrives_or_is_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(from = "i64")]
        struct Offset(u64);
        impl From<i64> for Offset {
            fn from(offset: i64) -> Self {
                Self(offset.unsigned_abs())
            }
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(from = "u16")]
        struct Level(u8);
        impl From<u16> for Level {
            fn from(level: u16) -> Self {
                Self(level.to_le_bytes()[0])
            }
        }
        refuses(&Offset(5), "another value");
        carries(vec![Offset(0)]);
        refuses(&Level(200), "readers cannot decode");
        carries(vec![Level(5)]);
    }

    #[test]
    fn value_written_differently_each_time_is_carried() {
        /// Serializes as a counter that grows with each write.
        #[derive(Serialize, Deserialize)]
        struct Ticket {
            #[serde(serialize_with = "count")]
            written: u64,
        }
        fn count<S: serde::Serializer>(_: &u64, to: S) -> Result<S::Ok, S::Error> {
            static WRITTEN: AtomicU64 = AtomicU64::new(300);
            to.serialize_u64(WRITTEN.fetch_add(1, Ordering::Relaxed))
        }
        assert!(!rules::<Ticket>().is_partial());
    }
}
