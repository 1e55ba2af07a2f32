//! Retries, dead letters, and jobs that no worker survives or can read.

use std::{collections::BTreeSet, time::Duration};

use mosaik::{Network, streams::Job, topics::operator::Operator};

use super::{
    reading::Costed,
    store::{Item, PLAIN, TOPIC, soon, with_store},
};

pub(super) const SHARE: &str = "all";

/// The offsets of the dead letters.
pub(super) async fn dead(node: &Network) -> Vec<u64> {
    let letters = Operator::new(node.groups())
        .letters(TOPIC, SHARE, 0, usize::MAX)
        .await
        .unwrap();
    letters.iter().map(|it| it.offset).collect()
}

#[test]
#[ignore = "long"]
fn failures_and_dead_letters_survive_a_restart() {
    with_store(1, PLAIN, async |store| {
        let mut worker = store.reader().share(SHARE).tries(3).build();
        store.send(1..=3).await;
        worker.recv().await.unwrap().ack();
        Job::control(&worker.recv().await.unwrap()).never_retry("invalid");
        for failures in 0..3 {
            let job = worker.recv().await.unwrap();
            assert_eq!((Job::offset(&job), job.failures()), (Some(3), failures));
            drop(job);
            store.world.sleep(Duration::from_millis(200)).await;
            store.crash().await;
            store.start(PLAIN).await;
        }
        assert!(soon(worker.recv()).await.is_none());
        assert_eq!(dead(&store.desk).await, [2, 3]);

        // The letters outlive their datums.
        for number in 4..=64 {
            store.send(number..=number).await;
            assert_eq!(worker.recv().await.unwrap().ack().number, number);
        }
        store.check(9..=64).await;
        store.orders().requeue(TOPIC, SHARE, None).await.unwrap();
        for number in [2, 3] {
            let job = worker.recv().await.unwrap();
            assert_eq!((job.failures(), job.ack().number), (0, number));
        }
        assert!(soon(worker.recv()).await.is_none());
        assert_eq!(dead(&store.desk).await, [0; 0]);
    });
}

#[test]
fn unreadable_job_waits_for_another_worker() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let builder = Costed::topic_builder(&store.desk)
            .named(TOPIC)
            .consumer_builder();
        let mut unable = builder.share(SHARE).tries(1).build();
        unable.when().online().await;
        assert!(soon(unable.recv()).await.is_none());
        let mut able = store.reader().share(SHARE).tries(1).build();
        tokio::select! {
            biased;
            job = unable.recv() => panic!("{job:?}"),
            job = able.recv() => assert_eq!(job.map(|it| (it.failures(), it.number)), Ok((0, 1))),
        }
    });
}

#[test]
#[ignore = "long"]
fn job_that_kills_each_leader_becomes_a_dead_letter() {
    const FATAL: u64 = 4;
    with_store(3, PLAIN, async |store| {
        store.send(1..=8).await;
        let (mut done, mut deaths) = (BTreeSet::new(), 0);
        while done.len() < 7 {
            let leader = store.leader().await;
            let mut worker = Item::consumer_builder(&leader.seat.network)
                .share(SHARE)
                .tries(2)
                .build();
            while done.len() < 7 {
                let job = worker.recv().await.unwrap();
                if job.number == FATAL {
                    leader.host.kill().await;
                    deaths += 1;
                    break;
                }
                done.insert(job.ack().number);
            }
            // Two leaders raise the suspicion, and two use up the tries.
            assert!(deaths <= 4);
            store.start(PLAIN).await;
        }
        assert_eq!(dead(&store.desk).await, [FATAL]);
    });
}
