//! Table-driven tests of applying entries.

use std::assert_matches;

use proptest::prelude::*;

use super::*;
use crate::{
    machine::{Check, CheckError, MAX_COMMANDS, QueryError},
    proto::{
        founding::charter::{Charter, Terms},
        session::{EXPIRY, WINDOW},
        timing::Timing,
    },
};

use Command::{Add, Caller, Draw, Index, Now};

fn entry(now: u64, uptime: u64, items: Vec<Item>) -> Entry {
    Entry {
        now,
        uptime,
        check: None,
        items,
    }
}

fn charter(charter_id: CharterId) -> Box<Charter> {
    Box::new(Charter {
        charter_id,
        group: group(),
        founders: Default::default(),
        parent: None,
        generation: 0,
        round: 0,
        timing: Timing::default(),
        terms: Terms::default(),
    })
}

#[test]
fn batch_is_applied_once() {
    let journal = Journal::default();
    let mut replica = fresh();
    let a = session(0, 0);
    let b = session(0, 1);
    let five = applied(&[Output::Number(5)]);
    let nobody = session(7, 0);
    let table = [
        (open(), ItemReply::Opened(a)),
        (open(), ItemReply::Opened(b)),
        (commands_of(request(a, 0, 0), &[Add(1, 5)]), five.clone()),
        // A duplicate gets the same reply, even if it acknowledges fewer replies.
        (commands_of(request(a, 0, 0), &[Add(1, 5)]), five),
        (
            commands_of(request(b, 0, 0), &[Add(1, 1), Add(2, 7)]),
            applied(&[Output::Number(6), Output::Number(7)]),
        ),
        (
            commands_of(request(a, 2, 1), &[Add(1, 10)]),
            applied(&[Output::Number(16)]),
        ),
        // The client has acknowledged the first reply.
        (
            commands_of(request(a, 0, 0), &[Add(1, 5)]),
            ItemReply::Answered,
        ),
        (
            commands_of(request(nobody, 0, 0), &[Add(1, 5)]),
            ItemReply::Expired,
        ),
        (
            commands_of(request(a, WINDOW + 1, 0), &[Add(1, 5)]),
            ItemReply::Ahead,
        ),
        (commands_of(request(a, 3, 3), &[]), applied(&[])),
        (Item::Close { session: b }, ItemReply::Closed),
        (
            commands_of(request(b, 0, 0), &[Add(1, 5)]),
            ItemReply::Expired,
        ),
    ];
    let (items, expected): (Vec<_>, Vec<_>) = table.into_iter().unzip();
    assert_eq!(replica.apply(&journal.push(items)).unwrap(), expected);
    let tally = replica.tally();
    assert_eq!(tally.sums, BTreeMap::from([(1, 16), (2, 7)]));
    assert_eq!(tally.commands, 4);
}

#[test]
fn withdraw_cancels_only_unapplied_batch() {
    let journal = Journal::default();
    let mut replica = fresh();
    let mut apply = |item| replica.apply(&journal.push(vec![item])).unwrap().remove(0);
    apply(open());
    let a = session(0, 0);
    let withdraw = |sequence| Item::Withdraw {
        request: request(a, sequence, 0),
    };
    let add = |sequence| commands_of(request(a, sequence, 0), &[Add(1, 5)]);
    let added = applied(&[Output::Number(5)]);
    assert_eq!(apply(add(0)), added);
    for item in [withdraw(0), add(0), withdraw(0)] {
        assert_eq!(apply(item), added);
    }
    for item in [withdraw(1), add(1), withdraw(1), add(1)] {
        assert_eq!(apply(item), ItemReply::Withdrawn);
    }
    let answered = Item::Withdraw {
        request: request(a, 0, 0),
    };
    assert_eq!(apply(commands_of(request(a, 2, 2), &[])), applied(&[]));
    assert_eq!(apply(answered), ItemReply::Answered);
    let nobody = Item::Withdraw {
        request: request(session(9, 9), 0, 0),
    };
    assert_eq!(apply(nobody), ItemReply::Expired);
    assert_eq!(replica.tally().sums, BTreeMap::from([(1, 5)]));
}

#[test]
fn sessions_expire_by_uptime() {
    let journal = Journal::default();
    let mut replica = fresh();
    let mut apply = |uptime, item| {
        let record = journal.push_entry(&entry(0, uptime, vec![item]));
        replica.apply(&record).unwrap().remove(0)
    };
    apply(0, open());
    assert_eq!(apply(EXPIRY - 1, batch(0, &[])), applied(&[]));
    assert_eq!(apply(EXPIRY - 1, batch(1, &[])), applied(&[]));
    assert_eq!(apply(EXPIRY, batch(2, &[Add(1, 1)])), ItemReply::Expired);
}

#[test]
fn superseded_state_does_not_change() {
    let loser = |commands: &[Command]| {
        let journal = Journal::default();
        let mut replica = fresh();
        let ours = Item::Verdict {
            winner: charter(CHARTER_ID),
        };
        let other = |n| Item::Verdict {
            winner: charter(CharterId::from_bytes([n; 16])),
        };
        let first = vec![open(), batch(0, commands), ours];
        replica.apply(&journal.push(first)).unwrap();
        assert!(replica.applier.superseded().is_none());
        let before = replica.tally();
        let after = vec![
            other(1),
            other(2),
            batch(1, &[Add(1, 1)]),
            open(),
            // This batch was applied earlier.
            commands_of(request(session(0, 0), 0, 0), commands),
        ];
        let expected = [
            ItemReply::Verdict,
            ItemReply::Verdict,
            ItemReply::Superseded,
            ItemReply::Superseded,
            ItemReply::Answered,
        ];
        assert_eq!(replica.apply(&journal.push(after)).unwrap(), expected);
        let again = vec![commands_of(request(session(0, 0), 1, 0), &[Add(1, 1)])];
        let again = replica.apply(&journal.push(again)).unwrap();
        assert_eq!(again, [ItemReply::Superseded]);
        assert_eq!(replica.tally(), before);
        let superseded = replica.applier.superseded().unwrap();
        assert_eq!(superseded.winner, *charter(CharterId::from_bytes([1; 16])));
        superseded.commands
    };
    assert!(loser(&[Add(1, 1)]));
    assert!(!loser(&[]), "an empty charter can dissolve");
}

#[test]
fn ended_charter_resumes_with_its_state() {
    let journal = Journal::default();
    let mut replica = fresh();
    let winner = || charter(CharterId::from_bytes([1; 16]));
    let end = |empty| Item::End {
        winner: winner(),
        empty,
    };
    let mut apply = |items| replica.apply(&journal.push(items)).unwrap();
    apply(vec![open(), batch(0, &[Add(1, 1)])]);
    // This `End` was proposed while the charter was still empty.
    let after = apply(vec![end(true), batch(1, &[Add(1, 1)])]);
    assert_eq!(after, [ItemReply::Verdict, applied(&[Output::Number(2)])]);
    let after = apply(vec![end(false), batch(2, &[Add(1, 1)]), open()]);
    let refused = ItemReply::Superseded;
    assert_eq!(after, [ItemReply::Verdict, refused.clone(), refused]);
    let after = apply(vec![Item::Resume, batch(2, &[Add(1, 1)])]);
    assert_eq!(after, [ItemReply::Verdict, applied(&[Output::Number(3)])]);
    assert!(replica.applier.superseded().is_none());
}

#[test]
fn charter_stopped_by_the_first_release_resumes() {
    let journal = Journal::default();
    let mut replica = fresh();
    let mut apply = |items| replica.apply(&journal.push(items)).unwrap();
    let winner = charter(CharterId::from_bytes([1; 16]));
    apply(vec![
        open(),
        batch(0, &[Add(1, 1)]),
        Item::Verdict { winner },
    ]);
    assert_eq!(apply(vec![batch(1, &[Add(1, 1)])]), [ItemReply::Superseded]);
    let after = apply(vec![Item::Resume, batch(1, &[Add(1, 1)])]);
    assert_eq!(after, [ItemReply::Verdict, applied(&[Output::Number(2)])]);
}

#[test]
fn empty_charter_ends_and_can_dissolve() {
    let journal = Journal::default();
    let mut replica = fresh();
    let winner = charter(CharterId::from_bytes([1; 16]));
    let end = Item::End {
        winner,
        empty: true,
    };
    replica.apply(&journal.push(vec![open(), end])).unwrap();
    assert!(!replica.applier.superseded().unwrap().commands);
}

#[test]
fn time_does_not_go_back() {
    let journal = Journal::default();
    let mut replica = fresh();
    replica.apply(&journal.push(vec![open()])).unwrap();
    let last = 253_402_300_799_999;
    let table = [
        (0, 0),
        (1000, 1000),
        (999, 1000),
        (2000, 2000),
        (u64::MAX, last),
        (3000, last),
    ];
    for (sequence, (stamp, shown)) in (0..).zip(table) {
        let record = journal.push_entry(&entry(stamp, 0, vec![batch(sequence, &[Now])]));
        let replies = replica.apply(&record).unwrap();
        assert_eq!(output(&replies[0]), Output::Number(shown));
    }
}

#[test]
fn context_is_identical_on_every_replica() {
    let journal = Journal::default();
    let other = PeerId::from_bytes([8; 32]);
    let items = vec![
        open(),
        Item::Open { peer: other },
        batch(0, &[Draw]),
        batch(1, &[Draw]),
        batch(2, &[Index]),
        batch(3, &[Caller]),
        commands_of(request(session(0, 1), 0, 0), &[Caller]),
    ];
    let record = journal.push(items);
    let replies = fresh().apply(&record).unwrap();
    assert_eq!(replies, fresh().apply(&record).unwrap());
    let Output::Numbers([a, b]) = output(&replies[2]) else {
        panic!("{replies:?}");
    };
    let Output::Numbers([c, d]) = output(&replies[3]) else {
        panic!("{replies:?}");
    };
    let different: std::collections::BTreeSet<_> = [a, b, c, d].into();
    assert_eq!(different.len(), 4, "{different:?}");
    assert_eq!(output(&replies[4]), Output::Numbers([0, 1]));
    assert_eq!(output(&replies[5]), Output::Caller(PEER));
    assert_eq!(output(&replies[6]), Output::Caller(other));
}

#[test]
fn undecodable_entry_stops_replica() {
    let unknown = |count, commands: &[u8]| {
        let items = vec![
            open(),
            Item::Commands {
                request: request(session(0, 0), 0, 0),
                count,
                commands: Bytes::copy_from_slice(commands),
            },
        ];
        let payload = entry(0, 0, items).encode().unwrap();
        (1, payload)
    };
    let add = wire::encode(&Add(1, 1)).unwrap();
    let mut trailing = add.clone();
    trailing.push(0);
    let is_unknown = |fatal: &FatalError| matches!(fatal, FatalError::Unknown { index: 0, .. });
    let is_malformed = |fatal: &FatalError| matches!(fatal, FatalError::Malformed { index: 0, .. });
    let is_format = |fatal: &FatalError| matches!(fatal, FatalError::Format { found: 2, .. });
    let good = unknown(1, &add);
    type Case<'a> = (&'a str, (u8, Bytes), &'a dyn Fn(&FatalError) -> bool);
    let table: [Case<'_>; 7] = [
        ("an unknown variant", unknown(1, &[99]), &is_unknown),
        ("one too few", unknown(2, &add), &is_unknown),
        ("one too many", unknown(1, &trailing), &is_unknown),
        (
            "over the limit",
            unknown(MAX_COMMANDS + 1, &[]),
            &is_unknown,
        ),
        ("another format", (2, good.1.clone()), &is_format),
        ("no entry", (1, good.1.slice(1..)), &is_malformed),
        ("nothing", (1, Bytes::new()), &is_malformed),
    ];
    for (name, (format, payload), expected) in table {
        let journal = Journal::default();
        let mut replica = fresh();
        let record = journal.push_record(Kind::Commands { format }, payload);
        let fatal = replica.apply(&record).unwrap_err();
        assert!(expected(&fatal), "{name}: {fatal}");
        assert!(
            replica.apply(&record).is_err(),
            "{name}: the replica did not stop"
        );
        assert_eq!(replica.tally().commands, 0, "{name}");
    }
    let record = Journal::default().push_record(Kind::Commands { format: 1 }, good.1);
    fresh().apply(&record).unwrap();
}

#[test]
fn entries_are_applied_in_order() {
    let journal = Journal::default();
    for _ in 0..4 {
        journal.push_record(Kind::Blank, Bytes::new());
    }
    let records = journal.all();
    for (first, second) in [(0, 0), (1, 0), (0, 2), (1, 3)] {
        let mut replica = fresh();
        replica.apply(&records[first]).unwrap();
        let fatal = replica.apply(&records[second]).unwrap_err();
        assert!(matches!(fatal, FatalError::Order { .. }), "{fatal}");
    }
}

#[test]
fn digest_in_an_old_entry_is_ignored() {
    let mut plain = fresh();
    let mut checked = fresh();
    let wrong = Check {
        at: 0,
        digest: [0; 32],
    };
    for (replica, check) in [(&mut plain, None), (&mut checked, Some(wrong))] {
        let journal = Journal::default();
        replica.apply(&journal.push(vec![open()])).unwrap();
        let record = journal.push_entry(&Entry {
            check,
            ..entry(0, 0, vec![batch(0, &[Add(1, 1)])])
        });
        replica.apply(&record).unwrap();
    }
    assert_eq!(checked.contents(), plain.contents());
}

#[test]
fn machine_validates_batches_and_queries() {
    let mut machine = Machine::plain::<Tally>();
    let add = wire::encode(&Add(1, 5)).unwrap();
    assert_eq!(machine.check(1, &add, &mut |_| ()), Ok(()));
    assert_matches!(
        machine.check(2, &add, &mut |_| ()),
        Err(CheckError::Unknown(_))
    );
    assert_matches!(
        machine.check(u32::MAX, &add, &mut |_| ()),
        Err(CheckError::TooMany { .. })
    );
    let record = Journal::default().push(vec![open(), batch(0, &[Add(1, 5)])]);
    let mut applier = Applier::new(machine.share(), CHARTER_ID, None).unwrap();
    applier.apply(&record).unwrap();
    let ask = |machine: &Machine, query| machine.query(&wire::encode(&query).unwrap());
    let five = wire::encode(&5u64).unwrap();
    assert_eq!(ask(&machine, Query::Sum(1)), Ok(five.clone()));
    let message = "no answer".into();
    assert_eq!(
        ask(&machine, Query::Panic),
        Err(QueryError::Panicked { message })
    );
    assert_matches!(machine.query(&[9]), Err(QueryError::Unknown(_)));
    // Queries do not change the state. A torn state answers no queries.
    assert_eq!(ask(&machine, Query::Sum(1)), Ok(five));
    machine.reset().unwrap();
    assert_eq!(ask(&machine, Query::Sum(1)), Err(QueryError::Restoring));
    assert_eq!(machine.local().typed::<Tally>().read(Clone::clone), None);
    machine.mark_readable();
    assert_eq!(ask(&machine, Query::Sum(1)), Ok(vec![0]));
}

proptest! {
    /// Any payload is either applied or stops the replica with an error.
    #[test]
    fn arbitrary_payload_does_not_panic(format in 0..=ENTRY_FORMAT + 1, bytes: Vec<u8>) {
        let record = Journal::default().push_record(Kind::Commands { format }, bytes.into());
        drop(fresh().apply(&record));
    }

    #[test]
    fn arbitrary_commands_do_not_panic(count in 0u32..4, commands: Vec<u8>) {
        let journal = Journal::default();
        let mut replica = fresh();
        replica.apply(&journal.push(vec![open()])).unwrap();
        let item = Item::Commands { request: request(session(0, 0), 0, 0), count, commands: commands.into() };
        let record = journal.push(vec![item]);
        let applied = replica.applier.apply(&record);
        let named = matches!(applied, Ok(_) | Err(ApplyError::Failed(_) | ApplyError::Fatal(FatalError::Unknown { .. })));
        prop_assert!(named, "{:?}", applied);
    }
}
