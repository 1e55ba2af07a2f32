//! The rules of links and tables, without a group.

use proptest::prelude::*;

use super::{
    inbox::{Envelope, Inbox, Receipt},
    ledger::{Lease, Ledger},
    position::{Block, Position},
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
        let at = |number: usize| number.checked_sub(1).map_or(Position::default(), |index| ledger.marks[index].position);
        let mut inbox = Inbox::default();
        let mut applied = 0;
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
    let lost = grown(backup.clone(), 1, 2);
    let restored = grown(backup.clone(), 2, 3);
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
    let mut seen = Seen::default();
    let at = |now| Window {
        now,
        millis: 10,
        keys: 100,
    };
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

/// The batch with the one message that follows `after`.
fn following(after: Position) -> Envelope {
    let next = after.next(&Ctx::example(), "fills");
    Envelope {
        link: Default::default(),
        after,
        first: next,
        last: next,
        block: None,
    }
}

#[test]
fn blocked_link_waits_for_a_move_from_its_position() {
    let mut inbox = Inbox::default();
    let mut first = following(Position::default());
    first.block = Some(Block {
        number: 2,
        panic: String::new(),
    });
    assert!(inbox.accept(&first));
    let second = following(first.last);
    for (from, is_moved) in [(first.after, false), (first.last, true)] {
        assert_eq!(
            inbox.relocate(first.link.clone(), from, first.last),
            is_moved
        );
        assert_eq!(inbox.accept(&second), is_moved);
    }
}

#[test]
fn link_is_blank_until_its_first_batch_or_an_import() {
    let mut inbox = Inbox::default();
    let first = following(Position::default());
    assert!(!inbox.accept(&following(first.last)));
    assert!(inbox.receipt(&first.link).is_blank);
    assert!(inbox.accept(&first));
    assert!(!inbox.receipt(&first.link).is_blank);
    let other = ("bank".to_owned(), "fees".to_owned());
    assert!(inbox.receipt(&other).is_blank);
    inbox.is_imported = true;
    assert!(!inbox.receipt(&other).is_blank);
}

#[test]
fn sender_ignores_a_refusal_that_it_has_caused() {
    for (full, pauses) in [(vec![], false), (vec!["b"], true), (vec!["b", "a"], false)] {
        let receipt = Receipt {
            refusal: full.into_iter().map(String::from).collect(),
            ..Receipt::default()
        };
        assert_eq!(receipt.refuses("a"), pauses, "{receipt:?}");
    }
}

#[test]
fn lane_doubts_only_a_blank_key_of_another_charter() {
    for (charter, is_blank, doubts) in [(1, true, false), (2, false, false), (2, true, true)] {
        let mut head = Ledger::default().head;
        head.offer(1, true);
        head.offer(charter, is_blank);
        assert_eq!(head.former.is_some(), doubts, "{charter} {is_blank}");
    }
}

#[test]
fn new_lane_inherits_holds_but_no_position() {
    let mut trunk = grown(Ledger::default(), 1, 2).head;
    assert!(!trunk.of_new_lane().is_held());
    assert!(trunk.hold(Lease { id: 7, renewed: 1 }));
    assert!(trunk.of_new_lane().is_held());
    trunk.imported([2; 16]);
    assert!(trunk.of_new_lane().is_held());
    assert_eq!(trunk.of_new_lane().last, Position::default());
}
