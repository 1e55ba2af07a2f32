//! The rules of placement, and of unhealthy leaders.

use proptest::prelude::*;

use super::{properties::settle, *};

#[track_caller]
fn check(mut view: View, expected: Option<Step>) {
    view.options.voters = 3;
    assert_eq!(plan(&view).map(|change| change.step), expected);
}

fn swap(promote: u8, demote: u8) -> Option<Step> {
    let promote = n(promote);
    let demote = n(demote);
    Some(Step::Swap { promote, demote })
}

#[test]
fn zone_counts_before_preference_and_rank() {
    let group = |zones| view(&[3, 1, 2], &[4, 5]).zones(zones);
    let prefers = |facts: &mut Facts| facts.preference = Preference::Prefer;
    check(
        group("abbca").with(n(5), |facts| facts.is_unfit = true),
        swap(4, 2),
    );
    check(group("abccc").with(n(5), prefers), None);
    check(group("-----"), swap(5, 1));
    check(group("-----").with(n(4), prefers), swap(4, 1));
    // One writer does not ask for placement.
    check(group("aaab"), None);
    check(group("aaab").silent(&[5], 5), None);
    check(group("aaab").with(n(5), |facts| facts.matched = None), None);
}

#[test]
fn move_waits_for_steady_members() {
    let group = || view(&[3, 1, 2], &[4]).zones("aabc");
    check(group(), swap(4, 1));
    for peer in 1..=4 {
        let waits = group().with(n(peer), |facts| facts.is_steady = false);
        assert!(explain(&waits).contains(&Reason::NotSteady(n(peer))));
        check(waits, None);
    }
    check(group().silent(&[2], 5), None);
}

#[test]
fn next_leader_keeps_the_voter_that_gives_way() {
    let mut group = view(&[3, 1, 2], &[4]).zones("aabc");
    begin_swap(&mut group.membership, n(4), n(1));
    check(group.clone(), Some(Step::FinishSwap));
    check(
        group.with(n(1), |facts| facts.leaving = true),
        Some(Step::FinishJoint),
    );
}

#[test]
fn replacement_comes_from_the_vacant_zone() {
    let group = view(&[1, 2, 3], &[4, 5, 6]).zones("abcacb");
    let step = Step::Voters {
        promote: set(&[5]),
        remove: set(&[3]),
        evicted: set(&[]),
    };
    let drained = steer(&group, Goal::Release(n(3).peer), &set(&[2, 3, 4, 5, 6]));
    assert_eq!(drained, Ok(Course::Take(step.clone())));
    check(group.with(n(3), |facts| facts.leaving = true), Some(step));
}

#[test]
fn transfer_and_preference_count_before_rank() {
    let group = || view(&[1, 2, 3], &[]).zones("---");
    let avoid = |view: View, peer| view.with(n(peer), |facts| facts.preference = Preference::Avoid);
    check(group(), Some(Step::MoveLead(n(3))));
    check(
        View {
            is_pinned: true,
            ..group()
        },
        None,
    );
    check(avoid(group(), 3), Some(Step::MoveLead(n(2))));
    check(avoid(group(), 1), Some(Step::HandOver(n(3))));
    check((1..=3).fold(group(), avoid), None);
}

#[test]
fn unfit_leader_yields_only_to_a_fit_voter() {
    let group = view(&[1, 2, 3], &[])
        .with(n(2), |facts| facts.preference = Preference::Prefer)
        .with(n(3), |facts| facts.preference = Preference::Avoid);
    let fail = |view: View, peer| view.with(n(peer), |facts| facts.is_unfit = true);
    check(
        (1..=2).fold(group.clone(), fail),
        Some(Step::HandOver(n(3))),
    );
    check((1..=3).fold(group.zones("abc"), fail), None);
}

#[test]
fn growing_fleet_leaves_few_learners() {
    let grow = |view: View, peer| settle(&view.outside(&[peer]).zones(&"-".repeat(20)));
    let group = (2..=20).fold(view(&[1], &[]), grow);
    assert_eq!(group.membership.voters, set(&[16, 17, 18, 19, 20]));
    assert_eq!((group.leader, group.membership.learners.len()), (n(20), 7));
}

#[test]
fn learners_without_disks_displace_no_spare() {
    let group = view(&[9, 8, 7], &[1, 2, 3, 4, 5, 6])
        .durable()
        .zones("---------");
    let diskless = |view: View, peer| view.with(n(peer), |facts| facts.durable = false);
    check((3..=6).fold(group, diskless), None);
}

proptest! {
    #[test]
    fn calm_group_rests_with_even_zones(zones in "[abcd]{12}", voters in 1..4usize) {
        let mut group = view(&[1, 2, 3], &[4, 5]).outside(&[6, 7, 8, 9, 10, 11, 12]).zones(&zones);
        group.options.voters = 2 * voters + 1;
        let group = settle(&group);
        let voters = &group.membership.voters;
        let zone = |member| &group.site(member).unwrap().zone;
        let held = |of| voters.iter().filter(|voter| zone(voter) == zone(of)).count();
        let fullest = voters.iter().map(held).max().unwrap();
        prop_assert!(group.facts.keys().all(|member| voters.contains(member) || held(member) + 1 >= fullest));
        prop_assert_eq!(Some(&group.leader), voters.last());
    }
}
