//! The harnesses and the pinned formats of recordings.

use std::{io::Cursor, sync::Arc};

use mosaik_base::{
    fuzz::{encode, harness, round_trips},
    id::PeerId,
    schema::{FullSchema, Schema},
    wire,
};

use super::{
    ReplayError,
    calls::{Call, Calls},
    file::{Reader, prefix, seal},
    frame::{Assembler, Frame, Logged, Part, Start, Types},
};
use crate::{
    machine::{
        Entry, Item,
        entry::{MAX_ITEMS, UNSEALED_FORMAT},
        number,
        state::State,
        unsealed::{Panic, Place},
    },
    proto::{
        founding::charter::CharterId,
        log_id::LogId,
        seal::{Point, Typed},
        session::{Request, SessionId},
    },
    schema::{ProgramSchema, Role},
    storage::{Kind, Record},
};

round_trips!("frames": Frame);

harness!("snapshots", unrepaired_file, || vec![file_of(&seed())]);
harness!("snapshots", sealed_frames, || vec![encode(&seed())]);

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("recordings/frame": Frame);
#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_layouts!("recordings/file": || file_of(&[Frame::Chunk("state".into())]));

fn unrepaired_file(bytes: &[u8]) -> Option<()> {
    read(bytes).ok().map(drop)
}

fn sealed_frames(bytes: &[u8]) -> Option<()> {
    let frames: Vec<Frame> = wire::decode(bytes).ok()?;
    unrepaired_file(&file_of(&frames))
}

fn file_of(frames: &[Frame]) -> Vec<u8> {
    let mut file = prefix();
    for frame in frames {
        file.extend(seal(file.len() as u64, &encode(frame)));
    }
    file
}

/// Returns the calls of a file as JSON, and whether the file is torn.
fn read(file: &[u8]) -> Result<(Vec<String>, bool), ReplayError> {
    let mut reader = Reader::new(Box::new(Cursor::new(file.to_vec())), Assembler::default())?;
    let mut calls = None;
    let mut lines = Vec::new();
    while let Some(part) = reader.next_part()? {
        match part {
            Part::Beginning(beginning) => calls = Some(Calls::after(&beginning)?),
            Part::Types(types) => calls.as_mut().unwrap().set_types(types)?,
            Part::Digests(_) => {}
            Part::Entries(entries) => {
                for logged in &entries {
                    calls
                        .as_mut()
                        .unwrap()
                        .of_entry(logged, &[], &mut |call: Call| {
                            let line = String::from(call.to_json(Vec::new(), Vec::new()));
                            assert!(!line.contains('\n'), "{line}");
                            lines.push(line);
                            Ok::<_, ReplayError>(())
                        })?;
                }
            }
        }
    }
    Ok((lines, reader.is_torn()))
}

/// A snapshot in two chunks, and an entry in which a batch of two calls is repeated and panics.
fn seed() -> Vec<Frame> {
    let mut program = ProgramSchema::default();
    program.schema_mut().is_named = true;
    let takes = FullSchema::bare(&Schema::trace::<(String, u32)>().unwrap());
    program.add(
        (Role::Arguments, number("pay")),
        "what `pay` takes".into(),
        takes,
    );
    let types = Types {
        base: program.schema,
        program: Arc::default(),
        description: r#"{"methods":{"pay":{"names":["to","cents"]}}}"#.into(),
        checks_overflow: false,
    };
    let metadata = State {
        last: Some(LogId { term: 1, index: 6 }),
        ..State::default()
    };
    let snapshot = bytes::Bytes::from(metadata.encode().unwrap());
    let start = Start {
        group: "till".into(),
        charter: CharterId::from_bytes([3; 16]),
        epoch: 0,
        is_placed: false,
        types,
        snapshot_len: snapshot.len() as u64,
    };

    let call = |cents: u32| encode(&(number("pay").to_le_bytes(), "ann", cents));
    let batch: Item = Item::Commands {
        request: Request {
            session: SessionId(7 * MAX_ITEMS as u64),
            sequence: 0,
            unanswered: 0,
        },
        count: 2,
        commands: [call(1), call(2)].concat().into(),
    };
    let peer = PeerId::from_bytes([1; 32]);
    let entry = Entry {
        now: 1000,
        uptime: 5,
        check: None,
        items: vec![Item::Open { peer }, batch.clone(), batch],
    };
    let logged = Logged {
        record: Record {
            id: LogId { term: 1, index: 7 },
            kind: Kind::Commands {
                format: UNSEALED_FORMAT,
            },
            payload: entry.encode().unwrap(),
        },
        panics: vec![Panic {
            place: Place {
                index: 7,
                item: 1,
                command: 1,
            },
            text: "too much".into(),
            is_settled: true,
        }],
        results: Some(9),
    };
    vec![
        Frame::Start(Box::new(start)),
        Frame::Chunk(snapshot.slice(..3)),
        Frame::Chunk(snapshot.slice(3..)),
        Frame::Entries(vec![logged]),
        Frame::Digests(Point {
            index: 7,
            replies: 9,
            events: None,
            state: Some(Typed {
                schema: 1,
                digest: 2,
            }),
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        machine::ENTRY_FORMAT,
        proto::seal::{Build, Seal, SealedBy},
    };

    #[test]
    fn sealed_failure_is_listed_like_recorded_panic() {
        let mut frames = seed();
        let Frame::Entries(entries) = &mut frames[3] else {
            panic!("the seed has its entry after the snapshot");
        };
        let Logged { record, panics, .. } = &mut entries[0];
        let seal = Seal {
            by: SealedBy {
                peer: PeerId::from_bytes([1; 32]),
                build: Build::default(),
            },
            failures: vec![panics.remove(0).failure()],
            outcome: None,
            mark: None,
            fired: Vec::new(),
        };
        let format = ENTRY_FORMAT;
        record.kind = Kind::Commands { format };
        record.payload = Entry::sealed(&record.payload, &seal).unwrap();
        let lines = |frames: &[Frame]| read(&file_of(frames)).unwrap();
        assert_eq!(lines(&frames), lines(&seed()));
    }

    #[test]
    fn repeated_batch_is_listed_once_with_its_panic() {
        let (lines, is_torn) = read(&file_of(&seed())).unwrap();
        assert!(!is_torn);
        assert_eq!(lines.len(), 2);
        assert!(lines[0].ends_with(r#""pay","arguments":{"to":"ann","cents":1},"undone":true}"#));
        assert!(lines[1].ends_with(r#"{"to":"ann","cents":2},"panic":"too much"}"#));
    }

    #[test]
    fn later_copy_of_deferred_batch_is_listed_and_marked() {
        let mut frames = seed();
        let Frame::Entries(entries) = &mut frames[3] else {
            panic!("the seed has its entry after the snapshot");
        };
        // The second copy has panicked, so the first cannot have run.
        entries[0].panics[0].place.item = 2;
        let (lines, _) = read(&file_of(&frames)).unwrap();
        assert_eq!(lines.len(), 4);
        assert!(lines[1].ends_with(r#""cents":2}}"#));
        assert!(lines[3].ends_with(r#""cents":2},"panic":"too much","repeated":true}"#));
    }

    #[test]
    fn cut_file_is_torn_unless_a_part_ends_there() {
        let frames = seed();
        let file = file_of(&frames);
        let ends = [0, 3, 4].map(|count| file_of(&frames[..count]).len());
        for len in prefix().len()..file.len() {
            let (lines, is_torn) = read(&file[..len]).unwrap();
            assert_eq!(is_torn, !ends.contains(&len), "cut at {len}");
            assert_eq!(lines.is_empty(), len < ends[2], "cut at {len}");
            let zeroed = [&file[..len], &[0; 4096]].concat();
            assert!(read(&zeroed).unwrap().1, "zeros from {len}");
        }
    }

    #[test]
    fn damage_in_any_frame_is_an_error() {
        let frames = seed();
        for at in 0..file_of(&frames).len() {
            let mut file = file_of(&frames);
            file[at] ^= 0x40;
            assert!(read(&file).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn oversized_or_misplaced_frame_is_an_error() {
        let oversized = seal(prefix().len() as u64, &vec![1; wire::MAX_FRAME + 1]);
        let error = read(&[prefix(), oversized].concat()).unwrap_err();
        assert!(error.to_string().contains("larger than"), "{error}");
        for missing in 0..4 {
            let mut frames = seed();
            frames.remove(missing);
            assert!(read(&file_of(&frames)).is_err(), "without frame {missing}");
        }
    }
}
