//! How long a caller waits after the leader was killed, at each phase of the leader's heartbeats.

use std::time::Duration;

use mosaik::{Group, sim::Conditions};
use mosaik_tests::{Observed, groups::rests, machines::Counter};

use crate::groups::three_voters::Trio;

/// The kills are spread over this time, which covers a Raft heartbeat and a node heartbeat.
const CYCLE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
enum Load {
    /// The group has quiesced.
    Idle,
    /// The leader commits one command after another.
    Busy,
}

#[test]
#[ignore = "heavy"]
fn killed_idle_leader_is_replaced_in_time() {
    check(Load::Idle, 0, 20, 460, 620);
    check(Load::Idle, 300, 5, 160, 320);
    // The followers elect without waiting for a caller.
    check(Load::Idle, 650, 5, 30, 30);
    check(Load::Idle, 2000, 2, 30, 30);
}

#[test]
#[ignore = "heavy"]
fn killed_busy_leader_is_replaced_in_time() {
    check(Load::Busy, 0, 20, 480, 560);
}

/// Kills a leader at each of `phases`, calls `delay` later, and checks the waits. Times are in milliseconds.
#[track_caller]
fn check(load: Load, delay: u64, phases: u32, mean_limit: u128, worst_limit: u128) {
    let delay = Duration::from_millis(delay);
    let wait = |step| wait_after_kill(u64::from(step), load, CYCLE * step / phases, delay);
    let waits: Vec<Duration> = (0..phases).map(wait).collect();
    let mean = waits.iter().sum::<Duration>() / phases;
    let worst = waits.iter().max().unwrap();
    println!("{load:?}, a call after {delay:?}: mean {mean:?}, worst {worst:?}");
    assert!(mean.as_millis() <= mean_limit, "{mean:?} of {waits:?}");
    assert!(worst.as_millis() <= worst_limit, "{waits:?}");
}

fn wait_after_kill(seed: u64, load: Load, phase: Duration, delay: Duration) -> Duration {
    let trio = Trio::<Counter>::new(seed);
    let world = &trio.world;
    world.run(async {
        world.set_conditions(Conditions::lan());
        trio.start();
        trio.until("online", || trio.all(Group::is_online)).await;
        // The follower's session is open before the kill.
        for host in &trio.hosts {
            trio.group(host).unwrap().execute(1).await.unwrap();
        }
        let lead_time = 5 * CYCLE + phase;
        match load {
            Load::Idle => {
                trio.until("quiesced", || trio.all(rests)).await;
                world.sleep(lead_time).await;
            }
            Load::Busy => {
                let leader = trio.group(&trio.hosts[trio.leader()]).unwrap();
                let until = world.elapsed() + lead_time;
                while world.elapsed() < until {
                    leader.execute(1).await.unwrap();
                }
            }
        }
        let old = trio.leader();
        let follower = trio.group(&trio.hosts[(old + 1) % 3]).unwrap();
        trio.hosts[old].kill().await;
        world.sleep(delay).await;
        let began = world.elapsed();
        follower.execute(1).await.unwrap();
        world.elapsed() - began
    })
}
