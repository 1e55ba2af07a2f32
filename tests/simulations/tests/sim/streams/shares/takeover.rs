//! Jobs that move to idle workers, and jobs that kill their workers.

use mosaik::streams::SendError;

use super::*;

#[test]
#[ignore = "long"]
fn late_workers_take_over_unstarted_jobs_once() {
    // The last number limits the time, in seconds. One worker would need 30 s for each producer.
    for (producers, keys, limit) in [
        (1, None, 6),
        (3, None, 13),
        (1, Some(15), 13),
        (3, Some(15), 25),
    ] {
        simulate(2, 4, async |fleet| {
            let topic = |at: usize| {
                let topic = fleet.nodes[at].streams().topic::<(u64, u64)>("jobs");
                match keys {
                    Some(_) => topic.key(|job| &job.0),
                    None => topic,
                }
            };
            let (started, mut sent) = (RefCell::new(Vec::new()), Vec::new());
            let work = async |_: u32| {
                let mut worker = topic(3).consumer_builder().share("pool").tries(1).build();
                while let Some(job) = worker.next().await {
                    started.borrow_mut().push(*job);
                    fleet.world.sleep(Duration::from_secs(1)).await;
                    job.ack();
                }
            };
            let producers = Vec::from_iter((0..producers).map(|at| topic(at).produce()));
            let test = async {
                for (at, producer) in (0..).zip(&producers) {
                    let jobs = (0..32).map(|n| (at * 100 + n % keys.unwrap_or(32), n));
                    sent.extend(jobs.clone());
                    producer.send_all(stream::iter(jobs)).await.unwrap();
                }
                fleet.world.sleep(Duration::from_millis(2500)).await;
                let began = fleet.world.elapsed();
                let flushed = join_all(producers.iter().map(async |it| it.flush().await.unwrap()));
                beside(join_all((1..10).map(&work)), flushed).await;
                fleet.world.elapsed() - began
            };
            let took = beside(work(0), test).await;
            assert!(took.as_secs() < limit, "{took:?} with {keys:?} keys");
            // The sort is stable, so it keeps the order of each key.
            started.borrow_mut().sort_by_key(|job| job.0);
            sent.sort_unstable();
            assert_eq!(started.take(), sent);
        });
    }
}

#[test]
#[ignore = "long"]
fn killer_costs_jobs_of_other_producers_no_try() {
    for (workers, millis) in [(1, 0), (1, 500), (2, 500)] {
        simulate(2, 4, async |fleet| {
            let producers = [0, 1, 2].map(|at| Task::producer(&fleet.nodes[at]));
            let supervise = async {
                let mut node = fleet.nodes[3].clone();
                loop {
                    let all = Vec::from_iter((0..workers).map(|_| worker(&node, 2)));
                    for worker in &all {
                        worker.when().subscribed().at_least(3).await;
                    }
                    let runs = stream::select_all(all).map(async |job| {
                        if job.id == 0 {
                            fleet.world.sleep(Duration::from_millis(millis)).await;
                            return Some(job);
                        }
                        assert_eq!(job.failures(), 0);
                        fleet.world.sleep(Duration::from_secs(1)).await;
                        job.ack();
                        None
                    });
                    let mut runs = runs.buffer_unordered(8);
                    let _killer = loop {
                        if let Some(job) = runs.next().await.unwrap() {
                            break job;
                        }
                    };
                    node = fleet.restart(3).await;
                }
            };
            let sends = (0..).zip(&producers).map(async |(id, producer)| {
                producer
                    .send_all(stream::iter([id, id + 3]).map(task))
                    .await?;
                producer.flush().await
            });
            let flushed = beside(supervise, join_all(sends)).await;
            assert_eq!(flushed, [Err(SendError::Undelivered(1)), Ok(()), Ok(())]);
        });
    }
}

#[test]
fn waiting_suspect_neither_stops_others_nor_starves() {
    simulate(2, 3, async |fleet| {
        let (sound, suspected) = (
            Task::producer(&fleet.nodes[0]),
            Task::producer(&fleet.nodes[1]),
        );
        // The suspect is held in two deaths, and the last worker has a job in hand before the second.
        let mut victim = worker(&fleet.nodes[2], 1);
        suspected.send(task(0)).await.unwrap();
        let _held = victim.next().await;
        let node = fleet.restart(2).await;
        let mut victim = worker(&node, 1);
        let _held = victim.next().await;
        let mut last = worker(&fleet.nodes[0], 1);
        sound.send(task(1)).await.unwrap();
        let mut in_hand = last.next().await.unwrap();
        fleet.hosts[2].crash().await;
        let began = fleet.world.elapsed();
        while fleet.world.elapsed() - began < Duration::from_secs(15) {
            sound.send(task(2)).await.unwrap();
            assert_eq!(last.next().await.unwrap().ack().id, 2);
            fleet.world.sleep(Duration::from_millis(100)).await;
        }
        assert!(fleet.world.elapsed() - began < Duration::from_secs(17));
        // From now on, each job overlaps the next one by 3 s.
        for round in 0.. {
            assert!(round < 20, "the suspect starves");
            let end = async {
                fleet.world.sleep(Duration::from_secs(4)).await;
                in_hand.ack();
            };
            let next = async {
                fleet.world.sleep(Duration::from_secs(1)).await;
                sound.send(task(3)).await.unwrap();
                last.next().await.unwrap()
            };
            ((), in_hand) = futures::join!(end, next);
            if in_hand.id == 0 {
                break;
            }
        }
        assert_eq!(sound.shares()[0].abandoned, 0);
    });
}
