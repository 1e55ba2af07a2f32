//! Streams between two nodes. `.ci/package features` builds this program without any feature of `mosaik`.

use std::time::Duration;

use anyhow::ensure;
use mosaik::{Network, NetworkId, Topic as _};

#[mosaik::stream(name = "prices")]
struct Price {
    cents: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let id = NetworkId::random();
    let seller = Network::builder(id).offline().build().await?;
    let buyer = Network::builder(id)
        .offline()
        .bootstrap([seller.local().addr()])
        .build()
        .await?;

    let mut prices = Price::consumer(&buyer);
    Price::producer(&seller).send(Price { cents: 7 }).await?;
    ensure!(
        prices.recv().await?.cents == 7,
        "the price has changed on its way"
    );

    let survey = buyer.survey(Duration::from_secs(10)).await;
    let answers = survey.nodes.iter().filter(|node| node.status.is_some());
    ensure!(answers.count() == 2, "a node reports no status");
    ensure!(buyer.health().is_ready, "{}", buyer.explain());

    buyer.shutdown().await;
    seller.shutdown().await;
    Ok(())
}
