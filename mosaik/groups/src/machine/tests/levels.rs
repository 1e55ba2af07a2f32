//! Tests of the format level: the entries that raise it, the snapshots of each level, and the annex.

use mosaik_base::rt::Tasks;

use super::{imports::steps, versions::calls, *};
use crate::{
    machine::{
        ImportReply,
        fixtures::{NOTED, Noted, WITH_ANNEX, WITHOUT_ANNEX},
    },
    proto::level::Level,
    storage::Storage,
};

/// A replica of [`Noted`] with its log.
struct Member {
    applier: Applier,
    machine: Machine,
    journal: Journal,
    store: SnapshotStore,
    /// The format number of the entries with items.
    format: u8,
}

impl Member {
    /// Creates a replica that has opened a session and has reached `level`.
    fn at(level: Level) -> Self {
        let machine = Machine::plain::<Noted>();
        let mut member = Self {
            applier: Applier::new(machine.share(), CHARTER_ID, None).unwrap(),
            machine,
            journal: Journal::default(),
            store: SnapshotStore::memory(group(), CHARTER_ID),
            format: match level {
                Level::V4 | Level::V5 => UNSEALED_FORMAT,
                Level::V6 => level.number(),
            },
        };
        member.apply(vec![open()]);
        if level == Level::V5 {
            member.raise(level.number()).unwrap();
        }
        member
    }

    /// Creates a replica at level 5 whose state is [`NOTED`].
    fn noted() -> Self {
        let mut member = Self::at(Level::V5);
        member.apply(vec![calls(0, &[("add", 9), ("note", 7)])]);
        member
    }

    fn apply(&mut self, items: Vec<Item>) -> Vec<ItemReply> {
        let record = self.journal.push_in(self.format, items);
        self.applier.apply(&record).unwrap()
    }

    fn raise(&mut self, format: u8) -> Result<Vec<ItemReply>, ApplyError> {
        let record = self.journal.push_in(format, Vec::new());
        self.applier.apply(&record)
    }

    fn state(&self) -> Noted {
        let local = self.machine.local().typed::<Noted>();
        local.read(Clone::clone).unwrap()
    }

    /// The level in a snapshot. The applier must report the same level.
    fn level(&self) -> Level {
        let (state, _) = State::decode(&self.content()).unwrap();
        assert_eq!(state.schema.level, self.applier.state().schema.level);
        state.schema.level
    }

    /// The content of a snapshot.
    fn content(&self) -> Vec<u8> {
        let mut content = Vec::new();
        (self.applier.freeze().unwrap().encode)(&mut content).unwrap();
        content
    }

    fn export(&self) -> Vec<u8> {
        self.machine.export(0).into_bytes().unwrap()
    }

    /// The digest that replicas compare. A decoded copy of the state must have it too.
    fn digest(&self) -> u64 {
        let frozen = self.machine.freeze();
        assert_eq!(frozen.digest_of_copy(), frozen.digest());
        frozen.digest().unwrap().digest
    }

    async fn publish_snapshot(&self) {
        let image = self.applier.freeze().unwrap();
        let snapshot = self.store.write(image).await.unwrap();
        let storage = Storage::volatile(&Tasks::new(tracing::Span::none()));
        let log = storage.open_group(group()).await.unwrap();
        self.store.publish(&log, snapshot).await.unwrap();
    }
}

#[test]
fn raise_sets_level_and_is_no_command() {
    let mut member = Member::at(Level::V4);
    assert_eq!(member.level(), Level::V4);
    // A new leader may propose the raise again.
    for _ in 0..2 {
        assert!(member.raise(5).unwrap().is_empty());
        assert_eq!(member.level(), Level::V5);
        assert!(!member.applier.has_commands());
        assert_eq!(member.state(), Noted::default());
    }
}

#[test]
fn raise_to_unknown_level_stops_replica() {
    // No entry states level 4, because every group begins there.
    for found in [4, 7] {
        let expected = FatalError::Format {
            index: 1,
            found,
            known: Level::V6,
        };
        let raised = Member::at(Level::V4).raise(found);
        assert_eq!(raised, Err(ApplyError::Fatal(expected)));
    }
}

#[test]
fn entry_raises_level_before_its_commands_run() {
    let mut member = Member::at(Level::V4);
    member.format = ENTRY_FORMAT;
    member.apply(vec![calls(0, &[("add", 9), ("note", 7)])]);
    assert_eq!(member.level(), Level::V6);
    assert_eq!(member.export(), WITH_ANNEX);
}

#[test]
fn entry_of_earlier_format_keeps_level() {
    for format in [UNSEALED_FORMAT, Level::V5.number()] {
        let mut member = Member::at(Level::V6);
        member.raise(format).unwrap();
        assert_eq!(member.level(), Level::V6, "{format}");
    }
}

#[test]
fn first_entry_raises_type_without_annex() {
    let mut replica = fresh();
    let record = Journal::default().push(vec![open()]);
    replica.apply(&record).unwrap();
    assert_eq!(replica.contents().0.schema.level, Level::V6);
    assert!(!replica.applier.has_commands());
}

#[test]
fn snapshot_states_only_a_level_above_4() {
    for (level, is_held, first_byte) in [
        (Level::V4, false, 1),
        (Level::V4, true, 2),
        (Level::V5, false, 5),
        (Level::V5, true, 5),
        (Level::V6, false, 6),
        (Level::V6, true, 6),
    ] {
        let mut member = Member::at(level);
        member.apply(vec![Item::Hold(is_held)]);
        assert_eq!(member.content()[0], first_byte, "{level} {is_held}");
    }
}

#[tokio::test]
async fn snapshot_at_5_restores_level_hold_and_annex() {
    let mut member = Member::noted();
    member.apply(vec![Item::Hold(true)]);
    let image = member.applier.freeze().unwrap();
    let snapshot = member.store.write(image).await.unwrap();

    let mut other = Member::at(Level::V4);
    let restored = replay::restore(&mut other.applier, &snapshot).await;
    assert_eq!(restored, Ok(()));
    assert_eq!(other.level(), Level::V5);
    assert_eq!(other.state(), NOTED);
    let (state, _) = State::decode(&other.content()).unwrap();
    assert!(state.schema.is_held);
}

#[tokio::test]
async fn snapshot_of_later_level_is_no_damage() {
    let mut member = Member::noted();
    let mut content = member.content();
    content[0] = 7;
    let mut image = member.applier.freeze().unwrap();
    image.encode = Box::new(move |write| write.write_all(&content));
    image.read_back = Box::new(|_| Ok(()));
    let snapshot = member.store.write(image).await.unwrap();

    let restored = replay::restore(&mut member.applier, &snapshot).await;
    let Err(FatalError::Restore { reason }) = &restored else {
        panic!("{restored:?}");
    };
    assert!(reason.contains("format level 7"), "{reason}");
}

#[test]
fn annex_changes_export_and_digest_only_if_filled() {
    // The serde form has no note, so this is the digest of the state alone.
    let plain = wire::digest(&NOTED, &[]).unwrap();
    for level in [Level::V4, Level::V5, Level::V6] {
        let mut member = Member::at(level);
        member.apply(vec![calls(0, &[("add", 9)])]);
        assert_eq!(member.export(), WITHOUT_ANNEX);
        assert_eq!(member.digest(), plain);
    }

    let mut member = Member::noted();
    assert_eq!(member.export(), WITH_ANNEX);
    let with_note = member.digest();
    assert_ne!(with_note, plain);
    member.apply(vec![calls(1, &[("note", 8)])]);
    assert_ne!(member.digest(), with_note);
}

#[tokio::test]
async fn undo_of_panic_keeps_level_and_annex() {
    for source in ["checkpoint", "snapshot", "log"] {
        let mut member = Member::noted();
        match source {
            "checkpoint" => member.applier.keep(),
            "snapshot" => member.publish_snapshot().await,
            _ => {}
        }
        let batch = calls(1, &[("note", 8), ("fail", 0)]);
        let record = member.journal.push_in(member.format, vec![batch]);
        // Without the entries, an undo that has ignored its source fails.
        let purged = Journal::default();
        let log = match source {
            "log" => &member.journal,
            _ => &purged,
        };
        let replies = replay::apply(&mut member.applier, &record, &member.store, log).await;
        let expected = panicked(1, "broken on purpose");
        assert_eq!(replies, Ok(Ok(vec![expected])), "{source}");
        assert_eq!(member.state(), NOTED, "{source}");
        assert_eq!(member.level(), Level::V5, "{source}");
    }
}

#[test]
fn check_of_state_accepts_each_known_level() {
    let machine = Machine::plain::<Noted>();
    machine.check_state(WITHOUT_ANNEX).unwrap();
    machine.check_state(WITH_ANNEX).unwrap();
    machine.check_state(&[9, 6, 7]).unwrap();
    machine.check_state(&[9, 7, 7]).unwrap_err();
}

#[test]
fn import_of_annex_needs_level_and_keeps_it() {
    let of_later_level: &[u8] = &[9, 6, 7];
    let without_note = Noted { note: 0, ..NOTED };
    for (level, stored, imported) in [
        (Level::V4, WITHOUT_ANNEX, Some(&without_note)),
        (Level::V4, WITH_ANNEX, None),
        (Level::V5, WITHOUT_ANNEX, Some(&without_note)),
        (Level::V5, WITH_ANNEX, Some(&NOTED)),
        (Level::V5, of_later_level, None),
        (Level::V6, WITH_ANNEX, Some(&NOTED)),
        (Level::V6, &[9, 7, 7], None),
    ] {
        let mut member = Member::at(level);
        let reply = member.apply(steps(stored)).pop().unwrap();
        let expected = match imported {
            Some(_) => ImportReply::Imported,
            None => ImportReply::Unreadable,
        };
        assert_eq!(reply, ItemReply::Import(expected), "{level} {stored:?}");
        assert_eq!(member.state(), imported.cloned().unwrap_or_default());
        assert_eq!(member.level(), level);
    }
}
