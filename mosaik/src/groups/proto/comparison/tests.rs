//! Tables of reports, and the verdicts that follow from them.

use super::*;
use crate::{
    groups::proto::{log_id::LogId, membership::Membership},
    id::{MemberId, PeerId},
};

fn member(n: u8) -> MemberId {
    let peer = PeerId::from_bytes([n; 32]);
    MemberId { peer, boot: 1 }
}

fn voters(count: u8) -> Membership {
    Membership {
        log_id: LogId { term: 0, index: 0 },
        committed: true,
        leaving: None,
        voters: (0..count).map(member).collect(),
        learners: [].into(),
    }
}

fn point(index: u64, replies: u64, digest: u64) -> Point {
    Point {
        index,
        replies,
        events: None,
        state: Some(Typed { schema: 1, digest }),
    }
}

/// The reports of the members from 1 on, each with its point and its voice.
fn reports(peers: &[(Point, bool)]) -> Reports {
    let report = |(point, has_voice): &(Point, bool)| Report {
        points: vec![*point],
        has_voice: *has_voice,
        stability: Stability::Stable,
        ..Report::default()
    };
    (1..).map(member).zip(peers.iter().map(report)).collect()
}

fn judge(memory: Memory, own: Point) -> Judge {
    let mut judge = Judge::new(member(0), memory, 0);
    judge.add(own);
    judge
}

#[test]
fn only_a_majority_of_voices_outvotes() {
    let [own, other, third] = [1, 2, 3].map(|replies| point(9, replies, 0));
    for (count, peers, expected) in [
        (3, vec![(own, true), (own, true)], None),
        (3, vec![(other, true), (other, true)], Some(true)),
        (3, vec![(other, true), (other, false)], Some(false)),
        (3, vec![(other, true), (third, true)], Some(false)),
        (3, vec![(other, true), (own, true)], Some(false)),
        (3, vec![(other, true)], Some(false)),
        (5, vec![(other, true), (other, true)], Some(false)),
        (3, vec![(point(8, 2, 0), true); 2], None),
    ] {
        let verdict = judge(Memory::new(false), own).review(&reports(&peers), &voters(count));
        let is_outvoted = verdict.difference.map(|difference| difference.is_outvoted);
        assert_eq!(is_outvoted, expected, "{count} voters, {peers:?}");
    }
}

#[test]
fn state_mismatch_counts_only_with_stable_encoding() {
    let peers = reports(&[(point(9, 1, 2), true); 2]);
    for (stability, expected) in [(Stability::Stable, true), (Stability::Unstable, false)] {
        let mut judge = judge(Memory::new(false), point(9, 1, 1));
        let verdict = judge.review(&peers, &voters(3));
        assert!(verdict.needs_stability && verdict.difference.is_none());
        judge.set_stability(stability);
        let verdict = judge.review(&peers, &voters(3));
        assert_eq!(verdict.difference.is_some(), expected);
    }
}

#[test]
fn copy_gets_a_voice_once_it_is_confirmed() {
    let own = point(9, 1, 1);
    let other = point(9, 2, 2);
    for (peers, expected) in [
        ([(own, true), (other, true)], false),
        ([(own, true), (own, true)], true),
        ([(own, true), (own, false)], true),
    ] {
        let mut judge = judge(Memory::new(true), own);
        judge.review(&reports(&peers), &voters(3));
        assert_eq!(judge.report().has_voice, expected, "{peers:?}");
    }
}

#[test]
fn whole_replay_completes_a_majority_of_two_voices() {
    let own = point(9, 1, 1);
    let other = point(9, 2, 2);
    let peers = reports(&[(own, true), (own, true), (own, false), (other, true)]);
    for (first, expected) in [(0, true), (5, false)] {
        let mut judge = Judge::new(member(0), Memory::new(true), first);
        judge.add(own);
        judge.review(&peers, &voters(5));
        assert_eq!(judge.report().has_voice, expected, "from entry {first}");
    }
}

#[test]
fn earlier_build_reports_changed_results() {
    let old = point(9, 1, 1);
    let later = point(12, 3, 3);
    let mut first = judge(Memory::new(false), old);
    first.review(&reports(&[(old, true)]), &voters(3));
    let mut bad = judge(first.memory().clone(), point(9, 2, 2));
    bad.add(later);
    bad.review(&Reports::new(), &voters(3));
    let mut back = judge(bad.memory().clone(), old);
    back.add(point(12, 4, 4));
    assert_eq!((back.undone(), back.report().has_voice), (Some(12), true));
    let mut again = judge(bad.memory().clone(), point(9, 2, 2));
    again.add(later);
    assert_eq!((again.undone(), again.report().has_voice), (None, false));
}

#[test]
fn contradicted_replay_keeps_its_log_and_has_no_voice() {
    let old = point(9, 1, 1);
    let new = point(9, 2, 2);
    let mut before = judge(Memory::new(false), old);
    before.review(&reports(&[(old, true)]), &voters(3));
    for (replayed, is_sound) in [(old, true), (new, false)] {
        let mut judge = judge(before.memory().clone(), replayed);
        // Agreement among replays does not make the new results right.
        let verdict = judge.review(&reports(&[(replayed, false); 2]), &voters(3));
        assert_eq!(verdict.contradiction.is_none(), is_sound);
        assert_eq!(judge.report().has_voice, is_sound);
        assert_eq!(judge.has_passed(), is_sound);
        let next = Judge::new(member(0), judge.memory().clone(), 0);
        let stored = [old, Point { state: None, ..old }, old];
        assert!(next.expected().take(3).eq(&stored));
    }
}

#[test]
fn only_replies_contradict_a_replay_once_its_state_is_unstable() {
    let old = point(9, 1, 1);
    let mut before = judge(Memory::new(false), old);
    before.review(&reports(&[(old, true)]), &voters(3));
    for (replayed, passes) in [(point(9, 1, 2), true), (point(9, 2, 2), false)] {
        let mut judge = Judge::new(member(0), before.memory().clone(), 0);
        judge.set_stability(Stability::Unstable);
        judge.add(replayed);
        assert_eq!(judge.has_passed(), passes);
    }
}

#[test]
fn stray_completion_lasts_until_it_is_accepted() {
    let own = point(9, 1, 1);
    let peers = reports(&[(own, true); 2]);
    let replay = |memory: &Memory| {
        let mut judge = Judge::new(member(0), memory.clone(), 0);
        judge.add_stray(7);
        judge.add(own);
        judge.review(&peers, &voters(3));
        judge
    };
    let first = replay(&Memory::new(false));
    let mut second = replay(first.memory());
    assert_eq!(second.stray(), Some(7));
    assert!(!second.report().has_voice);
    second.accept();
    second.review(&peers, &voters(3));
    assert!(replay(second.memory()).has_passed());
}

#[test]
fn failed_switch_is_undone_only_if_no_peer_has_switched() {
    let failed = FailedSwitch {
        index: 9,
        schema: 0,
        is_used: false,
    };
    let past = (point(9, 0, 0), true);
    let behind = (point(8, 0, 0), true);
    let outcome = |peers: &Reports, is_late| failed.outcome(member(0), peers, &voters(3), is_late);
    let undone = Some(SwitchOutcome::Undone);
    assert_eq!(outcome(&reports(&[past, past]), false), undone);
    assert_eq!(outcome(&reports(&[past, behind]), false), None);
    assert_eq!(outcome(&reports(&[past, behind]), true), undone);
    assert_eq!(outcome(&reports(&[behind, behind]), true), None);
    let mut peers = reports(&[past, past]);
    peers.get_mut(&member(2)).unwrap().schema = 1;
    let missed = SwitchOutcome::Missed(vec![member(2)]);
    assert_eq!(outcome(&peers, true), Some(missed));
}
