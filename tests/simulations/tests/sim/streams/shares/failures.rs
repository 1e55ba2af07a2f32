//! Jobs that fail or take long, and workers that fail them.

use std::cell::Cell;

use futures::FutureExt as _;
use mosaik::streams::{AbandonReason, Job, SendError};
use serde::{Deserialize, Serialize};

use super::*;

#[test]
fn failing_worker_gets_few_jobs() {
    simulate(2, 3, async |fleet| {
        let producer = Task::producer(&fleet.nodes[0]);
        let (sound, broken) = (worker(&fleet.nodes[1], 2), worker(&fleet.nodes[2], 2));
        producer.when().subscribed().at_least(2).await;
        let (done, failed) = (RefCell::new(Vec::new()), Cell::new(0));
        let sound = sound.for_each(async |job| done.borrow_mut().push(job.ack().id));
        let broken = broken.for_each(async |_job| failed.set(failed.get() + 1));
        let send = async {
            producer.send_all(stream::iter(0..500).map(task)).await?;
            producer.flush().await
        };
        tokio::select! {
            biased;
            sent = send => sent.unwrap(),
            _ = futures::future::join(sound, broken) => unreachable!(),
        }
        assert!(failed.get() < 25, "{failed:?}");
        // The sort is stable, so it keeps the order of each key.
        done.borrow_mut().sort_by_key(|id| id % 16);
        let ordered = (0..16).flat_map(|account| (account..500).step_by(16));
        assert_eq!(done.take(), Vec::from_iter(ordered));
    });
}

#[test]
fn failed_job_runs_before_later_jobs_of_its_key() {
    simulate(1, 2, async |fleet| {
        let (producer, mut worker) = (Task::producer(&fleet.nodes[0]), worker(&fleet.nodes[1], 5));
        let ids = [0, 16, 32, 1];
        producer
            .send_all(stream::iter(ids).map(task))
            .await
            .unwrap();
        drop(worker.recv().await.unwrap());
        for id in [1, 0, 16, 32] {
            assert_eq!(worker.recv().await.unwrap().ack().id, id);
        }
    });
}

#[test]
fn job_controls_its_try_and_producer_gets_it_back() {
    simulate(1, 2, async |fleet| {
        let producer = Task::producer(&fleet.nodes[0]);
        let builder = Task::consumer_builder(&fleet.nodes[1]).share("workers");
        let mut worker = builder.ack_timeout(Duration::from_secs(2)).build();
        producer.send(task(7)).await.unwrap();
        let job = worker.recv().await.unwrap();
        for _ in 0..20 {
            fleet.world.sleep(Duration::from_secs(1)).await;
            assert!(Job::control(&job).still_working());
        }
        Job::control(&job).retry_after(Duration::from_secs(7));
        assert!(!Job::control(&job).still_working());
        let began = fleet.world.elapsed();
        let job = worker.recv().await.unwrap();
        assert_eq!(
            ((fleet.world.elapsed() - began).as_secs(), job.failures()),
            (7, 1)
        );
        Job::control(&job).never_retry("no such account");
        assert_eq!(producer.flush().await, Err(SendError::Undelivered(1)));
        assert_eq!(producer.flush().await, Ok(()));
        let letter = producer.abandoned().next().await.unwrap();
        let reason = AbandonReason::Rejected("no such account".into());
        assert_eq!(
            (letter.datum.id, &*letter.share, letter.reason),
            (7, "workers", reason)
        );
    });
}

#[test]
fn undecodable_job_waits_for_a_newer_worker() {
    #[derive(Serialize, Deserialize)]
    enum Old {
        Pay(u64),
    }
    #[derive(Serialize, Deserialize)]
    enum New {
        Pay(u64),
        Refund(u64),
    }
    simulate(1, 3, async |fleet| {
        let new = |at: usize| fleet.nodes[at].streams().topic::<New>("payments");
        let old = fleet.nodes[1].streams().topic::<Old>("payments");
        let (producer, mut old) = (
            new(0).produce(),
            old.consumer_builder().share("tills").build(),
        );
        let upgrade = async {
            producer.send(New::Refund(1)).await.unwrap();
            let began = fleet.world.elapsed();
            let letter = producer.abandoned().next().await.unwrap();
            assert_eq!(
                (letter.reason, letter.failures),
                (AbandonReason::Unreadable, 0)
            );
            assert_eq!((fleet.world.elapsed() - began).as_secs(), 42);
            producer.send(New::Refund(2)).await.unwrap();
            fleet.world.sleep(Duration::from_secs(30)).await;
            let job = new(2)
                .consumer_builder()
                .share("tills")
                .build()
                .recv()
                .await
                .unwrap();
            assert!(matches!((&*job, job.failures()), (New::Refund(2), 0)));
        };
        tokio::select! {
            () = upgrade => {}
            _ = old.next() => panic!("the old worker has read a refund"),
        }
    });
}

#[test]
#[ignore = "long"]
fn long_job_holds_no_other_key_back() {
    for prefetch in [1, 8] {
        simulate(2, 3, async |fleet| {
            let producer = Task::producer(&fleet.nodes[0]);
            let work = async |at: usize| {
                let builder = Task::consumer_builder(&fleet.nodes[at]).share("workers");
                let mut worker = builder.prefetch(prefetch).build();
                while let Some(job) = worker.next().await {
                    if job.id == 0 {
                        fleet.world.sleep(Duration::from_secs(20)).await;
                    }
                    job.ack();
                }
            };
            let send = async {
                producer.when().subscribed().at_least(2).await;
                let began = fleet.world.elapsed();
                let ids = (0..500).filter(|id| *id == 0 || id % 16 > 0);
                producer
                    .send_all(stream::iter(ids).map(task))
                    .await
                    .unwrap();
                while producer.shares()[0].open > 1 {
                    fleet.world.sleep(Duration::from_millis(10)).await;
                }
                let took = fleet.world.elapsed() - began;
                assert!(took < Duration::from_secs(5), "{took:?}");
                producer.flush().await.unwrap();
            };
            tokio::select! {
                () = send => {}
                _ = join_all([1, 2].map(work)) => unreachable!(),
            }
        });
    }
}

#[test]
fn timeout_counts_from_when_the_application_takes_the_job() {
    simulate(1, 4, async |fleet| {
        let builder = Task::consumer_builder(&fleet.nodes[0]).share("workers");
        let mut worker = builder.ack_timeout(Duration::from_secs(3)).tries(1).build();
        let producers = [1, 2, 3].map(|at| Task::producer(&fleet.nodes[at]));
        for producer in &producers {
            producer
                .send_all(stream::iter(0..4).map(task))
                .await
                .unwrap();
        }
        for _ in 0..12 {
            let job = worker.recv().await.unwrap();
            fleet.world.sleep(Duration::from_secs(2)).await;
            job.ack();
        }
        for producer in &producers {
            producer.flush().await.unwrap();
        }
        assert!(worker.next().now_or_never().is_none());
    });
}

#[test]
fn producers_give_a_key_to_the_same_worker() {
    simulate(1, 4, async |fleet| {
        let producers = [0, 1].map(|at| Task::producer(&fleet.nodes[at]));
        let start = |at: usize| worker(&fleet.nodes[at], 1).map(move |job| (job.ack().account, at));
        let (mut workers, mut owners) = (stream::select_all([start(2)]), Vec::new());
        producers[0]
            .send_all(stream::iter(0..16).map(task))
            .await
            .unwrap();
        assert_eq!(workers.by_ref().take(16).count().await, 16);
        workers.push(start(3));
        for producer in &producers {
            producer.when().subscribed().at_least(2).await;
            producer
                .send_all(stream::iter(0..16).map(task))
                .await
                .unwrap();
            owners.push(workers.by_ref().take(16).collect::<BTreeMap<_, _>>().await);
        }
        assert_eq!(owners[0], owners[1]);
        assert!(owners[0].values().any(|at| *at == 3));
    });
}
