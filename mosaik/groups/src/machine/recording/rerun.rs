//! Applies the entries of a recording to a replica without a node, and compares its digests.
//!
//! A member undoes a panic by replaying its log. Here the known panics are skipped before they
//! happen, and a new panic ends the replay. So no entry is needed twice, and none is kept.

use std::{
    collections::VecDeque,
    fmt,
    io::{BufWriter, Read, Write},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::GroupId,
    rt::lock,
};

use super::{
    calls::Calls,
    coverage::{Compared, Coverage, ReplayReport},
    error::ReplayError,
    file::Reader,
    frame::{Assembler, Beginning, Logged, Part, Start},
    transcript::Transcript,
};
use crate::{
    machine::{
        Application, Entry, FatalError, ImportReply, ItemReply, Machine, Program, StateType,
        applier::ApplyError, solo::Replica, state::State,
    },
    proto::{
        fencing,
        founding::charter::CharterId,
        seal::{Failure, Outcome, Point, Typed},
    },
    snapshot::export_file::{Export, ExportHeader},
    storage::Kind,
};

/// A replay whose type of state is erased.
pub struct Rerun {
    of: &'static StateType,
    reader: Reader,
    run: Run,
    /// The entries that are read and not applied yet.
    entries: VecDeque<Logged>,
    /// The snapshot after a gap, which follows those entries.
    after_gap: Option<Box<Beginning>>,
    coverage: Coverage,
    transcript: Option<Transcript>,
    /// The error that has ended the replay.
    failure: Option<ReplayError>,
}

impl Rerun {
    pub fn open(of: &'static StateType, source: Box<dyn Read + Send>) -> Result<Self, ReplayError> {
        let mut reader = Reader::new(source, Assembler::keeping_states())?;
        let Some(Part::Beginning(beginning)) = reader.next_part()? else {
            return Err(ReplayError::damaged("it ends within its first snapshot"));
        };
        let mut coverage = Coverage::default();
        coverage.begin(beginning.next());
        let run = Run::new(of, *beginning)?;
        coverage.has_events = run.program.events().is_some();
        let mut rerun = Self {
            of,
            reader,
            run,
            entries: VecDeque::new(),
            after_gap: None,
            coverage,
            transcript: None,
            failure: None,
        };
        rerun.read_ahead()?;
        Ok(rerun)
    }

    pub fn transcribe(&mut self, out: Box<dyn Write + Send>) -> Result<(), ReplayError> {
        self.transcript = Some(Transcript {
            out: BufWriter::new(out),
            calls: self.run.begin_transcript()?,
        });
        Ok(())
    }

    /// The charter of the present state.
    pub fn charter(&self) -> CharterId {
        self.run.start.charter
    }

    /// The index of the entry that follows the present state.
    pub fn next_index(&self) -> u64 {
        self.run.replica.applier.next()
    }

    /// The time that the last command has seen, in milliseconds since 1970.
    pub fn now(&self) -> u64 {
        self.run.replica.applier.now()
    }

    /// The time of the next entry, if that entry has one and no gap precedes it.
    pub fn next_time(&self) -> Option<u64> {
        self.entries.front()?.time()
    }

    /// Applies entries and crosses gaps until `is_reached` holds. Returns `false` if the recording ends first.
    pub fn run_until(&mut self, is_reached: &dyn Fn(&Self) -> bool) -> Result<bool, ReplayError> {
        self.check()?;
        let mut result = Ok(true);
        while result == Ok(true) && !is_reached(self) {
            result = self.advance();
        }
        // The transcript matters most after a difference, and that difference is the error to report.
        if let Some(transcript) = &mut self.transcript
            && let Err(error) = transcript.out.flush()
        {
            result = result.and(Err(error.into()));
        }
        self.failure = result.clone().err();
        result
    }

    /// The number of entries that were applied.
    pub fn applied(&self) -> u64 {
        self.coverage.report.entries
    }

    /// Reports on the entries so far, unless the replay has failed.
    pub fn report(&self) -> Result<ReplayReport, ReplayError> {
        self.check()?;
        let mut coverage = self.coverage.clone();
        coverage.close(self.next_index());
        coverage.report.is_torn = self.reader.is_torn();
        Ok(coverage.report)
    }

    /// Calls `read` with the state. Panics unless the state is an `M`.
    pub fn read<M: Application, T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplayError> {
        // A difference leaves a whole state. Other failures may stop in the middle of an entry.
        if !matches!(self.failure, Some(ReplayError::Differs { .. })) {
            self.check()?;
        }
        let value = self.run.replica.reader.local().typed::<M>().read(read);
        value
            .ok_or_else(|| ReplayError::State("its conversion from `previous` has panicked".into()))
    }

    pub fn export(&self) -> Result<Export, ReplayError> {
        self.check()?;
        let Run {
            start,
            program,
            replica,
        } = &self.run;
        let captured = replica
            .reader
            .export(replica.applier.state().sessions.uptime());
        let state = captured
            .into_bytes()
            .map_err(|error| ReplayError::State(error.to_string()))?;
        let fingerprints = program.schemas().get().written.fingerprints;
        let header = ExportHeader {
            group: start.group.clone(),
            charter: *start.charter.as_bytes(),
            version: self.next_index().saturating_sub(1),
            // Tests are usually debug builds, and the group that imports the state usually is not.
            layout: fingerprints[usize::from(start.types.checks_overflow)],
            length: state.len() as u64,
            floor: fencing::unimplied(start.charter, start.epoch.max(replica.applier.floor())),
            non_exhaustive: (),
        };
        Ok(Export {
            header,
            state,
            non_exhaustive: (),
        })
    }

    /// Returns the error that has ended the replay.
    pub fn check(&self) -> Result<(), ReplayError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Applies one entry, or crosses one gap. Returns `false` at the end of the recording.
    fn advance(&mut self) -> Result<bool, ReplayError> {
        if let Some(logged) = self.entries.pop_front() {
            self.apply(&logged)?;
        } else if let Some(beginning) = self.after_gap.take() {
            self.coverage.close(self.next_index());
            self.coverage.begin(beginning.next());
            self.coverage.report.gaps.extend(beginning.gap);
            self.run = Run::new(self.of, *beginning)?;
            if let Some(transcript) = &mut self.transcript {
                transcript.calls = self.run.begin_transcript()?;
            }
        } else {
            return Ok(false);
        }
        self.read_ahead()?;
        Ok(true)
    }

    /// Reads up to the next entry or gap, so that all digests of the present state are compared before a stop.
    fn read_ahead(&mut self) -> Result<(), ReplayError> {
        while self.entries.is_empty() && self.after_gap.is_none() {
            match self.reader.next_part()? {
                Some(Part::Entries(entries)) => self.entries = entries.into(),
                Some(Part::Beginning(beginning)) => self.after_gap = Some(beginning),
                Some(Part::Digests(point)) => self.compare(&point)?,
                Some(Part::Types(types)) => {
                    let schemas = self.run.program.schemas();
                    schemas.set_base(types.base.clone());
                    schemas
                        .get()
                        .runs
                        .clone()
                        .map_err(|why| ReplayError::Unfit(why.into()))?;
                    if let Some(transcript) = &mut self.transcript {
                        transcript.calls.set_types(types.clone())?;
                    }
                    self.run.start.types = types;
                }
                None => break,
            }
        }
        Ok(())
    }

    fn apply(&mut self, logged: &Logged) -> Result<(), ReplayError> {
        let replies = self.run.apply(logged)?;
        self.coverage.report.entries += 1;
        let imported = ItemReply::Import(ImportReply::Imported);
        if let Some(place) = replies.iter().rposition(|reply| *reply == imported) {
            // The import also overwrites the changes of the earlier items in its own entry.
            let end = logged.record.id.index + u64::from(place > 0);
            self.coverage.replace_state(end);
        }
        if let Some(transcript) = &mut self.transcript {
            let emitters = self.run.program.emitters.iter().flatten();
            let mut events = Vec::from_iter(emitters.flat_map(|emitter| emitter.take_tapped()));
            // In the entry of a switch, both types may have emitted events.
            events.sort_by_key(|event| event.emitted_by);
            let sent = self.run.replica.reader.sent.as_ref();
            let messages = sent.map_or_else(Vec::new, |sent| sent.take_tapped());
            transcript.add(logged, &replies, &events, messages)?;
        }
        let index = logged.record.id.index;
        let entry = match logged.record.kind {
            Kind::Commands { .. } => Entry::decode_sealed(&logged.record.payload).ok(),
            Kind::Blank | Kind::Membership => None,
        };
        let seal = entry.as_ref().and_then(|(_, seal)| seal.as_ref());
        if let Some(sealed) = seal.and_then(|seal| seal.outcome) {
            self.compare_seal(index, &sealed)?;
        }
        if !entry.is_some_and(|(entry, _)| entry.runs_user_code()) {
            self.coverage.pass(index);
        }
        if let Some(recorded) = logged.results {
            let own = self.run.replica.applier.state().digests.short();
            self.coverage
                .compared(Compared::Results, logged.record.id.index, own == recorded)?;
        }
        Ok(())
    }

    fn compare_seal(&mut self, index: u64, sealed: &Outcome) -> Result<(), ReplayError> {
        self.coverage.has_events |= sealed.events.is_some();
        self.coverage.has_messages |= sealed.messages.is_some();
        let applier = &self.run.replica.applier;
        let own = applier.outcome();
        // A `HashSet` gives equal states different digests, which is no change of behaviour.
        let state = own.state.filter(|_| !applier.recorder().is_unstable());
        for (what, is_equal) in [
            (Compared::Results, Some(own.results == sealed.results)),
            (
                Compared::Messages,
                Typed::are_equal(own.messages, sealed.messages),
            ),
            (
                Compared::Events,
                Typed::are_equal(own.events, sealed.events),
            ),
            (Compared::States, Typed::are_equal(state, sealed.state)),
        ] {
            if let Some(is_equal) = is_equal {
                self.coverage.compared(what, index, is_equal)?;
            }
        }
        Ok(())
    }

    fn compare(&mut self, recorded: &Point) -> Result<(), ReplayError> {
        self.coverage.has_events |= recorded.events.is_some();
        let own = self.run.replica.applier.recorder().point();
        let state = recorded.state.and_then(|state| self.run.has_state(state));
        let events = own.and_then(|own| own.events);
        for (what, is_equal) in [
            (
                Compared::Results,
                own.map(|own| own.replies == recorded.replies),
            ),
            (Compared::Events, Typed::are_equal(events, recorded.events)),
            (Compared::States, state),
        ] {
            if let Some(is_equal) = is_equal {
                self.coverage.compared(what, recorded.index, is_equal)?;
            }
        }
        Ok(())
    }
}

/// The replica for the entries between two gaps.
struct Run {
    start: Start,
    program: Program,
    replica: Replica,
}

impl Run {
    fn new(of: &'static StateType, beginning: Beginning) -> Result<Self, ReplayError> {
        let start = beginning.start;
        let unfit = |why: &dyn fmt::Display| ReplayError::Unfit(why.to_string());
        let (mut program, _) = Program::of_type(of.program).map_err(|why| unfit(&why))?;
        program.assigned_name = start.is_placed.then(|| start.group.as_str().into());
        program.schemas().set_base(start.types.base.clone());
        check_fit(&program, &beginning.metadata).map_err(|why| ReplayError::Unfit(why.into()))?;

        let machine = Machine::new(of, &program);
        let group = GroupId::from_name(&start.group);
        let mut replica = Replica::new([machine.share(), machine], group, start.charter)
            .map_err(|why| ReplayError::Unfit(why.into()))?;
        if !beginning.snapshot.is_empty() {
            replica
                .restore(&beginning.snapshot, None)
                .map_err(|why| ReplayError::Unfit(why.into()))?;
        }
        Ok(Self {
            start,
            program,
            replica,
        })
    }

    fn begin_transcript(&self) -> Result<Calls, ReplayError> {
        for emitter in self.program.emitters.iter().flatten() {
            emitter.tap();
        }
        if let Some(sent) = &self.replica.reader.sent {
            sent.tap();
        }
        let state = self.replica.applier.state();
        Calls::new(state, self.start.types.clone())
    }

    fn apply(&mut self, logged: &Logged) -> Result<Vec<ItemReply>, ReplayError> {
        let applier = &mut self.replica.applier;
        let index = logged.record.id.index;
        applier.recall_panics(&logged.panics);
        let replies = match applier.apply(&logged.record) {
            Ok(replies) => replies,
            Err(ApplyError::Failed(Failure { message, .. })) => {
                return Err(ReplayError::Panicked { index, message });
            }
            Err(ApplyError::Behind(_)) => unreachable!("a rehearsal's own run counts"),
            Err(ApplyError::Fatal(
                FatalError::Unknown { reason, .. } | FatalError::Switch { reason, .. },
            )) => return Err(ReplayError::Unfit(format!("in entry {index}, {reason}"))),
            Err(ApplyError::Fatal(fatal)) => return Err(ReplayError::damaged(fatal)),
        };
        applier.settle();
        // A replay has no subscribers, so clear the journal of events to keep its memory constant.
        if let Some((journal, _)) = self.program.events() {
            lock(journal).shrink_to(0);
        }
        Ok(replies)
    }

    /// Whether the state has the recorded digest. Returns `None` if the two cannot be compared.
    fn has_state(&self, recorded: Typed) -> Option<bool> {
        let state = self.replica.reader.freeze();
        let own = state
            .digest()
            .ok()
            .filter(|own| own.schema == recorded.schema)?;
        // A `HashSet` gives equal states different digests, which is no change of behaviour.
        (own == recorded || state.is_stable()).then_some(own == recorded)
    }
}

/// Checks the program as a group with this metadata checks a new member.
fn check_fit(program: &Program, metadata: &State) -> Result<(), ErrorText> {
    let schemas = program.schemas();
    let selection = schemas.preview(&schemas.get().base, &metadata.schema);
    selection.runs.clone()?;
    let mut used = selection
        .written
        .signatures
        .keys()
        .filter(|method| metadata.used.has(**method));
    match used.find(|method| !schemas.has_command(**method)) {
        Some(method) => {
            let name = selection.written.command_name(*method);
            Err(error_text!(
                "it lacks the command `{}`, which the group has used",
                name.escape_debug()
            ))
        }
        None => Ok(()),
    }
}
