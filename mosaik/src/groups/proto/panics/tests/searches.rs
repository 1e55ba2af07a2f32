//! Searches through the model, and random and scripted runs with more restarts than a search can cover.

#![cfg(test)]

use rand::{RngExt as _, SeedableRng as _, rngs::ChaCha8Rng, seq::IndexedRandom as _};
use stateright::{Checker, HasDiscoveries, Model};

use super::model::{
    Action::{self, *},
    BROKEN, CASCADING, Divergence, Evidence, FIRST_FIXED, FIXED, Plan, SECOND_FIXED, Stop,
    builds_for,
};
use crate::groups::proto::panics::Build;

/// No member has the fix, a follower has it, or the leader has it.
const DEPLOYMENTS: [[Build; 3]; 3] = [
    [BROKEN, BROKEN, BROKEN],
    [BROKEN, BROKEN, FIXED],
    [FIXED, BROKEN, BROKEN],
];

/// Explores everything that `plan` allows, and checks its properties in every state.
#[expect(
    clippy::print_stdout,
    reason = "how much was explored is worth knowing"
)]
fn check(plan: Plan) {
    let checker = plan
        .checker()
        .finish_when(HasDiscoveries::Any)
        .spawn_bfs()
        .join();
    println!("{plan:?}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

/// Checks that the model allows these actions, and that its properties hold after each of them.
fn check_run(plan: Plan, actions: &[Action]) {
    let mut state = plan.init_states().remove(0);
    for action in actions {
        let mut allowed = Vec::new();
        plan.actions(&state, &mut allowed);
        assert!(allowed.contains(action), "{action:?} is not allowed");
        state = plan.next_state(&state, *action).unwrap_or(state);
        for property in plan.properties() {
            let holds = (property.condition)(&plan, &state);
            assert!(holds, "not `{}` after {action:?}", property.name);
        }
    }
}

/// Like [`check_random_steps`], with random builds.
fn check_random_run(entries: usize, has_diverged: bool, seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let builds = [(); 3].map(|()| match rng.random_bool(0.5) {
        true => BROKEN,
        false => *builds_for(entries).choose(&mut rng).unwrap(),
    });
    let diverged = has_diverged.then(|| {
        let divergence = Divergence {
            acts_like: *builds_for(entries).choose(&mut rng).unwrap(),
            evidence: *Evidence::ALL.choose(&mut rng).unwrap(),
        };
        (rng.random_range(0..builds.len()), divergence)
    });
    let plan = Plan {
        diverged,
        restart_heals: has_diverged && rng.random_bool(0.5),
        entries,
        ..Plan::new(builds)
    };
    check_random_steps(plan, rng);
}

/// Takes up to 100 random steps, with concurrent rounds and up to four restarts, and checks the properties after each step.
fn check_random_steps(plan: Plan, mut rng: ChaCha8Rng) {
    let plan = Plan {
        rounds: 3,
        restarts: 4,
        ..plan
    };
    let properties = plan.properties();
    let mut state = plan.init_states().remove(0);
    let mut taken = Vec::new();
    for _ in 0..100 {
        let mut allowed = Vec::new();
        plan.actions(&state, &mut allowed);
        // Most allowed actions are restarts, which would otherwise all happen in the first steps.
        let may_restart = rng.random_bool(0.1);
        allowed.retain(|action| may_restart || !matches!(action, Restart(..)));
        let chosen = allowed.choose(&mut rng);
        let Some(next) = chosen.and_then(|action| plan.next_state(&state, *action)) else {
            continue;
        };
        state = next;
        taken.extend(chosen.copied());
        for property in &properties {
            let holds = (property.condition)(&plan, &state);
            assert!(holds, "not `{}` in {plan:?}: {taken:?}", property.name);
        }
    }
}

#[test]
#[ignore = "long"]
fn random_restarts_change_no_result() {
    for seed in 0..100_000 {
        check_random_run(1, false, seed);
        check_random_run(2, false, seed);
    }
}

#[test]
#[ignore = "long"]
fn random_restarts_beside_divergence_change_no_result() {
    for seed in 0..100_000 {
        check_random_run(1, true, seed);
        check_random_run(2, true, seed);
    }
}

#[test]
fn lost_messages_change_no_result() {
    for builds in DEPLOYMENTS {
        check(Plan::new(builds));
    }
}

#[test]
#[ignore = "long"]
fn concurrent_rounds_change_no_result() {
    for builds in DEPLOYMENTS {
        check(Plan {
            rounds: 3,
            ..Plan::new(builds)
        });
    }
}

#[test]
#[ignore = "long"]
fn restart_with_either_build_changes_no_result() {
    for builds in DEPLOYMENTS {
        check(Plan {
            restarts: 1,
            ..Plan::new(builds)
        });
    }
}

/// A killed member's own replay must end the wait for its last run, although no majority has its build.
///
/// The members can know so many combinations of runs that panic that a search with a restart needs more than 20 GB.
#[test]
#[ignore = "long"]
fn two_broken_builds_change_no_result() {
    for builds in [
        [BROKEN, BROKEN, SECOND_FIXED],
        [SECOND_FIXED, BROKEN, BROKEN],
    ] {
        check(Plan::new(builds));
        for seed in 0..100_000 {
            check_random_steps(Plan::new(builds), ChaCha8Rng::seed_from_u64(seed));
        }
    }
}

#[test]
#[ignore = "long"]
fn second_panic_changes_no_result() {
    for builds in [
        [BROKEN, BROKEN, FIRST_FIXED],
        [BROKEN, FIRST_FIXED, SECOND_FIXED],
        [CASCADING, CASCADING, FIRST_FIXED],
    ] {
        check(Plan {
            entries: 2,
            ..Plan::new(builds)
        });
    }
}

/// Only the leader knows the learner's build, and the two other voters are a majority without it.
#[test]
#[ignore = "long"]
fn learner_behind_the_leader_changes_no_result() {
    check(Plan {
        learner: Some(FIXED),
        ..Plan::new([BROKEN; 3])
    });
}

/// Each member of each deployment in turn has diverged, in each way.
fn plans_with_divergence() -> Vec<Plan> {
    let mut plans = Vec::new();
    let later = [[BROKEN, FIXED, FIXED], [FIXED, FIXED, BROKEN], [FIXED; 3]];
    for builds in DEPLOYMENTS.into_iter().chain(later) {
        for at in 0..builds.len() {
            for acts_like in [BROKEN, FIXED] {
                plans.extend(Evidence::ALL.map(|evidence| {
                    let divergence = Divergence {
                        acts_like,
                        evidence,
                    };
                    Plan {
                        diverged: Some((at, divergence)),
                        ..Plan::new(builds)
                    }
                }));
            }
        }
    }
    plans
}

#[test]
fn diverged_member_changes_no_result() {
    plans_with_divergence().into_iter().for_each(check);
}

#[test]
fn fix_between_the_rounds_changes_no_result() {
    let plan = Plan {
        restarts: 1,
        ..Plan::new([BROKEN; 3])
    };
    let actions = [
        Apply(0),
        Apply(1),
        BeginRound(1),
        Ask { from: 1, to: 0 },
        EndRound(1),
        // Member 0 has no record yet, so member 2 runs the command and answers its success.
        Restart(2, Stop::Orderly, FIXED),
        Meet(2, 0),
        Apply(2),
        // The second round does not reach member 2, but learns of its build from member 0.
        BeginRound(1),
        Ask { from: 1, to: 0 },
        EndRound(1),
    ];
    check_run(plan, &actions);
}

/// The last member has the fix, but panics like the others because its state is wrong. A restart heals it.
fn plan_with_healing_restart() -> Plan {
    let divergence = Divergence {
        acts_like: BROKEN,
        evidence: Evidence::Hidden,
    };
    Plan {
        diverged: Some((2, divergence)),
        restart_heals: true,
        restarts: 1,
        ..Plan::new([BROKEN, BROKEN, FIXED])
    }
}

#[test]
fn healing_between_the_rounds_changes_no_result() {
    let actions = [
        Apply(0),
        Apply(1),
        Apply(2),
        BeginRound(1),
        Ask { from: 1, to: 0 },
        Ask { from: 1, to: 2 },
        EndRound(1),
        // Member 0 has no record yet, so the new run of member 2 keeps the success of its replay.
        Restart(2, Stop::Kill, FIXED),
        Meet(2, 0),
        // The panic of the earlier run must not speak for that run.
        BeginRound(1),
        Ask { from: 1, to: 0 },
        EndRound(1),
    ];
    check_run(plan_with_healing_restart(), &actions);
}

#[test]
fn healing_during_a_round_changes_no_result() {
    let actions = [
        Apply(0),
        Apply(1),
        Apply(2),
        BeginRound(1),
        Ask { from: 1, to: 2 },
        Restart(2, Stop::Kill, FIXED),
        Meet(2, 0),
        // This reply names a run of member 2 that is later than the one that has replied.
        Ask { from: 1, to: 0 },
        EndRound(1),
        BeginRound(1),
        Ask { from: 1, to: 0 },
        EndRound(1),
    ];
    check_run(plan_with_healing_restart(), &actions);
}

/// A search would need too much memory, as with [two broken builds](two_broken_builds_change_no_result).
#[test]
#[ignore = "long"]
fn healing_restarts_change_no_result() {
    for seed in 0..100_000 {
        check_random_steps(plan_with_healing_restart(), ChaCha8Rng::seed_from_u64(seed));
    }
}

#[test]
fn fix_after_a_repair_changes_no_result() {
    let plan = Plan {
        restarts: 2,
        ..Plan::new([BROKEN; 3])
    };
    let actions = [
        Apply(0),
        Apply(1),
        Apply(2),
        BeginRound(0),
        Ask { from: 0, to: 1 },
        EndRound(0),
        // Member 1 replays the command with the fix. The record overrules that success before any caller sees it.
        Restart(1, Stop::Kill, FIXED),
        BeginRound(0),
        Ask { from: 0, to: 1 },
        EndRound(0),
        Repair { at: 1, source: 0 },
        // Member 2 reaches only member 1, which must have kept the record.
        Restart(2, Stop::Kill, FIXED),
        Meet(2, 1),
    ];
    check_run(plan, &actions);
}

/// If a replay could overrule member 2 and then yield to a record, all three members would wait for each other.
#[test]
fn replay_before_any_meeting_overrules_nobody() {
    let plan = Plan {
        restarts: 2,
        ..Plan::new([BROKEN, BROKEN, SECOND_FIXED])
    };
    let actions = [
        Apply(0),
        Apply(1),
        Apply(2),
        BeginRound(0),
        Ask { from: 0, to: 1 },
        Ask { from: 0, to: 2 },
        // Member 0 meets the new run only after it has got its replies, so it stores a record without that run's result.
        Restart(2, Stop::Orderly, SECOND_FIXED),
        Meet(2, 0),
        EndRound(0),
        Restart(1, Stop::Orderly, FIXED),
        BeginRound(2),
        Ask { from: 2, to: 1 },
        EndRound(2),
    ];
    check_run(plan, &actions);
}

#[test]
fn fix_after_two_panics_changes_no_result() {
    let plan = Plan {
        entries: 2,
        restarts: 1,
        ..Plan::new([BROKEN, BROKEN, FIRST_FIXED])
    };
    let actions = [
        Apply(0),
        Apply(0),
        Apply(2),
        Apply(2),
        BeginRound(0),
        Ask { from: 0, to: 2 },
        EndRound(0),
        // Member 0 is overruled in the first entry. Member 2 must still leave it a record of the second entry's panic.
        BeginRound(2),
        Ask { from: 2, to: 0 },
        EndRound(2),
        BeginRound(2),
        Ask { from: 2, to: 0 },
        EndRound(2),
        Restart(1, Stop::Orderly, FIXED),
        Meet(1, 0),
        Apply(1),
        Apply(1),
    ];
    check_run(plan, &actions);
}

#[test]
#[ignore = "minutes in release"]
fn longest_two_restarts_change_no_result() {
    for builds in DEPLOYMENTS {
        check(Plan {
            restarts: 2,
            ..Plan::new(builds)
        });
    }
}

#[test]
#[ignore = "minutes in release"]
fn longest_restart_beside_divergence_changes_no_result() {
    for plan in plans_with_divergence() {
        check(Plan {
            restarts: 1,
            ..plan
        });
    }
}
