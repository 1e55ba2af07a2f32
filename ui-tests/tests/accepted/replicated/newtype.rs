//! A newtype store, which names a single collection and uses that collection's handles.

use mosaik::{
    Network,
    collections::{Connect as _, Map, MapReader, MapWriter, Set},
};

/// Prices, by symbol.
#[mosaik::replicated(name = "prices")]
struct Prices(Map<String, u64>);

#[mosaik::replicated]
pub struct Seen<T>(pub Set<T>);

#[tokio::test]
async fn runs() -> anyhow::Result<()> {
    let network = Network::builder("ui-tests newtype")
        .no_env()
        .offline()
        .build()
        .await?;
    let prices: MapWriter<String, u64> = Prices::writer(&network);
    let reader: MapReader<String, u64> = Prices::reader(&network);
    prices.when().online().await;
    prices.insert("ETH".into(), 4).await?;
    assert_eq!(reader.get(&"ETH".into()), Some(4));
    assert_eq!(Prices::connect(&network).get(&"ETH".into()).await?, Some(4));
    assert_eq!(prices.name(), "prices");
    let seen = Seen::<u64>::builder(&network).founders(1).writer();
    seen.when().online().await;
    assert!(seen.insert(1).await?);
    assert!(Seen::<u64>::connect(&network).contains(&1).await?);
    assert!(seen.name().ends_with("/Seen<u64>"), "{}", seen.name());
    Ok(())
}
