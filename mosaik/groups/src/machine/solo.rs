//! A *solo* group has one replica and a log in memory, but no node. Each entry is applied before its call returns.
//!
//! The lab of `mosaik::testing` holds such groups.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{GroupId, PeerId},
    rt::lock,
    wire::Window,
};

use super::{
    Applier, Batch, ENTRY_FORMAT, Entry, FatalError, Item, ItemReply, Machine, Program, QueryError,
    Unknown,
    applied_index::AppliedIndex,
    entry::MAX_ITEMS,
    replay::{self, Records},
};
use crate::{
    common::error::GroupError,
    proto::{
        blob::Blob,
        cursor::Cursor,
        founding::charter::CharterId,
        journal::SavedEvents,
        log_id::LogId,
        seal::{Outcome, Typed},
        session::{Request, SessionId},
    },
    schema::Switch,
    snapshot::store::SnapshotStore,
    storage::{Kind, Record},
};

/// The leader of each solo group.
pub const LEADER: PeerId = PeerId::from_bytes([0x1a; 32]);
/// The term of each entry.
pub const TERM: u64 = 1;
/// The most timers that one entry fires.
const MAX_FIRED: u32 = 256;
/// Timers that keep setting themselves count as a loop after this many entries at one time.
const MAX_REPEATS: usize = 64;
/// The most snapshots in one comparison, because each copies the whole state.
const MAX_SNAPSHOTS: usize = 64;
/// The most states that one comparison digests, beside those before a delivery.
const MAX_DIGESTS: usize = 500;

/// The inputs that a node would add to each command.
#[derive(Clone, Copy, Debug)]
pub struct Inputs {
    /// Milliseconds since 1970.
    pub now: u64,
    pub caller: PeerId,
    /// Determines the charters, and so the random numbers of commands.
    pub seed: u64,
}

/// Two machines that share one state. The first applies entries, and the second reads.
pub type Machines = [Machine; 2];

pub struct Solo {
    inputs: Arc<Mutex<Inputs>>,
    progress: Arc<AppliedIndex>,
    /// Makes an empty state for a comparison.
    separate: Box<dyn Fn() -> Result<Machines, ErrorText> + Send + Sync>,
    history: Mutex<History>,
}

struct History {
    replica: Replica,
    log: Vec<Record>,
    /// The outcome of each entry of the log.
    outcomes: Vec<Outcome>,
    /// The time of the last entry.
    now: u64,
}

impl Solo {
    pub fn found(
        name: &str,
        inputs: Arc<Mutex<Inputs>>,
        progress: Arc<AppliedIndex>,
        machines: Machines,
        separate: Box<dyn Fn() -> Result<Machines, ErrorText> + Send + Sync>,
    ) -> Result<Self, ErrorText> {
        let Inputs { now, seed, .. } = *lock(&inputs);
        let hash = blake3::hash(&[&seed.to_le_bytes(), name.as_bytes()].concat());
        let charter = CharterId::from_bytes(std::array::from_fn(|at| hash.as_bytes()[at]));
        let history = History {
            replica: Replica::new(machines, GroupId::from_name(name), charter)?,
            log: Vec::new(),
            outcomes: Vec::new(),
            now,
        };
        let solo = Self {
            inputs,
            progress,
            separate,
            history: Mutex::new(history),
        };
        // Cursors count from after entry 0, so that entry must have no events.
        solo.append(&mut lock(&solo.history), Vec::new())?;
        // The first firing begins the periods.
        solo.fire()?;
        Ok(solo)
    }

    /// Applies commands as one entry, and returns their outputs.
    pub fn submit(&self, count: u32, commands: Bytes) -> Result<Blob, GroupError> {
        let mut history = lock(&self.history);
        let Inputs { now, caller, .. } = *lock(&self.inputs);
        let machine = &history.replica.reader;
        let checked = machine.check(count, &commands, &mut |_| {});
        checked.map_err(|error| GroupError::ArgumentEncoding(error.to_string()))?;
        if machine.lacks_room(count, &commands, &|| now) {
            return Err(GroupError::Busy);
        }
        // Each entry has its own session, so no step of the clock lets a session expire.
        let session = SessionId((history.log.len() * MAX_ITEMS) as u64);
        let request = Request {
            session,
            sequence: 0,
            unanswered: 0,
        };
        let items = vec![
            Item::Open { peer: caller },
            Item::from(Batch {
                request,
                count,
                commands,
                schema: machine.schema(),
                independent: false,
            }),
            Item::Close { session },
        ];
        let stopped = |why: ErrorText| GroupError::Stopped {
            why: why.into(),
            may_be_applied: true,
        };
        let mut replies = self.append(&mut history, items).map_err(stopped)?;
        match replies.swap_remove(1) {
            ItemReply::Applied(outputs) => Ok(outputs),
            ItemReply::Panicked { command, message } => Err(GroupError::Panicked {
                command,
                method: None,
                message,
            }),
            ItemReply::KeyReused { command } => Err(GroupError::KeyReused { command }),
            other => unreachable!("a new session got the reply {other:?}"),
        }
    }

    /// Returns the answer, and the state's cursor if the group has events.
    pub fn query(&self, query: &[u8]) -> Result<(Bytes, Option<Cursor>), GroupError> {
        let machine = &lock(&self.history).replica.reader;
        let cursor = machine
            .emitter()
            .and_then(|emitter| lock(&emitter.journal).settled);
        match machine.query(query) {
            Ok(answer) => Ok((answer.into(), cursor)),
            Err(QueryError::Panicked { message }) => Err(GroupError::QueryPanicked(message)),
            Err(error) => Err(GroupError::ResultEncoding(error.to_string())),
        }
    }

    /// Applies a switch as one entry.
    pub fn switch(&self, switch: Switch) -> Result<(), ErrorText> {
        let mut history = lock(&self.history);
        let replies = self.append(&mut history, vec![Item::Switch(Box::new(switch))])?;
        // The checkpoint stands for the snapshot that a node takes after a switch.
        history.replica.applier.keep();
        match replies[..] {
            [ItemReply::Schema(true)] => Ok(()),
            _ => Err("the switch cannot encode and decode the state".into()),
        }
    }

    /// The time at which the next timer is due.
    pub fn next_timer(&self) -> Option<u64> {
        lock(&self.history).replica.applier.timers().next
    }

    /// Fires the due timers. Stops at a timer that panics, and at a loop.
    pub fn fire(&self) -> Result<(), ErrorText> {
        let mut history = lock(&self.history);
        let mut repeats = 0;
        let now = lock(&self.inputs).now;
        let panics = history.replica.applier.timer_panics().0;
        while history
            .replica
            .applier
            .timers()
            .next
            .is_some_and(|due| due <= now)
        {
            self.append(
                &mut history,
                vec![Item::Fire {
                    leader: LEADER,
                    most: MAX_FIRED,
                }],
            )?;
            let applier = &history.replica.applier;
            if applier.timer_panics().0 != panics {
                return Err(applier.timer_panics().1.message.clone().into());
            }
            if let Some(repeat) = applier.timers().last_firing.repeat {
                repeats += 1;
                if repeats == MAX_REPEATS {
                    return Err(error_text!(
                        "the timer `{}` keeps being set to a time that has passed",
                        repeat.method
                    ));
                }
            }
        }
        Ok(())
    }

    /// Replaces the state with a copy that was encoded and decoded.
    pub fn restart(&self) -> Result<(), ErrorText> {
        lock(&self.history).replica.restart()
    }

    /// Applies the log to a new replica, and describes the first difference. If `restarts`, that replica passes through snapshots.
    pub fn compare(&self, program: &Program, restarts: bool) -> Result<(), ErrorText> {
        let History {
            replica,
            log,
            outcomes,
            ..
        } = &*lock(&self.history);
        let snapshots = &replica.snapshots;
        let fresh = || {
            Replica::new(
                (self.separate)()?,
                snapshots.group(),
                snapshots.charter_id(),
            )
        };
        // The twin has the states that the first replica has left behind.
        let mut other = fresh()?;
        let mut twin = fresh()?;
        let interval = log.len().div_ceil(MAX_SNAPSHOTS);
        for (at, (record, expected)) in log.iter().zip(outcomes).enumerate() {
            let (_, outcome) = other.apply(record, log)?;
            if outcome.results != expected.results {
                return Err(error_text!(
                    "{} has another result",
                    describe(record, program)
                ));
            }
            if outcome.events != expected.events {
                return Err(error_text!(
                    "{} emits other events",
                    describe(record, program)
                ));
            }
            twin.apply(record, log)?;
            let precedes_delivery = !is_order(record, program)
                && log.get(at + 1).is_some_and(|next| is_order(next, program));
            let is_due = precedes_delivery || at.is_multiple_of(log.len().div_ceil(MAX_DIGESTS));
            if is_due && other.digest()? != twin.digest()? {
                return Err(error_text!(
                    "the state differs after {}",
                    describe(record, program)
                ));
            }
            if restarts && (log.len() - 1 - at).is_multiple_of(interval) {
                other.restart()?;
            }
        }
        match other.digest()? == replica.digest()? {
            true => Ok(()),
            false => Err("the final state differs".into()),
        }
    }

    fn append(&self, history: &mut History, items: Vec<Item>) -> Result<Vec<ItemReply>, ErrorText> {
        let now = lock(&self.inputs).now;
        let index = history.log.len() as u64;
        let uptime = now - std::mem::replace(&mut history.now, now);
        let entry = Entry {
            now,
            uptime,
            check: None,
            items,
        };
        let record = Record {
            id: LogId { term: TERM, index },
            kind: Kind::Commands {
                format: ENTRY_FORMAT,
            },
            payload: entry.encode().map_err(ErrorText::of)?,
        };
        let (replies, outcome) = history.replica.apply(&record, &history.log)?;
        history.log.push(record);
        history.outcomes.push(outcome);
        self.progress.advance(index);
        Ok(replies)
    }
}

impl fmt::Debug for Solo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Solo").finish_non_exhaustive()
    }
}

/// A replica without a node. The replay of a recording uses it too.
pub(super) struct Replica {
    pub(super) applier: Applier,
    pub(super) reader: Machine,
    /// Stays empty, because storing a snapshot needs a runtime. The applier's checkpoint serves instead.
    snapshots: SnapshotStore,
}

impl Replica {
    pub(super) fn new(
        [machine, reader]: Machines,
        group: GroupId,
        charter: CharterId,
    ) -> Result<Self, ErrorText> {
        let mut applier = Applier::new(machine, charter, None).map_err(ErrorText::of)?;
        applier.begin_rehearsal();
        Ok(Self {
            applier,
            reader,
            snapshots: SnapshotStore::memory(group, charter),
        })
    }

    fn apply(
        &mut self,
        record: &Record,
        log: &[Record],
    ) -> Result<(Vec<ItemReply>, Outcome), ErrorText> {
        let applied =
            replay::apply(&mut self.applier, record, &self.snapshots, &log).now_or_never();
        let replies = applied
            .expect("a log in memory never waits")
            .map_err(ErrorText::of)?
            .expect("a replica whose own run counts is never behind");
        self.applier.settle();
        Ok((replies, self.applier.outcome()))
    }

    fn restart(&mut self) -> Result<(), ErrorText> {
        let image = self.applier.freeze().ok_or("the replica has stopped")?;
        let mut content = Vec::new();
        (image.encode)(&mut content).map_err(ErrorText::of)?;
        drop(image.encode);
        (image.read_back)(Window::of(&content)).map_err(ErrorText::of)?;
        self.restore(&content, image.events)?;
        self.applier.keep();
        Ok(())
    }

    /// Replaces the state with the content of a snapshot.
    pub(super) fn restore(
        &mut self,
        content: &[u8],
        events: Option<SavedEvents>,
    ) -> Result<(), ErrorText> {
        let decoded = self.applier.restoring()(&mut Window::of(content));
        let restored = decoded.map(|(state, replace)| {
            replace();
            self.applier.restored(state, events);
        });
        self.applier.settle();
        restored.map_err(ErrorText::of)
    }

    fn digest(&self) -> Result<Typed, ErrorText> {
        self.reader.freeze().digest()
    }
}

impl Records for &[Record] {
    fn read(&self, range: Range<u64>) -> Result<Vec<Record>, FatalError> {
        Ok(self[range.start as usize..range.end as usize].to_vec())
    }
}

/// Whether an entry may remove the messages of an outbox. Only the commands of layers have a dot in their names.
fn is_order(record: &Record, program: &Program) -> bool {
    first_command(record, program).contains('.')
}

fn describe(record: &Record, program: &Program) -> String {
    format!(
        "{} at version {}",
        first_command(record, program),
        record.id.index
    )
}

fn first_command(record: &Record, program: &Program) -> String {
    let items = Entry::decode(&record.payload)
        .map(|entry| entry.items)
        .unwrap_or_default();
    match items
        .iter()
        .find_map(Item::batch)
        .map(|batch| Unknown::number(batch.commands))
    {
        Some(Ok((number, _))) if program.is_named() => format!("`{}`", program.name(number)),
        Some(_) => "a command".into(),
        None if matches!(items[..], [Item::Switch(_)]) => "the switch".into(),
        None => "a timer".into(),
    }
}
