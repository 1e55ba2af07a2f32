//! The defences against bad jobs and bad workers must cost ordinary work little.

use std::time::Duration;

use anyhow::ensure;
use mosaik::{
    insight::{Code, Role},
    streams::Job,
    topics::TopicMember,
};
use tokio::time::sleep;

use super::scene::{DAY, ROOMY, SECOND, Starts, Topic, job};
use crate::{
    outbox::site::{Program, require},
    topics::{
        queues::{SHARE, dead},
        store::{Item, TOPIC, item, member, with_store},
    },
};

/// The number of jobs that the workers of the scenario's node have received.
fn received(topic: &Topic) -> u64 {
    let groups = topic.desk.status().groups.into_iter();
    let workers = groups
        .filter(|group| group.role == Role::Client)
        .flat_map(|group| group.workers);
    workers.map(|worker| worker.datums).sum()
}

#[test]
#[ignore = "long"]
fn two_kills_of_a_busy_worker_cost_one_round() {
    with_store(1, ROOMY, async |topic| {
        topic
            .send_jobs((1..=1000).map(|number| job(number, number)))
            .await;
        let mut starts = Starts::default();
        let mut nodes = Vec::new();
        for round in 0..3 {
            let (host, node) = topic.other_node(&format!("worker{round}")).await;
            let builder = Item::consumer_builder(&node).share(SHARE);
            nodes.push(node);
            starts = topic.work_on(&host, builder, 100, |_, _| async {
                sleep(3 * SECOND).await;
                Ok(())
            });
            topic
                .until_ok("a busy worker", || {
                    require(starts.count() >= 50, starts.count())
                })
                .await;
            if round < 2 {
                host.kill().await;
                topic.pass(10).await;
            }
        }
        assert!(topic.problem(Code::JobsSuspected).await.is_some());
        topic.pass(14).await;
        assert!(starts.count() >= 400, "{}", starts.count());
        assert_eq!(topic.problem(Code::JobsSuspected).await, None);
    });
}

#[test]
#[ignore = "long"]
fn search_buries_only_the_fatal_job() {
    const FATAL: u64 = 6;
    with_store(1, ROOMY, async |topic| {
        topic
            .send_jobs((1..=16).map(|number| job(number, number)))
            .await;
        let mut deaths = 0;
        let mut nodes = Vec::new();
        while dead(&topic.desk).await.is_empty() {
            let (host, node) = topic.other_node(&format!("worker{deaths}")).await;
            let builder = Item::consumer_builder(&node).share(SHARE).tries(2);
            nodes.push(node);
            let starts = topic.work_on(&host, builder, 16, |_, job| async move {
                assert!(job.failures() == 0 || job.offset() == Some(FATAL));
                sleep(SECOND).await;
                Ok(())
            });
            while !starts.all().contains(&FATAL) && dead(&topic.desk).await.is_empty() {
                sleep(SECOND / 10).await;
            }
            if starts.all().contains(&FATAL) {
                host.kill().await;
                topic.pass(9).await;
                deaths += 1;
            }
        }
        // Two deaths raise the suspicion, three halve the group of 8, and two use up the tries.
        assert_eq!(deaths, 7);
        topic.until_open(0).await;
        let letters = topic.orders().letters(TOPIC, SHARE, 0, 16).await.unwrap();
        assert_eq!(
            Vec::from_iter(letters.iter().map(|letter| letter.offset)),
            [FATAL]
        );
    });
}

#[test]
#[ignore = "long"]
fn slow_jobs_cross_the_network_about_once() {
    const JOBS: u64 = 100;
    const SLOW: Duration = Duration::from_millis(800);
    for has_handler in [false, true] {
        with_store(1, ROOMY, async |topic| {
            topic
                .send_jobs((1..=JOBS).map(|number| job(number % 10, number)))
                .await;
            if has_handler {
                topic.work(2, |_, _| async {
                    sleep(SLOW).await;
                    Ok(())
                });
            } else {
                let mut worker = topic.reader().share(SHARE).build();
                topic.world.host("desk").spawn(async move {
                    while let Ok(job) = worker.recv().await {
                        sleep(SLOW).await;
                        job.ack();
                    }
                });
            }
            topic.until_open(0).await;
            // Only the first prefetch goes back.
            let received = received(topic);
            assert!((JOBS..=JOBS + 32).contains(&received), "{received}");
        });
    }
}

#[test]
fn bad_jobs_beside_a_long_job_slow_no_worker() {
    with_store(1, ROOMY, async |topic| {
        topic.send_jobs([job(0, 1)]).await;
        let mut busy = topic.reader().share(SHARE).prefetch(1).build();
        let long = busy.recv().await.unwrap();
        topic
            .send_jobs((2..=100).map(|number| job(number, number)))
            .await;
        let builder = topic.reader().share(SHARE).retry_delay(DAY);
        let starts = topic.work_on(
            &topic.world.host("desk"),
            builder,
            1,
            |item, _| async move {
                ensure!(item.number > 60, "invalid");
                Ok(())
            },
        );
        topic.pass(2).await;
        assert_eq!(starts.count(), 99);
        long.ack();
    });
}

#[test]
#[ignore = "long"]
fn broken_worker_beside_a_slow_one_buries_no_job() {
    with_store(1, ROOMY, async |topic| {
        topic
            .send_jobs((1..=30).map(|number| job(number, number)))
            .await;
        let sound = topic.work(1, |_, _| async {
            sleep(2 * SECOND).await;
            Ok(())
        });
        topic.until_started(&sound, &[1]).await;
        topic.work(1, |_, _| async { anyhow::bail!("no database") });
        topic.until_open(0).await;
        assert_eq!(dead(&topic.desk).await, [0; 0]);
    });
}

/// The topic has room for 57 items, and the scenario sends 150 behind the postponed job.
#[test]
#[ignore = "long"]
fn postponed_job_does_not_fill_the_topic() {
    const SMALL: Program<TopicMember> = |seat| member(seat).queues([SHARE]).join();
    with_store(1, SMALL, async |topic| {
        let mut worker = topic.reader().share(SHARE).build();
        topic.send_jobs([job(0, 1), job(0, 2)]).await;
        let first = worker.recv().await.unwrap();
        Job::control(&first).retry_after(DAY);
        for number in 3..=152 {
            topic.send(number..=number).await;
            assert_eq!(
                worker.recv().await.unwrap().ack().filler,
                item(number).filler
            );
            sleep(SECOND / 20).await;
        }
        assert_eq!(dead(&topic.desk).await, [0; 0]);
        assert_eq!(topic.problem(Code::DeadLetters).await, None);

        // The copies keep their order, failures and delay through a restore.
        let backup = topic.back_up().await;
        topic.restore(&backup).await;
        let view = topic.orders().get(TOPIC).await.unwrap();
        assert!(view.start.offset() > 2, "{view:?}");
        assert_eq!((view.shares[0].open, view.shares[0].missed), (2, 0));
        assert_eq!(topic.orders().run_jobs(TOPIC, SHARE, &[1]).await, Ok(1));
        for expected in [(1, 1), (0, 2)] {
            let job = worker.recv().await.unwrap();
            assert_eq!((job.failures(), job.ack().number), expected);
        }
        topic.until_open(0).await;
    });
}

#[test]
fn declared_limit_of_dead_letters_pauses_the_queue() {
    const STRICT: Program<TopicMember> = |seat| member(seat).max_dead_letters(2).join();
    with_store(1, STRICT, async |topic| {
        let starts = topic.work(1, |_, job| async move {
            job.never_retry("invalid");
            Ok(())
        });
        topic.send(1..=2).await;
        topic.until_fault("2 dead letter(s), so it is paused").await;
        topic.send(3..=3).await;
        topic.pass(2).await;
        assert_eq!(starts.all(), [1, 2]);
        topic.orders().discard(TOPIC, SHARE, None).await.unwrap();
        topic.until_started(&starts, &[1, 2, 3]).await;
    });
}
