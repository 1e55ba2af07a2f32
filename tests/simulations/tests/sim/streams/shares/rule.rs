//! Holds the rule of shares under random workers: each message is acknowledged by a worker that handled it, or
//! counted in what `flush` returns. And `next` and `run` start each key's jobs in order, whoever is paused.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use futures::FutureExt as _;
use mosaik::{
    sim::World,
    streams::{Job, NamedTopic, SendError, WorkerBuilder},
};
use mosaik_tests::Fleet;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::*;

const PRODUCERS: usize = 2;
const WORKERS: usize = 3;
/// The number of messages of each producer.
const DATUMS: u64 = 150;
const ACCOUNTS: u64 = 12;

#[derive(Serialize, Deserialize)]
struct Order<K> {
    account: u64,
    id: u64,
    kind: K,
}

#[derive(Serialize, Deserialize)]
enum Old {
    Pay,
}

#[derive(Serialize, Deserialize)]
enum New {
    Pay,
    Refund,
}

fn orders<K: 'static>(node: &Network, has_keys: bool) -> NamedTopic<Order<K>> {
    let topic = node.streams().topic("orders").capacity(200);
    match has_keys {
        true => topic.key(|order: &Order<K>| &order.account),
        false => topic,
    }
}

/// The ids of the jobs that all applications have seen.
#[derive(Default)]
struct Log {
    started: Vec<u64>,
    /// Handlers add to this list from their own tasks.
    handled: Arc<Mutex<Vec<u64>>>,
}

/// Runs one worker, whose application misbehaves at random, until that worker leaves.
async fn work<K: Serialize + DeserializeOwned + Send + 'static>(
    world: &World,
    node: &Network,
    log: &RefCell<Log>,
) {
    let builder = orders::<K>(node, false).consumer_builder().share("desk");
    let builder = builder.prefetch(world.random(1..9) as u32).tries(3);
    let builder = builder.ack_timeout(Duration::from_secs(2));
    let failing_percent = [0, 10, 100][world.random(0..3) as usize];
    let until = world.elapsed() + world.random_duration(Duration::from_secs(20));
    if world.random(0..3) == 0 {
        let run = run_handlers(world, builder, failing_percent, log);
        return beside(run, world.sleep(until - world.elapsed())).await;
    }
    let mut worker = builder.build();
    while let Ok(job) =
        tokio::time::timeout(until.saturating_sub(world.elapsed()), worker.recv()).await
    {
        let job = job.unwrap();
        log.borrow_mut().started.push(job.id);
        match world.random(0..100) {
            _ if world.random(0..100) < failing_percent => {}
            0..3 => world.sleep(Duration::from_secs(8)).await,
            3..6 => Job::control(&job).never_retry("invalid"),
            6..9 => Job::control(&job).retry_after(Duration::from_secs(1)),
            _ => {
                world
                    .sleep(world.random_duration(Duration::from_millis(50)))
                    .await;
                log.borrow().handled.lock().unwrap().push(job.ack().id);
                if world.random(0..10) == 0 {
                    world
                        .sleep(world.random_duration(Duration::from_secs(8)))
                        .await;
                }
            }
        }
    }
    if world.random(0..2) == 0 {
        worker.drain().await;
    }
}

/// Runs handlers that misbehave at random.
async fn run_handlers<K: DeserializeOwned + Send + 'static>(
    world: &World,
    builder: WorkerBuilder<Order<K>>,
    failing_percent: u64,
    log: &RefCell<Log>,
) {
    let run = builder.run(world.random(1..5) as u32, |Order { id, .. }, job| {
        log.borrow_mut().started.push(id);
        let handled = log.borrow().handled.clone();
        let fails = world.random(0..100) < failing_percent;
        let fate = world.random(0..100);
        let time = world.random_duration(Duration::from_millis(300));
        async move {
            tokio::time::sleep(time).await;
            match fate {
                _ if fails => return Err("broken"),
                0..3 => std::future::pending().await,
                3..6 => job.never_retry("invalid"),
                6..9 => job.snooze(Duration::from_secs(1)),
                9..12 => job.give_back(),
                _ => handled.lock().unwrap().push(id),
            }
            Ok(())
        }
    });
    // The host of this worker may be killed, which ends the call.
    run.await.unwrap();
    std::future::pending().await
}

/// Runs workers of both types on one host, and sometimes kills its process.
async fn staff(fleet: &Fleet, at: usize, log: &RefCell<Log>) {
    let (world, mut node) = (&fleet.world, fleet.nodes[at].clone());
    loop {
        let life = match world.random(0..3) {
            0 => work::<Old>(world, &node, log).boxed_local(),
            _ => work::<New>(world, &node, log).boxed_local(),
        };
        let mut life = life.fuse();
        let lasts = world.random_duration(Duration::from_secs(30));
        if tokio::time::timeout(lasts, &mut life).await.is_err() {
            let restarted = fleet.restart(at).await;
            drop(life);
            node = restarted;
        }
    }
}

/// Pauses producers and workers. The applications continue, so `next` runs before any task of a paused node.
async fn pause_hosts(fleet: &Fleet) {
    let world = &fleet.world;
    loop {
        world
            .sleep(world.random_duration(Duration::from_secs(5)))
            .await;
        let host = &fleet.hosts[world.random(0..fleet.hosts.len() as u64) as usize];
        host.pause();
        world
            .sleep(world.random_duration(Duration::from_secs(12)))
            .await;
        host.resume();
    }
}

/// Sends messages and flushes. Returns the count of losses, and the ids of the dead letters.
async fn produce(fleet: &Fleet, at: usize, has_keys: bool) -> (u64, BTreeSet<u64>) {
    let producer = orders::<New>(&fleet.nodes[at], has_keys).produce();
    for id in (0..DATUMS).map(|n| at as u64 * DATUMS + n) {
        let kind = if id % 5 == 0 { New::Refund } else { New::Pay };
        let account = at as u64 * ACCOUNTS + id % ACCOUNTS;
        producer.send(Order { account, id, kind }).await.unwrap();
        fleet.world.sleep(Duration::from_millis(100)).await;
    }
    let mut counted = 0;
    loop {
        match producer.flush().await {
            Ok(()) => break,
            // The count includes the jobs that still wait for a worker.
            Err(SendError::Undelivered(count)) => counted += count - producer.shares()[0].open,
            Err(SendError::Unacknowledged(_)) => fleet.world.sleep(Duration::from_secs(1)).await,
            Err(error) => panic!("{error}"),
        }
    }
    let letters = producer.abandoned().take(counted as usize);
    assert_eq!(producer.shares()[0].abandoned, counted);
    (
        counted,
        letters.map(|letter| letter.datum.id).collect().await,
    )
}

/// Returns the number of handled jobs.
async fn check(fleet: Fleet) -> usize {
    let (has_keys, log) = (!fleet.world.seed().is_multiple_of(4), RefCell::default());
    let workers = (PRODUCERS..PRODUCERS + WORKERS).map(|at| staff(&fleet, at, &log));
    let outcomes = tokio::select! {
        biased;
        outcomes = join_all((0..PRODUCERS).map(|at| produce(&fleet, at, has_keys))) => outcomes,
        _ = join_all(workers) => unreachable!(),
        () = pause_hosts(&fleet) => unreachable!(),
    };
    let (Log { started, handled }, mut lost) = (log.take(), BTreeSet::new());
    let handled = handled.lock().unwrap();
    for (counted, letters) in outcomes {
        assert_eq!(letters.len() as u64, counted);
        lost.extend(letters);
    }
    let mut unaccounted = 0..PRODUCERS as u64 * DATUMS;
    let unaccounted = unaccounted.find(|id| !handled.contains(id) && !lost.contains(id));
    assert_eq!(unaccounted, None);
    let counts = |id: &u64| has_keys && !lost.contains(id);
    for key in 0..PRODUCERS as u64 * ACCOUNTS {
        let is_of_key = |id: &u64| id / DATUMS * ACCOUNTS + id % ACCOUNTS == key && counts(id);
        let sent = Vec::from_iter((0..PRODUCERS as u64 * DATUMS).filter(is_of_key));
        assert_in_order(
            &Vec::from_iter(started.iter().copied().filter(is_of_key)),
            &sent,
        );
    }
    // A lost acknowledgement repeats a job, so only first runs are in order.
    let (mut seen, mut latest) = (BTreeSet::new(), BTreeMap::new());
    for id in handled
        .iter()
        .copied()
        .filter(|id| has_keys && !lost.contains(id) && seen.insert(*id))
    {
        let before = latest.insert((id / DATUMS, id % ACCOUNTS), id);
        assert!(before < Some(id), "{before:?} ran before {id}");
    }
    handled.len()
}

mod campaign {
    use mosaik_tests::{campaign_seeds, simulate_seeds};

    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_datum_is_handled_or_counted() {
        let handled = RefCell::new(Vec::new());
        simulate_seeds(campaign_seeds(0..24), PRODUCERS + WORKERS, async |fleet| {
            let count = check(fleet).await;
            handled.borrow_mut().push(count);
        });
        // A run proves little if its random workers fail nearly all jobs. Such runs must be rare.
        let handled = handled.take();
        let idle_runs = handled.iter().filter(|count| **count <= 30).count();
        assert!(idle_runs <= handled.len() / 20, "{handled:?}");
    }
}
