//! Counterexamples that show the limits of the protocol's guarantees, and why its rules are needed.

use stateright::{Checker, Model};

use super::model::{Action, Plan};

/// Searches for a run that establishes two charters, neither of them lost, and returns its actions.
fn find(plan: Plan) -> Vec<Action> {
    let checker = plan.checker().spawn_bfs().join();
    let found = checker.discovery("at most one charter");
    found.expect("a run with two charters").into_actions()
}

/// With twice as many incarnations as founders, two charters can be disjoint. So the bound is
/// tight.
#[test]
fn disjoint_founders_establish_two_charters() {
    find(Plan {
        charters: 2,
        ..Plan::new(1, 2)
    });
    find(Plan {
        charters: 2,
        announce: false,
        ..Plan::new(2, 4)
    });
}

#[test]
#[ignore = "minutes in release"]
fn longest_six_members_establish_two_charters() {
    let plan = Plan {
        charters: 2,
        announce: false,
        ..Plan::new(3, 6)
    };
    let checker = plan.checker().spawn_dfs().join();
    assert!(checker.discovery("at most one charter").is_some());
}

/// Suppose that only a *command* in the log stopped the last survivor from forgetting its charter.
/// Then three incarnations could establish two charters of two founders.
///
/// Both founders seal and hold the leader's first entry, which the leader commits and announces.
/// The leader restarts. The follower forgets the charter and founds again with the new incarnation.
/// So any entry from a leader counts, and the survivor founds a descendant instead.
#[test]
fn forgetting_commandless_log_founds_two_charters() {
    let plan = Plan {
        charters: 2,
        restarts: 1,
        ..Plan::new(2, 2)
    };
    let actions = find(Plan {
        entries: false,
        ..plan
    });
    let restarts = actions
        .iter()
        .filter(|action| matches!(action, Action::Restart(..)));
    assert_eq!(restarts.count(), 1);
    let checker = plan.checker().spawn_bfs().join();
    assert!(checker.discovery("at most one charter").is_none());
}
