//! A `Decimal` makes a type travel as JSON, and the other fields are still checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik::{
    ProgramSchemas, SchemaDiff,
    collections::{Map, Value},
    declare::Codec,
    dynamic::{Client, ErrorKind},
    insight::{Code, Severity},
    services::Metadata,
    streams::Event,
};
use mosaik_tests::{Fleet, simulate, until, within};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::json;

macro_rules! release {
    ($module:ident, $($fields:tt)*) => {
        mod $module {
            use super::*;

            #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
            pub(super) struct Fill { $($fields)* pub(super) price: Decimal }

            pub(super) struct Desk;

            #[mosaik::service(name = "outlined desk")]
            impl Desk {
                #[call]
                pub(super) fn echo(&self, fill: Fill) -> Fill {
                    fill
                }
            }
        }
    };
}

release!(first, pub(super) qty: u64,);
release!(renamed, size: u64,);
release!(extended, #[serde(default)] fee: u32, memo: Option<String>, pub(super) qty: u64,);
release!(narrowed, pub(super) qty: u8,);

const LACKING: &str = "`Fill.size` is not written, and the reader has no default for it";

fn fill(qty: u64) -> first::Fill {
    let price = Decimal::new(25, 1);
    first::Fill { qty, price }
}

#[track_caller]
fn says(text: impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "{text}");
}

/// The cause of a node's fault with this code.
fn fault(fleet: &Fleet, node: usize, code: Code) -> Option<String> {
    let mut problems = fleet.nodes[node].health().problems.into_iter();
    let found =
        problems.find(|problem| (problem.code, problem.severity) == (code, Severity::Fault));
    found.map(|problem| problem.cause)
}

#[test]
fn renamed_field_is_refused_and_added_field_connects() {
    simulate(1, 2, async |fleet| {
        let producer = fleet.nodes[0]
            .streams()
            .topic::<first::Fill>("fills")
            .produce();
        for node in &fleet.nodes {
            let refused = node.streams().topic::<renamed::Fill>("fills").consume();
            until(|| refused.explain().to_string().contains(LACKING)).await;
            assert!(!refused.is_online());
        }
        let _refused = fleet.nodes[1]
            .streams()
            .topic::<renamed::Fill>("fills")
            .consume();
        for node in 0..2 {
            until(|| {
                fault(&fleet, node, Code::NoCounterpart)
                    .is_some_and(|cause| cause.contains(LACKING))
            })
            .await;
        }

        let mut consumer = fleet.nodes[1]
            .streams()
            .topic::<extended::Fill>("fills")
            .consume();
        within(producer.send(fill(7))).await.unwrap();
        assert_eq!(within(consumer.next()).await.unwrap().qty, 7);
    });
}

#[test]
fn undecodable_message_is_a_fault_until_messages_have_decoded_for_a_minute() {
    #[derive(Serialize, Deserialize)]
    struct Lot {
        size: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct CheckedLot {
        size: std::num::NonZeroU8,
    }
    simulate(1, 2, async |fleet| {
        for (topic, codec) in [("postcard", Codec::Automatic), ("json", Codec::Json)] {
            let current = || fault(&fleet, 1, Code::DatumsUndecodable);
            let producer = fleet.nodes[0]
                .streams()
                .topic::<Lot>(topic)
                .codec(codec)
                .produce();
            let mut consumer = fleet.nodes[1]
                .streams()
                .topic::<CheckedLot>(topic)
                .codec(codec)
                .consume();
            within(producer.send(Lot { size: 0 })).await.unwrap();
            while !matches!(
                within(consumer.next_event()).await,
                Some(Event::Lagged { .. })
            ) {}
            tokio::time::sleep(Duration::from_secs(90)).await;
            says(current().unwrap(), "the consumer cannot decode messages");

            for size in [0, 1] {
                within(producer.send(Lot { size })).await.unwrap();
            }
            assert_eq!(within(consumer.next()).await.unwrap().size.get(), 1);
            tokio::time::sleep(Duration::from_secs(50)).await;
            assert!(current().is_some(), "{topic}");
            until(|| current().is_none()).await;
        }
    });
}

#[test]
fn field_renamed_inside_a_tagged_enum_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Old {
        Order { memo: Option<String> },
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum New {
        Order { note: Option<String> },
    }
    simulate(1, 2, async |fleet| {
        let _producer = fleet.nodes[0].streams().topic::<Old>("orders").produce();
        let _consumer = fleet.nodes[1].streams().topic::<New>("orders").consume();
        let cause = "`value[type=Order].memo` is written, but `value[type=Order].note` is read in its place";
        until(|| fleet.nodes[1].explain().to_string().contains(cause)).await;
    });
}

#[test]
fn service_with_a_renamed_field_is_refused() {
    simulate(1, 2, async |fleet| {
        let _serving = renamed::Desk.serve(&fleet.nodes[0]);
        for node in &fleet.nodes {
            let client = first::Desk::client(node);
            let expected = format!("the server cannot read the request: {LACKING}");
            says(within(client.echo(fill(7))).await.unwrap_err(), &expected);
        }
    });
}

#[test]
fn dynamic_client_converts_wide_integers_of_a_service() {
    simulate(1, 2, async |fleet| {
        let _serving = first::Desk.serve(&fleet.nodes[0]);
        let typed = extended::Desk::client(&fleet.nodes[1]);
        within(typed.echo(Default::default())).await.unwrap();
        let client = Client::new(&fleet.nodes[1]);
        for (client, qty) in [
            (client.clone(), json!(u64::MAX)),
            (client.clone().readable(true), json!(u64::MAX.to_string())),
            (client.portable(), json!(u64::MAX.to_string())),
        ] {
            let method = within(client.method("outlined desk", "echo", None))
                .await
                .unwrap();
            says(
                &method.describe()["returns"],
                "struct Fill { qty: u64, price: JSON }",
            );
            let request =
                [json!({ "fill": { "qty": u64::MAX.to_string(), "price": "2.5" } }).into()];
            let mut answers = within(method.call(&request, Metadata::default()))
                .await
                .unwrap();
            let answer = within(answers.recv()).await.unwrap().unwrap();
            assert_eq!(
                answer.value.to_value(),
                json!({ "qty": qty, "price": "2.5" })
            );
        }
    });
}

#[test]
fn wide_integer_beside_a_decimal_is_quoted() {
    simulate(1, 2, async |fleet| {
        let _serving = first::Desk.serve(&fleet.nodes[0]);
        within(first::Desk::client(&fleet.nodes[1]).when().online()).await;
        let client = Client::new(&fleet.nodes[1]).portable();
        let method = within(client.method("outlined desk", "echo", None))
            .await
            .unwrap();
        let request = [json!({ "fill": { "qty": 7, "price": "2.5" } }).into()];
        let mut answers = within(method.call(&request, Metadata::default()))
            .await
            .unwrap();
        let answer = within(answers.recv()).await.unwrap().unwrap();
        assert_eq!(
            answer.value.to_value(),
            json!({ "qty": "7", "price": "2.5" })
        );
    });
}

#[test]
fn wrong_values_of_an_untyped_caller_are_no_problem() {
    struct Pricer;

    #[mosaik::service(name = "pricer")]
    impl Pricer {
        #[call]
        fn price(&self, value: Decimal) -> bool {
            value.is_zero()
        }

        #[call]
        fn size(&self, value: std::num::NonZeroU8) -> u8 {
            value.get()
        }
    }

    simulate(1, 2, async |fleet| {
        let _serving = Pricer.serve(&fleet.nodes[0]);
        within(Pricer::client(&fleet.nodes[1]).price(Decimal::ONE))
            .await
            .unwrap();
        let client = Client::new(&fleet.nodes[1]);
        // The first value travels as JSON, and the second as postcard.
        for (name, wrong) in [("price", json!("cheap")), ("size", json!(0))] {
            let method = within(client.method("pricer", name, None)).await;
            let method = method.unwrap().balanced();
            let request = [json!({ "value": wrong }).into()];
            for _ in 0..40 {
                let called = within(method.call(&request, Metadata::default())).await;
                assert_eq!(called.err().unwrap().kind(), ErrorKind::Rejected);
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
            for node in &fleet.nodes {
                let problems = node.health().problems;
                assert!(problems.is_empty(), "{name}: {problems:?}");
            }
        }
    });
}

fn diff<Old: Value, New: Value>() -> SchemaDiff {
    let old = ProgramSchemas::default()
        .with_topic::<Old>("fills")
        .unwrap();
    let old = ProgramSchemas::decode(&old.encode()).unwrap();
    old.diff(
        &ProgramSchemas::default()
            .with_topic::<New>("fills")
            .unwrap(),
    )
}

#[test]
fn diff_compares_the_fields_beside_a_decimal() {
    assert_eq!(
        diff::<first::Fill, first::Fill>().to_string(),
        "topic `fills` fits: unchanged; `Fill.price` is JSON, whose content is not compared\n"
    );
    says(
        diff::<first::Fill, extended::Fill>(),
        "fits: read by name in both directions",
    );
    let renamed = diff::<first::Fill, renamed::Fill>();
    says(
        &renamed,
        &format!("does not fit: new consumers cannot read old producers: {LACKING}"),
    );
    assert!(!renamed.accepting("Fill.size").accepting("Fill.qty").fits());
    let narrowed = diff::<first::Fill, narrowed::Fill>();
    says(
        &narrowed,
        "`Fill.qty` is written as u64, and read as u8; confirm it with",
    );
    assert!(narrowed.accepting("Fill.qty").fits());

    let old = ProgramSchemas::default()
        .with_service::<first::DeskClient>()
        .unwrap();
    let old = ProgramSchemas::decode(&old.encode()).unwrap();
    assert!(
        old.diff(
            &ProgramSchemas::default()
                .with_service::<extended::DeskClient>()
                .unwrap()
        )
        .fits()
    );
    let renamed = old.diff(
        &ProgramSchemas::default()
            .with_service::<renamed::DeskClient>()
            .unwrap(),
    );
    says(
        &renamed,
        &format!("new servers cannot read old requests: {LACKING}"),
    );
    says(
        &renamed,
        "old clients cannot read new answers: `Fill.qty` is not written",
    );
}

#[test]
fn refusal_advises_the_innermost_edit() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Book<T> {
        prices: T,
    }
    async fn check<T: Value>(fleet: &Fleet, wrapped: &str) -> String {
        let books = Map::<u8, Book<T>>::writer(&fleet.nodes[0], std::any::type_name::<T>());
        let refused = books.clear().await.unwrap_err().to_string();
        says(
            &refused,
            &format!("write `mosaik::json::Json<{wrapped}>` in place of `{wrapped}`"),
        );
        refused
    }
    simulate(1, 1, async |fleet| {
        let refused = check::<BTreeMap<String, Decimal>>(&fleet, "Decimal").await;
        says(refused, "rust_decimal::serde::str");
        check::<Vec<(u8, Option<Decimal>)>>(&fleet, "Decimal").await;
        // A `Json` cannot be a key.
        check::<Vec<BTreeMap<Decimal, u8>>>(&fleet, "BTreeMap<Decimal, u8>").await;
        check::<BTreeSet<Decimal>>(&fleet, "BTreeSet<Decimal>").await;
    });
}
