//! Predicates and fencing tokens, which decide whose datums reach whom.

use std::time::Duration;

use mosaik::{
    Topic as _,
    streams::{ChannelState, Event},
};

use crate::fleet::simulate;

#[mosaik::stream(
    producer_require = |peer| peer.has_tag("reader"),
    consumer_require = |peer| peer.has_tag("writer"),
    require = |peer| peer.rtt().is_some_and(|rtt| rtt < Duration::from_secs(1)),
)]
struct Secret(u64);

#[test]
fn predicates_follow_tags_on_both_sides() {
    simulate(2, 2, async |fleet| {
        let (producer, mut consumer) = (
            Secret::producer(&fleet.nodes[0]),
            Secret::consumer(&fleet.nodes[1]),
        );
        while !consumer
            .producers()
            .iter()
            .any(|one| matches!(one.state, ChannelState::Refused(_)))
        {
            fleet.world.sleep(Duration::from_millis(100)).await;
        }
        let sides = || fleet.nodes.iter().zip(["writer", "reader"]);
        for (node, tag) in sides() {
            for (node, tag) in sides() {
                node.discovery().add_tags([tag]).unwrap();
            }
            producer.send(Secret(1)).await.unwrap();
            assert_eq!(consumer.next().await.unwrap().0, 1);
            node.discovery().remove_tags([tag]);
            consumer.when().offline().await;
            producer.when().offline().await;
        }
    });
}

#[test]
fn late_datum_of_old_lead_is_dropped() {
    simulate(3, 3, async |fleet| {
        let topic = |at: usize| fleet.nodes[at].streams().topic::<u64>("blocks");
        let (old, mut consumer) = (
            topic(0).producer_builder().fence(1).build(),
            topic(2).consume(),
        );
        old.send(1).await.unwrap();
        assert_eq!(consumer.next().await, Some(1));
        // This datum waits in the consumer's queue while the lead changes.
        old.send(2).await.unwrap();
        old.flush().await.unwrap();
        let new = topic(1).producer_builder().fence(2).build();
        new.send(3).await.unwrap();
        new.flush().await.unwrap();
        let (mut datums, mut fenced) = (Vec::new(), Vec::new());
        while datums.len() + fenced.len() < 2 {
            match consumer.next_event().await.unwrap() {
                Event::Datum(n) => datums.push(n),
                Event::Fenced { producer, dropped } => fenced.push((producer, dropped)),
                _ => {}
            }
        }
        assert_eq!(
            (datums, fenced),
            (vec![3], vec![(fleet.hosts[0].peer(), 1)])
        );
        assert_eq!(fleet.nodes[1].discovery().me().fence("blocks"), Some(2));
    });
}
