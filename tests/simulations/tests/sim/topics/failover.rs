//! Consumers continue with another member when theirs dies.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::store::{PLAIN, receive, with_store};

/// Each consumer picks a member at random, so some of these use the member that dies.
const CONSUMERS: usize = 16;

#[test]
#[ignore = "long"]
fn consumers_of_a_dead_member_continue_within_a_second() {
    for kills_leader in [true, false] {
        with_store(3, PLAIN, async |store| {
            let mut consumers = Vec::from_iter((0..CONSUMERS).map(|_| store.reader().build()));
            store.send(1..=1).await;
            join_all(consumers.iter_mut().map(|consumer| receive(consumer, [1]))).await;

            let leader = store.leader().await.host.peer();
            let mut hosts = store.hosts.iter();
            let victim = hosts.find(|host| (host.peer() == leader) == kills_leader);
            victim.unwrap().kill().await;
            let stored = async {
                store.send(2..=2).await;
                Instant::now()
            };
            let received = join_all(consumers.iter_mut().map(|consumer| receive(consumer, [2])));
            let (stored, _) = tokio::join!(biased; stored, received);
            let delay = stored.elapsed();
            assert!(delay < Duration::from_secs(1), "{kills_leader}: {delay:?}");
        });
    }
}
