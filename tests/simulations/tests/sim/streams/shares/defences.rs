//! The defences against bad jobs and bad workers must cost ordinary work little.

use std::cell::Cell;

use mosaik::streams::{Job, NamedTopic, SendError, WorkerBuilder};

use super::*;

fn jobs(node: &Network) -> NamedTopic<u64> {
    node.streams().topic("jobs").capacity(5000)
}

fn member(node: &Network) -> WorkerBuilder<u64> {
    jobs(node).consumer_builder().share("pool")
}

#[test]
fn two_kills_of_busy_worker_keep_jobs_concurrent() {
    simulate(1, 2, async |fleet| {
        let producer = jobs(&fleet.nodes[0]).produce();
        let mut node = fleet.nodes[1].clone();
        for backlog in [0..1200, 0..0] {
            let mut victim = member(&node).prefetch(100).build();
            producer.send_all(stream::iter(backlog)).await.unwrap();
            let held: Vec<_> = victim.by_ref().take(100).collect().await;
            assert_eq!(*held[0], 0);
            node = fleet.restart(1).await;
            fleet.world.sleep(Duration::from_secs(10)).await;
        }

        let started = RefCell::new(Vec::new());
        let worker = member(&node).prefetch(100).build();
        worker.when().online().await;
        let work = worker.for_each_concurrent(None, async |job| {
            assert_eq!(job.failures(), 0);
            started.borrow_mut().push(*job);
            fleet.world.sleep(Duration::from_secs(3)).await;
            job.ack();
        });
        beside(work, fleet.world.sleep(Duration::from_secs(30))).await;
        let started = started.take();
        assert!(started.len() >= 900, "{}", started.len());
        assert!((0..100).all(|suspect| started[..300].contains(&suspect)));
    });
}

#[test]
fn jobs_given_back_behind_bad_job_use_up_no_try() {
    for gives_back in [true, false] {
        simulate(1, 2, async |fleet| {
            let producer = Task::producer(&fleet.nodes[0]);
            let mut worker = worker(&fleet.nodes[1], 2);
            let jobs = stream::iter(0..4).map(|id| Task { account: 0, id });
            producer.send_all(jobs).await.unwrap();
            for _ in 0..2 {
                let bad = worker.recv().await.unwrap();
                let later: Vec<_> = worker.by_ref().take(3).collect().await;
                drop(bad);
                if gives_back {
                    later.iter().for_each(|job| Job::control(job).give_back());
                }
            }
            let work = worker.for_each(async |job| {
                if job.id != 0 {
                    job.ack();
                }
            });
            let flushed = beside(work, producer.flush()).await;
            assert_eq!(flushed, Err(SendError::Undelivered(1)));
        });
    }
}

#[test]
fn slow_jobs_cross_the_network_about_once() {
    simulate(1, 2, async |fleet| {
        let producer = jobs(&fleet.nodes[0]).produce();
        let mut workers = [(); 8].map(|()| member(&fleet.nodes[1]).build());
        let work = workers.iter_mut().map(|worker| {
            worker.for_each(async |job| {
                fleet.world.sleep(Duration::from_millis(800)).await;
                job.ack();
            })
        });
        let send = async {
            producer.send_all(stream::iter(0..600)).await.unwrap();
            producer.flush().await.unwrap();
        };
        beside(join_all(work), send).await;
        let received = workers.iter().map(|worker| worker.producers()[0].datums);
        let received: u64 = received.sum();
        assert!(received < 1200, "{received}");
    });
}

#[test]
fn failing_jobs_beside_long_job_slow_no_free_worker() {
    simulate(1, 3, async |fleet| {
        let producer = jobs(&fleet.nodes[0]).produce();
        // Long jobs are usual for this worker, so it does not report itself as busy.
        let mut busy = member(&fleet.nodes[1]).prefetch(1).build();
        producer.send_all(stream::iter(0..2)).await.unwrap();
        let first = busy.recv().await.unwrap();
        fleet.world.sleep(Duration::from_secs(20)).await;
        first.ack();
        let _long = busy.recv().await.unwrap();

        let done = Cell::new(0);
        let free = member(&fleet.nodes[2]).prefetch(4).build();
        free.when().online().await;
        let work = free.for_each(async |job| {
            if *job >= 20 {
                job.ack();
                done.set(done.get() + 1);
            }
        });
        producer.send_all(stream::iter(2..220)).await.unwrap();
        beside(work, fleet.world.sleep(Duration::from_secs(3))).await;
        assert_eq!(done.get(), 200);
    });
}

#[test]
fn broken_worker_beside_long_job_uses_up_no_last_try() {
    // The sound worker reports itself as busy only if the long job is unusual.
    for usual_secs in [100, 0] {
        simulate(1, 3, async |fleet| {
            let producer = jobs(&fleet.nodes[0]).produce();
            let sound = member(&fleet.nodes[1]).prefetch(1);
            let mut sound = sound.ack_timeout(Duration::from_secs(200)).build();
            producer.send_all(stream::iter(0..2)).await.unwrap();
            let first = sound.recv().await.unwrap();
            fleet.world.sleep(Duration::from_secs(usual_secs)).await;
            first.ack();
            let long = sound.recv().await.unwrap();

            let broken = member(&fleet.nodes[2]).build();
            producer.send_all(stream::iter(2..22)).await.unwrap();
            let test = async {
                fleet.world.sleep(Duration::from_secs(90)).await;
                assert_eq!(producer.shares()[0].abandoned, 0);
                long.ack();
                for _ in 2..22 {
                    sound.recv().await.unwrap().ack();
                }
                producer.flush().await.unwrap();
            };
            beside(broken.count(), test).await;
        });
    }
}
