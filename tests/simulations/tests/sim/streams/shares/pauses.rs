//! The leases of workers, under pauses and on slow links.

use futures::FutureExt as _;
use mosaik::{sim::Conditions, streams::Job};

use super::*;

/// Jobs of one key.
fn versions(count: u64) -> impl futures::Stream<Item = Task> {
    stream::iter(0..count).map(|id| Task { account: 0, id })
}

#[test]
#[ignore = "long"]
fn resumed_worker_starts_no_old_job() {
    for is_in_buffer in [false, true] {
        simulate(2, 3, async |fleet| {
            let (producer, mut first) =
                (Task::producer(&fleet.nodes[0]), worker(&fleet.nodes[1], 5));
            first.when().online().await;
            producer.send_all(versions(20)).await.unwrap();
            if !is_in_buffer {
                first.recv().await.unwrap().ack();
            }
            fleet.hosts[1].pause();
            let mut second = worker(&fleet.nodes[2], 5);
            while second.recv().await.unwrap().ack().id < 19 {}
            producer.flush().await.unwrap();
            fleet.hosts[1].resume();
            assert!(first.next().now_or_never().is_none());
            second.drain().await;
            let (sent, job) = futures::join!(producer.send(task(32)), first.recv());
            assert_eq!((sent, job.unwrap().ack().id), (Ok(()), 32));
        });
    }
}

#[test]
fn late_acknowledgements_leave_no_old_job_last() {
    simulate(4, 3, async |fleet| {
        let (producer, mut first) = (Task::producer(&fleet.nodes[0]), worker(&fleet.nodes[1], 5));
        producer.send_all(versions(4)).await.unwrap();
        let jobs: Vec<_> = first.by_ref().take(4).collect().await;
        fleet.hosts[1].pause();
        let started = RefCell::new(Vec::from_iter(jobs.into_iter().map(|job| job.ack().id)));
        let mut second = Task::consumer_builder(&fleet.nodes[2])
            .share("workers")
            .prefetch(1)
            .build();
        let repeated = second.recv().await.unwrap();
        fleet.hosts[1].resume();
        producer.when().subscribed().at_least(2).await;
        fleet.world.sleep(Duration::from_secs(1)).await;
        started.borrow_mut().push(repeated.ack().id);
        let work = stream::select(first, second)
            .for_each(async |job| started.borrow_mut().push(job.ack().id));
        beside(work, producer.flush()).await.unwrap();
        assert_eq!(started.take(), [0, 1, 2, 3, 0, 1, 2, 3]);
    });
}

#[test]
fn lost_rejection_leaves_no_old_job_last() {
    simulate(2, 2, async |fleet| {
        let (producer, mut worker) = (Task::producer(&fleet.nodes[0]), worker(&fleet.nodes[1], 5));
        producer.send_all(versions(3)).await.unwrap();
        let (first, second) = (worker.recv().await.unwrap(), worker.recv().await.unwrap());
        fleet.world.cut(&fleet.hosts[0], &fleet.hosts[1]);
        Job::control(&first).never_retry("invalid");
        second.ack();
        futures::join!(worker.when().offline(), producer.when().offline());
        fleet.world.heal_all();
        for id in 0..3 {
            assert_eq!(worker.recv().await.unwrap().ack().id, id);
        }
    });
}

#[test]
#[ignore = "long"]
fn paused_producer_repeats_no_job() {
    for secs in [2, 5, 40] {
        simulate(3, 4, async |fleet| {
            let (producer, started) = (Task::producer(&fleet.nodes[0]), RefCell::new(Vec::new()));
            let work = [1, 2, 3].map(|at| {
                worker(&fleet.nodes[at], 1).for_each(async |job| {
                    started.borrow_mut().push(job.ack().id);
                    fleet.world.sleep(Duration::from_millis(100)).await;
                })
            });
            let test = async {
                producer.when().subscribed().at_least(3).await;
                producer.send_all(versions(40)).await.unwrap();
                fleet.world.sleep(Duration::from_secs(1)).await;
                fleet.hosts[0].pause();
                fleet.world.sleep(Duration::from_secs(secs)).await;
                fleet.hosts[0].resume();
                producer.flush().await.unwrap();
            };
            beside(join_all(work), test).await;
            assert_eq!(started.take(), Vec::from_iter(0..40));
        });
    }
}

#[test]
#[ignore = "long"]
fn lease_outlasts_slow_link_and_full_window() {
    // Each case needs 40 s, for the link or for the work.
    for (bandwidth, window, millis) in [
        (Some(50_000), 1 << 22, 100),
        (None, 1, 400),
        (None, 100_000, 400),
    ] {
        simulate(1, 2, async |fleet| {
            let topic = |at: usize| fleet.nodes[at].streams().topic::<String>("large");
            let producer = topic(0).produce();
            let mut worker = topic(1)
                .consumer_builder()
                .window(window)
                .share("pool")
                .build();
            worker.when().online().await;
            let mut link = Conditions::lan();
            link.bandwidth = bandwidth;
            fleet.world.set_conditions(link);
            let began = fleet.world.elapsed();
            producer
                .send_all(stream::repeat("x".repeat(20_000)).take(100))
                .await
                .unwrap();
            for _ in 0..100 {
                let asked = fleet.world.elapsed();
                let job = worker.recv().await.unwrap();
                let waited = fleet.world.elapsed() - asked;
                assert!(waited < Duration::from_secs(3), "{waited:?}");
                fleet.world.sleep(Duration::from_millis(millis)).await;
                job.ack();
            }
            producer.flush().await.unwrap();
            let took = fleet.world.elapsed() - began;
            assert!(took < Duration::from_secs(45), "{took:?}");
            assert_eq!(worker.producers()[0].datums, 100);
        });
    }
}
