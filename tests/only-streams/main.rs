//! Streams between two nodes. `.ci/package features` builds this program without any feature of `mosaik`.

use std::{env, fs, process, time::Duration};

use anyhow::{Context as _, ensure};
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
    logs_of_groups_are_refused(id).await
}

async fn logs_of_groups_are_refused(id: NetworkId) -> anyhow::Result<()> {
    let dir = env::temp_dir().join(format!("mosaik-only-streams-{}", process::id()));
    let start = || Network::builder(id).offline().data_dir(&dir).build();
    start().await?.shutdown().await;

    fs::create_dir(dir.join("groups"))?;
    let refusal = start().await.err();
    fs::remove_dir_all(&dir)?;
    let refusal = refusal
        .context("the node has started beside logs")?
        .to_string();
    ensure!(refusal.contains("lacks the feature `groups`"), "{refusal}");
    Ok(())
}
