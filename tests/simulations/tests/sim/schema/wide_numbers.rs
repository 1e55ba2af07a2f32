//! The JSON of the CLI and of the gateway has no number that JavaScript would round, and is valid input.

use mosaik::{dynamic::Client, json::Json, services::Metadata};
use mosaik_tests::{simulate, within};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const WIDE: u64 = (1 << 53) + 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Traced {
    size: u64,
    price: Decimal,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Fill { size: u64, fee: i64 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Text(String),
    Size(u64),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Opaque {
    tagged: Tagged,
    untagged: [Untagged; 2],
    any: Value,
    nested: Json<u64>,
}

fn traced() -> Traced {
    Traced {
        size: 7,
        price: Decimal::new(25, 1),
    }
}

fn opaque() -> Opaque {
    Opaque {
        tagged: Tagged::Fill {
            size: WIDE,
            fee: i64::MIN,
        },
        untagged: [Untagged::Size(WIDE), Untagged::Text(WIDE.to_string())],
        any: json!([WIDE, WIDE - 2, 0.1, 1e300, WIDE.to_string(), { "$number": "1" }]),
        nested: Json::new(&WIDE).unwrap(),
    }
}

struct Ledger;

#[mosaik::service(name = "ledger with wide numbers")]
impl Ledger {
    #[call]
    fn traced(&self) -> Traced {
        traced()
    }

    #[call]
    fn is_traced(&self, value: Traced) -> bool {
        value == traced()
    }

    #[call]
    fn opaque(&self) -> Opaque {
        opaque()
    }

    #[call]
    fn is_opaque(&self, value: Opaque) -> bool {
        value == opaque()
    }

    #[call]
    fn wrapped(&self) -> (u8, Json<Value>) {
        (1, Json::new(&json!(WIDE)).unwrap())
    }

    #[call]
    fn is_wrapped(&self, value: (u8, Json<Value>)) -> bool {
        value.1.get() == Ok(json!(WIDE))
    }
}

async fn call(client: &Client, method: &str, arguments: Value) -> Value {
    let method = within(client.method("ledger with wide numbers", method, None)).await;
    let method = method.unwrap();
    let request = [arguments.into()];
    let answers = within(method.call(&request, Metadata::default())).await;
    let answer = within(answers.unwrap().recv()).await.unwrap().unwrap();
    answer.value.to_value()
}

/// Checks the result of `method` for the CLI and for the gateway, and gives it back as input.
fn check(method: &str, expected: &Value) {
    simulate(1, 2, async |fleet| {
        let _serving = Ledger.serve(&fleet.nodes[0]);
        within(Ledger::client(&fleet.nodes[1]).when().online()).await;
        let client = Client::new(&fleet.nodes[1]);
        for client in [client.clone().readable(true), client.portable()] {
            assert_eq!(call(&client, method, json!({})).await, *expected);
            let arguments = json!({ "value": expected });
            assert_eq!(
                call(&client, &format!("is_{method}"), arguments).await,
                true
            );
        }
    });
}

fn marked(number: impl ToString) -> Value {
    json!({ "$number": number.to_string() })
}

#[test]
fn traced_wide_numbers_are_quoted_and_valid_input() {
    let expected = json!({ "size": "7", "price": "2.5" });
    check("traced", &expected);
}

#[test]
fn opaque_wide_numbers_are_marked_and_valid_input() {
    let text = WIDE.to_string();
    let expected = json!({
        "tagged": { "kind": "Fill", "size": marked(WIDE), "fee": marked(i64::MIN) },
        "untagged": [marked(WIDE), text],
        "any": [marked(WIDE), WIDE - 2, 0.1, 1e300, text, { "$$number": "1" }],
        "nested": marked(WIDE),
    });
    check("opaque", &expected);
    check("wrapped", &json!([1, marked(WIDE)]));
}
