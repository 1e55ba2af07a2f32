//! The lead of a relay moves between processes, while three consumers read its numbers.

use std::{path::Path, time::Duration};

use mosaik::{streams::Event, *};
use mosaik_tests::{Child, node, program, unique, within};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use crate::processes::Number;

/// The view of one consumer.
#[derive(Debug, Default)]
struct Progress {
    next: u64,
    /// The producer that has joined last.
    leader: Option<PeerId>,
    /// The number of datums since that producer has joined.
    of_leader: u64,
    /// The datums that were skipped, and that events have announced.
    missed: u64,
    announced: u64,
    unknown_gaps: usize,
}

fn read(network: &Network) -> watch::Receiver<Progress> {
    let (mut numbers, (sender, progress)) = (
        Number::consumer(network),
        watch::channel(Progress::default()),
    );
    tokio::spawn(async move {
        while let Some(event) = numbers.next_event().await {
            sender.send_modify(|it| match event {
                Event::Datum(Number { value }) => {
                    it.missed += value.saturating_sub(it.next);
                    it.next = it.next.max(value + 1);
                    it.of_leader += 1;
                }
                Event::Joined(peer) => (it.leader, it.of_leader) = (Some(peer), 0),
                Event::Lagged { missed, .. }
                | Event::Fenced {
                    dropped: missed, ..
                } => it.announced += missed,
                Event::Restarted(_) => it.unknown_gaps += 1,
                _ => {}
            });
        }
    });
    progress
}

fn relay(name: &str, key: u8, bootstrap: &Network, dir: &Path) -> Child {
    let (key, ticket) = (key.to_string(), bootstrap.local().ticket().to_string());
    std::fs::create_dir_all(dir.join(&key)).unwrap();
    let mut command = program("numbers");
    command
        .current_dir(dir.join(&key))
        .args(["relay", name, &key, &ticket, "0"]);
    Child::command(command)
}

/// Waits until all consumers have read three numbers of a leader other than `old`. Returns that leader.
async fn next_leader(readers: &mut [watch::Receiver<Progress>], old: Option<PeerId>) -> PeerId {
    for reader in &mut *readers {
        within(reader.wait_for(|it| it.leader != old && it.of_leader >= 3))
            .await
            .unwrap();
    }
    readers[0].borrow().leader.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn fifty_moves_of_the_lead_leave_no_silent_gap() {
    let (name, dir) = (unique("handover"), tempfile::tempdir().unwrap());
    let first = node(&name, &[]).await;
    let others = [node(&name, &[&first]).await, node(&name, &[&first]).await];
    let mut readers = [&first, &others[0], &others[1]].map(read);
    let keys = [1, 2, 3];
    let mut relays = keys.map(|key| relay(&name, key, &first, dir.path()));
    for relay in &relays {
        relay.expect("online");
    }
    let mut leader = next_leader(&mut readers, None).await;
    for round in 0..50 {
        let is_leader = |key: &u8| SecretKey::from_bytes([*key; 32]).peer() == leader;
        let at = keys.iter().position(is_leader).unwrap();
        let signal = [Some(Signal::KILL), Some(Signal::TERM), None, None][round % 4];
        if let Some(signal) = signal {
            kill_process(Pid::from_raw(relays[at].id() as i32).unwrap(), signal).unwrap();
            while relays[at].line().is_some() {}
        } else {
            within(async {
                while let Err(error) = first.groups().transfer("relay", None, None).await {
                    println!("round {round}: {error}");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            })
            .await;
        }
        next_leader(&mut readers, Some(leader)).await;
        if signal.is_some() {
            relays[at] = relay(&name, keys[at], &first, dir.path());
            relays[at].expect("online");
        }
        leader = next_leader(&mut readers, None).await;
        for reader in &readers {
            // Each consumer was connected and awaited when the lead moved, so `Restarted` excuses nothing.
            let progress = reader.borrow();
            assert!(
                progress.missed <= progress.announced,
                "round {round}: {:?}",
                *progress
            );
        }
    }
    for reader in &readers {
        println!("{:?}", *reader.borrow());
    }
}
