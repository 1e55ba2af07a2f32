//! The commands of a topic on one state, and the file of a segment.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{
    append::{Append, Appended, Declined},
    block::{Layout, Record},
    consumer::{Claim, Commit, IfNew, Role},
    limits::Limits,
    log::{Command, Log},
    order::Order,
    position::TopicPosition,
    share::Share,
    upkeep::Upkeep,
};
use crate::{groups::Ctx, topics::segment};

/// Four datums of `batch` fill a segment.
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
    let (layout, mut records) = (Layout::default(), Vec::new());
    (0..count).for_each(|it| {
        Record {
            key: None,
            payload: &[it; 1000],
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
fn full_tail_waits_for_a_release_of_this_membership() {
    let mut log = declared(LIMITS);
    (0..8).for_each(|_| drop(apply(&mut log, batch(4)).unwrap()));
    assert!(!release(&mut log, 7));
    assert!(matches!(apply(&mut log, batch(1)), Err(Declined::Later(_))));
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
    let (start, end) = (log.start, log.end);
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
fn datums_expire_only_by_ticks_and_never_early() {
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
    let (mut log, of) = (declared(LIMITS), |retain_millis| Limits {
        retain_millis,
        ..LIMITS
    });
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
        once: (0..).zip(keys.map(|it| [it; 16])).collect(),
        ..batch(5)
    };
    let first = apply(&mut log, keyed([1, 1, 2, 3])).unwrap();
    let second = apply(&mut log, keyed([4, 2, 5, 4])).unwrap();
    let offsets = |appended: &Appended| [0, 1, 2, 3, 4].map(|it| appended.position(it).offset);
    assert_eq!(
        [offsets(&first), offsets(&second)],
        [[1, 1, 2, 3, 4], [5, 2, 6, 5, 7]]
    );
    assert_eq!(
        [second.position(1), second.position(4)],
        [first.position(2), log.end]
    );
    let stored = log
        .tail
        .iter()
        .flat_map(|it| Record::all(&it.records))
        .map(|(it, _)| it.payload[0]);
    assert_eq!(stored.collect::<Vec<_>>(), [0, 2, 3, 4, 0, 2, 4]);
}

#[test]
fn each_flipped_or_missing_byte_of_a_file_is_found() {
    let mut log = declared(LIMITS);
    (0..2).for_each(|_| drop(apply(&mut log, batch(2)).unwrap()));
    let (id, blocks) = (log.segments[0].id, Vec::from(log.tail));
    let file = segment::encode(vec![Layout::default()], &blocks).unwrap();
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

proptest! {
    #[test]
    fn runs_of_finished_jobs_match_a_set(runs in prop::collection::vec((1..40_u64, 0..4_u64), 0..20)) {
        let (mut share, mut set) = (Share::new(1, 0), BTreeSet::new());
        for (first, more) in runs {
            share.miss(first, first + more);
            set.extend(first..=first + more);
        }
        prop_assert_eq!((share.missed, share.open(50)), (set.len() as u64, 50 - set.len() as u64));
        for offset in 0..50 {
            prop_assert_eq!(Some(share.finished_from(offset)), (offset..99).find(|it| !set.contains(&(it + 1))));
        }
    }
}
