//! The example programs, exactly as the documentation shows them.

use anyhow::Result;
use mosaik::{declare::Declaration, *};
use mosaik_tests::{loopback, unique, within};

/// A price tick.
#[mosaik::stream]
#[derive(Debug)]
pub struct Price {
    /// The traded asset.
    pub symbol: String,
    /// The price in cents.
    pub cents: u64,
}

/// A tick of an oracle.
#[mosaik::stream(
    name = "oracle.price",
    capacity = 4096,
    lag = block,
    stall = "5s",
    max_consumers = 8,
    online_when = 2,
)]
#[derive(Debug)]
pub struct Tick {
    /// The traded asset.
    pub symbol: String,
    /// The price in cents.
    pub cents: u64,
}

/// A quote of an oracle.
#[mosaik::stream(
    name = "oracle.quote",
    history = 100,
    capacity = 4096,
    lag = drop_oldest,
    stall = "5s",
    max_consumers = 8,
    online_when = 0,
    require = |peer| peer.has_tag("trusted"),
)]
#[derive(Debug)]
pub struct Quote {
    /// The traded asset.
    #[key]
    pub symbol: String,
    /// The price in cents.
    pub cents: u64,
}

#[tokio::test]
async fn late_consumer_gets_history_of_its_keys() -> Result<()> {
    let name = unique("api keys");
    let network = loopback(&name).tags(["trusted"]).build().await?;
    let other = loopback(&name)
        .bootstrap([network.local().addr()])
        .tags(["trusted"])
        .build()
        .await?;
    let producer = Quote::producer(&network);
    for (symbol, cents) in [("SOL".into(), 1), ("ETH".into(), 2)] {
        producer.send(Quote { symbol, cents }).await?;
    }
    let mut quotes = Quote::consumer_builder(&other).keys(["ETH", "BTC"]).build();
    assert_eq!(within(quotes.recv()).await?.cents, 2);
    Ok(())
}

#[tokio::test]
async fn declared_topic_is_found_by_type() -> Result<()> {
    let name = unique("api");
    let network = loopback(&name).build().await?;
    let other = loopback(&name)
        .bootstrap([network.local().addr()])
        .tags(["trusted"])
        .build()
        .await?;
    let producer = Price::producer(&network);
    let mut prices = other.streams().consume::<Price>();
    within(producer.when().online()).await;
    let price = Price {
        symbol: "ETH".into(),
        cents: 123,
    };
    producer.send(price.clone()).await?;
    producer.try_send(price)?;
    for _ in 0..2 {
        let got = within(prices.next()).await.unwrap();
        assert_eq!((got.symbol.as_str(), got.cents), ("ETH", 123));
    }
    within(producer.when().subscribed().at_least(1).with_tag("trusted")).await;
    assert_eq!(producer.topic(), "mosaik-end-to-end/Price");
    Ok(())
}

#[tokio::test]
async fn declared_options_take_effect() -> Result<()> {
    let name = unique("api options");
    let network = loopback(&name).build().await?;
    let producer = Tick::producer(&network);
    let mut first = Tick::consumer(&network);
    within(producer.when().subscribed()).await;
    assert!(producer.when().offline().holds(), "one of two consumers");
    let mut second = Tick::consumer_builder(&network).build();
    within(producer.when().online()).await;
    let tick = Tick {
        symbol: "BTC".into(),
        cents: 1,
    };
    producer.send(tick).await?;
    assert_eq!(within(first.recv()).await?.cents, 1);
    assert_eq!(within(second.recv()).await?.cents, 1);
    Ok(())
}

#[test]
fn binary_lists_its_declarations() {
    let declared = declarations();
    let tick = declared.iter().find_map(|decl| match decl {
        Declaration::Topic(topic) if topic.name == "oracle.price" => Some(topic),
        _ => None,
    });
    let tick = tick.expect("a declaration");
    assert_eq!(
        (tick.options.capacity, tick.options.max_consumers),
        (4096, 8)
    );
    assert!(tick.type_name.ends_with("Tick"));
    assert!(tick.location.file.ends_with("api.rs"));
}
