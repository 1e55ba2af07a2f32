//! The commands of a topic on one state, and the file of a segment.

use std::{assert_matches, collections::BTreeSet};

use proptest::prelude::*;

use super::{
    append::{Append, Appended, Declined},
    block::{Layout, Record},
    consumer::{Claim, Commit, IfNew, Renew, Role},
    limits::Limits,
    log::{Command, Log},
    once::OnceKeys,
    order::Order,
    position::TopicPosition,
    runs::{AppendInRun, Place},
    share::{Letter, Share, StoredJob},
    upkeep::{Results, Upkeep},
};
use crate::{groups::Ctx, topics::segment};

/// Four messages of `batch` fill a segment.
const LIMITS: Limits = Limits {
    retain_millis: 10_000,
    retain_bytes: 64 << 10,
    ..Limits::DEFAULT
};

fn apply<C: Command>(log: &mut Log, command: C) -> C::Output {
    command.apply(log, &Ctx::example())
}

fn declared(limits: Limits) -> Log {
    let mut log = Log::default();
    apply(&mut log, Upkeep::Declare(limits));
    log
}

fn batch(count: u8) -> Append {
    let layout = Layout::default();
    let mut records = Vec::new();
    (0..count).for_each(|index| {
        Record {
            key: None,
            payload: &[index; 1000],
        }
        .write(&mut records)
    });
    Append {
        layout: layout.id(),
        registration: Some((layout, Vec::new())),
        records: records.into(),
        ..Append::default()
    }
}

fn release(log: &mut Log, membership: u64) -> bool {
    let last = log.sealed().last();
    last.is_some_and(|through| {
        apply(
            log,
            Upkeep::Release {
                through,
                membership,
            },
        )
    })
}

fn append_and_release(log: &mut Log) -> Result<Appended, Declined> {
    apply(log, batch(1)).inspect(|_| _ = release(log, 0))
}

fn claim(log: &mut Log, role: Role) {
    apply(
        log,
        Claim {
            name: "a".into(),
            role,
            if_new: IfNew::Oldest,
        },
    )
    .unwrap();
}

fn commit(log: &mut Log, holder: u64, position: TopicPosition) -> bool {
    apply(
        log,
        Commit {
            name: "a".into(),
            holder,
            position,
        },
    )
}

#[test]
fn renewal_needs_the_holder_and_the_confirmed_charter() {
    const PRESENT: [u8; 16] = [8; 16];
    for (holder, charter, is_moved, expected) in [
        (1, PRESENT, false, true),
        (1, PRESENT, true, false),
        (2, PRESENT, false, false),
        (1, [9; 16], false, false),
    ] {
        let mut log = two_segments();
        claim(&mut log, Role::Consumer { holder: 1 });
        if is_moved {
            let seek = Order::Seek("a".into(), log.start);
            apply(&mut log, seek).unwrap();
        }
        let before = log.clone();
        let commit = Commit {
            name: "a".into(),
            holder,
            position: log.end,
        };
        let is_stored = Renew { charter, commit }.apply(&mut log, &Ctx::example_of(PRESENT));
        assert_eq!(is_stored, expected);
        assert_eq!(log == before, !expected);
    }
}

#[test]
fn full_tail_waits_for_a_release_of_this_membership() {
    let mut log = declared(LIMITS);
    (0..8).for_each(|_| drop(apply(&mut log, batch(4)).unwrap()));
    assert!(!release(&mut log, 7));
    assert_matches!(apply(&mut log, batch(1)), Err(Declined::Later(_)));
    assert!(release(&mut log, 0));
    assert_eq!(apply(&mut log, batch(1)).unwrap().position(0).offset, 33);
}

#[test]
fn full_topic_waits_for_the_latest_holder_of_a_name() {
    let mut log = declared(LIMITS);
    claim(&mut log, Role::Consumer { holder: 1 });
    claim(&mut log, Role::Consumer { holder: 2 });
    let declined = (0..100).find_map(|_| append_and_release(&mut log).err());
    assert_eq!(
        declined,
        Some(Declined::Full(
            "the consumer `a` still needs offset 1".into()
        ))
    );
    let start = log.start;
    let end = log.end;
    assert!(!commit(&mut log, 1, end));
    assert!(commit(&mut log, 2, end) && commit(&mut log, 2, start));
    append_and_release(&mut log).unwrap();
    assert_eq!((log.start.offset, log.consumers["a"].position), (4, end));
    log.after_import();
    assert!(!commit(&mut log, 2, end));
}

#[test]
fn drop_oldest_counts_the_jobs_that_it_drops() {
    let mut log = declared(Limits {
        keeps_unread: false,
        ..LIMITS
    });
    claim(&mut log, Role::Worker { tries: 1 });
    (0..100).for_each(|_| drop(append_and_release(&mut log).unwrap()));
    assert_eq!(
        (
            log.start.offset,
            log.shares["a"].missed,
            log.shares["a"].open(100)
        ),
        (44, 44, 56)
    );
}

#[test]
fn messages_expire_only_by_ticks_and_never_early() {
    let mut log = declared(LIMITS);
    apply(&mut log, batch(1)).unwrap();
    let starts = [30_000, 9_999, 1].map(|millis| {
        Upkeep::Tick(millis).apply(&mut log, &Ctx::example_at(1 << 40));
        log.start.offset
    });
    assert_eq!(
        (starts, log.bytes, log.needs_ticks()),
        ([0, 0, 1], 0, false)
    );
}

#[test]
fn programs_raise_limits_and_operators_lower_them() {
    let mut log = declared(LIMITS);
    let of = |retain_millis| Limits {
        retain_millis,
        ..LIMITS
    };
    apply(&mut log, Upkeep::Declare(of(5)));
    apply(
        &mut log,
        Order::SetLimits {
            from: LIMITS,
            to: of(7),
        },
    )
    .unwrap();
    for (program, expected) in [(10_000, 7), (20_000, 20_000), (10_000, 20_000)] {
        apply(&mut log, Upkeep::Declare(of(program)));
        assert_eq!(log.limits, of(expected));
    }
}

#[test]
fn repeated_keys_get_the_first_position() {
    let mut log = declared(LIMITS);
    let keyed = |keys: [u8; 4]| Append {
        once: (0..).zip(keys.map(|key| [key; 16])).collect(),
        ..batch(5)
    };
    let first = apply(&mut log, keyed([1, 1, 2, 3])).unwrap();
    let second = apply(&mut log, keyed([4, 2, 5, 4])).unwrap();
    let offsets =
        |appended: &Appended| [0, 1, 2, 3, 4].map(|index| appended.position(index).offset);
    assert_eq!(
        [offsets(&first), offsets(&second)],
        [[1, 1, 2, 3, 4], [5, 2, 6, 5, 7]]
    );
    assert_eq!(
        [second.position(1), second.position(4)],
        [first.position(2), log.end]
    );
    let blocks = log.tail.load().unwrap();
    let stored = blocks
        .iter()
        .flat_map(|block| Record::all(&block.records))
        .map(|(record, _)| record.payload[0]);
    assert_eq!(stored.collect::<Vec<_>>(), [0, 2, 3, 4, 0, 2, 4]);
}

#[test]
fn run_advances_only_with_an_accepted_batch() {
    let mut log = declared(LIMITS);
    let mut is_accepted = |sequence, batch| {
        let place = Place { run: 7, sequence };
        apply(&mut log, AppendInRun { place, batch }).is_some()
    };
    let unregistered = Append {
        registration: None,
        ..batch(1)
    };
    let keyed = || Append {
        once: [(0, [1; 16])].into(),
        ..batch(1)
    };
    assert!(!is_accepted(0, unregistered));
    assert!(!is_accepted(1, batch(1)));
    assert!(is_accepted(0, keyed()));
    assert!(!is_accepted(0, batch(1)) && !is_accepted(2, batch(1)));
    // This batch only repeats a key.
    assert!(is_accepted(1, keyed()));
    assert!(is_accepted(2, batch(1)));
    assert_eq!(log.end.offset, 2);
}

#[test]
fn each_flipped_or_missing_byte_of_a_file_is_found() {
    let mut log = declared(LIMITS);
    (0..2).for_each(|_| drop(apply(&mut log, batch(2)).unwrap()));
    let id = log.segments[0].id;
    let blocks = log.tail.load().unwrap();
    let file = segment::encode(vec![Layout::default()], &blocks)
        .unwrap()
        .concat();
    segment::verify(id, &file).unwrap();
    assert_eq!(id.end.to_string().parse(), Ok(id.end));
    for at in 0..file.len() {
        let mut flipped = file.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(
            segment::verify(id, &flipped).is_err() && segment::verify(id, &file[..at]).is_err(),
            "byte {at}"
        );
    }
}

/// A topic with the offsets 1 to 8, in two sealed segments.
fn two_segments() -> Log {
    let mut log = declared(LIMITS);
    apply(&mut log, batch(4)).unwrap();
    apply(&mut log, batch(4)).unwrap();
    log
}

/// Lets all messages grow older than `retain`.
fn age(log: &mut Log) {
    apply(log, Upkeep::Tick(30_000));
    apply(log, Upkeep::Tick(30_000));
}

fn settle(log: &mut Log, results: Results) {
    let id = log.shares["a"].id;
    assert!(apply(log, Upkeep::Settle("a".into(), id, results)));
}

fn done(first: u64, last: u64) -> Results {
    Results {
        done: vec![(first, last)],
        ..Results::default()
    }
}

#[test]
fn file_goes_only_if_dropped_unpinned_and_of_this_instance() {
    let mut log = two_segments();
    let id = log.segments[0].id;
    assert!(release(&mut log, 0));
    assert!(log.knows(id) && !log.may_delete(id));
    apply(&mut log, Order::Pin(1)).unwrap();
    age(&mut log);
    assert_eq!(log.start.offset, 8);
    assert!(log.knows(id) && !log.may_delete(id));
    // The pin lapses.
    age(&mut log);
    assert!(log.may_delete(id));
    let mut foreign = id;
    foreign.end.instance ^= 2;
    assert!(!log.knows(foreign) && !log.may_delete(foreign));
    assert!(!Log::default().may_delete(id));
}

#[test]
fn release_of_other_messages_is_void() {
    let mut log = two_segments();
    let mut through = log.segments[0].id;
    through.end.hash[0] ^= 1;
    let command = Upkeep::Release {
        through,
        membership: 0,
    };
    assert!(!apply(&mut log, command));
    assert_eq!(log.sealed().count(), 2);
}

#[test]
fn open_job_holds_back_retention() {
    let mut log = two_segments();
    claim(&mut log, Role::Worker { tries: 1 });
    for (results, start) in [(done(2, 7), 0), (done(1, 1), 4), (done(8, 8), 8)] {
        settle(&mut log, results);
        age(&mut log);
        assert_eq!(log.start.offset, start);
    }
    assert_eq!(log.shares["a"].missed, 0);
}

#[test]
fn dead_letter_outlives_its_message_until_acknowledged() {
    let mut log = two_segments();
    claim(&mut log, Role::Worker { tries: 1 });
    let mut results = done(2, 8);
    results.dead.push(Letter {
        job: StoredJob {
            offset: 1,
            layout: 0,
            key: None,
            payload: vec![1_u8].into(),
        },
        reason: String::new(),
        failures: 1,
        time: 0,
    });
    settle(&mut log, results);
    age(&mut log);
    assert_eq!(log.start.offset, 8);
    assert_eq!(apply(&mut log, Order::Requeue("a".into(), None)), Ok(1));
    assert_eq!(apply(&mut log, Order::Discard("a".into(), None)), Ok(0));
    assert_eq!(log.shares["a"].open(8), 1);
    settle(&mut log, done(1, 1));
    assert!(log.shares["a"].letters.is_empty());
}

#[test]
fn accepted_loss_counts_for_later_shares() {
    let mut log = two_segments();
    let loss = Order::AcceptLoss(log.segments[0].id);
    assert!(apply(&mut log, loss.clone()).is_err());
    assert!(release(&mut log, 0));
    assert_eq!(apply(&mut log, loss), Ok(1));
    claim(&mut log, Role::Worker { tries: 1 });
    assert_eq!(log.shares["a"].missed, 4);
}

#[test]
fn invalid_names_are_refused() {
    for (name, is_valid) in [
        ("a b/c".to_owned(), true),
        ("é".repeat(50), true),
        ("é".repeat(51), false),
        (String::new(), false),
        ("a#b".to_owned(), false),
        ("a\n".to_owned(), false),
    ] {
        let command = Claim {
            name: name.clone(),
            role: Role::Consumer { holder: 1 },
            if_new: IfNew::Oldest,
        };
        let result = apply(&mut declared(LIMITS), command);
        assert_eq!(result.is_ok(), is_valid, "{name:?}");
    }
}

#[test]
fn seek_takes_the_name_from_its_holder() {
    let mut log = two_segments();
    claim(&mut log, Role::Consumer { holder: 1 });
    let middle = log.segments[0].id.end;
    let end = log.end;
    assert!(commit(&mut log, 1, end));
    apply(&mut log, Order::Seek("a".into(), middle)).unwrap();
    assert!(!commit(&mut log, 1, end));
    assert_eq!(log.consumers["a"].position, middle);
}

#[test]
fn once_key_expires_only_if_old_and_in_excess() {
    let mut keys = OnceKeys::default();
    let mut requests = std::collections::BTreeMap::new();
    for number in 0..=100_000_u128 {
        requests.insert(number.to_be_bytes(), 7);
        keys.insert(number.to_be_bytes(), TopicPosition::default(), 0);
    }
    // The window is `remember` plus the longest tick.
    for (now, expected) in [(30_009, [true, true]), (30_010, [false, true])] {
        keys.expire(now, 10, &mut requests);
        let known = [0_u128, 1].map(|number| keys.get(&number.to_be_bytes()).is_some());
        assert_eq!(known, expected, "{now}");
        assert_eq!(requests.contains_key(&[0; 16]), expected[0], "{now}");
    }
}

proptest! {
    #[test]
    fn retained_datums_have_no_gap_and_their_sizes_add_up(steps in prop::collection::vec(0..6_u8, 0..16)) {
        let mut log = declared(LIMITS);
        for step in steps {
            match step {
                0 => age(&mut log),
                count @ 1..=4 if !log.is_tail_full() => _ = apply(&mut log, batch(count)).unwrap(),
                _ => _ = release(&mut log, 0),
            }
            let mut last = log.start;
            let mut bytes = 0;
            for segment in log.released_segments() {
                prop_assert_eq!(segment.id.first, last.offset + 1);
                last = segment.id.end;
                bytes += segment.bytes;
            }
            prop_assert_eq!(bytes + log.tail_bytes, log.bytes);
            for block in log.tail.load().unwrap() {
                prop_assert_eq!(block.after, last);
                last = block.end();
                bytes += block.size();
            }
            prop_assert_eq!((last, bytes), (log.end, log.bytes));
        }
    }

    #[test]
    fn runs_of_finished_jobs_match_a_set(runs in prop::collection::vec((1..40_u64, 0..4_u64), 0..20)) {
        let mut share = Share::new(1, 0);
        let mut set = BTreeSet::new();
        for (first, more) in runs {
            share.miss(first, first + more);
            set.extend(first..=first + more);
        }
        prop_assert_eq!((share.missed, share.open(50)), (set.len() as u64, 50 - set.len() as u64));
        for offset in 0..50 {
            prop_assert_eq!(Some(share.finished_from(offset)), (offset..99).find(|last| !set.contains(&(last + 1))));
        }
    }
}
