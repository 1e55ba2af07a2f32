//! Keys whose jobs keep failing.

use std::cell::Cell;

use mosaik::streams::Job;

use super::*;

#[mosaik::stream(capacity = 16, reserve_bytes = 200_000)]
struct Statement {
    #[key]
    account: u64,
}

#[test]
#[ignore = "long"]
fn failing_keys_stop_others_only_beyond_the_reserve() {
    // The reserve holds some 760 jobs.
    for (failing, is_full) in [(1, false), (30, false), (60, true)] {
        simulate(1, 2, async |fleet| {
            let producer = Statement::producer(&fleet.nodes[0]);
            let (done, is_mended) = (Cell::new(0), Cell::new(false));
            let work = (0..3).map(|_| {
                let worker = Statement::consumer_builder(&fleet.nodes[1])
                    .share("pool")
                    .build();
                worker.for_each(async |job| {
                    if job.account >= failing || is_mended.get() {
                        job.ack();
                        done.set(done.get() + 1);
                    }
                })
            });
            let send = async {
                let jobs = stream::iter(0..2000).map(|n| Statement {
                    account: n * 37 % 100,
                });
                producer.send_all(jobs).await.unwrap();
                producer.flush().await.unwrap();
            };
            let watch = async {
                fleet.world.sleep(Duration::from_secs(20)).await;
                let (share, health) = (
                    &producer.shares()[0],
                    format!("{:?}", fleet.nodes[0].health()),
                );
                assert_eq!(done.get() < 2000 - 20 * failing, is_full);
                assert_eq!(share.blocked, share.open - failing);
                assert!(share.open < 800);
                let cause = format!(
                    "with {} job(s) behind them: a worker dropped",
                    share.blocked
                );
                assert!(
                    health.contains(&cause) && !health.contains("further workers"),
                    "{health}"
                );
                assert_eq!(health.contains("reserve_bytes"), is_full, "{health}");
                is_mended.set(true);
            };
            beside(join_all(work), futures::future::join(send, watch)).await;
            assert_eq!((done.get(), producer.shares()[0].failing_keys), (2000, 0));
        });
    }
}

fn member(node: &Network, share: &str) -> Worker<Statement> {
    Statement::consumer_builder(node).share(share).build()
}

#[test]
fn ending_shares_return_their_whole_reserves() {
    for is_removed in [false, true] {
        simulate(1, 2, async |fleet| {
            let producer = Statement::producer(&fleet.nodes[0]);
            let workers = ["a", "b"].map(|share| member(&fleet.nodes[1], share).count());
            producer.when().subscribed().at_least(2).await;
            let jobs = stream::iter(0..100).map(|_| Statement { account: 0 });
            beside(join_all(workers), producer.send_all(jobs))
                .await
                .unwrap();
            while is_removed && producer.remove_share("a").is_err() {
                fleet.world.sleep(Duration::from_millis(100)).await;
            }
            fleet.nodes[0].shutdown().await;
            assert_eq!(producer.abandoned().count().await, 200);
        });
    }
}

#[test]
#[ignore = "long"]
fn outage_abandons_no_more_than_the_capacity() {
    for keys in [None, Some(50), Some(500)] {
        simulate(1, 2, async |fleet| {
            let topic = |at: usize| {
                let topic = fleet.nodes[at].streams().topic::<u64>("jobs").capacity(16);
                match keys {
                    Some(_) => topic.key(|job| job),
                    None => topic,
                }
            };
            let (producer, is_down) = (topic(0).produce(), Cell::new(true));
            let worker = topic(1).consumer_builder().share("pool").build();
            let work = worker.for_each(async |job| {
                if !is_down.get() {
                    job.ack();
                }
            });
            let send = async {
                let jobs = stream::iter(0..500).map(|n| n % keys.unwrap_or(1));
                producer.send_all(jobs).await.unwrap();
                producer.flush().await.unwrap_err();
            };
            let outage = async {
                fleet.world.sleep(Duration::from_secs(60)).await;
                assert!(producer.shares()[0].is_full_of_failures);
                is_down.set(false);
            };
            beside(work, futures::future::join(send, outage)).await;
            assert_eq!(producer.shares()[0].abandoned, 16);
        });
    }
}

#[test]
fn recovered_hot_key_gives_the_reserve_up() {
    simulate(1, 2, async |fleet| {
        let (producer, mut worker) = (
            Statement::producer(&fleet.nodes[0]),
            member(&fleet.nodes[1], "pool"),
        );
        let jobs = stream::repeat_with(|| Statement { account: 0 });
        let test = async {
            while !producer.shares().iter().any(|it| it.is_full_of_failures) {
                drop(worker.next().await);
            }
            for done in 0..1700 {
                worker.next().await.unwrap().ack();
                assert!(done < 50 || !producer.shares()[0].is_full_of_failures);
            }
            assert!(producer.shares()[0].open <= 16);
        };
        beside(producer.send_all(jobs), test).await;
    });
}

#[test]
fn long_try_after_a_past_failure_is_no_failure() {
    for is_rejected in [false, true] {
        simulate(1, 2, async |fleet| {
            let (producer, mut worker) = (
                Statement::producer(&fleet.nodes[0]),
                member(&fleet.nodes[1], "pool"),
            );
            let jobs = stream::iter(0..3).map(|_| Statement { account: 0 });
            producer.send_all(jobs).await.unwrap();
            drop(worker.next().await);
            if is_rejected {
                drop(worker.next().await);
                Job::control(&worker.next().await.unwrap()).never_retry("invalid");
            }
            let _running = worker.next().await;
            fleet.world.sleep(Duration::from_secs(10)).await;
            assert_eq!(producer.shares()[0].failing_keys, 0);
        });
    }
}

#[test]
fn key_that_has_timed_out_leaves_prefetch_to_others() {
    simulate(1, 2, async |fleet| {
        let producer = Statement::producer(&fleet.nodes[0]);
        let worker = Statement::consumer_builder(&fleet.nodes[1])
            .share("pool")
            .prefetch(4);
        let (mut hanging, done) = (Vec::new(), Cell::new(0));
        let work = worker.build().map(|job| match job.account {
            0 => hanging.push(job),
            _ => done.set(job.ack().account),
        });
        let test = async {
            for account in 1..60 {
                producer.send(Statement { account: 0 }).await.unwrap();
                producer.send(Statement { account }).await.unwrap();
                fleet.world.sleep(Duration::from_secs(1)).await;
                assert!(account < 15 || done.get() == account, "{account} waits");
            }
        };
        beside(work.count(), test).await;
    });
}
