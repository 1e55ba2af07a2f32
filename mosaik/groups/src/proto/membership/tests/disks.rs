//! The move of the votes to writers with disks.

use super::{properties::settle, table::check, *};

fn move_to(peers: &[u8]) -> Option<Step> {
    Some(Step::MoveToDisks(set(peers)))
}

#[test]
fn move_needs_as_many_disks_as_voters_up_to_three() {
    check(view(&[1], &[2]).disks(&[2]), move_to(&[2]), &[]);
    check(view(&[1, 2], &[3, 4]).disks(&[3, 4]), move_to(&[3, 4]), &[]);
    let five = view(&[1, 2, 3, 4, 5], &[6, 7]);
    check(five.clone().disks(&[5, 6, 7]), move_to(&[5, 6, 7]), &[]);
    // A fourth voter tolerates no further failure.
    check(five.clone().disks(&[1, 5, 6, 7]), move_to(&[1, 5, 6]), &[]);

    let waits = |needed, ready| {
        format!(
            "the votes move to the writers with data directories once {needed} have caught up; {ready} have"
        )
    };
    check(view(&[1, 2, 3], &[4]).disks(&[4]), None, &[&waits(3, 1)]);
    let three = five.disks(&[5, 6, 7]);
    check(three.clone().founders(5), None, &[&waits(5, 3)]);
    check(three.clone().silent(&[5], 5), None, &[&waits(3, 2)]);
    let behind = three.clone().with(n(6), |f| f.matched = Some(0));
    check(behind, None, &[&waits(3, 2)]);
    let lacks_files = three.clone().with(n(6), |f| f.is_complete = false);
    assert_eq!(plan(&lacks_files), None);
    let retiring = three.with(n(6), |f| f.is_unfit = true);
    check(retiring, None, &[&waits(3, 2)]);
}

#[test]
fn disks_become_learners_although_all_slots_are_taken() {
    let full = view(&[1, 2, 3, 4, 5], &[6, 7]).disks(&[8, 9, 10, 11]);
    check(full.clone(), Some(Step::AddLearners(set(&[8, 9, 10]))), &[]);
    let settled = settle(&full).membership;
    assert_eq!(settled.voters, set(&[8, 9, 10]));
    assert!(settled.learners.is_superset(&set(&[1, 2, 3, 4, 5, 11])));
}

#[test]
fn leader_without_a_disk_hands_over_during_the_move() {
    let before = view(&[1, 2, 3], &[4, 5, 6]).disks(&[4, 5, 6]);
    let before = before.with(n(1), |f| f.preference = Preference::Prefer);
    let mut joint = before.apply(&plan(&before).unwrap());
    check(joint.clone(), Some(Step::HandOver(n(4))), &[]);
    check(
        joint.clone().silent(&[4], 5),
        Some(Step::HandOver(n(5))),
        &[],
    );
    assert_eq!(settle(&joint).leader, n(4));

    let unlinked = (4..=6).fold(joint.clone(), |view, peer| {
        view.with(n(peer), |f| f.reach = Reach::Worse)
    });
    check(unlinked, Some(Step::FinishSwap), &[]);
    joint.last_hand_over = Some(joint.now);
    check(joint, None, &[]);
}

#[test]
fn votes_stay_on_disks_beside_better_zones() {
    let group = view(&[1, 2, 3], &[4, 5, 6]).disks(&[4, 5, 6]);
    let moved = settle(&group.zones("abcaaa"));
    assert_eq!(moved.membership.voters, set(&[4, 5, 6]));
    let follower = if moved.leader == n(4) { 5 } else { 4 };
    check(moved.silent(&[follower], 3600), None, &[]);
}
