//! A node without the types uses groups, stores, services and topics through JSON.

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    num::NonZeroU32,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Ctx, Topic as _,
    collections::Map,
    dynamic::{Client, Error, ErrorKind, Input, JsonSchemas},
    json::Json,
    services::{Metadata, Outcome},
    streams::Event,
    topics::operator::Place,
};
use mosaik_tests::{Fleet, simulate, within};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

#[mosaik::stream(name = "probes", retain = "1h", founders = 1, join = tag("probes"))]
struct Probe {
    #[key]
    host: Ipv4Addr,
    size: NonZeroU32,
}

#[mosaik::stream(name = "live probes")]
struct LiveProbe {
    #[key]
    host: Ipv4Addr,
    size: NonZeroU32,
}

#[mosaik::group(name = "hopper", founders = 1, event = u32)]
#[derive(Default)]
struct Hopper {
    total: u32,
}

#[mosaik::group]
impl Hopper {
    #[command]
    fn fill(&mut self, ctx: &Ctx, size: NonZeroU32) -> u32 {
        self.total += size.get();
        ctx.emit(self.total);
        self.total
    }
}

#[mosaik::replicated(name = "racks", founders = 1)]
struct Racks {
    sizes: Map<NonZeroU32, Option<NonZeroU32>>,
}

struct Splitter;

#[mosaik::service(name = "splitter")]
impl Splitter {
    #[call]
    async fn split(&self, parts: NonZeroU32) -> u32 {
        12 / parts
    }
}

fn probe(host: u8, size: u32) -> Value {
    json!({ "host": [10, 0, 0, host], "size": size })
}

/// Waits until the catalog has the name. A server can use only futures that are `Send`.
async fn found<T, F: Future<Output = Result<T, Error>> + Send>(open: impl Fn() -> F) -> T {
    within(async {
        loop {
            match open().await {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                opened => return opened.unwrap(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await
}

async fn ok<T, E: std::fmt::Debug>(call: impl Future<Output = Result<T, E>> + Send) -> T {
    within(call).await.unwrap()
}

async fn fails<T>(kind: ErrorKind, call: impl Future<Output = Result<T, Error>> + Send) {
    let error = within(call).await.err().expect("the call succeeds");
    assert_eq!(
        (error.kind(), error.outcome()),
        (kind, Outcome::DidNotRun),
        "{error}"
    );
}

#[test]
fn storing_node_checks_and_keys_json() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let joining = async move { Probe::topic_builder(&node).join() };
        let member = fleet.hosts[0].run(joining).await.unwrap();
        within(member.when().online()).await;
        let client = Client::new(&fleet.nodes[1]).readable(true);
        let publisher = found(|| client.durable_publisher("probes")).await;
        ok(publisher.send(&probe(1, 1).into())).await;
        fails(ErrorKind::Rejected, publisher.send(&probe(2, 0).into())).await;
        fails(ErrorKind::Invalid, publisher.send(&json!({}).into())).await;
        let readable = json!({ "host": "10.0.0.2", "size": 2 });
        for _ in 0..2 {
            let position = ok(publisher.send_once("a", &readable.clone().into())).await;
            assert_eq!(position.offset(), 2);
        }
        let keys = ["10.0.0.2".to_owned()];
        let mut subscriber =
            ok(client.durable_subscriber("probes", Place::Oldest, &keys, None)).await;
        assert_eq!(ok(subscriber.recv()).await.value.to_value(), readable);
    });
}

#[test]
fn consumer_checks_and_keys_json() {
    simulate(1, 3, async |fleet| {
        let mut typed = LiveProbe::consumer_builder(&fleet.nodes[0])
            .keys(["10.0.0.2"])
            .build();
        let client = Client::new(&fleet.nodes[1]);
        let publisher = found(|| client.publisher("live probes")).await;
        let mut untyped = Client::new(&fleet.nodes[2]).subscriber("live probes", &[]);
        assert_matches!(ok(untyped.recv()).await, Event::Joined(_));
        ok(publisher.send(&probe(1, 1).into())).await;
        fails(ErrorKind::Rejected, publisher.send(&probe(2, 0).into())).await;
        ok(publisher.send(&probe(2, 2).into())).await;
        assert_eq!(ok(typed.recv()).await.size.get(), 2);
        for expected in [probe(1, 1), probe(2, 2)] {
            assert_eq!(ok(untyped.recv()).await, Event::Datum(expected.into()));
        }
        ok(publisher.flush()).await;
    });
}

#[test]
fn rejected_arguments_run_no_method() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let starting = async move { (Hopper::join(&node), Splitter.serve(&node)) };
        let (hopper, _server) = fleet.hosts[0].run(starting).await.unwrap();
        within(hopper.when().online()).await;
        let client = Client::new(&fleet.nodes[1]);
        let zero = [Input::json("0")];
        let group = found(|| client.group("hopper")).await;
        assert_eq!(group.describe()["methods"][0]["name"], "fill");
        let (state, mut cursor) = ok(group.state()).await;
        assert_eq!(state.to_value(), json!({ "total": 0 }));
        fails(ErrorKind::Rejected, group.command("fill", &zero)).await;
        let named = [json!({ "size": 2 }).into()];
        fails(ErrorKind::Invalid, group.query("fill", &named)).await;
        for total in [2, 4] {
            assert_eq!(
                ok(group.command("fill", &named)).await.value.to_value(),
                total
            );
            let step = ok(group.follow(cursor).unwrap().recv()).await;
            assert_eq!(step.events, Some(vec![json!(total).into()]));
            cursor = step.cursor;
        }
        let split = found(|| client.method("splitter", "split", None)).await;
        fails(ErrorKind::Rejected, split.call(&zero, Metadata::new())).await;
        let mut answers = ok(split.call(&[Input::json("3")], Metadata::new())).await;
        assert_eq!(ok(answers.recv()).await.unwrap().value.to_value(), 4);
    });
}

#[test]
fn rejected_item_enters_no_store() {
    simulate(1, 2, async |fleet| {
        let mut writers = Vec::new();
        for (host, node) in fleet.hosts.iter().zip(fleet.nodes.clone()) {
            let racks = host
                .run(async move { Racks::builder(&node).writer() })
                .await
                .unwrap();
            within(racks.when().online()).await;
            writers.push(racks);
        }
        // One client shares its node with the leader, which does not check its own member's commands.
        for node in &fleet.nodes {
            let client = Client::new(node);
            let store = found(|| client.store("racks")).await;
            for parts in [["0", "1"], ["1", "0"]] {
                fails(
                    ErrorKind::Rejected,
                    store.put(None, &parts.map(Input::json)),
                )
                .await;
            }
            ok(store.put(None, &["1", "null"].map(Input::json))).await;
            let items = ok(store.read(None, None).page()).await;
            assert_eq!(items, Some(vec![json!({ "key": 1, "value": null }).into()]));
            for was_there in [true, false] {
                assert_eq!(
                    ok(store.remove(None, Some(&Input::json("1")))).await,
                    was_there
                );
            }
        }
    });
}

#[test]
fn exchange_tells_a_value_of_none_from_a_removal() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let starting = async move { Racks::builder(&node).writer() };
        let racks = fleet.hosts[0].run(starting).await.unwrap();
        within(racks.when().online()).await;
        let client = Client::new(&fleet.nodes[1]);
        let store = found(|| client.store("racks")).await;
        let [key, none, zero] = ["1", "null", "0"].map(Input::json);
        let exchange = |current, new| store.compare_exchange(None, Some(&key), current, new);

        fails(ErrorKind::Rejected, exchange(None, Some(&zero))).await;
        assert_eq!(ok(exchange(None, Some(&none))).await, Ok(()));
        let (value, version) = ok(store.versioned(None, Some(&key))).await.unwrap();
        assert_eq!(value.as_str(), "null");
        assert_eq!(ok(exchange(None, None)).await, Err(Some(version)));
        assert_eq!(ok(exchange(Some(version), None)).await, Ok(()));
        assert_eq!(ok(exchange(Some(version), None)).await, Err(None));
        assert!(ok(store.versioned(None, Some(&key))).await.is_none());
    });
}

#[test]
fn concurrent_messages_get_their_own_verdicts_and_keys() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let joining = async move { Probe::topic_builder(&node).join() };
        let member = fleet.hosts[0].run(joining).await.unwrap();
        within(member.when().online()).await;
        let client = Client::new(&fleet.nodes[1]).readable(true);
        let publisher = found(|| client.durable_publisher("probes")).await;

        // Each third message has a size of zero, which its type rejects.
        let inputs = Vec::from_iter((0..20).map(|host| probe(host, (host % 3).into()).into()));
        let sent = within(join_all(inputs.iter().map(|input| publisher.send(input)))).await;
        for (host, result) in sent.into_iter().enumerate() {
            let result = result.map_err(|error| error.kind());
            if host % 3 == 0 {
                assert_eq!(result, Err(ErrorKind::Rejected));
                continue;
            }
            let keys = [format!("10.0.0.{host}")];
            let mut own = ok(client.durable_subscriber("probes", Place::Oldest, &keys, None)).await;
            assert_eq!(result, Ok(ok(own.recv()).await.position));
        }

        let mut later = ok(client.durable_subscriber("probes", Place::Latest, &[], None)).await;
        assert_eq!(ok(later.recv_stored()).await, None);
        fails(
            ErrorKind::Rejected,
            publisher.send_batch(None, &inputs[1..4]),
        )
        .await;
        let positions = ok(publisher.send_batch(None, &inputs[4..6])).await;
        assert_eq!(ok(later.recv()).await.position, positions[0]);
    });
}

#[mosaik::stream(name = "tagged probes", retain = "1h", founders = 1, join = tag("probes"))]
#[serde(tag = "kind")]
enum TaggedProbe {
    Ping { size: u8 },
}

#[test]
fn datum_that_travels_as_json_is_checked() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let mut live = node.streams().topic::<TaggedProbe>("pings").consume();
        let joining = async move { TaggedProbe::topic_builder(&node).join() };
        let member = fleet.hosts[0].run(joining).await.unwrap();
        within(member.when().online()).await;
        let client = Client::new(&fleet.nodes[1]);
        let [good, bad] =
            ["Ping", "Pong"].map(|kind| Input::from(json!({ "kind": kind, "size": 1 })));
        let durable = found(|| client.durable_publisher("tagged probes")).await;
        fails(ErrorKind::Rejected, durable.send(&bad)).await;
        assert_eq!(ok(durable.send(&good)).await.offset(), 1);
        let volatile = found(|| client.publisher("pings")).await;
        fails(ErrorKind::Rejected, volatile.send(&bad)).await;
        ok(volatile.send(&good)).await;
        assert!(matches!(
            ok(live.recv()).await,
            TaggedProbe::Ping { size: 1 }
        ));
    });
}

static CLOCK: AtomicU32 = AtomicU32::new(1);
static SERIAL: AtomicU32 = AtomicU32::new(1);

fn clock() -> u32 {
    CLOCK.load(Ordering::Relaxed)
}

fn serial() -> u32 {
    SERIAL.fetch_add(1, Ordering::Relaxed)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Docket {
    #[serde(default = "serial")]
    id: u32,
    #[serde(default = "clock")]
    time: u32,
    size: Json<NonZeroU32>,
}

#[mosaik::stream(name = "dockets", retain = "1h", founders = 1, join = tag("probes"))]
struct StoredDocket(Docket);

#[mosaik::stream(name = "live dockets")]
struct LiveDocket(Docket);

#[mosaik::replicated(name = "docket files", founders = 1)]
struct DocketFiles {
    dockets: Map<u8, Docket>,
}

struct DocketDesk;

#[mosaik::service(name = "docket desk")]
impl DocketDesk {
    #[call]
    async fn time_of(&self, docket: Docket) -> u32 {
        docket.time
    }
}

#[test]
fn wrappers_are_checked_and_defaults_fresh() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let mut live = LiveDocket::consumer_builder(&node).build();
        let starting = async move {
            let topic = StoredDocket::topic_builder(&node).key("sesame").join();
            let files = DocketFiles::builder(&node).key("sesame").writer();
            (topic, files, DocketDesk.serve(&node))
        };
        let (topic, files, _desk) = fleet.hosts[0].run(starting).await.unwrap();
        within(topic.when().online()).await;
        within(files.when().online()).await;
        let client = Client::new(&fleet.nodes[1]).key(Some("sesame"));
        let durable = found(|| client.durable_publisher("dockets")).await;
        let volatile = found(|| client.publisher("live dockets")).await;
        let store = found(|| client.store("docket files")).await;
        let method = found(|| client.method("docket desk", "time_of", None)).await;
        for (kind, text) in [
            (ErrorKind::Rejected, r#"{"id":1,"size":0}"#),
            (ErrorKind::Invalid, r#"{"size":1}"#),
        ] {
            let item = ["1", text].map(Input::json);
            fails(kind, durable.send(&item[1])).await;
            fails(kind, volatile.send(&item[1])).await;
            fails(kind, store.put(None, &item)).await;
            fails(kind, method.call(&item[1..], Metadata::new())).await;
        }

        let now = CLOCK.fetch_add(1, Ordering::Relaxed) + 1;
        let item = ["1", r#"{"id":1,"size":1}"#].map(Input::json);
        ok(durable.send(&item[1])).await;
        let mut stored = ok(client.durable_subscriber("dockets", Place::Oldest, &[], None)).await;
        assert_eq!(ok(stored.recv()).await.value.to_value()["time"], now);
        ok(volatile.send(&item[1])).await;
        assert_eq!(ok(live.recv()).await.0.time, now);
        ok(store.put(None, &item)).await;
        let items = ok(store.read(None, None).page()).await.unwrap();
        assert_eq!(items[0].to_value()["value"]["time"], now);
        let mut answers = ok(method.call(&item[1..], Metadata::new())).await;
        assert_eq!(ok(answers.recv()).await.unwrap().value.to_value(), now);
    });
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Levy {
    Flat {
        #[serde(alias = "percent")]
        rate: f64,
        #[serde(skip_serializing_if = "Option::is_none")]
        cap: Option<u8>,
    },
}

#[mosaik::stream(name = "tolls", retain = "1h", founders = 1, join = tag("probes"))]
#[derive(Clone)]
struct Toll {
    price: Value,
    levy: Option<Levy>,
}

#[mosaik::stream(name = "live tolls")]
struct LiveToll(Toll);

#[mosaik::replicated(name = "toll files", founders = 1)]
struct TollFiles {
    tolls: Map<u8, Json<Toll>>,
}

struct TollDesk;

#[mosaik::service(name = "toll desk")]
impl TollDesk {
    #[call]
    async fn pay(&self, price: Value, levy: Option<Levy>) -> Toll {
        Toll { price, levy }
    }

    #[call]
    async fn echo(&self, body: Json<Value>) -> Json<Value> {
        body
    }
}

#[test]
fn json_arrives_exactly_or_is_refused() {
    simulate(1, 2, async |fleet| {
        let node = fleet.nodes[0].clone();
        let _live = LiveToll::consumer_builder(&node).build();
        let _named = node.streams().topic::<(Toll,)>("named tolls").consume();
        let starting = async move {
            (
                Toll::topic_builder(&node).join(),
                TollFiles::writer(&node),
                TollDesk.serve(&node),
            )
        };
        let (topic, files, _desk) = fleet.hosts[0].run(starting).await.unwrap();
        within(topic.when().online()).await;
        within(files.when().online()).await;
        let client = Client::new(&fleet.nodes[1]);
        let durable = found(|| client.durable_publisher("tolls")).await;
        let volatile = found(|| client.publisher("live tolls")).await;
        let named = found(|| client.publisher("named tolls")).await;
        let store = found(|| client.store("toll files")).await;
        let method = found(|| client.method("toll desk", "pay", None)).await;
        let balanced = found(|| client.method("toll desk", "pay", None)).await;
        let balanced = balanced.balanced();
        for (text, refusal) in [
            (r#"{"price":[0.1,1.50,1e3,0.10000000000000001]}"#, None),
            (
                r#"{"price":1,"levy":{"type":"Flat","percent":0.1,"cap":null}}"#,
                None,
            ),
            (r#"{"price":100000000000000000001}"#, Some("as a string")),
            (r#"{"price":[1234567890.123456789012]}"#, Some("rounded")),
            (
                r#"{"price":1,"levy":{"type":"Flat","percent":1e-999}}"#,
                Some("rounded"),
            ),
            (r#"{"price":1,"levi":null}"#, Some("levi` is unknown")),
            (
                r#"{"price":1,"levy":{"type":"Flat","rate":1,"capp":1}}"#,
                Some("levy.capp` is unknown"),
            ),
        ] {
            let item = ["1", text].map(Input::json);
            let tuple = Input::json(format!("[{text}]"));
            let errors = [
                within(named.send(&tuple)).await.err(),
                within(durable.send(&item[1])).await.err(),
                within(volatile.send(&item[1])).await.err(),
                within(store.put(None, &item)).await.err(),
                within(method.call(&item[1..], Metadata::new())).await.err(),
                within(balanced.call(&item[1..], Metadata::new()))
                    .await
                    .err(),
            ];
            for error in errors {
                match refusal {
                    Some(words) => {
                        assert!(error.expect(text).to_string().contains(words), "{text}")
                    }
                    None => assert!(error.is_none(), "{text}: {error:?}"),
                }
            }
        }
        let broken = ["1", r#"{"broken"#].map(Input::word);
        fails(ErrorKind::Invalid, store.put(None, &broken)).await;
        let echo = found(|| client.method("toll desk", "echo", None)).await;
        let mut answers = ok(echo.call(&[json!({ "body": 1 }).into()], Metadata::new())).await;
        assert_eq!(ok(answers.recv()).await.unwrap().value.to_value(), 1);
    });
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Reading {
    Coarse {
        level: f32,
    },
    Fine {
        level: f64,
        exact: Option<f64>,
    },
    Aliased {
        #[serde(alias = "height")]
        level: f32,
    },
    Free {
        rest: Value,
    },
    Blank,
}

#[derive(Clone, Serialize, Deserialize)]
struct Unit {
    unit: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Scale {
    #[serde(flatten)]
    unit: Option<Unit>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Amount {
    Text(String),
    Named(Label),
    Number(f32),
}

#[derive(Clone, Serialize, Deserialize)]
struct Label(String);

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Outline {
    Full { a: u8, b: u8 },
    Short { a: u8 },
}

/// Each variant looks at `a` before it misses its other field.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Masked {
    Whole { a: u64, whole: u8 },
    Nested { a: Amount, nested: u8 },
    Coarse { a: f32, coarse: u8 },
    Bare { bare: u8 },
}

/// Both variants take the same keys.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Twin {
    Fine {
        id: u8,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notes: Vec<u8>,
    },
    Bare {
        id: String,
    },
}

#[derive(Clone, Serialize, Deserialize)]
struct Open<T> {
    id: u8,
    #[serde(flatten)]
    rest: T,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Gauge {
    readings: Vec<Reading>,
    pair: (f32, f64),
    ids: BTreeSet<u64>,
    scale: Option<Scale>,
    amounts: Vec<Amount>,
    outlines: Vec<Outline>,
    masked: Option<Masked>,
    twins: Vec<Twin>,
    hook: Option<Open<Value>>,
    counts: Option<Open<BTreeMap<String, u8>>>,
    nested: Vec<Open<Reading>>,
}

#[mosaik::stream(name = "gauges")]
struct LiveGauge(Gauge);

#[test]
#[ignore = "long"]
fn declared_and_named_consumers_find_each_change() {
    simulate(1, 2, async |fleet| {
        let node = &fleet.nodes[0];
        let _declared = LiveGauge::consumer_builder(node).build();
        let _named = node.streams().topic::<Gauge>("named gauges").consume();
        let client = Client::new(&fleet.nodes[1]);
        let readings = |items: Value| json!({ "readings": items });
        let long = 0.123_456_789_012;
        let coarse = |level: f64| json!({ "type": "Coarse", "level": level });
        let fine = json!({ "type": "Fine", "level": long, "exact": 1 });
        let free = json!({ "type": "Free", "rest": { "a": [long, { "b": null }] } });
        // In a long list, similar items share a trial.
        let after_many = |item: Value, last: Value| {
            let mut items = vec![item; 100];
            items.push(last);
            Value::from(items)
        };
        let plain = json!({ "type": "Fine", "level": long });
        let wide = |keys: usize, key_len: usize, value: Value| {
            let mut object = json!({ "id": 1 });
            for key in 0..keys {
                object[format!("{key:<key_len$}")] = value.clone();
            }
            object
        };
        let nested = |tag: &str| json!({ "id": 1, "type": tag, "level": long });
        let cases = [
            (readings(json!([coarse(0.1), fine, free])), None),
            (readings(after_many(plain.clone(), coarse(0.1))), None),
            (
                readings(after_many(plain.clone(), coarse(long))),
                Some("rounded"),
            ),
            (
                readings(after_many(plain, json!({ "type": "Blank", "level": 1 }))),
                Some("`readings[].level` is unknown"),
            ),
            (
                readings(after_many(
                    json!({ "type": "Aliased", "height": 1 }),
                    json!({ "type": "Blank", "height": 1 }),
                )),
                Some("`readings[].height` is unknown"),
            ),
            (
                json!({ "nested": after_many(nested("Fine"), nested("Coarse")) }),
                Some("rounded"),
            ),
            (json!({ "amounts": ["a", 0.5] }), None),
            (json!({ "amounts": [long] }), Some("rounded")),
            (json!({ "masked": { "a": 0.5, "coarse": 1 } }), None),
            (json!({ "masked": { "a": 16_777_217, "whole": 1 } }), None),
            (
                json!({ "masked": { "a": 16_777_217, "coarse": 1 } }),
                Some("rounded"),
            ),
            (
                json!({ "masked": { "a": "x", "bare": 1 } }),
                Some("`masked.a`"),
            ),
            (
                json!({ "twins": after_many(json!({ "id": 1, "notes": [] }), json!({ "id": "x".repeat(2000), "notes": [] })) }),
                Some("`twins[].notes` is unknown"),
            ),
            (
                json!({ "outlines": [{ "a": 1, "b": 2 }, { "a": 1 }] }),
                None,
            ),
            (
                json!({ "outlines": [{ "a": 1, "b": "c" }] }),
                Some("`outlines[].b` is unknown"),
            ),
            (
                json!({ "hook": wide(400, 500, json!({ "a": long })) }),
                None,
            ),
            (
                readings(json!([{ "type": "Free", "rest": wide(400, 500, json!(long)) }])),
                None,
            ),
            (json!({ "counts": wide(300, 3, json!(1)) }), None),
            (json!({ "pair": [0.1, long] }), None),
            (json!({ "ids": [3, 1, 1, u64::MAX, 2] }), None),
            (json!({ "scale": { "unit": "m" } }), None),
            (json!({ "pair": [long, long] }), Some("rounded")),
            (json!({ "pair": [16_777_217, 1] }), Some("rounded")),
            (readings(json!([fine, coarse(long)])), Some("rounded")),
            (
                readings(json!([{ "type": "Aliased", "height": long }])),
                Some("rounded"),
            ),
            (
                readings(json!([{ "type": "Fine", "level": (1_u64 << 53) + 1 }])),
                Some("rounded"),
            ),
            (
                readings(json!([fine, { "type": "Coarse", "level": 1, "exact": 1 }])),
                Some("`readings[].exact` is unknown"),
            ),
            (
                readings(
                    json!([{ "type": "Aliased", "height": 1 }, { "type": "Coarse", "level": 1, "height": 1 }]),
                ),
                Some("`readings[].height` is unknown"),
            ),
            (
                readings(json!([{ "type": "Blank", "level": 1 }])),
                Some("`readings[].level` is unknown"),
            ),
            (
                json!({ "scale": { "unit": "m", "size": 1 } }),
                Some("`scale.size` is unknown"),
            ),
        ];
        let mut faults = Vec::new();
        for topic in ["gauges", "named gauges"] {
            let publisher = found(|| client.publisher(topic)).await;
            for (datum, refusal) in &cases {
                let sent = within(publisher.send(&datum.clone().into())).await;
                match (sent, refusal) {
                    (Ok(()), None) => {}
                    (Err(error), Some(words)) if error.to_string().contains(words) => {}
                    (sent, _) => {
                        faults.push(format!("{topic}: {:.200}: {sent:?}", datum.to_string()))
                    }
                }
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));

        let large = Input::from(json!({ "counts": wide(100, 8_000, json!(1)) }));
        for topic in ["gauges", "named gauges"] {
            let publisher = found(|| client.publisher(topic)).await;
            within(publisher.send(&large)).await.unwrap();
        }
    });
}

#[derive(Clone, Serialize, Deserialize)]
struct Priced {
    id: u64,
    price: Decimal,
    fees: Vec<Option<Decimal>>,
}

/// Publishes `bare` as a `T`, and checks that a subscriber prints `quoted`, which can be published again.
/// Returns the JSON Schemas of the output.
async fn check_quoted<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static>(
    fleet: &Fleet,
    bare: Value,
    quoted: Value,
) -> Value {
    let _typed = fleet.nodes[0].streams().topic::<T>("priced").consume();
    let client = Client::new(&fleet.nodes[1]).portable();
    let publisher = found(|| client.publisher("priced")).await;
    let reader = Client::new(&fleet.nodes[2]).readable(true);
    let mut subscriber = reader.subscriber("priced", &[]);
    assert_matches!(ok(subscriber.recv()).await, Event::Joined(_));
    for given in [bare, quoted.clone()] {
        ok(publisher.send(&given.into())).await;
        let Event::Datum(printed) = ok(subscriber.recv()).await else {
            panic!("the subscriber has missed a message");
        };
        assert_eq!(printed.to_value(), quoted);
    }
    let mut schemas = JsonSchemas::new("");
    let ty = ok(client.datum_type("priced")).await;
    schemas.output(&ty).unwrap();
    schemas.into_definitions().into()
}

#[test]
fn numbers_sent_bare_in_json_are_printed_in_quotes() {
    simulate(1, 3, async |fleet| {
        let bare = json!({ "id": 7, "price": 2.5, "fees": [3, null] });
        let quoted = json!({ "id": "7", "price": "2.5", "fees": ["3", null] });
        let schemas = check_quoted::<Priced>(&fleet, bare, quoted).await;
        assert_eq!(schemas["Priced"]["properties"]["price"]["type"], "string");
    });
}

#[test]
fn json_inside_postcard_is_printed_in_quotes() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Parts {
        price: Json<Decimal>,
        wrapped: Json<Priced>,
        #[serde(with = "mosaik::json")]
        marked: Option<Priced>,
    }

    simulate(1, 3, async |fleet| {
        let inner = json!({ "id": u64::MAX, "price": 2.5, "fees": [] });
        let bare = json!({ "price": 1.5, "wrapped": inner, "marked": inner });
        let inner = json!({ "id": u64::MAX.to_string(), "price": "2.5", "fees": [] });
        let quoted = json!({ "price": "1.5", "wrapped": inner, "marked": inner });
        let schemas = check_quoted::<Parts>(&fleet, bare, quoted).await;
        assert_eq!(schemas["Parts"]["properties"]["price"]["type"], "string");
        assert_eq!(schemas["Priced"]["properties"]["id"]["type"], "string");
    });
}

#[test]
fn decimal_under_another_name_is_printed_in_quotes() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Price(Decimal);

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Size {
        Lots(u32),
        Exact(Decimal),
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Order {
        price: Price,
        size: Size,
    }

    simulate(1, 3, async |fleet| {
        let bare = json!({ "price": 2.5, "size": 3 });
        let quoted = json!({ "price": "2.5", "size": 3 });
        check_quoted::<Order>(&fleet, bare, quoted).await;
    });
}
