//! Tasks that block their thread, which a simulation cannot show.

use std::{future::pending, sync::mpsc as blocking, time::Duration};

use mosaik::{
    Ctx,
    collections::{Hold, Lock},
    groups::Lead,
};
use mosaik_tests::{loopback, unique, until, within};
use tokio::{sync::mpsc, task::block_in_place, time::timeout};

use super::three;

const LEASE: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn blocked_holder_keeps_its_lock_during_a_shutdown() {
    let nodes = three(&unique("blocked holder")).await;
    let (sender, mut starts) = mpsc::channel(4);
    for (at, node) in nodes.iter().enumerate() {
        let (sender, lock) = (
            sender.clone(),
            Lock::builder(node, "job").founders(3).writer(),
        );
        let task = lock.hold_with_lease(LEASE, move |hold| {
            let (unblock, unblocked) = blocking::channel::<()>();
            sender
                .try_send((at, Hold::control(&hold), unblock))
                .unwrap();
            // The limit ends the test if the runtime stands still.
            let ended = unblocked.recv_timeout(LEASE * 10);
            assert_eq!(ended, Err(blocking::RecvTimeoutError::Disconnected));
            pending()
        });
        task.detach();
    }
    let (holder, control, unblock) = within(starts.recv()).await.unwrap();
    tokio::join!(nodes[holder].shutdown(), async {
        within(control.stopping()).await;
        let second = timeout(LEASE * 4 / 3, starts.recv()).await;
        assert!(second.is_err(), "two holders work");
        drop(unblock);
        assert_ne!(within(starts.recv()).await.unwrap().0, holder);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn holder_that_never_waits_is_cancelled() {
    let node = loopback(&unique("busy holder")).build().await.unwrap();
    let (sender, mut starts) = mpsc::channel(4);
    let task = Lock::writer(&node, "job").hold(move |_| {
        let (alive, dropped) = mpsc::channel::<()>(1);
        sender.try_send(dropped).unwrap();
        async move {
            loop {
                drop(alive.reserve().await?);
            }
        }
    });
    let mut dropped = within(starts.recv()).await.unwrap();
    drop(task);
    assert_eq!(within(dropped.recv()).await, None);
}

#[mosaik::group(name = "blocked ticker", event = u64)]
#[derive(Default)]
struct Ticker {
    ticks: u64,
}

#[mosaik::group]
impl Ticker {
    #[timer(every = "10ms")]
    fn tick(&mut self, ctx: &Ctx) {
        self.ticks += 1;
        ctx.emit(self.ticks);
    }

    #[lead]
    async fn block(lead: Lead<Self>, starts: mpsc::Sender<(Lead<Self>, blocking::Sender<()>)>) {
        let (unblock, unblocked) = blocking::channel();
        starts.try_send((lead, unblock)).unwrap();
        block_in_place(|| unblocked.recv().unwrap_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn timers_wait_for_a_blocked_task_only_so_long() {
    let (sender, mut starts) = mpsc::channel::<(Lead<Ticker>, blocking::Sender<()>)>(4);
    let node = loopback(&unique("blocked ticker"))
        .resource(sender)
        .build()
        .await
        .unwrap();
    let began = std::time::Instant::now();
    Ticker::join(&node);
    let (lead, _unblock) = within(starts.recv()).await.unwrap();
    within(Lead::follow_turn(&lead).recv()).await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(5));
}

#[mosaik::group(name = "blocked command", founders = 3)]
#[derive(Default)]
struct Sleeper {
    naps: u64,
}

#[mosaik::group]
impl Sleeper {
    #[command]
    fn nap(&mut self, millis: u64) {
        std::thread::sleep(Duration::from_millis(millis));
        self.naps += 1;
    }
}

// The three replicas may block three threads at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
#[ignore = "long"]
async fn command_that_blocks_for_a_second_causes_no_election() {
    let nodes = three(&unique("blocked command")).await;
    let members = nodes.each_ref().map(Sleeper::join);
    for member in &members {
        within(member.nap(0)).await.unwrap();
    }
    let terms = || members.each_ref().map(|member| member.leader_term());
    until(|| terms().iter().any(Option::is_some)).await;
    let before = terms();
    within(members[0].nap(1000)).await.unwrap();
    for member in &members {
        within(member.nap(0)).await.unwrap();
    }
    until(|| terms().iter().any(Option::is_some)).await;
    assert_eq!(terms(), before);
}
