//! Portable JSON, and its description.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use super::*;
use crate::schema::Dialect;

fn portable<T: Serialize + DeserializeOwned>() -> Schema {
    let schema = Schema::trace::<T>().unwrap();
    let forms = schema.forms().unwrap_or_default();
    schema.with_style(Style::new(forms.into(), None, Dialect::Portable))
}

/// Converts JSON to a message and back.
fn echo<T: Serialize + DeserializeOwned>(json: &str) -> Option<Value> {
    let schema = portable::<T>();
    let bytes = schema.encode_json("value", json).ok()?;
    Some(schema.to_large_json(&bytes).unwrap().to_value())
}

#[test]
fn wide_integer_is_a_string_and_never_rounded() {
    for (given, expected) in [
        ("5", Some("5")),
        ("9007199254740991", Some("9007199254740991")),
        ("9007199254740992", None),
        (r#""18446744073709551615""#, Some("18446744073709551615")),
        (r#""18446744073709551616""#, None),
        (r#""0x10""#, None),
        (r#""+1""#, None),
        ("1.0", Some("1")),
        ("1e3", Some("1000")),
        ("1.5", None),
        ("1.0000000000000000001", None),
        ("9007199254740992.0", None),
        ("\u{feff}5", Some("5")),
    ] {
        assert_eq!(echo::<u64>(given), expected.map(Value::from), "{given}");
    }
    assert_eq!(echo::<i128>("-7"), Some(json!("-7")));
    assert_eq!(echo::<i64>("-9007199254740992"), None);
    assert_eq!(echo::<u32>("7"), Some(json!(7)));
}

#[test]
fn each_value_has_one_form() {
    let id = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    assert_eq!(echo::<uuid::Uuid>(&format!("{id:?}")), Some(json!(id)));
    assert_eq!(echo::<uuid::Uuid>(&format!("{:?}", [7; 16])), None);
    assert_eq!(echo::<bytes::Bytes>(r#""0x01""#), Some(json!("0x01")));
    assert_eq!(echo::<bytes::Bytes>("[1]"), None);
    assert_eq!(echo::<Vec<u8>>("[1]"), Some(json!([1])));
    assert_eq!(echo::<Vec<u8>>(r#""0x01""#), None);
    let socket = json!("[::1]:80");
    let echoed = echo::<Option<std::net::SocketAddr>>(&socket.to_string());
    assert_eq!(echoed, Some(socket));
    assert_eq!(echo::<f32>(r#""-inf""#), Some(json!("-inf")));
    assert_eq!(echo::<f64>(r#""1""#), None);
    assert_eq!(
        echo::<f64>("9223372036854776000"),
        Some(json!(2_f64.powi(63)))
    );
}

#[test]
fn equal_names_of_other_types_get_numbers() {
    mod one {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Order(pub(super) Vec<Order>, pub(super) u8);
    }
    #[derive(Serialize, Deserialize)]
    struct Order {
        note: Option<bool>,
    }
    let mut definitions = Definitions::new("#/");
    let mut describe = |schema: Schema, direction| {
        let described = definitions.describe(&schema, Selection::Whole, direction);
        described.unwrap()["$ref"].clone()
    };
    assert_eq!(
        describe(portable::<one::Order>(), Direction::Input),
        "#/Order"
    );
    assert_eq!(describe(portable::<Order>(), Direction::Output), "#/Order2");
    assert_eq!(
        describe(portable::<Order>(), Direction::Input),
        "#/OrderInput"
    );
    assert_eq!(
        describe(portable::<one::Order>(), Direction::Output),
        "#/Order"
    );
    let defined = Value::from(definitions.defined);
    assert_eq!(
        defined["Order"]["prefixItems"][0]["items"]["$ref"],
        "#/Order"
    );
    assert_eq!(defined["Order2"]["required"], json!(["note"]));
    assert_eq!(defined["OrderInput"]["required"], json!([]));
}

#[test]
fn endless_or_stated_schema_is_refused() {
    let endless = Schema::of_kind(Kind::Traced(Table::canonical(&[Type::Seq(0)], 0)));
    for schema in [endless, Schema::stated("Order", "v1")] {
        let described = Definitions::new("").describe(&schema, Selection::Whole, Direction::Output);
        assert!(described.is_err());
    }
}
