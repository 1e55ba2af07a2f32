//! Keys whose jobs keep failing.

use std::cell::Cell;

use super::*;

#[mosaik::stream(capacity = 16, reserve_bytes = 200_000)]
struct Statement {
    #[key]
    account: u64,
}

#[test]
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
                let jobs = stream::iter(0..2000).map(|n| Statement { account: n % 100 });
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

#[test]
fn ending_share_returns_its_whole_reserve() {
    simulate(1, 2, async |fleet| {
        let producer = Statement::producer(&fleet.nodes[0]);
        let worker = Statement::consumer_builder(&fleet.nodes[1])
            .share("pool")
            .build();
        let jobs = stream::iter(0..100).map(|_| Statement { account: 0 });
        beside(worker.count(), producer.send_all(jobs))
            .await
            .unwrap();
        fleet.nodes[0].shutdown().await;
        assert_eq!(producer.abandoned().count().await, 100);
    });
}
