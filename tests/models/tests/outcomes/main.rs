//! An exhaustive model of sealed outcomes, in which the leader's run of a call is its only outcome.
//!
//! The leader runs each call on a hidden *draft* of the state, and proposes it with a *seal* that records the outcome. A
//! replica shows an entry only if its own run matches the seal. Otherwise it is *behind*, and copies the state from a
//! member that is further. The seal of a small state has a digest of the whole state. A large state has one only at a
//! *mark*.
//!
//! The model shares no code with the library, whose seals are in `mosaik/groups/src/proto/seal.rs`.
//!
//! Each test names the promises that its scenario can break, and the search must find exactly those. So the tests state
//! the limits of the protocol, and keep a counterexample for each of its rules.

mod group;
mod replica;

use std::collections::BTreeSet;

use group::{Group, Step};
use replica::Command::{self, Coin, Fee, Fragile, Total};
use stateright::{Checker, Model, Property};

/// All replicas return the same outcome for a call.
const ONE_OUTCOME: &str = "one outcome";
/// A replica differs from the leader only in values that were stored after the last whole digest.
const DIGESTS_STAND: &str = "digests stand";
/// Each leader continues from the values of the one before.
const VALUES_STAND: &str = "values stand";
/// Once all members run, all of them reach the end of the log.
const NEVER_WAITS: &str = "never waits";
/// The group does not wait for an entry while a member runs the build that has sealed it.
const BUILD_SUFFICES: &str = "the build suffices";
/// The group does not wait for an entry that was answered.
const ANSWERS_SURVIVE: &str = "answers survive";

/// What callers, operators and faults may do to a group.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    voters: usize,
    commands: &'static [Command],
    calls: usize,
    /// The most entries that the leader has proposed and not yet shown.
    in_flight: usize,
    /// Whether only marks have whole digests.
    is_large: bool,
    /// Whether a member may start with the new build.
    is_deploying: bool,
    /// Whether a second run of a random command may draw the same bit.
    has_luck: bool,
    /// Whether a crashed member returns without its snapshots, as its replacement would.
    loses_disks: bool,
    stops: usize,
    crashes: usize,
    depositions: usize,
    down_at_once: usize,
    rules: Rules,
}

/// The rules that a test can switch off, to show that they are needed.
#[derive(Clone, Copy, Debug)]
struct Rules {
    checks_seals: bool,
    /// A leader shows its own saved draft only when a majority has a copy.
    answers_late: bool,
    saves_draft_at_stop: bool,
    /// A hand-over needs a mark even between members of one build.
    marks_each_hand_over: bool,
}

const RULES: Rules = Rules {
    checks_seals: true,
    answers_late: true,
    saves_draft_at_stop: true,
    marks_each_hand_over: true,
};

const CALM: Scenario = Scenario {
    voters: 3,
    commands: &[Fee, Fragile, Total],
    calls: 2,
    in_flight: 2,
    is_large: false,
    is_deploying: false,
    has_luck: true,
    loses_disks: false,
    stops: 0,
    crashes: 0,
    depositions: 0,
    down_at_once: 1,
    rules: RULES,
};

/// A deployment of changed commands, node by node.
const ROLLING: Scenario = Scenario {
    is_deploying: true,
    stops: 3,
    ..CALM
};

const RANDOM: Scenario = Scenario {
    commands: &[Coin],
    ..CALM
};

impl Model for Scenario {
    type State = Group;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<Group> {
        vec![Group::new(self.voters)]
    }

    fn actions(&self, group: &Group, actions: &mut Vec<Self::Action>) {
        for id in 0..self.voters {
            actions.extend(group.steps(id, self).into_iter().map(|step| (id, step)));
        }
    }

    fn next_state(&self, group: &Group, (id, step): Self::Action) -> Option<Group> {
        Some(group.after(id, step, self))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_OUTCOME, |_, group| has_one_outcome(group)),
            Property::always(DIGESTS_STAND, |_, group| digests_stand(group)),
            Property::always(VALUES_STAND, |_, group: &Group| {
                let mut pairs = group.log.windows(2);
                pairs.all(|pair| pair[1].values.starts_with(&pair[0].values))
            }),
            Property::always(NEVER_WAITS, |scenario, group| {
                awaited(scenario, group).is_none()
            }),
            Property::always(BUILD_SUFFICES, |scenario, group: &Group| {
                awaited(scenario, group).is_none_or(|index| {
                    let entry = &group.log[index];
                    let mut builds = group.members.iter().map(|member| member.build);
                    entry.command == Coin || builds.all(|build| build != entry.build)
                })
            }),
            Property::always(ANSWERS_SURVIVE, |scenario, group: &Group| {
                awaited(scenario, group).is_none_or(|index| index >= group.answered)
            }),
        ]
    }
}

fn has_one_outcome(group: &Group) -> bool {
    group.processes().all(|process| {
        let mut pairs = process.shown.outcomes.iter().zip(&group.log);
        pairs.all(|(outcome, entry)| *outcome == entry.outcome)
    })
}

fn digests_stand(group: &Group) -> bool {
    group.processes().all(|process| {
        let applied = group.log[..process.shown.index()].iter();
        let mut digests = applied.filter(|entry| entry.has_whole_digest);
        digests.all(|entry| process.shown.values.starts_with(&entry.values))
    })
}

/// The position of the entry that the group cannot pass, although all members run and have done what they can.
fn awaited(scenario: &Scenario, group: &Group) -> Option<usize> {
    let can_progress = |id| group.steps(id, scenario).into_iter().any(Step::is_progress);
    if group.processes().count() < scenario.voters || (0..scenario.voters).any(can_progress) {
        return None;
    }
    let reached = group
        .processes()
        .map(|process| process.shown.index())
        .min()?;
    (reached < group.log.len()).then_some(reached)
}

/// Searches all states of the scenario, and checks that exactly these promises can break.
#[track_caller]
fn check(scenario: Scenario, broken: &[&str]) {
    let checker = scenario.checker().spawn_bfs().join();
    let found = checker.discoveries();
    println!("{} states: {scenario:?}", checker.unique_state_count());
    for (promise, path) in &found {
        println!("  breaks \"{promise}\": {:?}", path.clone().into_actions());
    }
    let expected = BTreeSet::from_iter(broken.iter().copied());
    assert_eq!(BTreeSet::from_iter(found.into_keys()), expected);
}

#[test]
fn deployment_node_by_node_keeps_all_promises() {
    check(ROLLING, &[]);
    check(
        Scenario {
            is_large: true,
            ..ROLLING
        },
        &[],
    );
    check(
        Scenario {
            voters: 5,
            commands: &[Fee],
            stops: 5,
            ..ROLLING
        },
        &[],
    );
}

#[test]
fn unchecked_seals_give_two_outcomes() {
    let rules = Rules {
        checks_seals: false,
        ..RULES
    };
    check(
        Scenario { rules, ..RANDOM },
        &[ONE_OUTCOME, DIGESTS_STAND, VALUES_STAND],
    );
}

/// A follower stores its own fee for a call of another build, and restarts from that snapshot with the leader's build.
#[test]
fn hand_over_within_a_build_needs_a_mark_too() {
    let rules = Rules {
        marks_each_hand_over: false,
        ..RULES
    };
    check(
        Scenario {
            commands: &[Fee],
            is_large: true,
            rules,
            ..ROLLING
        },
        &[VALUES_STAND],
    );
}

#[test]
fn stop_of_all_members_needs_the_saved_draft() {
    let together = Scenario {
        down_at_once: 3,
        in_flight: 1,
        ..ROLLING
    };
    check(together, &[]);
    let rules = Rules {
        saves_draft_at_stop: false,
        ..RULES
    };
    check(Scenario { rules, ..together }, &[NEVER_WAITS]);
}

/// The saved draft is of no use if the election drops its last entry, and keeps an earlier one.
#[test]
fn stop_of_all_members_under_load_may_need_the_build() {
    check(
        Scenario {
            down_at_once: 3,
            ..ROLLING
        },
        &[NEVER_WAITS],
    );
}

/// A leader that stops without a hand-over leaves no mark, so the silent difference of its successor stands.
#[test]
fn stop_of_all_members_may_change_a_large_state() {
    check(
        Scenario {
            commands: &[Fee],
            is_large: true,
            down_at_once: 3,
            in_flight: 1,
            ..ROLLING
        },
        &[VALUES_STAND],
    );
}

#[test]
fn crash_in_a_deployment_may_need_the_build() {
    check(
        Scenario {
            crashes: 1,
            ..ROLLING
        },
        &[NEVER_WAITS, ANSWERS_SURVIVE],
    );
}

/// A member of the sealing build may have copied a state with a silent difference, and then fails the next mark too.
#[test]
fn crash_with_a_large_state_may_need_a_repair() {
    check(
        Scenario {
            commands: &[Fee],
            is_large: true,
            crashes: 1,
            stops: 2,
            ..ROLLING
        },
        &[VALUES_STAND, NEVER_WAITS, BUILD_SUFFICES, ANSWERS_SURVIVE],
    );
}

#[test]
fn random_command_keeps_all_promises() {
    check(Scenario { stops: 2, ..RANDOM }, &[]);
    check(
        Scenario {
            voters: 5,
            ..RANDOM
        },
        &[],
    );
}

#[test]
fn random_command_and_a_crash_may_stop_the_group() {
    let crash = Scenario {
        crashes: 1,
        has_luck: false,
        loses_disks: true,
        ..RANDOM
    };
    check(crash, &[NEVER_WAITS]);
    let rules = Rules {
        answers_late: false,
        ..RULES
    };
    check(Scenario { rules, ..crash }, &[NEVER_WAITS, ANSWERS_SURVIVE]);
    // A member whose run matches by luck answers at once, although no disk has that state.
    check(
        Scenario {
            has_luck: true,
            loses_disks: false,
            ..crash
        },
        &[NEVER_WAITS, ANSWERS_SURVIVE],
    );
}

#[test]
fn deposed_leader_is_safe_with_one_entry_in_flight() {
    let deposed = Scenario {
        depositions: 1,
        ..RANDOM
    };
    check(
        Scenario {
            in_flight: 1,
            ..deposed
        },
        &[],
    );
    check(deposed, &[NEVER_WAITS]);
}

/// The panic discards the draft, which alone had the outcome of the call before.
#[test]
fn panic_after_a_random_command_may_stop_the_group() {
    check(
        Scenario {
            commands: &[Coin, Fragile],
            stops: 1,
            ..ROLLING
        },
        &[NEVER_WAITS],
    );
}
