//! A follower whose link is slower than the writes.

use std::time::Duration;

use bytes::Bytes;
use mosaik::sim::Conditions;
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
