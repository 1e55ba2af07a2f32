//! The limits of a feed's ring, and how watchers move through it.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use mosaik_base::wire;

use super::*;
use crate::collections::{
    any_state::typed,
    reading::Selection,
    set::state::{SetChange, SetState},
    state::changes::Changes,
};

/// The feed of a set of strings, which has published its empty state at version 1.
fn feed() -> Feed {
    let state = Arc::new(SetState::<String>::default());
    let feed = Feed::new(state.clone());
    feed.add(
        Cursor::bare(1),
        state,
        &mut Changes::<SetChange<String>>::ignored(),
    );
    feed
}

/// Publishes insertions together, each with the version of its entry.
fn publish<T: ToString>(feed: &Feed, inserted: impl IntoIterator<Item = (u64, T)>) {
    let mut changes = Changes::<SetChange<String>>::ignored();
    changes.restart(feed.capacity());
    let mut last = 0;
    for (version, element) in inserted {
        changes.set_version(version);
        changes.record(|| SetChange::Inserted(element.to_string()));
        last = version;
    }
    feed.add(Cursor::bare(last), feed.state(), &mut changes);
}

fn after(version: u64) -> Position {
    Position::after(Cursor::bare(version))
}

fn key(feed: &Feed, key: &str) -> Filter {
    let selection = Selection::Key(wire::encode(key).unwrap().into());
    Filter::new(&*feed.state(), &selection).unwrap()
}

fn elements(batch: &Batch) -> Vec<&str> {
    let mut elements = Vec::new();
    for (_, change) in &batch.changes {
        if let SetChange::<String>::Inserted(element) = typed(&**change) {
            elements.push(element.as_str());
        }
    }
    elements
}

fn batch(feed: &Feed, from: Position) -> Option<Batch> {
    lock(&feed.last).batch(&Filter::All, from)
}

#[test]
fn position_is_valid_however_entries_were_published() {
    let [together, apart] = [feed(), feed()];
    let inserted = [(2, "a"), (2, "b"), (4, "c"), (5, "d")];
    publish(&together, inserted);
    for entry in inserted.chunk_by(|one, other| one.0 == other.0) {
        publish(&apart, entry.iter().copied());
    }
    let within = |mark| Position::within(Cursor::START, mark);
    for feed in [together, apart] {
        feed.pass(Cursor::bare(6));
        for (from, expected) in [
            (after(0), None),
            (after(1), Some("abcd")),
            (within((1, 1)), None),
            (within((2, 1)), Some("bcd")),
            (within((2, u32::MAX)), Some("cd")),
            (after(3), Some("cd")),
            (after(4), Some("d")),
            (after(6), Some("")),
            (after(7), None),
        ] {
            let found = batch(&feed, from).map(|batch| elements(&batch).concat());
            assert_eq!(found.as_deref(), expected, "{from:?}");
        }
    }
}

#[test]
fn large_entry_continues_in_next_batch() {
    let feed = feed();
    publish(&feed, (0..=PAGE_ROWS).map(|n| (2, n)));
    let first = batch(&feed, after(1)).unwrap();
    assert_eq!(first.changes.len(), PAGE_ROWS as usize);
    let second = batch(&feed, first.next).unwrap();
    assert_eq!(elements(&second), [PAGE_ROWS.to_string()]);
    assert_eq!(second.changes[0].0, (2, PAGE_ROWS + 1));
    assert_eq!(second.next, after(2));

    // A batch that is full at the end of an entry leaves nothing of that entry open.
    publish(&feed, [(3, "x".repeat(BATCH_BYTES)), (4, String::new())]);
    assert_eq!(batch(&feed, after(2)).unwrap().next, after(3));
}

#[test]
fn full_ring_drops_oldest_changes() {
    for capacity in [MAX_HELD, MAX_WATCHED] {
        let feed = feed();
        if capacity == MAX_WATCHED {
            feed.note_watched();
        }
        let last = capacity as u64 + 1;
        publish(&feed, (2..=last).map(|version| (version, "")));
        assert!(batch(&feed, after(1)).is_some());
        publish(&feed, [(last + 1, "")]);
        assert!(batch(&feed, after(1)).is_none());
        assert!(batch(&feed, after(2)).is_some());

        // An entry that overflows the ring leaves a gap, also for a feed that was up to date.
        publish(&feed, (0..=capacity).map(|_| (last + 2, "")));
        assert!(batch(&feed, after(last + 1)).is_none());
    }
}

#[test]
fn large_changes_are_dropped_unless_this_node_streams_them() {
    let large = "x".repeat(MAX_BYTES / 2);
    for is_streamed in [false, true] {
        let feed = feed();
        if is_streamed {
            feed.note_streamed();
        }
        publish(&feed, [(2, &large), (3, &large)]);
        assert_eq!(batch(&feed, after(1)).is_some(), is_streamed);
        assert!(batch(&feed, after(2)).is_some());
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn changes_of_other_keys_neither_wake_nor_outrun_a_watcher() {
    rt::simulated(1, async |_| {
        let feed = feed();
        let deadline = Some(rt::now() + Duration::from_secs(2));
        let [changed, quiet] = ["changed", "quiet"].map(|name| key(&feed, name));
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        let waker = Waker::from(woken.clone());
        let mut changed = pin!(feed.wait(&changed, after(1), deadline));
        let mut quiet = pin!(feed.wait(&quiet, after(1), deadline));
        for waiting in [changed.as_mut(), quiet.as_mut()] {
            assert!(waiting.poll(&mut Context::from_waker(&waker)).is_pending());
        }

        for version in [2, 3] {
            publish(&feed, (0..MAX_HELD).map(|n| (version, n)));
        }
        assert!(!woken.0.load(Ordering::Relaxed));
        publish(&feed, [(4, "changed")]);
        assert!(woken.0.load(Ordering::Relaxed));
        assert_eq!(elements(&changed.await.unwrap()), ["changed"]);

        let quiet = quiet.await.unwrap();
        assert!(quiet.changes.is_empty());
        assert_eq!(quiet.next, after(4));
        assert!(lock(&feed.last).waiters.is_empty());
    });
}
