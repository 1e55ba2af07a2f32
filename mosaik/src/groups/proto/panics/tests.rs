//! Tables of answers, and the life of a record.

use super::{Answer::*, *};
use crate::{
    groups::proto::{log_id::LogId, membership::Membership},
    id::{MemberId, PeerId},
};

const PLACE: Place = Place {
    index: 5,
    item: 1,
    command: 0,
};

const OLD: Build = Build([1; 8]);
const NEW: Build = Build([2; 8]);

fn reply(answer: Answer, build: Build) -> Reply {
    Reply {
        answer,
        build: Some(build),
        others: Vec::new(),
    }
}

/// A connected member with the new build.
fn other(number: u8, is_needed: bool) -> OtherBuild {
    OtherBuild {
        peer: member(number).peer,
        build: NEW,
        is_needed,
        is_durable: false,
        end: None,
    }
}

fn member(number: u8) -> MemberId {
    let peer = PeerId::from_bytes([number; 32]);
    MemberId { peer, boot: 1 }
}

fn record(is_settled: bool) -> Panic {
    Panic {
        place: PLACE,
        text: "division by zero".into(),
        is_settled,
    }
}

/// A replica that has started with `replay_end` entries, and has applied `count` entries without a panic.
fn replica(replay_end: u64, count: u64) -> Panics {
    let mut panics = Panics::default();
    panics.ask_members(replay_end);
    for index in 0..count {
        panics.applied(index, index);
    }
    panics
}

fn panicked(replay_end: u64) -> Panics {
    let mut panics = replica(replay_end, PLACE.index);
    panics.raise(PLACE, record(false).text);
    panics.applied(PLACE.index, 99);
    panics
}

fn three_voters() -> Membership {
    Membership {
        log_id: LogId { term: 0, index: 0 },
        committed: true,
        leaving: None,
        voters: (0..3).map(member).collect(),
        learners: [].into(),
    }
}

#[test]
fn answers_of_three_voters_give_verdict() {
    let membership = three_voters();
    let overruled = Some(Verdict::Overrule(vec![member(2)]));
    for (answers, is_complete, expected) in [
        (&[Panicked][..], true, None),
        (&[Panicked, Behind, Behind], true, None),
        (&[Panicked, Panicked], false, None),
        (&[Panicked, Panicked], true, Some(Verdict::Store)),
        (&[Panicked, Panicked, Past], true, Some(Verdict::Store)),
        (&[Panicked, Panicked, Succeeded], true, overruled.clone()),
        (&[Panicked, Behind, Past], true, overruled.clone()),
        (
            &[Panicked, Succeeded, Settled],
            false,
            Some(Verdict::Settle),
        ),
        (&[Panicked, Abstains], true, Some(Verdict::Defer)),
        (&[Panicked, Unaware, Unaware], true, Some(Verdict::Defer)),
        (&[Stored, Abstains], true, Some(Verdict::Settle)),
        (&[Stored, Behind], true, None),
        (&[Stored, Stored], true, Some(Verdict::Settle)),
        (&[Stored, Stored, Succeeded], true, overruled),
    ] {
        let round = Round {
            me: member(0),
            membership: &membership,
            replies: (0..)
                .map(member)
                .zip(answers.iter().map(|answer| reply(*answer, OLD)))
                .collect(),
        };
        assert_eq!(round.verdict(is_complete), expected, "{answers:?}");
    }
}

#[test]
fn verdict_needs_the_result_of_each_other_build() {
    let membership = three_voters();
    let stored = Some(Verdict::Store);
    // Member 9 has been removed.
    for (other, third, expected) in [
        (other(2, false), None, None),
        (other(2, false), Some(reply(Behind, NEW)), None),
        (other(2, false), Some(reply(Panicked, OLD)), stored.clone()),
        (
            other(2, false),
            Some(reply(Past, OLD)),
            Some(Verdict::Overrule(vec![member(2)])),
        ),
        (other(2, false), Some(reply(Abstains, OLD)), None),
        (
            other(9, true),
            Some(reply(Past, OLD)),
            Some(Verdict::Overrule(vec![member(2)])),
        ),
        (other(2, true), Some(reply(Panicked, OLD)), None),
        (other(9, false), None, stored.clone()),
        (other(9, true), Some(reply(Panicked, OLD)), None),
        (other(9, true), Some(reply(Panicked, NEW)), stored.clone()),
        (other(9, true), Some(reply(Stored, OLD)), stored),
    ] {
        let witness = Reply {
            others: vec![other],
            ..reply(Panicked, OLD)
        };
        let replies = [reply(Panicked, OLD), witness].into_iter().chain(third);
        let round = Round {
            me: member(0),
            membership: &membership,
            replies: (0..).map(member).zip(replies).collect(),
        };
        assert_eq!(round.verdict(true), expected, "{round:?}");
    }
}

#[test]
fn other_build_counts_for_undecided_entries_from_before_its_loss() {
    let mut builds = OtherBuilds::default();
    assert!(builds.update(vec![other(1, true)], 3, 3, &[]));
    assert!(!builds.update(vec![other(1, false)], 5, 5, &[]));
    assert_eq!(builds.at(99), [other(1, true)]);
    let recalled = OtherBuilds::recall(builds.all().to_vec(), 8);
    assert!(builds.update(Vec::new(), 8, 7, &[]));
    assert_eq!(builds.all(), recalled.all());
    assert!(!builds.update(Vec::new(), 20, 7, &[]));
    assert_eq!(builds.at(7).len(), 1);
    assert_eq!(builds.at(8), []);
    assert!(builds.update(Vec::new(), 20, 8, &[]));
    assert_eq!(builds.all(), []);
    assert!(builds.learn(other(1, true), 7) && !builds.learn(other(1, true), 7));
    assert_eq!(builds.all(), recalled.all());
}

#[test]
fn build_is_not_needed_after_a_goodbye() {
    let mut builds = OtherBuilds::default();
    builds.update(vec![other(1, true), other(2, true)], 3, 3, &[]);
    builds.update(Vec::new(), 8, 7, &[member(1).peer]);
    // A later run of the second member says nothing about the lost run.
    builds.update(Vec::new(), 9, 7, &[member(2).peer]);
    let needed = Vec::from_iter(builds.at(7).iter().map(|other| other.is_needed));
    assert_eq!(needed, [false, true]);
}

#[test]
fn new_panic_is_in_doubt_until_settled() {
    let mut panics = panicked(0);
    assert!(panics.is_in_doubt() && !panics.withholds());
    assert_eq!(panics.shared(None), []);
    panics.decide(PLACE, Verdict::Store);
    assert_eq!(panics.shared(None), [record(false)]);
    panics.pass();
    assert!(panics.withholds());
    let version = panics.version();
    assert_eq!(panics.shared(Some(version)), []);
    panics.decide(PLACE, Verdict::Settle);
    assert!(!panics.is_in_doubt());
    assert_eq!(panics.shared(Some(version)), [record(true)]);
}

#[test]
fn success_counts_only_from_an_equal_and_sound_replica() {
    let question = panicked(0).question().unwrap();
    assert_eq!(panicked(0).answer(&question, false), Abstains);
    assert_eq!(replica(0, 5).answer(&question, true), Behind);
    assert_eq!(replica(0, 9).answer(&question, true), Succeeded);
    assert_eq!(replica(0, 9).answer(&question, false), Abstains);
    let mut odd = replica(0, 4);
    odd.applied(4, 77);
    odd.applied(5, 78);
    assert_eq!(odd.answer(&question, true), Abstains);
}

#[test]
fn second_panic_waits_for_the_first_but_not_for_a_repair() {
    let second = Place { item: 2, ..PLACE };
    let mut old = replica(0, PLACE.index);
    let mut fixed = replica(0, PLACE.index);
    old.raise(PLACE, String::new());
    for panics in [&mut old, &mut fixed] {
        panics.raise(second, String::new());
        panics.applied(PLACE.index, 99);
    }
    let question = fixed.question().unwrap();
    assert_eq!(old.answer(&question, true), Behind);
    assert_eq!(fixed.answer(&old.question().unwrap(), true), Succeeded);
    old.decide(PLACE, Verdict::Overrule(vec![member(1)]));
    assert_eq!(old.answer(&question, true), Abstains);
}

#[test]
fn late_record_overrules_only_an_unconfirmed_success() {
    for (replay_end, confirmed, is_settled, is_overruled) in [
        (9, 0, false, true),
        (0, 0, false, false),
        (0, 0, true, true),
        (9, 6, true, false),
    ] {
        let mut panics = replica(replay_end, 9);
        panics.set_confirmed(confirmed);
        panics.adopt(record(is_settled), member(1));
        assert_eq!(panics.withholds(), is_overruled);
        assert_eq!(panics.begin(PLACE.index), []);
    }
}

#[test]
fn record_that_arrives_during_its_entry_overrules() {
    let mut panics = replica(0, PLACE.index);
    assert_eq!(panics.begin(PLACE.index), []);
    panics.adopt(record(false), member(1));
    panics.applied(PLACE.index, 5);
    assert_eq!(panics.overruled().unwrap().by, [member(1)]);
}

#[test]
fn panic_of_contradicted_replay_is_not_stored() {
    let mut panics = panicked(9);
    panics.set_confirmed(9);
    panics.distrust_replay();
    assert!(!panics.is_in_doubt());
    assert_eq!(panics.shared(None), []);
    panics.trust_replay();
    assert_eq!(panics.shared(None), [record(true)]);
}
