//! Harnesses for schemas: decoding, comparing, reading by name and converting.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{encode, harness};
use crate::{
    schema::{
        Dropped, FullSchema, Lengths, Readable, Schema, Transcoder,
        leaf::{self, Node},
    },
    wire,
};

#[derive(Default, Serialize, Deserialize)]
struct Old {
    id: u8,
    side: OldSide,
    dropped: (f32, char, [i8; 5], ()),
    legs: BTreeMap<String, Old>,
}

#[derive(Default, Serialize, Deserialize)]
enum OldSide {
    #[default]
    Buy,
    Sell {
        limit: Option<i16>,
    },
    Retired(bool, Vec<u128>),
}

#[derive(Default, Serialize, Deserialize)]
struct New {
    legs: BTreeMap<String, New>,
    #[serde(alias = "id")]
    number: u32,
    #[serde(default)]
    venue: Venue,
    side: NewSide,
}

#[derive(Default, Serialize, Deserialize)]
struct Venue(String);

#[derive(Default, Serialize, Deserialize)]
enum NewSide {
    Sell {
        limit: Option<i64>,
    },
    #[default]
    Buy,
}

static OLD: LazyLock<Arc<FullSchema>> = LazyLock::new(full::<Old>);
static NEW: LazyLock<Arc<FullSchema>> = LazyLock::new(full::<New>);

fn full<T: Serialize + DeserializeOwned>() -> Arc<FullSchema> {
    let (schema, rules) = Schema::trace_written::<T>(false);
    Arc::new(FullSchema::of::<T>(&schema.unwrap(), &rules))
}

fn old_message() -> Vec<u8> {
    encode(&Old {
        side: OldSide::Sell { limit: Some(-3) },
        legs: [("leg".into(), Old::default())].into(),
        ..Old::default()
    })
}

harness!("schemas", schema, || {
    let stated = Schema::stated("name", "v1");
    let schemas = [&OLD.schema, &NEW.schema, &stated];
    schemas.map(Schema::encode).into()
});

fn schema(bytes: &[u8]) -> Option<()> {
    let schema = Schema::decode(bytes).ok()?;
    assert_eq!(Schema::decode(&schema.encode()).as_ref(), Ok(&schema));
    assert_eq!(schema.difference(&schema), None);
    assert!(!schema.to_string().contains('\u{1b}'));
    for known in [&OLD.schema, &NEW.schema] {
        schema.difference(known);
        known.difference_for_reading(&schema);
    }
    Some(())
}

// A table of lengths is encoded like a traced schema without its first byte.
harness!("json", json_leaf, || {
    vec![br#"{"id":1,"b":[-0.5e3,null,true,{}],"a":"\u00e9\"]"}"#.to_vec()]
});

fn json_leaf(bytes: &[u8]) -> Option<()> {
    let text = str::from_utf8(bytes).ok()?;
    drop(leaf::read::<Old>(text));
    drop(leaf::read::<serde_json::Value>(text));
    drop(leaf::read_message::<Old>(&encode(&text)));
    let printed = |text: &str| Schema::json(None).to_json(&encode(&text)).unwrap();
    let value = printed(text);
    let sorted = Node::parse(text).ok()?.sorted().ok()?;
    assert_eq!(printed(&sorted), value);
    Some(())
}

harness!("schemas", lengths, || {
    let [old, new] = [&OLD, &NEW].map(|full| full.schema.encode().split_off(1));
    vec![[encode(&old), new].concat()]
});

fn lengths(bytes: &[u8]) -> Option<()> {
    let (here, there) = wire::decode_first(bytes).ok()?;
    let (here, there) = (Lengths::decode(here).ok()?, Lengths::decode(there).ok()?);
    here.difference(&there);
    Some(())
}

harness!("schemas", resolve, || {
    vec![
        [encode(&old_message()), OLD.schema.encode()].concat(),
        [encode(&encode(&New::default())), NEW.schema.encode()].concat(),
    ]
});

/// Reads a message of any schema as `New`. The resolver and the transcoder must agree on the value.
fn resolve(bytes: &[u8]) -> Option<()> {
    let (message, written) = wire::decode_first(bytes).ok()?;
    let written = Schema::decode(written).ok()?;
    drop(written.to_json(message));
    let plan = NEW
        .schema
        .resolve_readable(Readable::of::<New>(), &written)
        .ok()?;
    let resolved: New = plan.decode(message).ok()?;
    let transcoder = Transcoder::new(&Arc::new(FullSchema::bare(&written)), &NEW).ok()?;
    let converted = transcoder.convert(message, Dropped::Ignored).ok()?;
    let converted: New = wire::decode(&converted).ok()?;
    assert_eq!(encode(&converted), encode(&resolved));
    Some(())
}

harness!("schemas", transcode, || {
    vec![
        [encode(&(&*OLD, &*NEW)), old_message()].concat(),
        encode(&(&*NEW, &*NEW, New::default())),
    ]
});

/// Converts a message between any two schemas.
fn transcode(bytes: &[u8]) -> Option<()> {
    let ([from, to], message) = wire::decode_first::<[Arc<FullSchema>; 2]>(bytes).ok()?;
    from.differs_from(&to);
    drop((from.members(), from.released(message)));
    if let Ok(identity) = Transcoder::new(&from, &from)
        && let Ok(once) = identity.convert(message, Dropped::MustBeDefault)
        && let Ok(twice) = identity.convert(&once, Dropped::MustBeDefault)
    {
        assert_eq!(once, twice);
    }
    let transcoder = Transcoder::new(&from, &to).ok()?;
    drop(transcoder.losses(&|to| to.write_all(message)));
    transcoder.convert(message, Dropped::Ignored).ok().map(drop)
}
