//! The notes of deletions, beside the other changes of the directory.

use mosaik_base::id::PeerId;

use super::*;
use crate::keyed::proto::{
    directory::{Step, Terms},
    duty::{Export, Record, Stage},
};

const KEY: &str = "7";
const TERMS: Terms = Terms {
    founders: 1,
    needs_import: false,
};

fn apply(directory: &mut Directory, change: Change) {
    directory.apply(change, 0, 1).unwrap();
}

fn found(directory: &mut Directory, generation: Generation) {
    apply(directory, Change::Forget(KEY.into()));
    let claim = Change::Claim {
        key: KEY.into(),
        generation,
        terms: TERMS,
        host: PeerId::from_bytes([1; 32]),
        directory: 1,
    };
    apply(directory, claim);
}

fn delete(directory: &mut Directory, generation: Generation, note: Option<Deletion>) {
    let step = Change::Step(KEY.into(), generation, Step::Delete(None));
    apply(directory, step);
    if let Some(note) = note {
        apply(directory, note.noted(KEY, generation));
    }
}

fn note(is_forced: bool, has_export: bool) -> Deletion {
    Deletion {
        time: 0,
        is_forced,
        has_export,
        ends: Vec::new(),
    }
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
fn only_export_of_noted_deletion_expires() {
    use Stage::{Founded, SetAside};
    for (note, stage, is_back, expected) in [
        (None, Founded, false, Export::Lasting),
        (Some(note(false, true)), Founded, false, Export::Expiring),
        (Some(note(false, true)), Founded, true, Export::Expiring),
        (Some(note(true, true)), Founded, false, Export::Lasting),
        (Some(note(true, true)), Founded, true, Export::Lasting),
        (Some(note(true, false)), Founded, true, Export::None),
        (Some(note(false, false)), SetAside, false, Export::Lasting),
    ] {
        let mut directory = Directory::default();
        found(&mut directory, 5);
        delete(&mut directory, 5, note.clone());
        if is_back {
            found(&mut directory, 6);
        }
        let export = directory.export_of(record(5, stage));
        assert_eq!(export, expected, "{note:?} {stage:?} {is_back}");
    }
}

#[test]
fn note_of_refused_deletion_never_counts() {
    let mut directory = Directory::default();
    found(&mut directory, 5);
    apply(&mut directory, note(false, false).noted(KEY, 5));
    let export = |directory: &Directory| directory.export_of(record(5, Stage::Founded));
    assert_eq!(export(&directory), Export::Lasting);
    delete(&mut directory, 5, None);
    assert_eq!(export(&directory), Export::Lasting);
}

#[test]
fn oldest_positions_go_beyond_the_limit() {
    let mut directory = Directory::default();
    for (generation, time) in [(5, 30), (6, 10), (7, 20)] {
        let note = Deletion {
            time,
            ends: (0..=255).collect(),
            ..note(false, true)
        };
        found(&mut directory, generation);
        delete(&mut directory, generation, Some(note));
    }
    assert_eq!(directory.trimming(), []);
    for change in directory.trimming_to(1000) {
        apply(&mut directory, change);
    }
    assert_eq!(directory.trimming_to(1000), []);
    let notes = directory.deletion_notes();
    let sizes = notes.map(|(.., text)| Deletion::decode(text).unwrap().ends.len());
    assert_eq!(Vec::from_iter(sizes), [256, 0, 256]);
    assert_eq!(directory.final_ends(KEY), vec![Vec::from_iter(0..=255); 2]);
    assert!(directory.final_ends("8").is_empty());
    assert_eq!(directory.tombstones.len(), 3);
}
