//! Tests that a replica whose own run counts undoes exactly the items that panic.

use std::{
    assert_matches,
    sync::atomic::{AtomicU64, Ordering},
};

use super::*;
use crate::{
    common::guard::MAX_MESSAGE,
    machine::{
        application::MAX_OUTPUT,
        entry::{MAX_CALLS_OUTPUT, Outputs},
    },
    snapshot::format::Snapshot,
};

use Command::{Add, Fill, Moody, Mumble, Panic, Talk};

fn panic(message: &str) -> Command {
    Panic(message.into())
}

/// Takes a snapshot and publishes it through a temporary log.
async fn snapshot(replica: &mut Replica) -> Snapshot {
    let snapshot = replica.store.write(replica.freeze()).await.unwrap();
    let storage =
        crate::storage::Storage::volatile(&mosaik_base::rt::Tasks::new(tracing::Span::none()));
    let log = storage.open_group(group()).await.unwrap();
    let current = replica.store.publish(&log, snapshot).await.unwrap();
    replica.applier.forget_until(current.header().last);
    current
}

/// Builds replicas that reach the same entry by replay, and from a snapshot if one is given.
async fn others(journal: &Journal, from: Option<Snapshot>) -> Vec<Replica> {
    let mut replayed = fresh();
    replayed.catch_up(journal).await;
    let mut others = vec![replayed];
    if let Some(snapshot) = from {
        let mut restored = fresh();
        replay::restore(&mut restored.applier, &snapshot)
            .await
            .unwrap();
        restored.catch_up(journal).await;
        others.push(restored);
    }
    others
}

#[tokio::test]
async fn only_panicked_item_is_undone() {
    let journal = Journal::default();
    let mut replica = fresh();
    let entries = [
        (vec![open()], vec![ItemReply::Opened(session(0, 0))]),
        (
            vec![
                batch(0, &[Add(1, 5)]),
                batch(1, &[Add(1, 1), panic("first"), Add(1, 1)]),
                batch(2, &[Add(1, 2)]),
                batch(3, &[panic("second")]),
                batch(4, &[Add(1, 3)]),
            ],
            vec![
                applied(&[Output::Number(5)]),
                panicked(1, "first"),
                applied(&[Output::Number(7)]),
                panicked(0, "second"),
                applied(&[Output::Number(10)]),
            ],
        ),
        // A duplicate is not applied again, and the next item finds the state intact.
        (
            vec![
                commands_of(request(session(0, 0), 3, 3), &[panic("second")]),
                batch(5, &[panic("third")]),
                batch(6, &[Add(1, 4)]),
            ],
            vec![
                ItemReply::Answered,
                panicked(0, "third"),
                applied(&[Output::Number(14)]),
            ],
        ),
        (
            vec![commands_of(request(session(0, 0), 5, 5), &[panic("third")])],
            vec![ItemReply::Answered],
        ),
    ];
    for (items, expected) in entries {
        let record = journal.push(items);
        assert_eq!(replica.apply_any(&record, &journal).await, expected);
    }
    assert_eq!(replica.tally().sums, BTreeMap::from([(1, 14)]));
    assert_eq!(replica.tally().commands, 4);
    for other in others(&journal, None).await {
        assert_eq!(other.contents(), replica.contents());
    }
}

#[tokio::test(start_paused = true)]
async fn undo_beside_costly_copy_makes_no_checkpoint() {
    let journal = Journal::default();
    let mut replica = fresh();
    let record = journal.push(vec![open(), batch(0, &[Add(1, 5)])]);
    replica.apply_any(&record, &journal).await;
    snapshot(&mut replica).await;
    let recorder = replica.applier.recorder().clone();
    let slow_copy = tokio::time::advance(std::time::Duration::from_secs(1));
    recorder.charge(|| futures::FutureExt::now_or_never(slow_copy));

    for (sequence, is_held) in [(1, true), (3, false)] {
        let _held = is_held.then(|| recorder.hold_copy());
        let torn = batch(sequence + 1, &[Add(1, 100), panic("no")]);
        let record = journal.push(vec![batch(sequence, &[Add(1, 1)]), torn]);
        replica.apply_any(&record, &journal).await;
        assert_eq!(replica.applier.kept().is_none(), is_held);
    }
    assert_eq!(replica.tally().sums, BTreeMap::from([(1, 7)]));
}

/// Builds an item of independent calls for the first session.
fn calls(sequence: u64, commands: &[Command]) -> Item {
    match batch(sequence, commands) {
        Item::Commands {
            request,
            count,
            commands,
        } => Item::Calls {
            request,
            count,
            commands,
        },
        other => panic!("{other:?}"),
    }
}

/// The reply to independent calls whose applied prefix returned `outputs`.
fn first(outputs: &[Output]) -> ItemReply {
    let mut ends = Vec::new();
    let mut bytes = Vec::new();
    for output in outputs {
        bytes.extend(wire::encode(output).unwrap());
        ends.push(bytes.len());
    }
    ItemReply::Applied(Outputs::encode(&ends, &bytes).unwrap().into())
}

#[tokio::test]
async fn independent_calls_before_panic_are_applied() {
    let journal = Journal::default();
    let mut replica = fresh();
    let number = Output::Number;
    let items = vec![
        open(),
        calls(0, &[Add(1, 5), Add(1, 1)]),
        calls(1, &[Add(1, 1), panic("no"), Add(1, 1)]),
        calls(2, &[panic("no"), Add(1, 1)]),
        calls(3, &[]),
        batch(4, &[Add(1, 1)]),
    ];
    let expected = [
        first(&[number(5), number(6)]),
        first(&[number(7)]),
        first(&[]),
        first(&[]),
        applied(&[number(8)]),
    ];
    let replies = replica.apply_any(&journal.push(items), &journal).await;
    assert_eq!(replies[1..], expected);
    assert_eq!(replica.tally().commands, 4);
    for other in others(&journal, None).await {
        assert_eq!(other.contents(), replica.contents());
    }
}

#[test]
fn independent_calls_stop_at_output_limit() {
    let journal = Journal::default();
    let mut replica = fresh();
    let third = u32::try_from(MAX_CALLS_OUTPUT / 3).unwrap();
    // Nearly the maximum output of a single call.
    let most = u32::try_from(MAX_OUTPUT - 100).unwrap();
    let items = vec![
        open(),
        calls(0, &[Talk(third), Talk(third), Talk(third), Add(1, 1)]),
        calls(1, &[Talk(1), Talk(most), Add(1, 1)]),
    ];
    let replies = replica.apply(&journal.push(items)).unwrap();
    let counts = replies[1..].iter().map(|reply| match reply {
        ItemReply::Applied(outputs) => Outputs::decode(outputs).unwrap().iter().len(),
        other => panic!("{other:?}"),
    });
    assert!(counts.eq([3, 2]));
}

#[tokio::test]
async fn duplicate_of_panicked_item_returns_panic() {
    let journal = Journal::default();
    let mut replica = fresh();
    let session = session(0, 0);
    let item = || commands_of(request(session, 0, 0), &[panic("no")]);
    let record = journal.push(vec![open(), item(), item()]);
    let replies = replica.apply_any(&record, &journal).await;
    assert_eq!(replies[1..], [panicked(0, "no"), panicked(0, "no")]);
}

/// The item is the first to be replayed, and an earlier command of its batch has already produced
/// output.
#[tokio::test]
async fn cached_panic_reply_has_no_partial_output() {
    let journal = Journal::default();
    let mut replica = fresh();
    let session = session(0, 0);
    let opening = journal.push(vec![open()]);
    replica.apply_any(&opening, &journal).await;
    let taken = snapshot(&mut replica).await;
    let item = || commands_of(request(session, 0, 0), &[Add(1, 5), panic("no")]);
    for _ in 0..2 {
        let record = journal.push(vec![item()]);
        let replies = replica.apply_any(&record, &journal).await;
        assert_eq!(replies, [panicked(1, "no")]);
    }
    for other in others(&journal, Some(taken)).await {
        assert_eq!(other.contents(), replica.contents());
    }
}

/// Covers snapshots before, between and after panics, and a snapshot that is newer than the
/// checkpoint.
#[tokio::test]
#[ignore = "long"]
async fn undo_restores_from_snapshot() {
    let entry = |n: u64| {
        let item = match n % 4 {
            0 => vec![batch(n, &[panic("now and then")])],
            1 => vec![batch(n, &[Add(1, n)])],
            2 => vec![batch(n, &[Add(2, n), Add(3, n)])],
            _ => vec![batch(n, &[Fill(400_000)])],
        };
        if n == 0 { vec![open()] } else { item }
    };
    for at in 0..20 {
        let journal = Journal::default();
        let mut replica = fresh();
        let mut taken = None;
        for n in 0..20 {
            let record = journal.push(entry(n));
            replica.apply_any(&record, &journal).await;
            if n == at {
                taken = Some(snapshot(&mut replica).await);
            }
        }
        for other in others(&journal, taken).await {
            assert_eq!(other.contents(), replica.contents(), "snapshot at {at}");
        }
    }
}

#[tokio::test]
async fn panic_during_replay_is_undone() {
    let journal = Journal::default();
    let mut replica = fresh();
    let entries = [
        vec![open()],
        vec![
            batch(0, &[Moody]),
            batch(1, &[Add(1, 1)]),
            batch(2, &[Moody]),
        ],
        vec![batch(3, &[Moody])],
        vec![batch(4, &[Add(1, 2)])],
    ];
    for items in entries {
        let record = journal.push(items);
        replica.apply_any(&record, &journal).await;
    }
    assert_eq!(replica.tally().commands, 5);
    MOOD.set(true);
    let record = journal.push(vec![batch(5, &[panic("now")]), batch(6, &[Add(1, 4)])]);
    let replies = replica.apply_any(&record, &journal).await;
    MOOD.set(false);
    let expected = [panicked(0, "now"), applied(&[Output::Number(7)])];
    assert_eq!(replies, expected);
    // The three commands that panicked during the replay are undone.
    assert_eq!(replica.tally().commands, 3);
    // The replica has now diverged, which the digests reveal.
    let others = others(&journal, None).await;
    assert_ne!(others[0].contents().0.digests, replica.contents().0.digests);
}

#[tokio::test]
async fn unencodable_output_counts_as_panic() {
    let journal = Journal::default();
    let mut replica = fresh();
    let half = u32::try_from(MAX_OUTPUT / 2).unwrap();
    let long = "é".repeat(MAX_MESSAGE);
    let items = vec![
        open(),
        batch(0, &[Talk(half)]),
        batch(1, &[Add(1, 1), Talk(half), Talk(half)]),
        batch(2, &[Mumble]),
        batch(3, &[panic(&long)]),
        batch(4, &[Add(1, 1)]),
    ];
    let replies = replica.apply_any(&journal.push(items), &journal).await;
    assert_matches!(replies[1], ItemReply::Applied(_));
    let is_panic = |reply: &ItemReply, at, text: &str| match reply {
        ItemReply::Panicked { command, message } => *command == at && message.contains(text),
        _ => false,
    };
    assert!(is_panic(&replies[2], 2, "over"), "{:?}", replies[2]);
    assert!(is_panic(&replies[3], 0, "encoded"), "{:?}", replies[3]);
    assert_eq!(replies[4], panicked(0, &long[..MAX_MESSAGE]));
    assert_eq!(replies[5], applied(&[Output::Number(1)]));
}

#[tokio::test]
async fn panic_message_does_not_affect_digest() {
    let journal = Journal::default();
    let mut one = fresh();
    let mut other = Replica::<1>::new();
    journal.push(vec![open(), batch(0, &[panic("no")])]);
    one.catch_up(&journal).await;
    other.catch_up(&journal).await;
    let one = one.contents().0;
    let other = other.contents().0;
    assert_ne!(one.sessions, other.sessions, "sessions cache the message");
    assert_eq!(one.digests, other.digests);
}

/// A log that can simulate purging, and asserts that the state is hidden during each read.
struct Watched<'a> {
    journal: &'a Journal,
    local: Local<Tally>,
    purged: AtomicU64,
    /// The number of entries read.
    read: AtomicU64,
}

impl<'a> Watched<'a> {
    fn new(journal: &'a Journal, replica: &Replica) -> Self {
        Self {
            journal,
            local: replica.local.clone(),
            purged: AtomicU64::new(0),
            read: AtomicU64::new(0),
        }
    }
}

impl Records for Watched<'_> {
    fn read(&self, range: Range<u64>) -> Result<Vec<Record>, FatalError> {
        assert!(self.local.is_torn(), "a torn state is readable");
        let first = range.start.max(self.purged.load(Ordering::Relaxed));
        let records = self.journal.read(first..range.end)?;
        self.read.fetch_add(records.len() as u64, Ordering::Relaxed);
        Ok(records)
    }
}

#[tokio::test]
async fn state_is_hidden_during_restore() {
    let journal = Journal::default();
    let mut replica = fresh();
    replica
        .apply_any(&journal.push(vec![open()]), &journal)
        .await;
    let log = Watched::new(&journal, &replica);
    let record = journal.push(vec![batch(0, &[panic("no")])]);
    replica.apply_any(&record, &log).await;
    assert_eq!(log.read.load(Ordering::Relaxed), 1);
    assert_eq!(replica.tally(), Tally::default());
}

/// Entries before the previous panic are not replayed again.
#[tokio::test]
async fn later_panic_replays_from_checkpoint() {
    let journal = Journal::default();
    let mut replica = fresh();
    let log = Watched::new(&journal, &replica);
    let mut read = Vec::new();
    for n in 0..100 {
        let panics = [50, 60, 61].contains(&n);
        let command = if panics { panic("no") } else { Add(1, n) };
        let item = if n == 0 { open() } else { batch(n, &[command]) };
        replica.apply_any(&journal.push(vec![item]), &log).await;
        if panics {
            read.push(log.read.swap(0, Ordering::Relaxed));
        }
    }
    assert_eq!(read, [50, 10, 1]);
    assert_eq!(log.read.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn undo_over_purged_entries_needs_snapshot() {
    let journal = Journal::default();
    let mut replica = fresh();
    for n in 0..4 {
        let items = vec![if n == 0 {
            open()
        } else {
            batch(n, &[Add(1, n)])
        }];
        replica.apply_any(&journal.push(items), &journal).await;
    }
    let log = Watched {
        purged: AtomicU64::new(2),
        ..Watched::new(&journal, &replica)
    };
    let record = journal.push(vec![batch(4, &[panic("no")])]);
    let applied = replay::apply(&mut replica.applier, &record, &replica.store, &log).await;
    assert_eq!(applied, Err(FatalError::Missing { index: 0 }));
    assert_eq!(replica.local.read(Clone::clone), None);

    let mut replica = fresh();
    for record in &journal.all()[..4] {
        replica.apply_any(record, &journal).await;
        if record.id.index == 2 {
            snapshot(&mut replica).await;
        }
    }
    let log = Watched {
        purged: AtomicU64::new(3),
        ..Watched::new(&journal, &replica)
    };
    let replies = replica.apply_any(&record, &log).await;
    assert_eq!(replies, [panicked(0, "no")]);
    assert_eq!(replica.tally().sums, BTreeMap::from([(1, 6)]));
}
