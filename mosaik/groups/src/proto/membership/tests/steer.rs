//! The steps towards an operator's goal, and the objections.

use super::*;

fn voters(promote: &[u8], remove: &[u8]) -> Result<Course, Objection> {
    Ok(Course::Take(Step::Voters {
        promote: set(promote),
        remove: set(remove),
        evicted: set(&[]),
    }))
}

fn hand_over(to: u8) -> Result<Course, Objection> {
    Ok(Course::Take(Step::HandOver(n(to))))
}

#[test]
fn removal_keeps_quorum_of_fresh_voters() {
    let release = |at| Goal::Release(n(at).peer);
    let remove = |at| Goal::Remove(n(at).peer);
    let check = |view: View, goal, fresh: &[u8], expected| {
        assert_eq!(
            steer(&view, goal, &set(fresh)),
            expected,
            "{goal:?} {view:?}"
        );
    };
    let three = || view(&[1, 2, 3], &[]);
    let lacks = |missing| {
        let have = 1;
        let need = 2;
        let missing = set(&[missing]);
        Err(Objection::NoQuorum(Quorum {
            have,
            need,
            missing,
        }))
    };
    check(three(), release(2), &[2, 3], voters(&[], &[2]));
    check(three(), release(1), &[2, 3], hand_over(2));
    check(three(), release(9), &[2, 3], Ok(Course::Met));
    // The failure detector has not noticed yet that 3 is dead.
    check(three(), release(2), &[2], lacks(3));
    check(three(), release(1), &[2], lacks(3));
    check(three(), remove(3), &[2], voters(&[], &[3]));
    check(
        three(),
        remove(3),
        &[2, 3],
        Err(Objection::Alive(n(3).peer)),
    );
    check(
        three().with(n(3), |facts| facts.leaving = true),
        release(2),
        &[2, 3],
        lacks(3),
    );
    let spare = || view(&[1, 2, 3], &[4]);
    check(spare(), release(2), &[2, 4], voters(&[4], &[2]));
    check(spare(), release(2), &[2, 3], voters(&[], &[2]));
    let dropped = Course::Take(Step::DropLearners(set(&[4])));
    check(spare(), release(4), &[2, 3, 4], Ok(dropped));
    check(view(&[1], &[2]), release(1), &[2], voters(&[2], &[]));
    check(
        view(&[1], &[2]),
        release(1),
        &[],
        Err(Objection::OnlyVoter(n(1).peer)),
    );
    let mut changing = three();
    changing.membership.committed = false;
    check(changing, release(9), &[2, 3], Ok(Course::Wait));
}

#[test]
fn lead_moves_only_to_voter_that_keeps_it() {
    let check = |view: &View, goal, fresh: &[u8], expected| {
        assert_eq!(steer(view, goal, &set(fresh)), expected, "{goal:?}");
    };
    let peer = |at| n(at).peer;
    let plain = view(&[1, 2, 3], &[4]);
    check(&plain, Goal::Lead(peer(1)), &[], Ok(Course::Met));
    check(&plain, Goal::Yield(peer(2)), &[], Ok(Course::Met));
    check(&plain, Goal::Lead(peer(3)), &[2, 3], hand_over(3));
    check(&plain, Goal::Yield(peer(1)), &[3, 4], hand_over(3));
    check(
        &plain,
        Goal::Yield(peer(1)),
        &[4],
        Err(Objection::NoSuccessor),
    );
    check(
        &plain,
        Goal::Lead(peer(3)),
        &[2],
        Err(Objection::NotReady(peer(3))),
    );
    check(
        &plain,
        Goal::Lead(peer(4)),
        &[4],
        Err(Objection::NotVoter(peer(4))),
    );
    let preferred = plain.with(n(1), |facts| facts.preference = Preference::Prefer);
    check(
        &preferred,
        Goal::Yield(peer(1)),
        &[2, 3],
        Err(Objection::Preferred(peer(1))),
    );
    check(&preferred, Goal::Release(peer(1)), &[2, 3], hand_over(2));
}

#[test]
fn farther_voter_succeeds_only_a_leader_that_retires() {
    let leader = n(1).peer;
    let unsuited = || Err(Objection::Unsuited(n(2).peer));
    for (reach, goal, expected) in [
        (Reach::Farther, Goal::Release(leader), hand_over(2)),
        (Reach::Farther, Goal::Yield(leader), unsuited()),
        (Reach::Farther, Goal::Lead(n(2).peer), unsuited()),
        (Reach::Worse, Goal::Release(leader), unsuited()),
    ] {
        let view = view(&[1, 2, 3], &[])
            .with(n(2), |facts| facts.reach = reach)
            .with(n(3), |facts| facts.reach = reach);
        assert_eq!(steer(&view, goal, &set(&[2, 3])), expected, "{goal:?}");
    }
}
