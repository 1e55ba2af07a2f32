//! Leases, retries, dead letters, and jobs that no worker survives or can read.

use std::{
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use mosaik::{
    Network,
    streams::Job,
    topics::{TopicMember, operator::Operator},
};
use mosaik_tests::build_on;

use super::{
    reading::Costed,
    store::{GROUP, Item, PLAIN, TOPIC, item, member, soon, with_store},
};
use crate::outbox::site::{Program, check_words};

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

        // The letters outlive their messages.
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

#[test]
#[ignore = "long"]
fn deployment_keeps_held_jobs_and_delays() {
    const DELAY: Duration = Duration::from_secs(30);
    with_store(3, PLAIN, async |store| {
        let worker = || store.reader().share(SHARE).ack_timeout(DELAY * 2).build();
        let mut first = worker();
        store.send(1..=2).await;
        let long = first.recv().await.unwrap();
        Job::control(&first.recv().await.unwrap()).retry_after(DELAY);
        let due = store.world.elapsed() + DELAY;
        store
            .producer
            .send(Item { key: 1, ..item(3) })
            .await
            .unwrap();
        let mut second = worker();
        tokio::select! {
            biased;
            job = second.recv() => panic!("{job:?}"),
            () = store.deploy(PLAIN) => {}
        }
        store.send(4..=4).await;
        assert_eq!(second.recv().await.unwrap().ack().number, 4);
        assert!(Job::control(&long).still_working());

        // The worker ends while no leader can store its result.
        store.leader().await.host.kill().await;
        long.ack();
        first.drain().await.unwrap();
        assert_eq!(second.recv().await.unwrap().ack().number, 3);
        let job = second.recv().await.unwrap();
        assert_eq!((job.number, job.failures()), (2, 1));
        assert!(store.world.elapsed() >= due);
    });
}

#[test]
#[ignore = "long"]
fn isolated_leader_grants_no_lease() {
    with_store(3, PLAIN, async |store| {
        store.send(1..=1).await;
        let leader = store.leader().await;
        let mut inside = Item::consumer_builder(&leader.seat.network)
            .share(SHARE)
            .build();
        let stale = inside.recv().await.unwrap();
        let mut others = store.world.hosts();
        others.retain(|host| host.peer() != leader.host.peer());
        store.world.partition(&[leader.host], &others);
        let mut outside = store.reader().share(SHARE).build();
        let job = outside.recv().await.unwrap();
        assert_eq!((job.number, job.failures()), (1, 0));
        assert!(!Job::control(&stale).still_working());
        assert!(Job::control(&job).still_working());
    });
}

#[test]
#[ignore = "long"]
fn each_worker_gets_a_large_job() {
    let roomy: Program<TopicMember> = |seat| member(seat).retain_bytes(32 << 20).join();
    with_store(1, roomy, async |store| {
        let mut held = Vec::new();
        for number in 1..=8 {
            let filler = "x".repeat(1 << 20);
            store
                .producer
                .send(Item {
                    filler,
                    ..item(number)
                })
                .await
                .unwrap();
            let mut worker = store.reader().share(SHARE).prefetch(1).build();
            let job = worker.recv().await.unwrap();
            assert_eq!(job.number, number);
            held.push((worker, job));
        }
    });
}

#[test]
#[ignore = "long"]
fn lease_outlasts_a_restore_and_a_removed_share() {
    for (is_restore, restarts) in [(true, false), (false, false), (true, true), (false, true)] {
        with_store(1, PLAIN, async |store| {
            store.send(1..=1).await;
            let mut earlier = store.reader().share(SHARE).build();
            earlier.recv().await.unwrap().ack();
            earlier.drain().await.unwrap();
            store.send(2..=2).await;
            let backup = store.back_up().await;
            let far = store.world.host("far");
            let node = build_on(&far, far.builder("outboxes", &store.world.hosts())).await;
            let mut unaware = Item::consumer_builder(&node).share(SHARE).build();
            let stale = unaware.recv().await.unwrap();
            store.world.cut(&far, &store.hosts[0]);
            if is_restore {
                store.restore(&backup).await;
            } else {
                store.orders().forget_share(TOPIC, SHARE).await.unwrap();
            }
            if restarts {
                store.crash().await;
                store.start(PLAIN).await;
            }
            let mut worker = store.reader().since(UNIX_EPOCH).share(SHARE).build();
            let job = worker.recv().await.unwrap();
            assert!(!Job::control(&stale).still_working());
            assert!(Job::control(&job).still_working());
        });
    }
}

#[test]
fn drain_without_a_leader_reports_an_unstored_ack() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let mut worker = store.reader().share(SHARE).build();
        let job = worker.recv().await.unwrap();
        store.crash().await;
        job.ack();
        check_words(worker.drain().await.unwrap_err(), "may run again");

        store.start(PLAIN).await;
        let mut successor = store.reader().share(SHARE).build();
        assert_eq!(successor.recv().await.unwrap().ack().number, 1);
    });
}

#[test]
fn queue_without_a_stray_lease_delivers_at_once() {
    with_store(1, PLAIN, async |store| {
        let work = async |number| {
            store.send(number..=number).await;
            let mut worker = store.reader().since(UNIX_EPOCH).share(SHARE).build();
            let job = soon(worker.recv()).await.expect("the queue waits");
            job.unwrap().ack();
            worker.drain().await.unwrap();
        };
        work(1).await;
        store.orders().forget_share(TOPIC, SHARE).await.unwrap();
        work(2).await;
        store.deploy(PLAIN).await;
        work(3).await;
    });
}

#[test]
#[ignore = "long"]
fn undone_jobs_finish_no_jobs_after_a_recovery() {
    with_store(3, PLAIN, async |store| {
        let mut worker = store.reader().share(SHARE).build();
        worker.when().online().await;
        store.pass(1).await;
        for host in &store.hosts[..2] {
            store.world.cut(host, &store.hosts[2]);
        }
        store.pass(5).await;
        store.send(1..=2).await;
        let early = worker.recv().await.unwrap();
        let late = worker.recv().await.unwrap();
        for host in &store.hosts[..2] {
            host.crash().await;
        }
        early.ack();
        store.pass(10).await;
        let groups = store.desk.groups();
        groups
            .recover_at(GROUP, store.hosts[2].peer(), None)
            .await
            .unwrap();
        store.producer.when().online().await;
        assert_eq!(store.send(11..=12).await.offset(), 2);
        worker.when().online().await;
        late.ack();
        store.pass(1).await;
        for number in [11, 12] {
            assert_eq!(worker.recv().await.unwrap().ack().number, number);
        }
    });
}

#[test]
fn undone_job_finishes_no_job_on_a_copied_disk() {
    with_store(1, PLAIN, async |store| {
        let mut worker = store.reader().share(SHARE).build();
        worker.when().online().await;
        let host = &store.hosts[0];
        let copy = host.disk().image();
        store.send(1..=1).await;
        let undone = worker.recv().await.unwrap();
        host.crash().await;
        host.disk().restore(&copy);
        store.start(PLAIN).await;
        store.pass(30).await;
        let stored = Item::producer(&store.desk).send(item(11)).await.unwrap();
        assert_eq!(stored.offset(), 1);
        undone.ack();
        store.pass(1).await;
        assert_eq!(worker.recv().await.unwrap().ack().number, 11);
    });
}
