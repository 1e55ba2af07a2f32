//! JSON becomes the bytes that the type itself writes, or an error that names the value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{schema::Schema, wire};

#[derive(Serialize, Deserialize)]
enum Shape {
    Dot,
    Circle(f32),
    Line(i8, i8),
    Text { text: String, first: Option<char> },
}

fn check<T: Serialize + DeserializeOwned>(value: &T) {
    let (schema, bytes) = (Schema::trace::<T>().unwrap(), wire::encode(value).unwrap());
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
fn printed_json_encodes_to_the_same_bytes() {
    check(&(u128::MAX, i128::MIN, u64::MAX, i64::MIN, true, ()));
    check(&[7_u16; 9]);
    check(&BTreeMap::from([((1_u8, 'x'), 2_u8), ((2, '"'), 3)]));
    check(&BTreeMap::from([(1_u8, "],:{".to_owned())]));
    let (text, first) = ("\"\n".into(), None);
    let shapes = [Shape::Dot, Shape::Circle(0.1), Shape::Line(-1, 1)];
    check(&(shapes, vec![Shape::Text { text, first }]));
}

#[test]
fn misfit_is_named() {
    refused::<Shape>(r#""Square""#, "`it` must be one of `Dot`, `Circle`");
    refused::<Shape>(r#""Circle""#, "`it.Circle` lacks its value");
    refused::<Shape>(r#"{"Circle":1e39}"#, "`it.Circle` must be a number");
    refused::<Shape>(r#"{"Line":[1]}"#, "an array of 2 items");
    refused::<Shape>(r#"{"Line":[1,128]}"#, "`it.Line[1]` must be an integer");
    refused::<u64>("1.0", "must be an integer");
    refused::<u8>(r#""1""#, "must be an integer");
    refused::<u8>("1 2", "is not JSON");
    refused::<BTreeMap<u8, u8>>(r#"{"1":1," 1":2}"#, "is given twice");
}
