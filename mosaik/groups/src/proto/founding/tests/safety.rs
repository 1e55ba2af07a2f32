//! Safety models: for any two established charters, one descends from the other or one is lost
//! entirely.

use stateright::{Checker, Model};

use super::model::Plan;

/// Explores everything that `plan` allows and checks its properties in every state.
#[expect(
    clippy::print_stdout,
    reason = "how much was explored is worth knowing"
)]
pub(super) fn check(name: &str, plan: Plan) {
    let checker = plan.checker().threads(2).spawn_bfs().join();
    println!("{name}: {} states", checker.unique_state_count());
    for (property, path) in checker.discoveries() {
        let wanted = property == "a charter";
        assert!(
            wanted,
            "{name}: not `{property}`: {:#?}",
            path.into_actions()
        );
    }
    checker.assert_any_discovery("a charter");
}

#[test]
fn one_founder_is_safe() {
    check(
        "N=1, 1 boot",
        Plan {
            charters: 2,
            ..Plan::new(1, 1)
        },
    );
}

#[test]
#[ignore = "long"]
fn two_founders_of_three_members_are_safe() {
    let plan = Plan {
        charters: 2,
        ..Plan::new(2, 3)
    };
    check(
        "N=2, 3 machines, exact",
        Plan {
            exact: true,
            disconnects: 1,
            ..plan
        },
    );
    check("N=2, 3 machines", plan);
    check(
        "N=2, 3 machines, 3 charters",
        Plan {
            charters: 3,
            ..plan
        },
    );
}

#[test]
#[ignore = "long"]
fn two_founders_with_restart_are_safe() {
    let plan = Plan {
        charters: 2,
        restarts: 1,
        ..Plan::new(2, 2)
    };
    check(
        "N=2, 2 machines, 1 volatile restart, exact",
        Plan {
            exact: true,
            disconnects: 1,
            ..plan
        },
    );
    check(
        "N=2, 2 machines, 1 volatile restart",
        Plan {
            charters: 3,
            ..plan
        },
    );
    check(
        "N=2, 2 machines, 1 durable restart",
        Plan {
            durable: true,
            ..plan
        },
    );
}

/// Three founders. Announcements are disabled to keep the state space small; other models cover
/// them.
const THREE: Plan = Plan {
    announce: false,
    ..Plan::new(3, 3)
};

#[test]
#[ignore = "long"]
fn three_founders_are_safe() {
    check(
        "N=3, 3 machines, 1 volatile restart",
        Plan {
            restarts: 1,
            ..THREE
        },
    );
}

#[test]
#[ignore = "seconds in release"]
fn longest_three_founders_with_more_faults() {
    check(
        "N=3, 3 machines, 2 charters",
        Plan {
            charters: 2,
            ..THREE
        },
    );
    check(
        "N=3, 3 machines, 2 volatile restarts",
        Plan {
            restarts: 2,
            ..THREE
        },
    );
    check(
        "N=3, 3 machines, 1 durable restart",
        Plan {
            durable: true,
            restarts: 1,
            ..THREE
        },
    );
}

#[test]
#[ignore = "seconds in release"]
fn longest_two_founders_with_durable_restart() {
    let plan = Plan {
        charters: 2,
        durable: true,
        restarts: 1,
        ..Plan::new(2, 3)
    };
    check("N=2, 3 machines, 2 charters, 1 durable restart", plan);
}

#[test]
#[ignore = "minutes in release"]
fn longest_three_founders_of_four_machines() {
    check(
        "N=3, 4 machines, 2 charters",
        Plan {
            machines: 4,
            charters: 2,
            ..THREE
        },
    );
}

#[test]
#[ignore = "many minutes in release"]
fn longest_search_of_five_machines() {
    check(
        "N=3, 5 machines, 2 charters",
        Plan {
            machines: 5,
            charters: 2,
            ..THREE
        },
    );
}

#[test]
#[ignore = "many minutes in release"]
fn longest_search_of_three_machines() {
    check(
        "N=3, 3 machines, 2 charters, 2 volatile restarts",
        Plan {
            charters: 2,
            restarts: 2,
            ..THREE
        },
    );
}

#[test]
#[ignore = "minutes in release"]
fn longest_three_founders_with_volatile_restart() {
    let plan = Plan {
        charters: 2,
        restarts: 1,
        ..THREE
    };
    check("N=3, 3 machines, 2 charters, 1 volatile restart", plan);
}
