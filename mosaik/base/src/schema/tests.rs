//! Tests of traced schemas and of hostile input.

use std::{
    any::type_name,
    assert_matches,
    collections::BTreeMap,
    fmt,
    marker::PhantomData,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, EnumAccess, MapAccess, VariantAccess, Visitor},
};

use super::{
    MAX_SCHEMA, Readable, Schema, SchemaError, Type,
    model::{Body, Field},
};
use crate::wire;

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Side {
    Long,
    Short { fee: u8 },
    Other(Kindness, u64),
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Kindness {
    Nice,
    Odd(Depth),
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Depth {
    Deep(Option<Box<Side>>),
    Deeper,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[expect(clippy::vec_box, reason = "recursion through a box in a sequence")]
struct Tree {
    value: u128,
    children: Vec<Box<Self>>,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
enum Expr {
    Add(Box<Expr>, Box<Expr>),
    Literal(i64),
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Wrap<T> {
    inner: T,
}

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Everything {
    sides: Vec<Side>,
    letter: char,
    map: BTreeMap<u16, (bool, f32)>,
    digest: [u8; 32],
    one: Wrap<u8>,
    other: Wrap<String>,
    marker: PhantomData<u8>,
    count: NonZeroU32,
    unit: (),
}

fn traced<T: DeserializeOwned>() -> Schema {
    Schema::trace::<T>().expect("the type can be traced")
}

#[test]
fn schemas_read_like_declarations() {
    fn check<T: DeserializeOwned>(expected: &str) {
        assert_eq!(traced::<T>().to_string(), expected);
    }
    check::<u64>("u64");
    check::<Vec<Option<String>>>("[Option<str>]");
    check::<Result<u8, char>>("enum Result { Ok(u8), Err(char) }");
    check::<Wrap<i128>>("struct Wrap { inner: i128 }");
    check::<Tree>("struct Tree { value: u128, children: [Tree] }");
    check::<Expr>("enum Expr { Add(Expr, Expr), Literal(i64) }");
    check::<Side>(
        "enum Side { Long, Short { fee: u8 }, Other(Kindness, u64) }; \
         enum Kindness { Nice, Odd(Depth) }; enum Depth { Deep(Option<Side>), Deeper }",
    );
    check::<Everything>(
        "struct Everything { sides: [Side], letter: char, map: {u16: (bool, f32)}, \
         digest: [u8; 32], one: Wrap, other: Wrap, marker: PhantomData, count: u32, unit: () }; \
         struct Wrap { inner: u8 }; struct Wrap { inner: str }; struct PhantomData; \
         enum Side { Long, Short { fee: u8 }, Other(Kindness, u64) }; \
         enum Kindness { Nice, Odd(Depth) }; enum Depth { Deep(Option<Side>), Deeper }",
    );
}

#[test]
fn tracing_ends_for_recursive_enums() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    enum A {
        First(Box<B>),
        Second,
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    enum B {
        First(Box<A>, Option<Box<B>>),
        Second([Side; 2]),
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Endless(Box<Endless>);
    assert_eq!(
        traced::<(A, B)>().to_string().matches("enum").count(),
        5,
        "every enum is found"
    );
    let error = Schema::trace::<Endless>().expect_err("no value is finite");
    assert!(error.to_string().contains("nests deeper"), "{error}");
}

#[test]
fn aliases_do_not_add_members() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    enum Aliased {
        #[serde(alias = "Uno")]
        One(u8),
        Two,
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Fields {
        #[serde(alias = "old")]
        new: Aliased,
    }
    assert_eq!(
        traced::<Fields>().to_string(),
        "struct Fields { 0: Aliased }; enum Aliased { 0(u8), 1 }"
    );
}

#[test]
fn untraceable_type_error_names_remedy() {
    #[derive(Deserialize)]
    #[serde(untagged)]
    #[expect(dead_code, reason = "only traced")]
    enum Untagged {
        Number(u64),
        Text(String),
    }
    #[derive(Deserialize)]
    #[serde(tag = "type")]
    #[expect(dead_code, reason = "only traced")]
    enum Tagged {
        Number { value: u64 },
    }
    #[derive(Deserialize)]
    #[serde(try_from = "u64")]
    struct Picky;
    impl TryFrom<u64> for Picky {
        type Error = &'static str;
        fn try_from(_: u64) -> Result<Self, &'static str> {
            Err("never good enough")
        }
    }
    /// Replaces the error of `deserialize_any` with its own message.
    #[derive(Debug)]
    struct Wordy;
    impl<'de> Deserialize<'de> for Wordy {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let asked = deserializer.deserialize_any(serde::de::IgnoredAny);
            let reworded = asked.map_err(|_| serde::de::Error::custom("use JSON"));
            reworded.map(|_| Self)
        }
    }
    fn check<T: DeserializeOwned>(self_describing: bool) {
        let error = Schema::trace::<T>().expect_err("the type cannot be traced");
        assert_eq!(error.forbids_carrying(), self_describing, "{error}");
        let remedy = match self_describing {
            true => "mosaik::json::Json<",
            false => "schema = \"v1\"",
        };
        assert!(error.to_string().contains(remedy), "{error}");
    }
    check::<Untagged>(true);
    check::<Vec<Option<Untagged>>>(true);
    check::<Tagged>(true);
    check::<Wordy>(true);
    check::<(String, Wordy)>(true);
    check::<Picky>(false);
    check::<Wrap<Picky>>(false);
}

#[test]
fn map_only_type_is_rejected() {
    /// Accepts only the map that `serde_json` provides.
    struct RawValue;
    impl<'de> Deserialize<'de> for RawValue {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_newtype_struct("$serde_json::private::RawValue", Self)
        }
    }
    impl<'de> Visitor<'de> for RawValue {
        type Value = Self;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("any valid JSON value")
        }
        fn visit_map<A: MapAccess<'de>>(self, mut data: A) -> Result<Self, A::Error> {
            data.next_entry::<String, String>().map(|_| self)
        }
    }
    /// Reads its fields by name only.
    struct Named;
    impl<'de> Deserialize<'de> for Named {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let read = deserializer.deserialize_struct("Named", &["text"], RawValue);
            read.map(|_| Self)
        }
    }
    fn check<T: DeserializeOwned>() {
        let error =
            Schema::check_stated(Readable::of::<T>()).expect_err("postcard has no such map");
        assert!(error.to_string().contains("mosaik::json::Json<"), "{error}");
        assert_matches!(
            Schema::trace::<T>(),
            Err(SchemaError::SelfDescribing { .. })
        );
    }
    check::<RawValue>();
    check::<(String, Option<Box<RawValue>>)>();
    check::<Vec<Named>>();
}

#[test]
fn types_of_other_crates_can_be_traced() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Nested {
        id: uuid::Uuid,
        at: Option<chrono::DateTime<chrono::Utc>>,
        days: BTreeMap<chrono::NaiveDate, Vec<chrono::NaiveTime>>,
        page: Result<url::Url, (u8, SocketAddr)>,
    }
    fn check<T: DeserializeOwned>(expected: &str) {
        let one = traced::<T>();
        let other = traced::<T>();
        assert_eq!(one.to_string(), expected);
        assert_eq!(one.fingerprint(), other.fingerprint());
    }
    check::<chrono::DateTime<chrono::Utc>>("str");
    check::<chrono::DateTime<chrono::FixedOffset>>("str");
    check::<chrono::NaiveDateTime>("str");
    check::<chrono::NaiveDate>("str");
    check::<chrono::NaiveTime>("str");
    check::<chrono::Weekday>("str");
    check::<chrono::Month>("str");
    check::<chrono::TimeDelta>("(i64, i32)");
    check::<uuid::Uuid>("bytes");
    check::<url::Url>("str");
    check::<IpAddr>("enum IpAddr { V4((u8, u8, u8, u8)), V6([u8; 16]) }");
    check::<Nested>(
        "struct Nested { id: bytes, at: Option<str>, days: {str: [str]}, page: Result }; \
         enum Result { Ok(str), Err((u8, SocketAddr)) }; \
         enum SocketAddr { V4(((u8, u8, u8, u8), u16)), V6(([u8; 16], u16)) }",
    );
}

#[test]
fn validated_values_retry_with_next_sample() {
    #[derive(Deserialize)]
    #[serde(try_from = "String")]
    struct Language;
    impl TryFrom<String> for Language {
        type Error = &'static str;
        fn try_from(text: String) -> Result<Self, &'static str> {
            (text == "en").then_some(Self).ok_or("no language")
        }
    }
    #[derive(Deserialize)]
    #[serde(try_from = "(i32, u16)")]
    struct OrdinalDate;
    impl TryFrom<(i32, u16)> for OrdinalDate {
        type Error = &'static str;
        fn try_from((_, day): (i32, u16)) -> Result<Self, &'static str> {
            (1..=366).contains(&day).then_some(Self).ok_or("no day")
        }
    }
    assert_eq!(
        traced::<(Language, Option<OrdinalDate>)>().to_string(),
        "(str, Option<(i32, u16)>)"
    );
}

#[test]
fn wide_enum_with_large_array_is_traced() {
    const VARIANTS: [&str; 300] = ["V"; 300];
    struct Wide;
    impl<'de> Deserialize<'de> for Wide {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_enum("Wide", &VARIANTS, Self)
        }
    }
    impl<'de> Visitor<'de> for Wide {
        type Value = Self;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a variant")
        }
        fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Self, A::Error> {
            let (_, variant) = data.variant::<u32>()?;
            variant.unit_variant()?;
            Ok(self)
        }
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Page {
        kind: Wide,
        data: [[[u8; 32]; 32]; 5],
    }
    let text = traced::<Page>().to_string();
    assert!(text.starts_with("struct Page { kind: Wide, data: [[[u8; 32]; 32]; 5] }"));
    assert_eq!(text.matches('V').count(), VARIANTS.len());
}

#[test]
fn schemas_are_shared_between_threads() {
    fn check<T: Send + Sync + 'static>() {}
    check::<Schema>();
    check::<SchemaError>();
}

mod theirs {
    use super::*;

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    pub(super) struct Price {
        symbol: String,
        cents: Vec<u32>,
    }

    #[derive(Deserialize)]
    pub(super) enum Side {
        Long,
        Flat,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    pub(super) struct Wrap<T> {
        inner: T,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    pub(super) enum Expr {
        Add(Box<super::Expr>, Box<Expr>),
        Literal(i64),
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    pub(super) struct Tree {
        value: u128,
        children: Vec<Option<Box<Self>>>,
    }
}

#[test]
fn difference_changes_fingerprint_and_is_described() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Price {
        symbol: String,
        cents: Vec<u64>,
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Swapped(u8, u16);
    fn check<A: DeserializeOwned, B: DeserializeOwned>(expected: Option<&str>) {
        let a = traced::<A>();
        let b = traced::<B>();
        assert_eq!(a.difference(&b).as_deref(), expected);
        assert_eq!(a.fingerprint() == b.fingerprint(), expected.is_none());
    }
    check::<Everything, Everything>(None);
    check::<Tree, Tree>(None);
    check::<Vec<u8>, Vec<u8>>(None);
    check::<u8, i8>(Some("the message is u8 here and i8 there"));
    check::<Wrap<u8>, Wrap<i8>>(Some("field `Wrap.inner` is u8 here and i8 there"));
    check::<Option<Price>, Option<theirs::Price>>(Some(
        "field `Price.cents` is [u64] here and [u32] there",
    ));
    check::<Side, theirs::Side>(Some("`Side` has variant `Short` only here"));
    check::<theirs::Side, Side>(Some("`Side` has variant `Flat` only here"));
    check::<Tree, theirs::Tree>(Some(
        "field `Tree.children` is [Tree] here and [Option<Tree>] there",
    ));
    check::<Price, Swapped>(Some("the message is Price here and Swapped there"));
}

#[test]
fn declaration_site_does_not_affect_fingerprint() {
    fn check<A: DeserializeOwned, B: DeserializeOwned>() {
        let a = traced::<A>();
        let b = traced::<B>();
        assert_eq!(a.difference(&b), None);
        assert_eq!(a.to_string(), b.to_string());
        assert_eq!(a.fingerprint(), b.fingerprint());
    }
    type Mine = Wrap<u8>;
    type Theirs = theirs::Wrap<u8>;
    check::<Mine, Theirs>();
    check::<(Mine, Mine), (Mine, Theirs)>();
    check::<(Mine, Option<Mine>), (Theirs, Option<Mine>)>();
    check::<[Mine; 5], (Mine, Theirs, Mine, Theirs, Mine)>();
    check::<([Mine; 5], Vec<[Mine; 5]>), ([Mine; 5], Vec<(Mine, Mine, Mine, Mine, Theirs)>)>();
    check::<Expr, theirs::Expr>();
    check::<(Expr, Vec<Expr>), (theirs::Expr, Vec<Expr>)>();
    assert_ne!(
        traced::<(Mine, Mine)>().fingerprint(),
        traced::<(Mine, theirs::Wrap<u16>)>().fingerprint()
    );
}

#[test]
fn types_with_same_path_are_distinguished() {
    fn pair<A: DeserializeOwned, B: DeserializeOwned>(_: fn(A), _: fn(B)) -> String {
        assert_eq!(type_name::<A>(), type_name::<B>());
        traced::<(A, B)>().to_string()
    }
    /// Traces two type definitions that have the same path.
    macro_rules! pair {
        ($one:item $other:item) => {{
            let one = {
                #[derive(Deserialize)]
                $one
                |_: P| ()
            };
            let other = {
                #[derive(Deserialize)]
                $other
                |_: P| ()
            };
            pair(one, other)
        }};
    }
    let names = pair!(
        struct P {
            _a: u8,
        }
        struct P {
            _b: u8,
        }
    );
    let sizes = pair!(
        struct P {
            _a: u8,
        }
        struct P {
            _a: u16,
        }
    );
    let variants = pair!(
        enum P {
            A,
            B,
        }
        enum P {
            A,
            C(()),
        }
    );
    assert_eq!(names, "(P, P); struct P { _a: u8 }; struct P { _b: u8 }");
    assert_eq!(sizes, "(P, P); struct P { _a: u8 }; struct P { _a: u16 }");
    assert_eq!(variants, "(P, P); enum P { A, B }; enum P { A, C(()) }");
}

#[test]
fn stated_schemas_differ_by_version() {
    let v1 = Schema::stated("t", "v1");
    let v2 = Schema::stated("t", "v2");
    assert_eq!(v1.difference(&v1), None);
    assert_eq!(v1.to_string(), "stated as \"v1\" for `t`");
    assert_eq!(
        v1.difference(&v2).as_deref(),
        Some("the schema is stated as \"v1\" for `t` here and stated as \"v2\" for `t` there")
    );
    assert_eq!(
        v1.difference(&traced::<u8>()).as_deref(),
        Some("the schema is stated as \"v1\" for `t` here and traced there")
    );
    assert_ne!(v1.fingerprint(), v2.fingerprint());
}

#[test]
fn schemas_survive_encoding() {
    let all = [
        traced::<Everything>(),
        traced::<Tree>(),
        traced::<()>(),
        Schema::stated("t", "v1"),
    ];
    for schema in all {
        let decoded = Schema::decode(&schema.encode()).expect("our own encoding decodes");
        assert_eq!(decoded, schema);
        assert_eq!(decoded.fingerprint(), schema.fingerprint());
    }
}

/// A schema as a peer would send it, encoded.
fn forged(types: &[Type]) -> Vec<u8> {
    #[derive(Serialize)]
    enum Forged<'a> {
        Traced { types: &'a [Type] },
    }
    wire::encode(&Forged::Traced { types }).expect("types encode")
}

#[test]
fn hostile_schemas_are_refused() {
    let long = Type::Struct {
        name: "x".repeat(300),
        body: Body::Unit,
    };
    let escape = Type::Struct {
        name: "\u{1b}[2J".into(),
        body: Body::Unit,
    };
    for types in [vec![], vec![Type::Option(7)], vec![long], vec![escape]] {
        let error = Schema::decode(&forged(&types)).expect_err("the schema is hostile");
        assert!(matches!(error, SchemaError::Malformed(_)), "{error}");
    }
    let error = Schema::decode(&[0; MAX_SCHEMA + 1]).expect_err("too large");
    assert!(matches!(error, SchemaError::TooLarge { .. }), "{error}");
}

/// Valid but malicious schemas: deep nesting, exponential growth and endless cycles.
fn bombs() -> Vec<Schema> {
    let chain = |link: fn(u32) -> Type| {
        let mut types: Vec<_> = (1..10_000).map(link).collect();
        types.push(Type::Unit);
        Schema::decode(&forged(&types)).expect("valid")
    };
    let field = |name: &str| Field {
        name: name.into(),
        ty: 0,
    };
    let ring = Type::Struct {
        name: "Ring".into(),
        body: Body::Struct(vec![field("a"), field("b")]),
    };
    vec![
        chain(Type::Option),
        chain(|next| Type::Tuple(vec![next, next])),
        chain(|next| Type::Map {
            key: next,
            value: next,
        }),
        Schema::decode(&forged(&[ring])).expect("valid"),
        Schema::decode(&forged(&[Type::Option(0)])).expect("valid"),
        Schema::decode(&forged(&[Type::Seq(1), Type::Unit])).expect("valid"),
        Schema::decode(&forged(&[
            Type::Array {
                item: 0,
                len: u32::MAX,
            },
            Type::Unit,
        ]))
        .expect("valid"),
    ]
}

#[test]
fn malicious_schemas_stay_within_limits() {
    let bombs = bombs();
    for a in &bombs {
        assert!(a.to_string().len() < 64 * 1024);
        for b in &bombs {
            assert_eq!(a.difference(b).is_none(), a == b);
        }
        for bytes in [[1; 512], [0xff; 512]] {
            assert!(a.to_json(&bytes).is_err());
        }
    }
}

#[test]
fn fingerprints_print_as_hexadecimal() {
    let fingerprint = traced::<u8>().fingerprint();
    assert_eq!(fingerprint.to_string().len(), 64);
    assert_eq!(
        format!("{fingerprint:?}"),
        format!("Fingerprint({})", fingerprint.short())
    );
    let bytes = wire::encode(&fingerprint).expect("a fingerprint encodes");
    assert_eq!(bytes, fingerprint.as_bytes());
}

mod json {
    use serde_json::json;

    use super::*;

    fn check<T: Serialize + DeserializeOwned>(value: &T) {
        let bytes = wire::encode(value).expect("the value encodes");
        let schema = Schema::decode(&traced::<T>().encode()).expect("the schema decodes");
        assert_eq!(
            schema.to_json(&bytes).expect("the message decodes"),
            serde_json::to_value(value).expect("the value has a JSON form"),
        );
    }

    fn everything() -> Everything {
        let odd = Kindness::Odd(Depth::Deep(Some(Box::new(Side::Short { fee: 3 }))));
        Everything {
            sides: vec![Side::Long, Side::Other(odd, u64::MAX)],
            letter: 'ß',
            map: BTreeMap::from([(7, (true, 0.5)), (300, (false, -2.25))]),
            digest: [9; 32],
            one: Wrap { inner: 200 },
            other: Wrap {
                inner: "text".into(),
            },
            marker: PhantomData,
            count: NonZeroU32::MIN,
            unit: (),
        }
    }

    #[test]
    fn decoded_json_matches_serde_json() {
        check(&everything());
        check(&Expr::Add(
            Box::new(Expr::Literal(-1)),
            Box::new(Expr::Literal(i64::MIN)),
        ));
        check(&Tree {
            value: 1,
            children: vec![Box::new(Tree {
                value: 2,
                children: vec![],
            })],
        });
        check(&(1_u8, -2_i16, 3_u32, 4_i128, 1.5_f64, "x".to_owned()));
        check(&BTreeMap::from([
            ("k".to_owned(), Some(1_u8)),
            ("l".to_owned(), None),
        ]));
        check(&Some(vec![true, false]));
        check(&bytes::Bytes::from_static(b"\x00\xff"));
        check(&());
    }

    #[test]
    fn large_integers_and_odd_keys_become_strings() {
        let value = (u128::MAX, i128::MIN);
        let bytes = wire::encode(&value).expect("the value encodes");
        assert_eq!(
            traced::<(u128, i128)>().to_json(&bytes),
            Ok(json!([u128::MAX.to_string(), i128::MIN.to_string()]))
        );
        let value = BTreeMap::from([((1_u8, 2_u8), 'x')]);
        let bytes = wire::encode(&value).expect("the value encodes");
        assert_eq!(
            traced::<BTreeMap<(u8, u8), char>>().to_json(&bytes),
            Ok(json!({ "[1,2]": "x" }))
        );
    }

    #[test]
    fn invalid_message_is_rejected() {
        let schema = traced::<Vec<Side>>();
        for bytes in [&[1][..], &[1, 9], &[0, 0], &[0xff; 10], &[2, 0]] {
            let error = schema.to_json(bytes).expect_err("not a message");
            assert!(matches!(error, SchemaError::Datum(_)), "{error}");
        }
        let opaque = Schema::stated("t", "v1").to_json(&[]);
        assert_eq!(opaque, Err(SchemaError::Opaque));
    }
}
