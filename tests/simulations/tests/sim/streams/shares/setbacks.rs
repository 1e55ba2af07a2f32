//! Jobs that a worker has received together with a job that fails.

use mosaik::streams::SendError;

use super::*;
use crate::batches::{BAD, Style, work_in_batches};

#[test]
fn jobs_behind_failed_job_keep_their_tries() {
    for ending in ["in order", "in reverse", "by time-out"] {
        simulate(1, 2, async |fleet| {
            let producer = Task::producer(&fleet.nodes[0]);
            let mut worker = worker(&fleet.nodes[1], 1);
            let mut held = Vec::new();
            for id in [0, 16, 32, 48] {
                producer.send(task(id)).await.unwrap();
                held.push(worker.recv().await.unwrap());
            }
            match ending {
                "in reverse" => held.reverse(),
                "by time-out" => fleet.world.sleep(Duration::from_secs(32)).await,
                _ => {}
            }
            drop(held);

            // The jobs 0 and 16 then fail by themselves.
            let done = RefCell::new(Vec::new());
            let work = worker.for_each(async |job| {
                if job.id > 16 {
                    done.borrow_mut().push((job.failures(), job.ack().id));
                }
            });
            let flushed = beside(work, producer.flush()).await;
            assert_eq!(flushed, Err(SendError::Undelivered(2)), "{ending}");
            assert_eq!(done.take(), [(0, 32), (0, 48)], "{ending}");
        });
    }
}

#[test]
fn dropped_batch_abandons_only_the_bad_job() {
    for style in Style::ALL {
        for tries in [1, 3] {
            simulate(1, 2, async |fleet| {
                // These jobs have no key.
                let topic = |at: usize| fleet.nodes[at].streams().topic::<u64>("numbers");
                let producer = topic(0).produce();
                let builder = topic(1).consumer_builder().share("workers");
                let builder = builder.ack_timeout(Duration::from_secs(3));
                let worker = builder.tries(tries).build();
                let mut abandoned = producer.abandoned();
                producer.send_all(stream::iter(1..=8)).await.unwrap();
                let work = work_in_batches(worker, style, |number| *number);
                let flushed = beside(work, producer.flush()).await;
                assert_eq!(flushed, Err(SendError::Undelivered(1)), "{style:?}");
                assert_eq!(abandoned.next().await.unwrap().datum, BAD, "{style:?}");
            });
        }
    }
}
