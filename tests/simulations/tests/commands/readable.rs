//! The shell takes and prints values as people write them.

use std::{collections::BTreeMap, net::IpAddr};

use bytes::Bytes;
use mosaik::{Ctx, collections::Map, outbox::Seen};
use mosaik_tests::within;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    site::Site,
    terminal::{Mosaik, World, run, simulate},
    value,
};

#[mosaik::stream(name = "visits", history = 1, online_when = 0)]
#[derive(Clone)]
struct Visit {
    #[serde(alias = "address")]
    host: IpAddr,
    token: Bytes,
    #[serde(default = "usual_port")]
    port: u16,
}

fn usual_port() -> u16 {
    443
}

const TYPED: &str = r#"{"host":"10.0.0.1","token":"0xAB01"}"#;

fn printed() -> Value {
    json!({ "host": "10.0.0.1", "token": "0xab01", "port": 443 })
}

#[mosaik::stream(name = "visit log", retain = "7d", join = tag("never"))]
struct Logged {
    #[key]
    site: String,
    visit: Visit,
}

#[mosaik::stream(name = "older visit log", retain = "7d", join = tag("never"))]
struct OlderLogged {
    visit: Visit,
    #[key]
    site: String,
}

#[derive(Serialize, Deserialize)]
struct Rule {
    #[serde(default)]
    is_strict: bool,
}

#[mosaik::group(name = "door", event = Visit)]
#[derive(Default)]
struct Door {
    #[remember("24h", limit = 100)]
    entered: Seen<u64, Visit>,
}

#[mosaik::group]
impl Door {
    #[command(once = entered[request])]
    fn enter(&mut self, ctx: &Ctx, request: u64, visit: Visit) -> Visit {
        ctx.emit(visit.clone());
        visit
    }

    #[query]
    fn count(&self, rules: BTreeMap<String, Rule>) -> usize {
        rules.len()
    }

    #[query]
    fn names(&self, tree: BTreeMap<String, BTreeMap<String, u8>>) -> Vec<String> {
        tree.into_keys().collect()
    }
}

async fn start_site() -> Site {
    let mut site = Site::new(World::new("readable"));
    site.add_node(site.durable()).await;
    site
}

async fn output(command: Mosaik) -> String {
    let (lines, code, notes) = run(command).await;
    assert_eq!(code, 0, "{notes:#?}");
    lines.join("\n")
}

/// The line has no spaces in its arguments.
async fn ask(site: &Site, line: &str) -> Value {
    value(&output(site.command(&Vec::from_iter(line.split(' ')))).await)
}

#[test]
fn store_prints_values_that_it_takes_as_input() {
    simulate(async {
        let site = start_site().await;
        let guests = Map::<IpAddr, Visit>::writer(&site.nodes[0], "guests");
        within(guests.when().online()).await;
        output(site.command(&["put", "guests", "::1", TYPED])).await;
        let listing = ask(&site, "get guests").await;
        assert_eq!(listing, json!({ "key": "::1", "value": printed() }));

        let value = listing["value"].to_string();
        output(site.command(&["put", "guests", "::2", &value])).await;
        assert_eq!(ask(&site, "get guests ::2").await, printed());
    });
}

#[test]
fn group_takes_arguments_by_name() {
    simulate(async {
        let site = start_site().await;
        let door = Door::join(&site.nodes[0]);
        within(door.when().online()).await;
        assert!(
            !output(site.command(&["schema", "door"]))
                .await
                .contains("enter(request")
        );
        let schema = output(site.command(&["schema", "door", "--arguments"])).await;
        let names = "enter(request, visit), once for each `request`";
        assert!(schema.contains(names), "{schema}");

        let enter = format!(r#"call --write door enter {{"visit":{TYPED},"request":1}}"#);
        assert_eq!(ask(&site, &enter).await, printed());
        let followed = ask(&site, "follow door --after 0 --count 1").await;
        assert_eq!(followed["event"], printed());

        let by_name = ask(&site, r#"call door names {"tree":{"a":{}}}"#).await;
        assert_eq!(by_name, json!(["a"]));
        // This object has always been the argument itself.
        let by_position = ask(&site, r#"call door names {"tree":{}}"#).await;
        assert_eq!(by_position, json!(["tree"]));
        let mut ambiguous = site.command(&["call", "door", "count", r#"{"rules":{}}"#]);
        ambiguous
            .err
            .expect("fits both the argument and the list")
            .await;
    });
}

#[test]
fn topics_are_described_and_readable() {
    simulate(async {
        let site = start_site().await;
        let node = &site.nodes[0];
        let topic = Logged::topic_builder(node).named("log");
        within(topic.join().when().online()).await;
        assert!(
            output(site.command(&["schema", "log"]))
                .await
                .starts_with("// durable topic `log`, with the key `site`\nstruct Logged {")
        );

        let mut publisher = site.command(&["pub", "log", "--durable"]);
        publisher.feed(format!(r#"{{"site":"a","visit":{TYPED}}}"#));
        output(publisher).await;
        assert_eq!(ask(&site, "sub log --to-end").await["visit"], printed());

        let visits = node.streams().produce::<Visit>();
        let visit = Visit {
            host: [10, 0, 0, 1].into(),
            token: vec![171, 1].into(),
            port: usual_port(),
        };
        let older = OlderLogged::topic_builder(node).named("log").producer();
        let logged = OlderLogged {
            visit: visit.clone(),
            site: "b".into(),
        };
        assert!(within(older.send(logged)).await.is_ok());
        let stored = ask(&site, "sub log --to-end --after 1").await;
        assert_eq!(stored["visit"], printed());

        assert!(within(visits.send(visit)).await.is_ok());
        assert_eq!(ask(&site, "sub visits --count 1").await, printed());
    });
}

#[mosaik::stream(name = "passes", retain = "7d", join = tag("never"))]
struct Pass {
    #[key]
    site: String,
    #[serde(default = "one_day")]
    days: Option<u8>,
}

fn one_day() -> Option<u8> {
    Some(1)
}

#[test]
fn key_that_differs_from_the_message_is_refused() {
    simulate(async {
        let site = start_site().await;
        within(Pass::topic_builder(&site.nodes[0]).join().when().online()).await;
        for (key, is_refused) in [("b", true), ("a", false)] {
            let mut publisher = site.command(&["pub", "passes", "--key", key]);
            publisher.feed(r#"{"site":"a"}"#);
            let notes = publisher.err.rest().await.join("\n");
            assert_eq!(
                notes.contains("differs from `--key`"),
                is_refused,
                "{notes}"
            );
        }
        // The omitted option has its default.
        let stored = ask(&site, "sub passes --to-end").await;
        assert_eq!(stored, json!({ "site": "a", "days": 1 }));
    });
}

#[test]
fn text_for_typed_consumer_gets_warning() {
    simulate(async {
        let mut site = start_site().await;
        site.add_node(site.durable()).await;
        let texts = site.nodes[0].streams().topic::<String>("mixed").consume();
        let mut publisher = site.command(&["pub", "mixed"]);
        within(texts.when().subscribed()).await;
        let _numbers = site.nodes[1].streams().topic::<u8>("mixed").consume();
        publisher.err.expect("consumes another type").await;
    });
}
