//! The rules of links and tables, without a group.

use proptest::prelude::*;

use super::{
    inbox::{Envelope, Inbox},
    ledger::{Lease, Ledger},
    position::Position,
    seen::{Seen, Table as _, Window},
};
use crate::groups::Ctx;

fn grown(mut ledger: Ledger, charter: u8, count: usize) -> Ledger {
    (0..count).for_each(|_| ledger.push(&Ctx::example_of([charter; 16]), "fills"));
    ledger
}

proptest! {
    #[test]
    fn any_batches_apply_each_message_once_in_order(batches in prop::collection::vec((0..6_usize, 1..4_usize), 0..40)) {
        let ledger = grown(Ledger::default(), 1, 9);
        let at = |number: usize| number.checked_sub(1).map_or(Position::default(), |it| ledger.marks[it].position);
        let (mut inbox, mut applied) = (Inbox::default(), 0);
        for (after, len) in batches {
            let envelope = Envelope { link: Default::default(), after: at(after), first: at(after + 1), last: at(after + len), block: None };
            prop_assert_eq!(inbox.accept(&envelope), after == applied);
            applied += if after == applied { len } else { 0 };
            prop_assert_eq!(ledger.applied(inbox.receipt(&envelope.link).progress.position), Some(applied));
        }
    }
}

#[test]
fn restored_sender_does_not_take_old_numbers_for_its_own() {
    let backup = grown(Ledger::default(), 1, 2);
    let (lost, restored) = (grown(backup.clone(), 1, 2), grown(backup.clone(), 2, 3));
    assert_eq!(restored.applied(backup.head.last), Some(2));
    assert_eq!(restored.applied(lost.head.last), None);
    assert_eq!(restored.head.inherited, 2);
    let again = grown(restored, 3, 1).head;
    assert_eq!((again.first_inherited, again.inherited), (Some(2), 5));
}

#[test]
fn stamps_differ_by_outbox_and_never_change() {
    let first = |outbox| Position::default().next(&Ctx::example(), outbox);
    assert_ne!(first("fills"), first("fees"));
    assert_eq!(
        first("fills").next(&Ctx::example(), "fills").to_string(),
        "2 (stamp b15592cb)"
    );
}

#[test]
fn imported_hold_is_no_longer_the_backups() {
    let mut head = Ledger::default().head;
    assert!(head.hold(Lease { id: 7, renewed: 1 }));
    head.imported([2; 16]);
    assert!(!head.release(7) && head.is_held());
}

#[test]
fn reused_key_outlives_its_first_entry() {
    let (mut seen, at) = (Seen::default(), |now| Window {
        now,
        millis: 10,
        keys: 100,
    });
    (0..100).for_each(|key| seen.insert(key, "first", 0));
    assert_eq!(
        (seen.recall(&99, at(10)), seen.room(at(10))),
        (Some(&"first"), 0)
    );
    seen.expire(at(11));
    assert_eq!(
        (seen.recall(&99, at(11)), seen.room(at(11)), seen.len()),
        (None, 100, 36)
    );
    seen.insert(99, "second", 11);
    seen.expire(at(11));
    assert_eq!((seen.recall(&99, at(21)), seen.len()), (Some(&"second"), 1));
}

#[test]
fn changed_receiver_is_doubted_until_the_first_returns() {
    let mut head = Ledger::default().head;
    for (receiver, former) in [("a", None), ("b", Some("a")), ("c", Some("a")), ("a", None)] {
        head.address(receiver.into());
        assert_eq!(head.former.as_deref(), former, "{receiver}");
    }
}
