//! The duties of one host, as the directory changes.

use super::*;
use crate::keyed::proto::{
    directory::{Denial, Outcome, Plan},
    placement::Candidate,
};

const KEY: &str = "7";
const TERMS: Terms = Terms {
    founders: 3,
    needs_import: false,
};

fn peer(number: u8) -> PeerId {
    PeerId::from_bytes([number; 32])
}

fn candidate(number: u8) -> Candidate {
    Candidate {
        peer: peer(number),
        zone: None,
        load: number.into(),
        is_willing: true,
    }
}

fn step(step: Step) -> Change {
    Change::Step(KEY.into(), 1, step)
}

fn apply(directory: &mut Directory, change: Change) -> Outcome {
    directory.apply(change, 0, 1)
}

fn plan() -> Change {
    let plan = Plan {
        seen: (0, None),
        terms: TERMS,
        candidates: (0..4).map(candidate).collect(),
    };
    Change::Plan(KEY.into(), plan)
}

/// Directory 1, after it has planned generation 1 on the hosts 0 to 2, and has taken these steps.
fn after(steps: &[Step]) -> Directory {
    let mut directory = Directory::default();
    apply(&mut directory, plan()).unwrap();
    for next in steps {
        apply(&mut directory, step(next.clone())).unwrap();
    }
    directory
}

fn record(generation: Generation, stage: Stage) -> Record {
    Record {
        directory: 1,
        generation,
        terms: TERMS,
        stage,
        freeze: None,
    }
}

#[test]
fn duty_follows_the_directory_and_the_record() {
    use Stage::{Founded, Planned, SetAside};
    let planned = after(&[]);
    let founded = after(&[Step::Founded]);
    let deleted = after(&[Step::Founded, Step::Delete(None)]);
    let store = |generation, stage| Duty::Store(record(generation, stage));
    let serve = Duty::Serve(founded.entries[KEY].clone());
    let rival = Duty::Commit(Change::Rival(KEY.into(), 2));
    for (directory, host, held, expected) in [
        (&planned, 0, None, store(1, Planned)),
        (&planned, 3, None, Duty::Rest),
        (&planned, 0, Some((1, Planned)), Duty::Found),
        (&planned, 0, Some((2, Planned)), Duty::Erase),
        (&planned, 3, Some((2, Planned)), Duty::Rest),
        // A host that has lost its disk must not found again.
        (&founded, 0, None, store(1, Founded)),
        (&founded, 0, Some((1, Planned)), store(1, Founded)),
        (&founded, 0, Some((1, Founded)), serve),
        (&founded, 3, Some((2, Planned)), Duty::Erase),
        (&founded, 0, Some((2, Founded)), store(2, SetAside)),
        (&founded, 0, Some((2, SetAside)), rival),
        (&deleted, 0, Some((1, Founded)), Duty::Erase),
        (&deleted, 0, Some((2, Founded)), store(2, SetAside)),
        (&deleted, 0, None, Duty::Commit(step(Step::Left(peer(0))))),
    ] {
        let held = held.map(|(generation, stage)| record(generation, stage));
        let found = duty(directory, peer(host), KEY, held);
        assert_eq!(found, expected, "{host} {held:?} {directory:?}");
    }
}

#[test]
fn key_of_another_directory_waits_for_adoption() {
    let mut directory = Directory::default();
    let adopted = record(5, Stage::Founded);
    let held = Record {
        directory: 9,
        ..adopted
    };
    let next = |directory: &Directory| duty(directory, peer(0), KEY, Some(held));
    assert_eq!(next(&directory), Duty::Commit(Change::Meet(9)));
    apply(&mut directory, Change::Meet(9)).unwrap();
    assert_eq!(next(&directory), Duty::Rest);
    assert_eq!(apply(&mut directory, plan()), Err(Denial::OtherDirectory));
    assert_eq!(apply(&mut directory, Change::Adopt), Ok(1));
    assert_eq!(next(&directory), Duty::Store(adopted));
}

#[test]
fn restored_directory_learns_the_hosts_from_their_claims() {
    let mut directory = after(&[Step::Founded]);
    directory.after_import(1);
    assert_eq!(duty(&directory, peer(0), KEY, None), Duty::Rest);
    let held = Some(record(1, Stage::Founded));
    let Duty::Commit(claim) = duty(&directory, peer(3), KEY, held) else {
        panic!("the host must claim its key");
    };
    apply(&mut directory, claim).unwrap();
    assert!(directory.entries[KEY].hosts.iter().eq(&[peer(3)]));
}

#[test]
fn deletion_needs_its_freeze_and_ends_with_a_majority() {
    let mut directory = after(&[Step::Founded, Step::Freeze(4), Step::Thaw(5)]);
    for (id, expected) in [(5, Err(Denial::Stale)), (4, Ok(0))] {
        assert_eq!(
            apply(&mut directory, step(Step::Delete(Some(id)))),
            expected
        );
    }
    for (host, is_listed) in [(0, true), (0, true), (1, false)] {
        apply(&mut directory, step(Step::Left(peer(host)))).unwrap();
        assert_eq!(directory.entries.contains_key(KEY), is_listed);
    }
    assert_eq!(apply(&mut directory, plan()), Err(Denial::Deleted));
}

#[test]
fn leaving_host_is_placed_again_only_as_the_last_resort() {
    let replace =
        |old, live: u8| Step::Replace(Some(peer(old)), (0..live).map(candidate).collect());
    for (live, hosts) in [(5, [2, 3, 4]), (4, [0, 2, 3])] {
        let directory = after(&[Step::Founded, replace(0, live), replace(1, live)]);
        assert!(directory.entries[KEY].hosts.iter().eq(&hosts.map(peer)));
    }
}

#[test]
fn host_is_replaced_only_once_it_has_left() {
    let replace = Step::Replace(Some(peer(0)), vec![candidate(3)]);
    let steps = [Step::Founded, replace, Step::Left(peer(0))];
    for (count, generation, expected) in [(1, 1, false), (2, 1, false), (3, 1, true), (3, 2, false)]
    {
        let held = record(generation, Stage::Founded);
        let found = is_replaced(&after(&steps[..count]), peer(0), KEY, held);
        assert_eq!(found, expected, "{count} {generation}");
    }
}
