//! A follower whose link is slower than the writes, or that catches up over a slow link.

use std::time::Duration;

use bytes::Bytes;
use mosaik::{insight::Code, sim::Conditions};
use mosaik_tests::{Fleet, Simulation, Wait, within};

const MIB: u64 = 1024 * 1024;

#[mosaik::group(name = "frame buffer", founders = 3)]
#[derive(Default)]
struct Screen {
    frame: Bytes,
}

#[mosaik::group]
impl Screen {
    #[command]
    fn draw(&mut self, frame: Bytes) {
        self.frame = frame;
    }
}

/// Keeps its majority while three voters are away.
#[mosaik::group(name = "video wall", founders = 7, voters = 7)]
#[derive(Default)]
struct Wall {
    frame: Bytes,
}

#[mosaik::group]
impl Wall {
    #[command]
    fn draw(&mut self, frame: Bytes) {
        self.frame = frame;
    }
}

/// Writes 500 MiB at 5 MiB a second. Checks the peak of the leader's log, and whether its health names the follower.
fn check(bandwidth: u64, max_log: u64, is_named: bool) {
    Simulation::lasting(900).run_each(0..1, async |world| {
        let mut fleet = Fleet::new(world, 3, |host, hosts| {
            host.builder("slow", hosts).name(host.name())
        });
        fleet.start_all().await;
        let members: Vec<_> = fleet.nodes.iter().map(Screen::join).collect();
        for member in &members {
            within(member.when().online()).await;
        }
        let leader = members
            .iter()
            .position(|member| member.is_leader())
            .unwrap();
        let follower = (leader + 1) % 3;
        let mut thin = Conditions::lan();
        thin.bandwidth = Some(bandwidth);
        world.set_link(&fleet.hosts[leader], &fleet.hosts[follower], Some(thin));

        let frame = Bytes::from(vec![7; 512 * 1024]);
        let mut pace = tokio::time::interval(Duration::from_millis(100));
        for _ in 0..1000 {
            pace.tick().await;
            members[leader].draw(frame.clone()).await.unwrap();
            let log = fleet.nodes[leader].status().groups[0].log_bytes;
            assert!(log <= max_log, "the log has {} MiB", log / MIB);
        }
        let health = fleet.nodes[leader].health().to_string();
        let cause = format!("{} cannot keep up", fleet.hosts[follower].peer().short());
        assert_eq!(health.contains(&cause), is_named, "{health}");

        let written = members[leader].version();
        let caught_up = members[follower].when().reaches(written);
        Wait::secs(400).until(|| caught_up.holds()).await;
    });
}

#[test]
#[ignore = "heavy"]
fn lagging_follower_keeps_only_its_backlog() {
    check(3 * MIB, 230 * MIB, false);
}

#[test]
#[ignore = "heavy"]
fn follower_beyond_the_limit_gets_a_snapshot() {
    check(MIB, 330 * MIB, true);
}

/// The data that a member has to fetch over the slow link.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Backlog {
    Entries,
    Snapshot,
}

const FRAME_BYTES: u64 = 750_000;
/// `compact` keeps the log for a voter that is away, so the log has to reach the size at which a snapshot is due.
const FRAMES_UNTIL_SNAPSHOT: u64 = (64 * MIB).div_ceil(FRAME_BYTES);

/// A member returns over a link of 1 Mbit/s, on which one entry needs 6 s. Health must say that it lags, and nothing else.
fn check_catch_up(is_voter: bool, backlog: Backlog) {
    Simulation::DEFAULT.run(async |world| {
        let mut fleet = Fleet::new(world, 4, |host, hosts| {
            host.builder("slow", hosts).data_dir("/data")
        });
        fleet.start_all().await;
        let mut members: Vec<_> = fleet.nodes[..3].iter().map(Screen::join).collect();
        members.push(Screen::observe(&fleet.nodes[3]));
        within(members[0].when().online().voters(3)).await;
        within(members[3].when().online()).await;
        let leader = members.iter().position(|member| member.is_leader());
        let leader = leader.unwrap();
        let late = if is_voter { (leader + 1) % 3 } else { 3 };
        fleet.hosts[late].crash().await;
        let frames = match backlog {
            Backlog::Snapshot if is_voter => FRAMES_UNTIL_SNAPSHOT,
            _ => 3,
        };
        let frame = Bytes::from(vec![7; FRAME_BYTES as usize]);
        for _ in 0..frames {
            members[leader].draw(frame.clone()).await.unwrap();
        }
        if backlog == Backlog::Snapshot {
            if !is_voter {
                let compacted = fleet.nodes[leader].groups().compact("frame buffer", None);
                compacted.await.unwrap();
            }
            let log_bytes = || fleet.nodes[leader].status().groups[0].log_bytes;
            let is_purged = || log_bytes() < frames * FRAME_BYTES;
            Wait::DEFAULT.until(is_purged).await;
        }
        let thin = Conditions {
            bandwidth: Some(125_000),
            ..Conditions::lan()
        };
        world.set_conditions(thin);
        fleet.hosts[late].restart().await;
        let node = fleet.start(late).await;
        let member = match is_voter {
            true => Screen::join(&node),
            false => Screen::observe(&node),
        };

        let began = world.elapsed();
        let mut lagging = 0;
        let mut is_awaited = false;
        while member.version() < members[leader].version() {
            let health = node.health();
            assert!(!health.to_string().contains("stuck"), "{health}");
            assert!(
                world.elapsed() < began + Duration::from_secs(25),
                "{health}"
            );
            let mut codes = health.problems.iter().map(|problem| problem.code);
            lagging += u32::from(codes.any(|code| code == Code::MemberLags));
            let at_leader = fleet.nodes[leader].health().to_string();
            is_awaited |=
                at_leader.contains("is catching up") && !at_leader.contains("group remove");
            world.sleep(Duration::from_millis(500)).await;
        }
        assert!(lagging >= 8, "{lagging}");
        assert_eq!(is_awaited, is_voter);
        within(member.when().online()).await;
    });
}

#[test]
#[ignore = "heavy"]
fn voter_on_slow_link_catches_up_without_blame() {
    check_catch_up(true, Backlog::Entries);
    check_catch_up(true, Backlog::Snapshot);
}

#[test]
#[ignore = "heavy"]
fn observer_on_slow_link_catches_up_without_blame() {
    check_catch_up(false, Backlog::Entries);
    check_catch_up(false, Backlog::Snapshot);
}

/// A leader sends two snapshots at a time, so the third member that returns waits 6 s for its turn.
#[test]
#[ignore = "heavy"]
fn voter_that_waits_for_its_snapshot_is_not_blamed() {
    Simulation::DEFAULT.run(async |world| {
        let mut fleet = Fleet::new(world, 7, |host, hosts| {
            host.builder("slow", hosts).data_dir("/data")
        });
        fleet.start_all().await;
        let members: Vec<_> = fleet.nodes.iter().map(Wall::join).collect();
        within(members[0].when().online().voters(7)).await;
        let leader = members.iter().position(|member| member.is_leader());
        let leader = leader.unwrap();
        let late = [1, 2, 3].map(|step| (leader + step) % 7);
        for index in late {
            fleet.hosts[index].crash().await;
        }
        let frame = Bytes::from(vec![7; FRAME_BYTES as usize]);
        for _ in 0..FRAMES_UNTIL_SNAPSHOT {
            members[leader].draw(frame.clone()).await.unwrap();
        }
        let log_bytes = || fleet.nodes[leader].status().groups[0].log_bytes;
        let is_purged = || log_bytes() < FRAMES_UNTIL_SNAPSHOT * FRAME_BYTES;
        Wait::DEFAULT.until(is_purged).await;
        world.set_conditions(Conditions {
            bandwidth: Some(125_000),
            ..Conditions::lan()
        });
        let mut returned = Vec::new();
        for index in late {
            fleet.hosts[index].restart().await;
            let node = fleet.start(index).await;
            let member = Wall::join(&node);
            returned.push((node, member));
        }

        let written = members[leader].version();
        let have_caught_up = || {
            for (node, _) in &returned {
                let health = node.health();
                assert!(!health.to_string().contains("stuck"), "{health}");
            }
            returned
                .iter()
                .all(|(_, member)| member.version() >= written)
        };
        Wait::secs(40).until(have_caught_up).await;
    });
}
