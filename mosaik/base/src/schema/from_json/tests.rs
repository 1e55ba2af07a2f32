//! JSON becomes the bytes that the type itself writes, or an error that names the value.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    error_text::ErrorText,
    schema::{Lengths, Schema, Type, lengths, model::Table},
    wire,
};

#[derive(Serialize, Deserialize)]
enum Shape {
    Dot,
    Circle(f32),
    Line(i8, i8),
    Text { text: String, first: Option<char> },
}

fn check<T: Serialize + DeserializeOwned>(value: &T) {
    let schema = Schema::trace::<T>().unwrap();
    let bytes = wire::encode(value).unwrap();
    let printed = schema.to_json(&bytes).unwrap();
    for json in [printed.to_string(), format!("{printed:#}")] {
        assert_eq!(schema.encode_json("it", &json), Ok(bytes.clone()), "{json}");
    }
}

fn refused<T: DeserializeOwned>(json: &str, words: &str) {
    let encoded = Schema::trace::<T>().unwrap().encode_json("it", json);
    let error = encoded.unwrap_err();
    assert!(error.contains(words), "{json}: {error}");
}

#[test]
fn aliases_and_floats_without_digits_print_as_valid_input() {
    #[derive(Serialize, Deserialize)]
    struct Quote {
        #[serde(alias = "price")]
        bid: f64,
        range: (f32, f32),
    }
    let quote = Quote {
        bid: f64::NAN,
        range: (f32::NEG_INFINITY, f32::INFINITY),
    };
    let schema = Schema::trace::<Quote>().unwrap();
    let bytes = wire::encode(&quote).unwrap();
    let printed = schema.to_json(&bytes).unwrap();
    let expected = serde_json::json!({ "bid": "NaN", "range": ["-inf", "inf"] });
    assert_eq!(printed, expected);
    let input = printed.to_string();
    assert_eq!(schema.with_aliases().encode_json("it", &input), Ok(bytes));
}

#[test]
fn printed_json_encodes_to_the_same_bytes() {
    check(&(u128::MAX, i128::MIN, u64::MAX, i64::MIN, true, ()));
    check(&[7_u16; 9]);
    check(&BTreeMap::from([((1_u8, 'x'), 2_u8), ((2, '"'), 3)]));
    check(&BTreeMap::from([(1_u8, "],:{".to_owned())]));
    let text = "\"\n".into();
    let first = None;
    let shapes = [Shape::Dot, Shape::Circle(0.1), Shape::Line(-1, 1)];
    check(&(shapes, vec![Shape::Text { text, first }]));
}

#[test]
fn variant_from_its_fields_has_the_bytes_of_the_type() {
    let schema = Schema::trace::<Shape>().unwrap();
    let encode = |variant: &str, fields: &[&str]| {
        let fields: Vec<_> = fields.iter().map(ToString::to_string).collect();
        schema.encode_variant("shape", variant, &fields)
    };
    let bytes = |shape: Shape| Ok(wire::encode(&shape).unwrap());
    assert_eq!(encode("Dot", &[]), bytes(Shape::Dot));
    assert_eq!(encode("Circle", &[" 0.5 "]), bytes(Shape::Circle(0.5)));
    assert_eq!(encode("Line", &["-1", "1"]), bytes(Shape::Line(-1, 1)));

    for (variant, fields, words) in [
        ("Square", &[][..], "`shape.Square` is no variant"),
        ("Line", &["1"], "no variant with 1 field(s)"),
        ("Line", &["1,2"], "is not JSON"),
        ("Line", &["1", "300"], "`shape.Line[1]` must be an integer"),
    ] {
        let error = encode(variant, fields).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn misfit_is_named() {
    refused::<Shape>(r#""Square""#, "`it` must be one of `Dot`, `Circle`");
    refused::<Shape>(r#""Circle""#, "`it.Circle` lacks its value");
    refused::<Shape>(r#"{"Circle":1e39}"#, "`it.Circle` must be a number");
    refused::<Shape>(r#"{"Line":[1]}"#, "an array of 2 items");
    refused::<Shape>(r#"{"Line":[1,128]}"#, "`it.Line[1]` must be an integer");
    refused::<u64>("1.5", "must be an integer");
    refused::<u8>(r#""1""#, "must be an integer");
    refused::<u8>("1 2", "is not JSON");
    refused::<BTreeMap<u8, u8>>(r#"{"1":1," 1":2}"#, "is given twice");
}

#[test]
fn syntax_error_names_its_place() {
    let broken = "{\n\"Text\": {\"text\": \"Müller\" \"first\": null}}";
    let place = "expected `,` or `}` at line 2 column 28, near ` {\"text\": \"Müller\" \"`";
    refused::<Shape>(broken, "at line 2 column 28, near `");
    let word = Schema::trace::<Shape>().unwrap().encode_word("it", broken);
    let arguments = Schema::trace::<(u8, u8)>()
        .unwrap()
        .encode_arguments(&[broken.into()]);
    for error in [word.unwrap_err(), arguments.unwrap_err()] {
        assert!(error.ends_with(place), "{error}");
    }
}

#[test]
fn text_keeps_short_floats_and_the_order_of_maps() {
    let quote = (
        0.1_f32,
        BTreeMap::from([(99_u32, 1_u8), (100, 2), (1000, 3)]),
    );
    let schema = Schema::trace::<(f32, BTreeMap<u32, u8>)>().unwrap();
    let text = schema
        .to_large_json(&wire::encode(&quote).unwrap())
        .unwrap();
    assert_eq!(text.as_str(), serde_json::to_string(&quote).unwrap());
    assert_eq!(
        format!("{text:#}"),
        serde_json::to_string_pretty(&quote).unwrap()
    );
    assert_eq!(text.to_value()[0], 0.1);
}

#[test]
fn rejected_value_names_its_path() {
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only read")]
    enum Leg {
        Spot,
        Dated {
            size: u8,
            expires: Option<chrono::NaiveDate>,
        },
    }
    let schema = Schema::trace::<(u8, BTreeMap<u32, Vec<Leg>>)>().unwrap();
    let json =
        r#"[1, {"7": ["Spot"], "8": ["Spot", {"Dated": {"size": 1, "expires": "2026-13-01"}}]}]"#;
    let bytes = schema.encode_json("it", json).unwrap();
    let rejection = schema.rejection(&schema, &bytes, &["desk".into(), "legs".into()]);
    assert_eq!(
        rejection,
        Ok(Some(
            "`legs.8[1].Dated.expires`: input is out of range".into()
        ))
    );
}

#[test]
fn float_takes_no_rounded_integer_and_no_lost_number() {
    for json in ["16777217", "1e-46", "-0.1e-60", "1e39"] {
        refused::<f32>(json, "a number that fits f32");
    }
    for json in ["9007199254740993", "1e-400"] {
        refused::<f64>(json, "a number that fits f64");
    }
    let schema = Schema::trace::<f32>().unwrap();
    for json in ["16777216", "-3", "0", "-0", "0.0e5", "0.1", "1e-45"] {
        let bytes = wire::encode(&json.parse::<f32>().unwrap()).unwrap();
        assert_eq!(schema.encode_json("it", json), Ok(bytes), "{json}");
    }
}

/// Encodes JSON for a type in which all `Bytes` have five bytes.
fn with_five_bytes<T: DeserializeOwned>(json: &str) -> Result<Vec<u8>, ErrorText> {
    let schema = Schema::trace::<T>().unwrap();
    let super::Kind::Traced(table) = &schema.kind else {
        panic!("the schema is not traced");
    };
    let fix = |ty: &Type| match ty {
        Type::Bytes => lengths::fixed(5),
        other => other.clone(),
    };
    let types: Vec<_> = table.iter().map(fix).collect();
    let lengths = Lengths::new(Table::canonical(&types, Table::ROOT));
    schema.with_lengths(lengths).encode_json("it", json)
}

#[test]
fn keys_of_fixed_length_are_checked_by_their_bytes() {
    let pairs = with_five_bytes::<BTreeMap<(Bytes, u64), u8>>;
    pairs(r#"{"[[1,1,1,1,1],7]":1,"[[2,2,2,2,2],7]":2}"#).unwrap();
    let twice = pairs(r#"{"[[1,1,1,1,1],7]":1,"[[1,1,1,1,1], 7]":2}"#);
    assert!(twice.unwrap_err().contains("is given twice"));
    let plain = with_five_bytes::<BTreeMap<Bytes, u8>>;
    plain(r#"{"[1,2,3,4,5]":1}"#).unwrap();
    let short = plain(r#"{"[1,2]":1}"#).unwrap_err();
    assert!(short.contains("must have 5 bytes, and has 2"), "{short}");
}

#[test]
fn json_budget_grows_only_with_the_message() {
    let bytes = wire::encode(&vec![0_u8; 2 << 20]).unwrap();
    let schema = Schema::trace::<Vec<u8>>().unwrap();
    assert!(schema.to_large_json(&bytes).is_ok());
    let units = Schema::trace::<Vec<()>>().unwrap();
    let count = wire::encode(&u32::MAX).unwrap();
    let error = units.to_large_json(&count).unwrap_err();
    assert!(error.to_string().contains("bytes as JSON"), "{error}");
}

#[test]
fn member_with_alias_prints_one_name() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Order {
        #[serde(alias = "Purchase")]
        Buy {
            amount: u8,
            #[serde(rename = "amount or less")]
            is_limit: bool,
            #[serde(alias = "rate")]
            price: u8,
        },
    }
    let order = Order::Buy {
        amount: 1,
        is_limit: true,
        price: 2,
    };
    let schema = Schema::trace::<Order>().unwrap().with_aliases();
    let bytes = wire::encode(&order).unwrap();
    let printed = schema.to_large_json(&bytes).unwrap().to_value();
    let fields = serde_json::json!({ "amount": 1, "amount or less": true, "price": 2 });
    assert_eq!(printed["Buy"], fields);
    assert_eq!(serde_json::from_value::<Order>(printed).unwrap(), order);
}
