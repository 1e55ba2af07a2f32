//! The verdict on the answers of a poll.

use std::assert_matches;

use mosaik_base::wire;

use super::*;
use crate::topics::state::position::TopicPosition;

fn member(number: u8) -> MemberId {
    MemberId {
        peer: PeerId::from_bytes([number; 32]),
        boot: 1,
    }
}

/// Members 0 to 2 vote, and member 3 learns. The first members answer with `counts`.
fn poll_of(counts: &[usize]) -> Poll {
    let membership = Membership {
        // Term 1, index 7.
        log_id: wire::decode(&[1, 7]).unwrap(),
        committed: true,
        leaving: None,
        voters: [0, 1, 2].map(member).into(),
        learners: [member(3)].into(),
    };
    let answers = counts.iter().zip(0..).map(|(&count, number)| Synced {
        member: Some(member(number)),
        count,
        trouble: None,
    });
    Poll {
        membership,
        answers: answers.collect(),
    }
}

#[test]
fn majority_suffices_only_if_pressed() {
    for (counts, calm, pressed) in [
        (vec![], 0, 0),
        (vec![3], 0, 0),
        (vec![3, 2], 2, 2),
        (vec![3, 2, 1], 1, 2),
        (vec![3, 0, 0, 3], 0, 0),
        (vec![3, 3, 3, 0], 0, 3),
    ] {
        let poll = poll_of(&counts);
        assert_eq!(poll.releasable(false), calm, "{counts:?}");
        assert_eq!(poll.releasable(true), pressed, "{counts:?}");
    }
}

#[test]
fn joint_membership_needs_both_majorities() {
    for (counts, expected) in [([2, 2, 0, 0], 0), ([0, 0, 2, 2], 0), ([2, 2, 0, 1], 1)] {
        let mut poll = poll_of(&counts);
        poll.membership.leaving = Some([1, 2, 3].map(member).into());
        assert_eq!(poll.releasable(true), expected, "{counts:?}");
    }
}

#[test]
fn answer_of_another_incarnation_does_not_count() {
    let mut poll = poll_of(&[1, 1]);
    poll.answers[1].member.as_mut().unwrap().boot = 2;
    assert_eq!(poll.releasable(true), 0);
}

#[test]
fn only_a_troubled_majority_stalls() {
    let mut poll = poll_of(&[0, 0, 0, 0]);
    for (troubled, is_stalled) in [(3, false), (0, false), (1, true)] {
        poll.answers[troubled].trouble = Some("full".into());
        assert_eq!(poll.stall().is_some(), is_stalled, "{troubled}");
    }
}

#[test]
fn release_passes_a_troubled_member() {
    let sealed = [1, 2, 3].map(|first| SegmentId {
        first,
        end: TopicPosition::default(),
    });
    let mut poll = poll_of(&[3, 2, 0]);
    assert_matches!(poll.verdict(&sealed, false), Upkeep::Stall(None));
    poll.answers[2].trouble = Some("full".into());
    let verdict = poll.verdict(&sealed, false);
    assert_matches!(verdict, Upkeep::Release { through, membership: 7 } if through == sealed[1]);
}
