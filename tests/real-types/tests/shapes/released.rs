//! The shapes that released versions carry keep their fingerprints and bytes.

use std::{any::type_name, sync::LazyLock};

use futures::future::LocalBoxFuture;
use mosaik::Network;
use mosaik_tests::{Simulation, simulated};

use crate::shapes::*;

type Line = fn(&Network) -> LocalBoxFuture<'_, String>;

const RELEASED: &str = include_str!("released.txt");

const LINES: [Line; 28] = [
    line::<Primitives>,
    line::<Balances>,
    line::<CompatEnvelope>,
    line::<Header>,
    line::<CompatHeader>,
    line::<Withdrawal>,
    line::<Quantity>,
    line::<PriceText>,
    line::<Chrono>,
    line::<ChronoNanos>,
    line::<Time>,
    line::<Rfc3339>,
    line::<Jiff>,
    line::<Zoned>,
    line::<JiffDuration>,
    line::<Humantime>,
    line::<DynamicText>,
    line::<TaggedText>,
    line::<Containers>,
    line::<Protobuf>,
    line::<CamelCase>,
    line::<Renamed>,
    line::<CheckedPair>,
    line::<ParsedSide>,
    line::<ChainId>,
    line::<Displayed>,
    line::<Base64>,
    line::<DefaultOnNull>,
];

/// For each shape: its name, its fingerprint if it has one, and a hash of its encoded values.
pub(crate) static ENCODINGS: LazyLock<String> = LazyLock::new(|| {
    Simulation::DEFAULT.hosts(1).run(async |world| {
        let node = simulated(world, &world.hosts()[0]).await;
        let mut text = String::new();
        for line in LINES {
            text += &line(&node).await;
        }
        text
    })
});

#[test]
fn bytes_and_fingerprints_stay() {
    let found = &*ENCODINGS;
    assert!(found == RELEASED, "found:\n{found}");
}

fn line<T: Shape>(node: &Network) -> LocalBoxFuture<'_, String> {
    Box::pin(async move {
        let name = type_name::<T>().rsplit(':').next().unwrap();
        let mut topic = node.streams().topic::<T>(name);
        // A shape that cannot be traced has no fingerprint to keep, and needs a stated version.
        let is_stated = RELEASED.contains(&format!("\n{name} none "));
        if is_stated {
            topic = topic.schema("v1");
        }
        let producer = topic.produce();
        let mut consumer = node.streams().topic::<bytes::Bytes>(name).consume_raw();
        consumer.when().subscribed().await;
        let mut hasher = blake3::Hasher::new();
        for value in (0..8).flat_map(T::values) {
            producer.send(value).await.expect(name);
            hasher.update(&consumer.recv().await.unwrap());
        }
        let described = node.streams().describe(node.local().id(), name).await;
        let fingerprint = match described.unwrap().schema {
            Some(schema) if !is_stated => schema.fingerprint().to_string(),
            _ => "none".into(),
        };
        format!(
            "{name} {fingerprint} {:.16}\n",
            hasher.finalize().to_hex().as_str()
        )
    })
}
