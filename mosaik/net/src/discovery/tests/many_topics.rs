//! Peers with more topics than an entry holds.

use mosaik_base::id::TopicId;

use super::*;

fn topics(names: impl IntoIterator<Item = usize>) -> Vec<TopicInfo> {
    let topic = |i| TopicInfo {
        name: format!("md.orderbook.l2.binance-futures.SYM{i:04}-USDT-PERP"),
        fingerprint: Some([1; 32]),
    };
    names.into_iter().map(topic).collect()
}

/// Waits until `node` sees that `peer` produces exactly these topics.
async fn until_produced(node: &Node, peer: PeerId, expected: &[TopicInfo]) {
    node.until("the topics arrived", |catalog| {
        catalog.get(&peer).is_some_and(|entry| {
            let is_listed = |topic: &TopicInfo| {
                let id = TopicId::from_name(&topic.name);
                entry.produces(id) == Some(topic)
            };
            entry.topics().count() == expected.len() && expected.iter().all(is_listed)
        })
    })
    .await;
}

#[tokio::test]
async fn thousands_of_topics_are_known_to_all() {
    for carrier in carriers() {
        let nodes = network(&carrier, 3).await;
        let id = nodes[0].id();
        for listed in [topics(0..3000), topics(1..3002), topics(5..6)] {
            let set = nodes[0]
                .discovery
                .set_topics(listed.clone(), vec![], vec![]);
            set.unwrap();
            for node in &nodes[1..] {
                until_produced(node, id, &listed).await;
            }
        }
    }
}

#[tokio::test]
async fn newcomer_learns_topics_of_unreachable_producer() {
    let fabric = Fabric::default();
    let carrier = CarrierConfig::memory(fabric.clone());
    let nodes = network(&carrier, 2).await;
    let id = nodes[0].id();
    let listed = topics(0..3000);
    nodes[0]
        .discovery
        .set_topics(listed.clone(), vec![], vec![])
        .unwrap();
    until_produced(&nodes[1], id, &listed).await;
    let newcomer = node(&carrier, quiet()).await;
    fabric.cut(newcomer.id(), id);
    within(newcomer.discovery.dial(nodes[1].addr().await))
        .await
        .unwrap();
    until_produced(&newcomer, id, &listed).await;
}
