//! Jobs that a worker has received together with a job that fails.

use super::scene::{ROOMY, SECOND, job};
use crate::{
    batches::{BAD, Style, work_in_batches},
    topics::{
        queues::{SHARE, dead},
        store::{soon, with_store},
    },
};

#[test]
fn stored_jobs_behind_failed_job_keep_their_tries() {
    for ending in ["in order", "in reverse", "by time-out"] {
        with_store(1, ROOMY, async |topic| {
            topic.send_jobs((1..=4).map(|number| job(0, number))).await;
            let builder = topic.reader().share(SHARE).tries(1);
            let mut worker = builder.ack_timeout(3 * SECOND).build();
            let mut held = Vec::new();
            for _ in 1..=4 {
                held.push(worker.recv().await.unwrap());
            }
            match ending {
                "in reverse" => held.reverse(),
                "by time-out" => topic.world.sleep(4 * SECOND).await,
                _ => {}
            }
            drop(held);

            for number in 1..=4 {
                let next = soon(worker.recv()).await.expect(ending).unwrap();
                assert_eq!((next.number, next.failures()), (number, 0), "{ending}");
                // The jobs 1 and 2 fail by themselves.
                if number > 2 {
                    next.ack();
                }
            }
            topic.until_open(0).await;
            assert_eq!(dead(&topic.desk).await.len(), 2, "{ending}");
        });
    }
}

#[test]
fn dropped_batch_buries_only_the_bad_job() {
    for style in Style::ALL {
        for (tries, keys) in [(1, 8), (3, 8), (3, 1)] {
            with_store(1, ROOMY, async |topic| {
                let jobs = (1..=8).map(|number| job(number % keys, number));
                topic.send_jobs(jobs).await;
                let builder = topic.reader().share(SHARE).tries(tries);
                let worker = builder.ack_timeout(3 * SECOND).build();
                tokio::select! {
                    biased;
                    () = topic.until_open(0) => {}
                    () = work_in_batches(worker, style, |item| item.number) => unreachable!(),
                }
                assert_eq!(dead(&topic.desk).await, [BAD], "{style:?}");
            });
        }
    }
}
