//! Harnesses for what a replica applies and restores: log entries and the contents of snapshots.

#[cfg(feature = "test-support")]
#[path = "formats/lists/machine.rs"]
mod formats;

use std::collections::BTreeMap;

use bytes::Bytes;
use mosaik_base::{
    fuzz::{encode, harness, round_trips, samples},
    id::PeerId,
    wire,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Applier, Ctx, ENTRY_FORMAT, Entry, Item, ItemReply, Machine, Outputs, Program, StateMachine,
    StateType, Step,
};
use crate::{
    proto::{
        founding::charter::CharterId,
        seal::Seal,
        session::{Request, SessionId},
    },
    schema::GroupTypes,
    storage::{Kind, LogId, Record},
};

/// A state machine that never panics. Each `V` gives it another schema.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Table<V> {
    values: BTreeMap<u8, V>,
}

impl<V: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> StateMachine
    for Table<V>
{
    type Command = (u8, V);
    type Output = Option<V>;
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, (key, value): (u8, V)) -> Option<V> {
        self.values.insert(key, value)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

type Old = Table<u16>;
type New = Table<u32>;

fn program<M: StateMachine>() -> Program {
    Program::of::<M>().unwrap().0
}

fn replica() -> Applier {
    let machine = Machine::new(StateType::of::<New>(), &program::<New>());
    Applier::new(machine, CharterId::from_bytes([5; 16]), None).unwrap()
}

/// Applies the entries that follow one another in `bytes`.
fn apply(replica: &mut Applier, bytes: &[u8]) -> Option<()> {
    apply_in(ENTRY_FORMAT, replica, bytes)
}

fn apply_in(format: u8, replica: &mut Applier, mut bytes: &[u8]) -> Option<()> {
    while !bytes.is_empty() {
        let (_, rest) = wire::decode_first::<Entry<&[u8]>>(bytes).ok()?;
        let record = Record {
            id: LogId {
                term: replica.last().map_or(1, |last| last.term),
                index: replica.next(),
            },
            kind: Kind::Commands { format },
            payload: Bytes::copy_from_slice(&bytes[..bytes.len() - rest.len()]),
        };
        replica.apply(&record).ok()?;
        replica.settle();
        bytes = rest;
    }
    Some(())
}

fn save(replica: &Applier) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    (replica.freeze()?.encode)(&mut content).ok()?;
    Some(content)
}

fn restore(content: &[u8]) -> Option<Applier> {
    let mut replica = replica();
    let (state, replace) = replica.restoring()(&mut wire::Window::of(content)).ok()?;
    replace();
    replica.restored(state, None);
    Some(replica)
}

/// An entry that opens a session and runs a command, and then has the `last` items.
fn entry(last: Vec<Item>) -> Vec<u8> {
    let peer = PeerId::from_bytes([9; 32]);
    let commands = Item::Commands {
        request: Request {
            session: SessionId(0),
            sequence: 0,
            unanswered: 0,
        },
        count: 1,
        commands: encode(&(1_u8, 300_u32)).into(),
    };
    encode(&Entry {
        now: 1,
        uptime: 1,
        check: None,
        items: [vec![Item::Open { peer }, commands], last].concat(),
    })
}

fn logs() -> Vec<Vec<u8>> {
    let (id, state) = ([1; 16], encode(&New::default()));
    let begin = Step::Begin {
        id,
        length: state.len() as u64,
        digest: blake3::hash(&state).into(),
        replace: true,
    };
    let (at, bytes) = (0, state.into());
    let import = [begin, Step::Chunk { id, at, bytes }, Step::Finish { id }];
    let import = import.map(|step| Item::Import(Box::new(step)));
    // The fields of a switch: the first schema's tag, the new schema, and three empty fields.
    let schema = program::<New>().schemas().current().schema.clone();
    let switch = wire::decode(&encode(&([0_u8; 5], schema, [0_u8; 3]))).unwrap();
    vec![
        entry(vec![Item::Hold(true), Item::Resume]).repeat(2),
        entry(import[..2].into()),
        entry(import.into()),
        entry(vec![Item::Switch(switch)]),
    ]
}

round_trips!("entries": Item, ItemReply, Seal);

harness!("entries", log, logs);

fn log(bytes: &[u8]) -> Option<()> {
    let mut replica = replica();
    apply(&mut replica, bytes)?;
    let content = save(&replica)?;
    // A switch may name a schema that does not describe the state.
    if replica.switched_at().is_none() {
        assert_eq!(save(&restore(&content).unwrap()), Some(content));
    }
    Some(())
}

harness!("entries", outputs, samples::<Vec<usize>>);

fn outputs(bytes: &[u8]) -> Option<()> {
    Outputs::decode(bytes).ok()?.iter().for_each(drop);
    Some(())
}

harness!("snapshots", content, || {
    let content = |log: Vec<u8>| {
        let mut replica = replica();
        apply(&mut replica, &log)?;
        save(&replica)
    };
    logs()
        .into_iter()
        .map(|log| content(log).unwrap_or_default())
        .collect()
});

/// Restores a snapshot, and continues to use the replica.
fn content(bytes: &[u8]) -> Option<()> {
    let mut replica = restore(bytes)?;
    let finish = Item::Import(Box::new(Step::Finish { id: [1; 16] }));
    apply(&mut replica, &entry(vec![finish]));
    save(&replica);
    Some(())
}

/// The saved schemas of two programs, for the harness that compares them.
pub fn deployments() -> Vec<Vec<u8>> {
    let schemas = |program: Program| {
        let types = GroupTypes::of(program.schemas());
        let state = program.schemas().current().schema.state().cloned();
        let topics = BTreeMap::from_iter(state.map(|state| ("topic", state)));
        (BTreeMap::from([("group", types)]), topics)
    };
    vec![encode(&[program::<Old>(), program::<New>()].map(schemas))]
}
