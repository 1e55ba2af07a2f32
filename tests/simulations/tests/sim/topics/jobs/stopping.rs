//! A node that stops gives its jobs and its tasks one time.

use std::time::Duration;

use mosaik::{Network, groups::Lead, sim::Host, streams::Job};
use mosaik_tests::simulate;
use tokio::{sync::mpsc, time::Instant};

use crate::topics::{
    queues::SHARE,
    store::{Item, PLAIN, soon, with_store},
};

const SECOND: Duration = Duration::from_secs(1);

#[mosaik::group(name = "stepping beside jobs", founders = 1)]
#[derive(Default)]
struct Stepper {}

#[mosaik::group]
impl Stepper {
    #[command]
    fn touch(&mut self) {}
}

/// Shuts a node down, and returns the whole seconds that this took.
async fn stop(host: &Host, node: &Network) -> u64 {
    let began = Instant::now();
    let node = node.clone();
    host.run(async move { node.shutdown().await })
        .await
        .unwrap();
    began.elapsed().as_secs()
}

#[test]
fn storing_node_finishes_its_long_job() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=2).await;
        let leader = store.leader().await;
        let node = &leader.seat.network;
        let mut worker = Item::consumer_builder(node).share(SHARE).build();
        let job = worker.recv().await.unwrap();
        let work = async {
            store.pass(20).await;
            assert!(Job::control(&job).still_working());
            job.ack();
            drop(worker);
        };
        assert_eq!(futures::join!(stop(&leader.host, node), work).0, 20);

        store.crash().await;
        store.start(PLAIN).await;
        let mut worker = store.reader().share(SHARE).build();
        let job = worker.recv().await.unwrap();
        assert_eq!((job.number, job.failures()), (2, 0));
    });
}

#[test]
fn overdue_job_keeps_its_only_try() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=1).await;
        let worker = |node| Item::consumer_builder(node).share(SHARE).tries(1).build();
        let mut leaving = worker(&store.desk);
        let job = leaving.recv().await.unwrap();
        assert_eq!(stop(&store.world.host("desk"), &store.desk).await, 25);
        assert!(!Job::control(&job).still_working());

        let node = store.network().await;
        let mut staying = worker(&node);
        assert_eq!(soon(staying.recv()).await.unwrap().unwrap().failures(), 0);
    });
}

#[test]
fn idle_workers_delay_no_stop() {
    with_store(1, PLAIN, async |store| {
        let leader = store.leader().await;
        let mut own = Item::consumer_builder(&leader.seat.network)
            .share(SHARE)
            .build();
        let mut remote = store.reader().share(SHARE).build();
        assert!(soon(own.recv()).await.is_none() && soon(remote.recv()).await.is_none());
        assert_eq!(stop(&leader.host, &leader.seat.network).await, 0);
        // The topic is down by now.
        assert_eq!(stop(&store.world.host("desk"), &store.desk).await, 0);
    });
}

#[test]
fn volatile_job_and_step_share_the_grace() {
    simulate(1, 2, async |fleet| {
        let topic = |at: usize| fleet.nodes[at].streams().topic::<u64>("jobs");
        let worker = |at| topic(at).consumer_builder().share(SHARE).tries(1).build();
        let (stages, mut reached) = mpsc::unbounded_channel();
        let group = Stepper::group_builder(&fleet.nodes[1]).join();
        let _task = group.lead(move |lead| {
            let stages = stages.clone();
            async move {
                let control = Lead::control(&lead);
                let _step = control.step();
                stages.send(Instant::now())?;
                control.stopping().await;
                stages.send(Instant::now())?;
                std::future::pending().await
            }
        });
        reached.recv().await.unwrap();
        let producer = topic(0).produce();
        let mut leaving = worker(1);
        producer.send(1).await.unwrap();
        let job = leaving.recv().await.unwrap();

        let began = Instant::now();
        assert_eq!(stop(&fleet.hosts[1], &fleet.nodes[1]).await, 25);
        assert!(reached.recv().await.unwrap() < began + 5 * SECOND);
        assert!(!Job::control(&job).still_working());
        let mut staying = worker(0);
        assert_eq!(soon(staying.recv()).await.unwrap().unwrap().failures(), 0);
    });
}

#[test]
fn volatile_job_outlasts_a_short_grace() {
    simulate(1, 1, async |fleet| {
        let host = fleet.world.host("hasty");
        let builder = host
            .builder("hasty", &fleet.hosts)
            .task_grace(Duration::ZERO);
        let node = mosaik_tests::build_on(&host, builder).await;
        let topic = || node.streams().topic::<u64>("jobs");
        let mut worker = topic().consumer_builder().share(SHARE).build();
        let producer = topic().produce();
        producer.send(1).await.unwrap();
        let job = worker.recv().await.unwrap();
        let work = async {
            fleet.world.sleep(2 * SECOND).await;
            assert!(Job::control(&job).still_working());
            job.ack();
        };
        futures::join!(stop(&host, &node), work);
    });
}
