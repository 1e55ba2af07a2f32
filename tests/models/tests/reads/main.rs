//! An exhaustive model of linearizable reads that a leader confirms with probes.
//!
//! A read is *stale* if the leader serves it from a log that lacks an entry which was committed when the read arrived. The
//! search finds no such read under the library's rules, and finds one as soon as any single rule is weakened.
//!
//! The model shares no code with the library, whose probes are in `mosaik/groups/src/raft/probes.rs`.

mod group;
mod read;

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hasher as _},
};

use group::{Group, Step};

/// A set of members, with one bit for each. Member 0 is the first leader.
type Set = u8;

/// What callers, operators and faults may do to a group. Any leader or candidate may also restart at any time.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    voters: Set,
    /// The voters to which a leader may change, through a joint membership.
    next_voters: Set,
    /// The number of campaigns. They may overlap, split the vote or fail.
    campaigns: u8,
    /// The number of writes, besides the first entry of each leader.
    writes: u8,
    /// Whether a follower commits an entry that it and the leader have stored.
    commits_early: bool,
    /// Whether a majority may be forced into a new cluster.
    has_recovery: bool,
    flaw: Option<Flaw>,
}

/// A rule that is weakened, to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    /// A follower answers from a published copy of its vote, which lags behind its grants.
    PublishedVote,
    /// The leader takes its role and its commit index from a published copy.
    PublishedRole,
    /// The leader counts the voters that it remembers from an earlier read.
    RememberedVoters,
    /// The leader asks one follower, however many voters there are.
    OneFollower,
    /// In a joint membership, the leader asks only the new voters.
    OnlyNewVoters,
    /// The read index is the commit index, even if followers commit early.
    OnlyCommitIndex,
    /// The leader does not wait for the commit of the first entry of its term.
    NoFirstEntry,
    /// A member answers from its old log after it has moved to a new cluster.
    NoCharterCheck,
    /// A leader resumes its term after a restart, which has lost its commit index.
    ResumedLeader,
}

const THREE: Scenario = Scenario {
    voters: 0b111,
    next_voters: 0b111,
    campaigns: 2,
    writes: 1,
    commits_early: false,
    has_recovery: false,
    flaw: None,
};

impl Scenario {
    fn change(self, voters: Set, next_voters: Set) -> Self {
        Self {
            voters,
            next_voters,
            ..self
        }
    }

    fn voters(self, voters: Set) -> Self {
        self.change(voters, voters)
    }

    fn campaigns(self, campaigns: u8) -> Self {
        Self { campaigns, ..self }
    }

    fn writes(self, writes: u8) -> Self {
        Self { writes, ..self }
    }

    fn early(self) -> Self {
        Self {
            commits_early: true,
            ..self
        }
    }

    fn recovery(self) -> Self {
        Self {
            has_recovery: true,
            ..self
        }
    }
}

/// A depth-first search through all states of a scenario.
struct Search {
    scenario: Scenario,
    /// The fingerprints of the visited states.
    visited: HashSet<u64>,
    /// The number of states in which a read is served.
    served: usize,
    path: Vec<Step>,
}

impl Search {
    fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            visited: HashSet::new(),
            served: 0,
            path: Vec::new(),
        }
    }

    /// Whether a stale read can follow from this state. If so, `path` has the steps to that read.
    fn finds_stale_read(&mut self, group: &Group) -> bool {
        let mut hasher = DefaultHasher::new();
        group.hash_symmetric(&self.scenario, &mut hasher);
        if !self.visited.insert(hasher.finish()) {
            return false;
        }
        if let Some(log) = read::served(group, &self.scenario) {
            self.served += 1;
            if group.is_recovered(&self.scenario) || !log.starts_with(group.committed) {
                return true;
            }
        }
        for step in group.steps(&self.scenario) {
            self.path.push(step);
            if self.finds_stale_read(&group.after(step, &self.scenario)) {
                return true;
            }
            self.path.pop();
        }
        false
    }
}

#[track_caller]
fn check_safe(scenario: Scenario) {
    let mut search = Search::new(scenario);
    let is_stale = search.finds_stale_read(&Group::founded());
    assert!(!is_stale, "{scenario:?}: {:?}", search.path);
    assert!(search.served > 0, "{scenario:?} serves no read");
    println!("{} states in {scenario:?}", search.visited.len());
}

#[track_caller]
fn check_stale(flaw: Flaw, scenario: Scenario) {
    let mut search = Search::new(Scenario {
        flaw: Some(flaw),
        ..scenario
    });
    assert!(search.finds_stale_read(&Group::founded()), "{flaw:?}");
    println!("{flaw:?}: {:?}", search.path);
}

#[test]
fn three_voters_serve_no_stale_read() {
    check_safe(THREE.campaigns(3));
    check_safe(THREE.campaigns(3).early());
}

#[test]
fn other_numbers_of_voters_serve_no_stale_read() {
    for voters in [0b11, 0b1111, 0b11111] {
        check_safe(THREE.voters(voters).early());
    }
}

#[test]
fn forced_recovery_fences_old_leader() {
    check_safe(THREE.recovery());
    check_safe(THREE.voters(0b11111).campaigns(1).recovery());
}

#[test]
fn replacement_of_one_voter_serves_no_stale_read() {
    // The second change replaces the leader.
    for next_voters in [0b1011, 0b1110] {
        let change = THREE.change(0b111, next_voters);
        for scenario in [change.campaigns(1), change.writes(0)] {
            check_safe(scenario);
            check_safe(scenario.early());
        }
    }
}

#[test]
fn changes_among_five_members_serve_no_stale_read() {
    for (voters, next_voters) in [(0b111, 0b11001), (0b111, 0b11111), (0b11111, 0b111)] {
        let scenario = THREE.change(voters, next_voters).campaigns(1);
        check_safe(scenario);
        check_safe(scenario.early());
    }
}

/// The tests above search each of these scenarios, or a larger one, without the flaw.
#[test]
fn each_weakened_rule_serves_stale_read() {
    let two_replaced = THREE.change(0b111, 0b11001).campaigns(1);
    check_stale(Flaw::PublishedVote, THREE);
    check_stale(Flaw::PublishedRole, THREE);
    check_stale(Flaw::RememberedVoters, two_replaced);
    check_stale(Flaw::OneFollower, THREE.voters(0b11111).early());
    check_stale(Flaw::OnlyNewVoters, two_replaced);
    check_stale(Flaw::OnlyCommitIndex, THREE.early());
    check_stale(Flaw::NoFirstEntry, THREE);
    check_stale(Flaw::NoCharterCheck, THREE.recovery());
    check_stale(Flaw::ResumedLeader, THREE);
}
