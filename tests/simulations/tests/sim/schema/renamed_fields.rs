//! A field with a default that is renamed without an alias is never read as that default.

use std::{fmt::Debug, time::Duration};

use futures::FutureExt as _;
use mosaik::{
    Network,
    declare::Codec,
    topics::{AppendError, DurableTopic, TopicBuilder},
};
use mosaik_tests::{Simulation, build_on, simulate, until, within};

const TOPIC: &str = "renamed fields";

macro_rules! release {
    ($module:ident, $name:literal, $($(#[$attribute:meta])* $field:ident)? $(, $extra:ident: $json:ty)?) => {
        mod $module {
            #[mosaik::stream(name = $name, retain = "1h", join = tag("renamed fields"))]
            #[derive(Debug, PartialEq)]
            pub(super) struct Order {
                pub(super) id: u32,
                $($(#[$attribute])* pub(super) $field: Option<u8>,)?
                $(pub(super) $extra: $json,)?
            }

            pub(super) fn order(id: u32) -> Order {
                Order { id, $($field: Some(7),)? $($extra: Default::default(),)? }
            }
        }
    };
}

release!(plain, "plain orders",);
release!(memo, "memo orders", memo);
release!(note, "note orders", note);
release!(
    aliased,
    "aliased orders",
    #[serde(alias = "memo")]
    note
);

// A `Value` makes the whole message travel as JSON.
release!(json_memo, "memos in JSON", memo, extra: serde_json::Value);
release!(json_note, "notes in JSON", note, extra: serde_json::Value);
release!(json_aliased, "aliases in JSON", #[serde(alias = "memo")] note, extra: serde_json::Value);

macro_rules! program {
    ($module:ident, $name:literal, $field:ident) => {
        mod $module {
            #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
            pub(super) struct Receipt {
                id: u32,
                $field: Option<u8>,
            }

            pub(super) const RECEIPT: Receipt = Receipt {
                id: 1,
                $field: Some(7),
            };

            pub(super) struct Desk;

            #[mosaik::service(name = "desk with renamed fields")]
            impl Desk {
                #[call]
                pub(super) fn receipt(&self) -> Receipt {
                    RECEIPT
                }
            }

            #[mosaik::group(name = $name)]
            #[derive(Default)]
            pub(super) struct Till;

            #[mosaik::group]
            impl Till {
                #[command]
                pub(super) fn sell(&mut self) {}

                #[query]
                pub(super) fn receipt(&self) -> Receipt {
                    RECEIPT
                }
            }
        }
    };
}

program!(old, "till with memos", memo);
program!(new, "till with notes", note);

/// Checks that a call has failed, and that its error names both fields and the remedy.
#[track_caller]
fn check_refused<T: Debug, E: ToString>(result: Result<T, E>) {
    let Err(error) = result else {
        panic!("accepted: {:?}", result.ok());
    };
    let text = error.to_string();
    for words in [".memo`", ".note`", "serde("] {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn stream_with_renamed_field_is_refused() {
    simulate(1, 2, async |fleet| {
        for (topic, codec) in [("postcard", Codec::Automatic), ("json", Codec::Json)] {
            let olds = fleet.nodes[0].streams().topic::<old::Receipt>(topic);
            let news = fleet.nodes[1].streams().topic::<new::Receipt>(topic);
            let producer = olds.codec(codec).produce();
            let mut consumer = news.codec(codec).consume();
            until(|| consumer.explain().to_string().contains(".memo`")).await;
            drop(producer.send(old::RECEIPT).now_or_never());
            check_refused(consumer.try_recv().map_err(|_| consumer.explain()));
        }
    });
}

#[test]
fn result_of_service_with_renamed_field_is_refused() {
    simulate(1, 2, async |fleet| {
        let _serving = old::Desk.serve(&fleet.nodes[0]);
        check_refused(within(new::Desk::client(&fleet.nodes[1]).receipt()).await);
    });
}

#[test]
fn result_of_query_with_renamed_field_is_refused() {
    simulate(1, 2, async |fleet| {
        let member = old::Till::group_builder(&fleet.nodes[0]).named("till");
        let member = member.join();
        within(member.when().online()).await;
        let client = new::Till::group_builder(&fleet.nodes[1]).named("till");
        let client = new::TillClient::from(client.connect());
        let error = within(client.receipt()).await.unwrap_err().to_string();
        assert!(
            error.contains("`receipt` takes or returns other types"),
            "{error}"
        );
    });
}

/// Runs `scenario` on the node that stores the topic, and again on a client.
fn with_topic(scenario: impl AsyncFn(&Network)) {
    for at in 0..2 {
        Simulation::DEFAULT.run(async |world| {
            let hosts = world.make_hosts(2);
            let mut nodes = Vec::new();
            for host in &hosts {
                nodes.push(build_on(host, host.builder(TOPIC, &hosts).data_dir("/data")).await);
            }
            let member = topic::<plain::Order>(&nodes[0]).join();
            within(member.when().online()).await;
            scenario(&nodes[at]).await;
        });
    }
}

fn topic<T: DurableTopic>(node: &Network) -> TopicBuilder<T> {
    TopicBuilder::new(node).named(TOPIC)
}

async fn send<T: DurableTopic>(node: &Network, message: T) -> Result<(), AppendError> {
    topic(node).producer().send(message).await.map(drop)
}

/// Fills the topic as if `memo` had been added to its first type.
async fn add_memo(node: &Network) {
    send(node, plain::order(1)).await.unwrap();
    send(node, memo::order(2)).await.unwrap();
}

#[test]
fn durable_producer_with_renamed_field_is_refused() {
    with_topic(async |node| {
        add_memo(node).await;
        check_refused(send(node, note::order(3)).await);
        send(node, aliased::order(3)).await.unwrap();
    });
}

#[test]
fn durable_consumer_with_renamed_field_is_refused() {
    with_topic(async |node| {
        add_memo(node).await;
        let mut consumer = topic::<note::Order>(node).consumer();
        assert_eq!(consumer.recv().await.unwrap().0.id, 1);
        check_refused(consumer.recv().await);

        let mut consumer = topic::<aliased::Order>(node).consumer();
        consumer.recv().await.unwrap();
        assert_eq!(consumer.recv().await.unwrap().0, aliased::order(2));
    });
}

#[test]
fn durable_json_with_renamed_field_is_refused() {
    with_topic(async |node| {
        send(node, json_memo::order(1)).await.unwrap();
        check_refused(send(node, json_note::order(2)).await);
        check_refused(topic::<json_note::Order>(node).consumer().recv().await);

        let mut consumer = topic::<json_aliased::Order>(node).consumer();
        send(node, json_aliased::order(2)).await.unwrap();
        for id in [1, 2] {
            assert_eq!(consumer.recv().await.unwrap().0, json_aliased::order(id));
        }
    });
}

#[test]
fn worker_with_renamed_field_gets_no_job_without_its_value() {
    with_topic(async |node| {
        add_memo(node).await;
        let builder = topic::<note::Order>(node).consumer_builder();
        let mut worker = builder.share("all").build();
        assert_eq!(worker.recv().await.unwrap().ack().id, 1);
        let next = tokio::time::timeout(Duration::from_secs(60), worker.recv()).await;
        assert_eq!(next.ok().and_then(Result::ok).map(|job| job.ack()), None);
    });
}

#[test]
fn history_with_removal_and_later_addition_stays_readable() {
    with_topic(async |node| {
        add_memo(node).await;
        send(node, plain::order(3)).await.unwrap();
        send(node, note::order(4)).await.unwrap();

        let builder = topic::<note::Order>(node).consumer_builder();
        let mut worker = builder.share("all").build();
        let mut consumer = topic::<note::Order>(node).consumer();
        for id in 1..=4 {
            let note = (id == 4).then_some(7);
            let expected = note::Order { id, note };
            assert_eq!(consumer.recv().await.unwrap().0, expected);
            assert_eq!(worker.recv().await.unwrap().ack(), expected);
        }
    });
}
