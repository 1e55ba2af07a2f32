//! Outlines of types with the usual serde attributes, and their comparison.

use std::{collections::BTreeMap, fmt, num::NonZeroU8};

use chrono::{DateTime, Utc};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, DeserializeOwned},
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::Outline;
use crate::{
    schema::{
        Definitions, Dialect, Direction, Schema, Selection, Style, difference::replaced, leaf,
    },
    wire,
};

macro_rules! types {
    ($($item:item)+) => {$(
        #[derive(Serialize, Deserialize)]
        $item
    )+};
}

types! {
    struct Fill { qty: u64, price: Value }
    struct Renamed { size: u64, price: Value }
    struct Aliased { #[serde(alias = "qty")] size: u64, price: Value }
    struct Defaulted { #[serde(default)] size: u64, price: Value }
    struct Optional { qty: Option<u64>, price: Value }
    struct Narrow { price: Value, qty: NonZeroU8 }
    struct Texted { qty: String, price: Value }
    struct Lenient { #[serde(deserialize_with = "lenient")] qty: String }
    #[serde(deny_unknown_fields)]
    struct Closed { qty: u64 }
    struct Qty { qty: u64 }
    struct Flat { price: Value, #[serde(flatten)] rest: Qty }
    struct Open { id: u64, #[serde(flatten)] rest: BTreeMap<String, Value> }
    struct OpenAliased { #[serde(alias = "qty")] size: u64, #[serde(flatten)] rest: BTreeMap<String, Value> }
    #[serde(untagged)]
    enum Untagged { Fill(Fill), Text(String) }
    #[serde(tag = "type")]
    enum Tagged { Fill { qty: u64, price: Value } }
    #[serde(tag = "t", content = "c")]
    enum Adjacent { Size(u64), Nothing }
    #[serde(tag = "type")]
    struct Labelled { qty: u64 }
    #[serde(tag = "type")]
    enum Event<F> { Ping, Sized { side: Side, qty: u64 }, Fill(F) }
    #[serde(tag = "t", content = "c")]
    enum AdjacentEvent<F> { Ping, Fill(F) }
    struct Flattened<F> { id: u64, #[serde(flatten)] rest: F }
    struct OnlyFlattened<F> { #[serde(flatten)] rest: F }
    struct Memo { memo: Option<String> }
    struct Note { note: Option<String> }
    struct MemoAndNote { memo: Option<String>, note: Option<String> }
    struct Kept { #[serde(rename = "memo")] note: Option<String> }
    struct Sparse { #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String> }
    struct SparseMemoAndNote { #[serde(skip_serializing_if = "Option::is_none")] memo: Option<String>, note: Option<String> }
    #[serde(tag = "type")]
    enum Tree<F> { Leaf, Pair { left: Box<Tree<F>>, #[serde(flatten)] rest: F } }
    struct Sided<F> { side: Side, #[serde(flatten)] rest: F }
    #[serde(tag = "type")]
    enum Prepended { Noted(Note), Fill(Memo) }
    #[serde(tag = "type")]
    enum OnlyFill { Fill(Memo) }
    #[serde(untagged)]
    enum Loose<F> { Number(u64), Other { other: bool }, Fill { id: u64, body: F }, Many(Vec<F>) }
    #[serde(untagged)]
    enum LooseFirst<F> { Fill(Flattened<F>), Sized { size: u64 } }
    #[serde(untagged)]
    enum LooseOrAny<F> { Qty(Qty), Fill(Flattened<F>), Any(Value) }
    #[serde(untagged)]
    enum ByType { Text { id: String, note: Option<String> }, Number { id: u64, memo: Option<String> } }
    #[serde(untagged)]
    enum Feed { Trade { trade: u64, data: Memo } }
    #[serde(untagged)]
    enum WiderFeed { Trade { trade: u64, data: Memo }, Ticker { ticker: u64, data: Note } }
    #[serde(untagged)]
    enum Forked { Left { fork: Box<Fork>, left: u8 }, Right { fork: Box<Fork>, right: u8 }, Leaf { leaf: u8 } }
    struct Fork { child: Forked }
    #[serde(tag = "type")]
    enum Branches<F> { Leaf, Node { children: Vec<Branches<F>>, next: Option<Box<Branches<F>>>, body: Option<F> } }
    #[serde(tag = "type")]
    enum OpenEvent<F> { Ping, Sized { qty: u64 }, Fill(F), #[serde(other)] Unknown }
    #[serde(tag = "type")]
    enum OpenPrepended { Noted(Note), Fill(Memo), #[serde(other)] Unknown }
    #[serde(tag = "type")]
    enum OpenFill { Fill(Memo), #[serde(other)] Unknown }
    #[serde(tag = "type")]
    enum OpenBlocked<F> { A(Blocked), B(Blocked), Ping, C(Blocked), D(Blocked), Fill(F), #[serde(other)] Unknown }
    #[serde(untagged)]
    enum LooseBlocked<F> { A(Blocked), B(BlockedRenamed), Fill(Flattened<F>) }
    #[serde(tag = "type")]
    enum BesideBranches<F> { Tree { tree: Branches<Qty> }, Fill { a: Option<Deep<F>> } }
    struct Deep<F> { b: Option<Nested<Deeper<F>>> }
    struct Deeper<F> { c: Option<Nested<Deepest<F>>> }
    struct Deepest<F> { d: Option<Nested<Vec<F>>> }
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    enum Venue { North, South }
    struct Limits<const KEY: u8> { #[serde(default = "limits::<KEY>")] limits: BTreeMap<u8, u8> }
    struct Typed { r#type: String }
    struct Hidden { #[serde(rename(serialize = "size"), default)] qty: u64, price: Value }
    struct Held<T> { body: T }
    struct Id(u64);
    enum Side { Buy, Sell }
    enum MoreSides { Buy, Sell, Short }
    enum AnySide { Buy, #[serde(other)] Other }
    enum Spelled { #[serde(alias = "Buy")] Long, Sell }
    enum Term { Zero, One(i64), Pair(u8, Value), Sum { terms: Vec<Term> } }
    #[serde(try_from = "String")]
    struct Never(String);
    struct Blocked { first: Never, qty: u64 }
    struct BlockedRenamed { first: Never, size: u64 }
    struct Order {
        id: Id,
        at: DateTime<Utc>,
        levels: Vec<(Value, u64)>,
        by_id: BTreeMap<Uuid, i128>,
        digest: [u8; 32],
        term: Option<Term>,
        adjacent: Adjacent,
    }
}

type Nested<T> = Vec<Vec<Vec<Vec<T>>>>;

impl TryFrom<String> for Never {
    type Error = &'static str;

    fn try_from(_: String) -> Result<Self, Self::Error> {
        Err("no text will do")
    }
}

fn limits<const KEY: u8>() -> BTreeMap<u8, u8> {
    BTreeMap::from([(KEY, 1)])
}

fn lenient<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(String::deserialize(from).unwrap_or_default())
}

/// Takes `size` also under the name `qty`, which serde doesn't know to be an alias.
#[derive(Serialize)]
struct Either<const LISTS_QTY: bool, const DENIES_UNKNOWN: bool> {
    size: u64,
}

impl<'de, const LISTS_QTY: bool, const DENIES_UNKNOWN: bool> Deserialize<'de>
    for Either<LISTS_QTY, DENIES_UNKNOWN>
{
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Visitor {
            denies_unknown: bool,
        }
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = u64;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a quantity")
            }

            fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<u64, A::Error> {
                let mut qty = None;
                while let Some(key) = map.next_key::<String>()? {
                    match &*key {
                        "size" | "qty" => qty = Some(map.next_value()?),
                        _ if self.denies_unknown => return Err(de::Error::custom("unknown field")),
                        _ => drop(map.next_value::<de::IgnoredAny>()?),
                    }
                }
                qty.ok_or_else(|| de::Error::missing_field("size"))
            }
        }
        let names: &[&str] = match LISTS_QTY {
            true => &["size", "qty"],
            false => &["size"],
        };
        let visitor = Visitor {
            denies_unknown: DENIES_UNKNOWN,
        };
        let size = from.deserialize_struct("Either", names, visitor)?;
        Ok(Self { size })
    }
}

/// Forgets to read the value of an unknown field, which goes unnoticed while no message has one.
#[derive(Serialize)]
struct Careless {
    qty: u64,
}

impl<'de> Deserialize<'de> for Careless {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Careless;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a quantity")
            }

            fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Careless, A::Error> {
                let mut qty = 0;
                while let Some(key) = map.next_key::<String>()? {
                    if key == "qty" {
                        qty = map.next_value()?;
                    }
                }
                Ok(Careless { qty })
            }
        }
        from.deserialize_struct("Careless", &["qty"], Visitor)
    }
}

trait Message: Serialize + DeserializeOwned {}

impl<T: Serialize + DeserializeOwned> Message for T {}

fn schema<T: Message>() -> Schema {
    Schema::json(None).with_rewrite(leaf::rewrite::<T>)
}

/// The outline as a peer gets it.
fn outline<T: Message>() -> Outline {
    Outline::decode(&schema::<T>().outline().unwrap().encode()).unwrap()
}

#[test]
fn only_self_describing_parts_are_opaque() {
    assert_eq!(
        schema::<Order>().outlined(),
        "JSON with struct Order { id: Id, at: str, levels: [(JSON, u64)], by_id: {str: i128}, digest: [u8; 32], \
         term: Option<Term>, adjacent: JSON }; struct Id(u64); \
         enum Term { Zero, One(i64), Pair(u8, JSON), Sum { terms: [Term] } }"
    );
    assert_eq!(
        schema::<Blocked>().outlined(),
        "JSON with struct Blocked { first: str, qty: u64 }"
    );
    assert_eq!(
        schema::<Open>().outlined(),
        "JSON with struct Open { id: u64 }"
    );
    assert_eq!(outline::<Open>().opaque_places(), ["Open.*"]);
    assert_eq!(schema::<Tagged>().outlined(), "JSON");
    assert_eq!(
        schema::<Order>().fingerprint(),
        Schema::json(None).fingerprint()
    );
    assert!(
        Schema::json(Some("v1"))
            .with_rewrite(leaf::rewrite::<Fill>)
            .outline()
            .is_none()
    );
}

/// Checks that `R` reads `message`, which `W` writes, and that the outlines let the two connect. `misfits` are the places
/// at which other messages may fail.
#[track_caller]
fn connects<W: Message, R: Message>(message: Value, misfits: &[&str]) {
    let value: W = leaf::read(&message.to_string()).unwrap();
    let written = leaf::verified(leaf::to_text(&value).unwrap(), leaf::rewrite::<W>).unwrap();
    assert_eq!(leaf::read::<R>(&written).map(drop), Ok(()));

    assert_eq!(outline::<W>().check_reader(&outline::<R>()), Ok(()));
    let found = outline::<W>().misfits(&outline::<R>());
    let found: Vec<_> = found.iter().map(|misfit| &*misfit.name).collect();
    assert_eq!(found, misfits);
    assert!(outline::<W>().misfits(&outline::<W>()).is_empty());
    assert!(outline::<R>().misfits(&outline::<R>()).is_empty());
}

#[test]
fn types_that_read_each_other_connect() {
    let fill = || json!({ "qty": 1, "price": "2.5" });
    connects::<Fill, Aliased>(fill(), &[]);
    connects::<Fill, Optional>(fill(), &[]);
    connects::<Fill, Qty>(fill(), &[]);
    connects::<Fill, Lenient>(fill(), &[]);
    connects::<Qty, Careless>(json!({ "qty": 1 }), &[]);
    connects::<Fill, Flat>(fill(), &[]);
    connects::<Flat, Fill>(fill(), &[]);
    connects::<Fill, Untagged>(fill(), &[]);
    connects::<Untagged, Fill>(fill(), &[]);
    connects::<Fill, Value>(fill(), &[]);
    connects::<Tagged, Fill>(json!({ "type": "Fill", "qty": 1, "price": 2 }), &[]);
    connects::<Labelled, Typed>(json!({ "qty": 1 }), &[]);
    connects::<Hidden, Renamed>(json!({ "price": 2 }), &[]);
    connects::<Held<Id>, Held<u128>>(json!({ "body": 1 }), &[]);
    connects::<MoreSides, AnySide>(json!("Short"), &[]);
    connects::<Side, Spelled>(json!("Buy"), &[]);
}

#[test]
fn types_that_read_some_messages_connect_and_list_the_rest() {
    let fill = || json!({ "qty": 1, "price": "2.5" });
    connects::<Fill, Narrow>(fill(), &["Narrow.qty"]);
    connects::<Optional, Fill>(fill(), &["Fill.qty"]);
    connects::<Fill, OpenAliased>(fill(), &["OpenAliased.size"]);
    connects::<Fill, Either<true, false>>(fill(), &["Either.size"]);
    connects::<Open, Qty>(json!({ "id": 1, "qty": 1 }), &["Qty.qty"]);
    connects::<Vec<Fill>, Vec<Renamed>>(json!([]), &["Renamed.size"]);
    connects::<Option<Fill>, Option<Texted>>(json!(null), &["Texted.qty"]);
    connects::<MoreSides, Side>(json!("Buy"), &["Side::Short"]);
    connects::<Spelled, Side>(json!("Sell"), &["Side::Long"]);
    connects::<Held<u128>, Held<u8>>(json!({ "body": 1 }), &["Held.body"]);
    connects::<BTreeMap<String, u64>, Qty>(json!({ "qty": 1 }), &["value"]);
}

#[test]
fn visitor_that_takes_an_unlisted_field_connects() {
    let qty = || json!({ "qty": 1 });
    connects::<Qty, Either<false, false>>(qty(), &["Either.size"]);
    connects::<Qty, Either<false, true>>(qty(), &["Either.qty", "Either.size"]);
    connects::<Held<Qty>, Held<Either<false, false>>>(json!({ "body": qty() }), &["Either.size"]);
}

#[test]
fn types_that_read_no_message_are_rejected() {
    #[track_caller]
    fn check<W: Message, R: Message>(expected: &str) {
        assert_eq!(
            outline::<W>().check_reader(&outline::<R>()),
            Err(expected.into())
        );
    }
    let lacking = |name| format!("`{name}` is not written, and the reader has no default for it");
    check::<Fill, Renamed>(&lacking("Renamed.size"));
    check::<Held<Fill>, Held<Option<Renamed>>>(&lacking("Renamed.size"));
    // The alias helps only the reader that has it.
    check::<Aliased, Fill>(&lacking("Fill.qty"));
    check::<Fill, Defaulted>(&replaced("Defaulted", "qty", "size", "rename"));
    check::<Fill, Texted>("`Texted.qty` is written as u64, and read as str");
    check::<Fill, Closed>("`Closed.price` is written, and the reader denies unknown fields");
}

#[test]
fn renamed_field_in_an_untraced_part_is_rejected() {
    #[track_caller]
    fn check<W: Message, R: Message>(path: &str, [old, new]: [&str; 2]) {
        let why = outline::<W>().check_renames(&outline::<R>()).unwrap_err();
        let expected = replaced(path, old, new, "rename");
        assert!(why.to_string().starts_with(&expected), "{why}");
        assert_eq!(outline::<W>().check_reader(&outline::<R>()), Err(why));
    }
    let memo = ["memo", "note"];
    check::<Event<Memo>, Event<Note>>("value[type=Fill]", memo);
    check::<Event<Fill>, Event<Defaulted>>("value[type=Fill]", ["qty", "size"]);
    check::<Event<Held<Memo>>, Event<Held<Note>>>("value[type=Fill].body", memo);
    check::<Held<Vec<Event<Memo>>>, Held<Vec<Event<Note>>>>("value.body[0][type=Fill]", memo);
    check::<Option<AdjacentEvent<Memo>>, Option<AdjacentEvent<Note>>>("value[t=Fill].c", memo);
    check::<Event<Memo>, Event<Sparse>>("value[type=Fill]", memo);
    check::<Tree<Memo>, Tree<Note>>("value[type=Pair]", memo);
    check::<Flattened<Memo>, Flattened<Note>>("value", memo);
    check::<OnlyFlattened<Memo>, OnlyFlattened<Note>>("value", memo);
    check::<Flattened<Event<Memo>>, Flattened<Event<Note>>>("value[type=Fill]", memo);

    type Body<T> = Event<Held<T>>;
    type ById<T> = BTreeMap<String, Vec<T>>;
    let body = |rest| format!("value[type=Fill].body{rest}");
    check::<Body<Option<Memo>>, Body<Option<Note>>>(&body(""), memo);
    check::<Body<Option<Fill>>, Body<Option<Defaulted>>>(&body(""), ["qty", "size"]);
    check::<Body<Vec<Memo>>, Body<Vec<Note>>>(&body("[0]"), memo);
    check::<Body<Option<ById<Memo>>>, Body<Option<ById<Note>>>>(&body(".0[0]"), memo);
    check::<Body<Vec<Event<Memo>>>, Body<Vec<Event<Note>>>>(&body("[0][type=Fill]"), memo);
    check::<Flattened<Held<Option<Memo>>>, Flattened<Held<Option<Note>>>>("value.body", memo);
    check::<Branches<Memo>, Branches<Note>>("value[type=Node].body", memo);

    check::<OpenEvent<Memo>, OpenEvent<Note>>("value[type=Fill]", memo);
    check::<OpenEvent<Fill>, Event<Defaulted>>("value[type=Fill]", ["qty", "size"]);
    check::<Flattened<OpenEvent<Memo>>, Flattened<OpenEvent<Note>>>("value[type=Fill]", memo);
    check::<Body<OpenEvent<Memo>>, Body<OpenEvent<Note>>>(&body("[type=Fill]"), memo);

    check::<LooseFirst<Memo>, LooseFirst<Note>>("value", memo);
    check::<LooseFirst<Fill>, LooseFirst<Defaulted>>("value", ["qty", "size"]);
    check::<LooseOrAny<Memo>, LooseOrAny<Note>>("value", memo);
    check::<Loose<Option<Memo>>, Loose<Option<Note>>>("value.body", memo);
    check::<Held<Loose<Memo>>, Held<Loose<Note>>>("value.body.body", memo);
    check::<Body<LooseFirst<Memo>>, Body<LooseFirst<Note>>>(&body(""), memo);
    check::<Body<Option<Loose<Memo>>>, Body<Option<Loose<Note>>>>(&body(".body"), memo);

    // A variant without a sample hides no other variant.
    check::<OpenBlocked<Memo>, OpenBlocked<Note>>("value[type=Fill]", memo);
    check::<LooseBlocked<Memo>, LooseBlocked<Note>>("value", memo);
    check::<Held<LooseBlocked<Memo>>, Held<LooseBlocked<Note>>>("value.body", memo);
    check::<Body<LooseBlocked<Memo>>, Body<LooseBlocked<Note>>>(&body(""), memo);
    type Loosened<T> = Body<Option<Held<LooseBlocked<T>>>>;
    check::<Loosened<Memo>, Loosened<Note>>(&body(".body"), memo);

    type Keyed<K, V> = Body<BTreeMap<K, V>>;
    check::<Keyed<Venue, Memo>, Keyed<Venue, Note>>(&body(".North"), memo);
    let by_uuid = body(&format!(".{}", Uuid::nil()));
    check::<Keyed<Uuid, Memo>, Keyed<Uuid, Note>>(&by_uuid, memo);

    // The recursive variant would take any number of guesses before the search gets this deep.
    let deep = "value[type=Fill].a.b[0][0][0][0].c[0][0][0][0].d[0][0][0][0][0]";
    check::<BesideBranches<Memo>, BesideBranches<Note>>(deep, memo);
}

#[test]
fn added_or_removed_field_in_an_untraced_part_connects() {
    let fill = || json!({ "type": "Fill", "id": 1, "memo": "a" });
    connects::<Event<Memo>, Event<MemoAndNote>>(fill(), &[]);
    connects::<Event<MemoAndNote>, Event<Note>>(fill(), &[]);
    connects::<Event<Memo>, Event<Kept>>(fill(), &[]);
    connects::<Flattened<Memo>, Flattened<MemoAndNote>>(fill(), &[]);
    connects::<Event<Memo>, Event<SparseMemoAndNote>>(fill(), &[]);
    connects::<Sided<OnlyFill>, Sided<Prepended>>(json!({ "side": "Buy", "type": "Fill" }), &[]);
    connects::<Limits<7>, Limits<8>>(json!({}), &[]);
    connects::<Value, Event<Note>>(fill(), &[]);
    connects::<LooseFirst<Memo>, LooseFirst<MemoAndNote>>(fill(), &[]);
    connects::<LooseOrAny<MemoAndNote>, LooseOrAny<Note>>(fill(), &[]);
    connects::<Flattened<OpenFill>, Flattened<OpenPrepended>>(fill(), &[]);
    connects::<ByType, ByType>(fill(), &[]);
    let node = json!({ "type": "Node", "children": [], "body": { "memo": "a" } });
    connects::<Branches<Memo>, Branches<MemoAndNote>>(node, &[]);
    connects::<BTreeMap<u8, Value>, BTreeMap<String, Value>>(json!({ "1": 2 }), &[]);
}

#[test]
fn added_variant_of_an_untagged_enum_connects() {
    let trade = || json!({ "trade": 1, "data": { "memo": "a" } });
    connects::<WiderFeed, Feed>(trade(), &[]);
    connects::<Feed, WiderFeed>(trade(), &[]);
}

/// serde needs twice the time for each further level of such a text.
#[test]
fn trace_of_recursive_untagged_enum_ends() {
    connects::<Forked, Forked>(json!({ "leaf": 1 }), &[]);
}

#[test]
fn field_without_a_sample_makes_a_misfit_doubtful() {
    let misfits = outline::<Blocked>().misfits(&outline::<BlockedRenamed>());
    let [misfit] = &misfits[..] else {
        panic!("{misfits:?}");
    };
    assert_eq!(
        (&*misfit.name, misfit.is_certain),
        ("BlockedRenamed.size", false)
    );
}

fn portable<T: Message>() -> Schema {
    schema::<T>().with_style(Style::new(Default::default(), None, Dialect::Portable))
}

#[test]
fn wide_integers_take_both_forms_and_return_quoted() {
    type Row = (Option<Id>, Fill, Vec<Term>, u8);
    let given = r#"["18446744073709551615", {"qty": 5.0, "price": {"z": 9007199254740993, "a": "7"}}, [{"One":"-3"}], 1e1]"#;
    let plain = r#"[18446744073709551615,{"qty":5,"price":{"z":9007199254740993,"a":"7"}},[{"One":-3}],10]"#;
    let quoted = r#"["18446744073709551615",{"qty":"5","price":{"z":{"$number":"9007199254740993"},"a":"7"}},[{"One":"-3"}],10]"#;
    for input in [given, plain, quoted] {
        let bytes = portable::<Row>().encode_json("row", input).unwrap();
        assert_eq!(wire::decode(&bytes), Ok(plain));
        let text = portable::<Row>().to_large_json(&bytes).unwrap();
        assert_eq!(text.as_str(), quoted);
    }
}

#[test]
fn json_schema_has_the_fields_of_the_outline() {
    let describe = |schema: Schema, direction| {
        let mut definitions = Definitions::new("");
        definitions
            .describe(&schema, Selection::Arguments, direction)
            .unwrap()
    };
    let number = json!({ "type": "integer", "minimum": 0 });
    let text = json!({ "type": "string", "pattern": "^[0-9]+$" });
    assert_eq!(
        describe(portable::<Aliased>(), Direction::Output),
        json!({ "type": "object", "properties": { "size": text, "price": {} }, "required": ["size", "price"] })
    );
    let input = describe(portable::<Defaulted>(), Direction::Input);
    assert_eq!(
        input["properties"]["size"],
        json!({ "anyOf": [text, number] })
    );
    assert_eq!(input["required"], json!(["price"]));
    assert_eq!(input["additionalProperties"], false);
    let open = describe(portable::<Open>(), Direction::Input);
    assert_eq!(open.get("additionalProperties"), None);
}

#[test]
fn rejected_json_names_its_field() {
    type Rows = Held<Vec<(Value, Held<DateTime<Utc>>)>>;
    let text =
        r#"{"body":[[1,{"body":"2026-03-04T11:00:00Z"}],[2,{"body":"2026-03-04T11:00:00"}]]}"#;
    let bytes = wire::encode(&text).unwrap();
    let expected = "`body[1][1].body`: premature end of input";
    assert_eq!(
        leaf::read_message::<Rows>(&bytes).map(drop),
        Err(expected.into())
    );
    let rejection = schema::<Rows>().rejection(&Schema::json(None), &bytes, &[]);
    assert_eq!(rejection, Ok(Some(expected.into())));
    // A command may store this error, so it is the same in each version.
    assert_eq!(
        leaf::read::<Rows>(text).map(drop),
        Err("premature end of input".into())
    );
}
