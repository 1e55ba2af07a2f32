//! Tests of different program versions on one log: unknown commands are fatal, and used commands
//! are recorded.

use std::assert_matches;

use super::*;
use crate::machine::{Program, UsedCommands, fixtures::Sum, number};

fn call(name: &str, amount: u64) -> Vec<u8> {
    let number = number(name).to_le_bytes();
    [&number[..], &wire::encode(&(amount,)).unwrap()].concat()
}

pub(crate) fn calls(sequence: u64, calls: &[(&str, u64)]) -> Item {
    let encoded: Vec<_> = calls.iter().map(|(name, n)| call(name, *n)).collect();
    Item::Commands {
        request: request(session(0, 0), sequence, sequence),
        count: u32::try_from(calls.len()).unwrap(),
        commands: encoded.concat().into(),
    }
}

fn applier<const VERSION: u8>() -> Applier {
    let machine = Machine::plain::<Sum<VERSION>>();
    Applier::new(machine, CHARTER_ID, None).unwrap()
}

fn knows(names: &[&str]) -> Vec<u64> {
    let mut numbers: Vec<u64> = names.iter().map(|name| number(name)).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn versions_share_layout_and_announce_methods() {
    let (one, print_one) = Program::of::<Sum<1>>().unwrap();
    let (two, print_two) = Program::of::<Sum<2>>().unwrap();
    assert_eq!(print_one, print_two);
    assert!(one.is_named() && two.is_named());
    assert_eq!(one.announced().contradicts(two.announced()), None);
    assert_eq!(one.announced().commands.numbers().len(), 1);
    assert_eq!(two.announced().commands.numbers().len(), 3);
    assert_eq!(two.name(number("take")), "take");
    assert_eq!(one.name(number("take")), format!("{:016x}", number("take")));
    // A hand-written machine has no named methods, and all its types are part of the layout.
    let (tally, print) = Program::of::<Tally>().unwrap();
    assert!(!tally.is_named() && print != print_one);
    assert_eq!(
        **tally.announced(),
        crate::proto::versions::Announced::default()
    );
    let announced = &two.schemas().get().announced;
    let mut same = std::sync::Arc::new((**announced).clone());
    two.share(&mut same);
    assert!(std::sync::Arc::ptr_eq(&same, announced));
}

#[test]
fn unknown_command_stops_old_version() {
    let journal = Journal::default();
    let records = [
        journal.push(vec![open(), calls(0, &[("add", 5)])]),
        journal.push(vec![calls(1, &[("add", 5), ("take", 1)])]),
    ];
    let mut new = applier::<2>();
    let mut old = applier::<1>();
    for applier in [&mut new, &mut old] {
        applier.apply(&records[0]).unwrap();
        assert_eq!(applier.used().missing_in(&knows(&["add"])), None);
    }
    new.apply(&records[1]).unwrap();
    let Err(ApplyError::Fatal(fatal)) = old.apply(&records[1]) else {
        panic!("the old version did not stop");
    };
    assert_matches!(fatal, FatalError::Unknown { .. });
    let text = fatal.to_string();
    let number = format!("{:016x}", number("take"));
    for part in ["update this member", &number] {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
    assert!(old.apply(&records[1]).is_err(), "the replica did not stop");
    assert_eq!(old.used().missing_in(&knows(&["add"])), None);
}

#[test]
fn used_commands_survive_snapshot_and_panic() {
    let journal = Journal::default();
    let records = [
        journal.push(vec![open(), calls(0, &[("add", 5)])]),
        journal.push(vec![calls(1, &[("take", 1)]), calls(2, &[("add", 1)])]),
        journal.push(vec![calls(3, &[("fail", 0)])]),
    ];
    let used = |applier: &Applier| applier.used().clone();
    let unknown = |used: &UsedCommands, names: &[&str]| used.missing_in(&knows(names));
    let mut replica = applier::<2>();
    for record in &records[..2] {
        replica.apply(record).unwrap();
    }
    assert_eq!(unknown(&used(&replica), &["add"]), Some(number("take")));
    assert_eq!(unknown(&used(&replica), &["add", "take"]), None);
    // A snapshot preserves the used commands.
    let mut content = Vec::new();
    let frozen = replica.freeze().unwrap();
    (frozen.encode)(&mut content).unwrap();
    let mut other = applier::<2>();
    let (state, replace) = other.restoring()(&mut wire::Window::of(&content)).unwrap();
    replace();
    other.restored(state, None);
    assert_eq!(used(&other), used(&replica));
    // A panicked command is undone, but stays in the log and so counts as used.
    for replica in [&mut replica, &mut other] {
        replica.keep();
        let panicked = replica.apply(&records[2]);
        assert_matches!(panicked, Err(ApplyError::Failed(failure)) if failure.item == 0);
        assert!(replica.roll_back());
        let replies = replica.apply(&records[2]).unwrap();
        assert_matches!(replies[..], [ItemReply::Panicked { .. }]);
        let all = unknown(&used(replica), &["add", "take"]);
        assert_eq!(all, Some(number("fail")));
    }
    assert_eq!(used(&other), used(&replica));
}
