//! Searches through the model, and the counterexamples that show the limits of the protocol.

use stateright::{Checker, HasDiscoveries, Model};

use super::model::{
    Action::{self, *},
    BROKEN, FIRST_FIXED, FIXED, ONE_RESULT, Plan, SECOND_FIXED, Stop,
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

/// Checks that the model allows these actions, and that the last of them gives a command its second result.
fn check_counterexample(plan: Plan, actions: &[Action]) {
    let has_one_result = plan.property(ONE_RESULT).condition;
    let mut state = plan.init_states().remove(0);
    for action in actions {
        assert!(has_one_result(&plan, &state), "before {action:?}");
        let mut allowed = Vec::new();
        plan.actions(&state, &mut allowed);
        assert!(allowed.contains(action), "{action:?} is not allowed");
        state = plan.next_state(&state, *action).unwrap();
    }
    assert!(!has_one_result(&plan, &state));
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

#[test]
#[ignore = "long"]
fn second_panic_changes_no_result() {
    for builds in [
        [BROKEN, BROKEN, FIRST_FIXED],
        [BROKEN, FIRST_FIXED, SECOND_FIXED],
    ] {
        check(Plan {
            entries: 2,
            ..Plan::new(builds)
        });
    }
}

/// Only the first round waits for other builds, so it misses a build that starts later.
#[test]
fn fix_between_the_rounds_gives_two_results() {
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
        // The second round does not reach member 2, and settles the panic.
        BeginRound(1),
        Ask { from: 1, to: 0 },
        EndRound(1),
    ];
    check_counterexample(plan, &actions);
}

/// A repair drops the records that its snapshot covers, so a majority can end up without the record of a settled panic.
#[test]
fn fix_after_a_repair_gives_two_results() {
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
        // Now only member 0 has the record, and member 2 comes online without it.
        Restart(2, Stop::Kill, FIXED),
        Meet(2, 1),
    ];
    check_counterexample(plan, &actions);
}
