//! Wrong wall clocks do not affect leadership, and commands still see the correct time.

use std::time::{Duration, UNIX_EPOCH};

use mosaik::{
    Group,
    groups::{Ctx, StateMachine},
};
use mosaik_tests::{Observed, within};
use serde::{Deserialize, Serialize};

use crate::groups::three_voters::Trio;

/// An hour, in milliseconds.
const HOUR: i64 = 3_600_000;
/// The tolerated error in the time that a command sees, in milliseconds: command latency plus a
/// margin.
const SLACK: u64 = 200;

/// A state machine that returns the time each command sees, in milliseconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Moments {
    last: u64,
}

impl StateMachine for Moments {
    type Command = u8;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = Self;

    fn apply(&mut self, ctx: &Ctx, _: u8) -> u64 {
        let since = ctx.now().duration_since(UNIX_EPOCH).unwrap();
        self.last = u64::try_from(since.as_millis()).unwrap();
        self.last
    }

    fn query(&self, (): ()) -> u64 {
        self.last
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

impl Trio<Moments> {
    /// Starts all members and returns `zero()`.
    async fn begin(&self) -> u64 {
        self.start();
        self.until("online", || self.all(Group::is_online)).await;
        self.zero().await
    }

    fn find(&self, n: usize) -> Option<Group<Moments>> {
        self.group(&self.hosts[n])
    }

    fn member(&self, n: usize) -> Group<Moments> {
        self.find(n).expect("a member")
    }

    fn up(&self) -> impl Iterator<Item = usize> {
        (0..3).filter(|n| self.hosts[*n].is_up())
    }

    /// Whether any running member considers member `n` the leader.
    fn is_led_by(&self, n: usize) -> bool {
        let peer = Some(self.hosts[n].peer());
        let leads = |group: Group<Moments>| group.leader() == peer;
        self.up().any(|n| self.find(n).is_some_and(leads))
    }

    /// Waits until all members agree on a leader, and returns the leader's index.
    async fn agreed(&self) -> usize {
        let agreed = |n: usize| {
            let peer = Some(self.hosts[n].peer());
            self.up().all(|n| self.member(n).leader() == peer)
        };
        self.until("led", || self.up().any(agreed)).await;
        self.up().find(|n| agreed(*n)).expect("a leader")
    }

    /// The term, as the first member sees it.
    fn term(&self) -> String {
        let text = self.member(0).explain().to_string();
        let (_, rest) = text.split_once(", term ").expect("a term");
        rest.lines().next().unwrap().to_owned()
    }

    fn explains(&self, n: usize, words: &str) -> bool {
        self.member(n).explain().to_string().contains(words)
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.world.elapsed().as_millis()).unwrap()
    }

    /// The time that a command of this member sees.
    async fn moment(&self, n: usize) -> u64 {
        within(self.member(n).execute(0)).await.unwrap()
    }

    /// The wall-clock time at the start of the simulation, derived from a command. Assumes correct
    /// clocks.
    async fn zero(&self) -> u64 {
        let elapsed = self.elapsed();
        self.moment(0).await - elapsed
    }

    /// Executes a command on member `n` and returns how far the command's time lags the correct
    /// time. Panics if the command sees a future time.
    async fn behind(&self, n: usize, zero: u64) -> u64 {
        let moment = self.moment(n).await;
        let right = zero + self.elapsed();
        assert!(moment <= right + SLACK, "{} ms ahead", moment - right);
        right.saturating_sub(moment)
    }

    /// Executes commands on each member in turn for `time`, asserting that they see the correct
    /// time.
    async fn check_time_for(&self, zero: u64, time: Duration) {
        let until = self.world.elapsed() + time;
        let members: Vec<usize> = self.up().collect();
        for n in members.into_iter().cycle() {
            let behind = self.behind(n, zero).await;
            assert!(behind <= SLACK, "{behind} ms behind");
            self.world.sleep(Duration::from_millis(200)).await;
            if self.world.elapsed() > until {
                break;
            }
        }
    }

    fn set_clocks(&self, ahead: i64) {
        for host in &self.hosts {
            host.set_clock(ahead);
        }
    }
}

#[test]
#[ignore = "heavy"]
fn leader_with_stepped_clock_stays_and_uses_median() {
    for (seed, ahead) in [(1, HOUR), (2, -HOUR)] {
        let trio = Trio::new(seed);
        trio.world.run(async {
            let zero = trio.begin().await;
            let (leader, term) = (trio.agreed().await, trio.term());
            trio.hosts[leader].set_clock(ahead);
            trio.check_time_for(zero, Duration::from_secs(25)).await;
            let side = if ahead > 0 { "ahead of" } else { "behind" };
            let words = format!("clock is 3600 s {side} the voters' median; while it leads");
            assert!(trio.explains(leader, &words));
            assert_eq!((trio.agreed().await, trio.term()), (leader, term));
            trio.hosts[leader].set_clock(0);
            trio.check_time_for(zero, Duration::from_secs(5)).await;
            assert!(!trio.explains(leader, "median"));
        });
    }
}

#[test]
#[ignore = "long"]
fn member_with_wrong_clock_leads_with_median_time() {
    let right = Trio::new(9);
    // All worlds begin on the same day.
    let zero = right.world.run(right.begin());
    for (seed, ahead) in [(10, HOUR), (11, -HOUR)] {
        let trio = Trio::new(seed);
        trio.world.run(async {
            trio.hosts[0].set_clock(ahead);
            trio.begin().await;
            for leader in [1, 0, 2] {
                let old = trio.agreed().await;
                if leader != old {
                    let peer = trio.hosts[leader].peer();
                    let handed = trio.member(old).transfer_leadership(peer).await;
                    handed.unwrap();
                    trio.until("led by the transfer target", || trio.is_led_by(leader))
                        .await;
                }
                trio.check_time_for(zero, Duration::from_secs(2)).await;
            }
        });
    }
}

#[test]
#[ignore = "heavy"]
fn common_clock_step_causes_no_election() {
    for (seed, ahead) in [(50, -HOUR), (51, HOUR)] {
        let trio = Trio::new(seed);
        trio.world.run(async {
            trio.begin().await;
            let (leader, term) = (trio.agreed().await, trio.term());
            trio.set_clocks(ahead);
            for n in (0..3).cycle().take(100) {
                trio.moment(n).await;
                trio.world.sleep(Duration::from_millis(200)).await;
            }
            assert_eq!((trio.agreed().await, trio.term()), (leader, term));
        });
    }
}
