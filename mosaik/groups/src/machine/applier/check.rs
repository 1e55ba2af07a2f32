//! Applies one entry as a whole, and compares its outcome with the entry's [`Seal`].

use std::{collections::BTreeMap, sync::Arc};

use mosaik_base::{rt::lock, wire};

use super::{Applier, ApplyError, EntryReplies};
use crate::{
    machine::{
        FatalError, Machine,
        applied_index::AppliedIndex,
        draft::muted,
        entry::{Entry, Item, ItemReply, UNSEALED_FORMAT},
        unsealed::Panic,
    },
    proto::{
        level::Level,
        log_id::{LogId, MAX_INDEX},
        seal::{Aspect, Behind, Build, Cause, Failure, Mark, Outcome, Point, Seal, Typed},
    },
    storage::{Kind, Record},
};

/// Whose run of an entry counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Judge {
    /// The seal's. The applier is a replica of this build, and falls behind where its own run differs.
    Seal(Build),
    /// The applier's own, as in a lab, a rehearsal, an operator's repair or a forced recovery. Only the calls that a
    /// seal records as failed stay failed.
    #[default]
    Own,
    /// The applier's own, from which the leader makes the seal.
    Leader,
}

/// The recorded panics and digests that an applier compares entries with, and the results of those comparisons.
#[derive(Debug, Default)]
pub(super) struct Checks {
    judge: Judge,
    /// Whether the applier runs outside any group, so that its state never becomes a member's.
    is_rehearsal: bool,
    /// The level of the entry that is being applied.
    level: Level,
    /// The failed calls that no seal records, by entry.
    unsealed: BTreeMap<u64, Vec<Failure>>,
    /// The last of those that only this member's metadata records.
    last_recalled: Option<u64>,
    /// The panics that the members of an earlier version had not agreed on. A copy may cover only the first of them.
    unsettled: Vec<Panic>,
    /// The digests that the replay must reproduce.
    expected: Vec<Expected>,
    /// The outcome of the last entry.
    outcome: Outcome,
    /// The first entry that has differed from its seal, if the own run counts.
    first_difference: Option<u64>,
    /// Whether a draft has found the state too large for a digest in each seal.
    is_large: bool,
    /// The index that readers wait for.
    shown: Option<Arc<AppliedIndex>>,
}

/// A digest from before the start of the replica.
#[derive(Clone, Copy, Debug)]
enum Expected {
    Results { index: u64, digest: u64 },
    State { index: u64, digest: Typed },
}

impl Checks {
    /// Whether nothing in the log says what the entry does, although other members apply it too.
    pub(super) fn decides_alone(&self, machine: &Machine) -> bool {
        matches!(self.judge, Judge::Seal(_)) && self.level >= Level::V6 && !machine.is_drafted()
    }

    pub(super) fn is_rehearsal(&self) -> bool {
        self.is_rehearsal
    }

    pub(super) fn last_unsealed_panic(&self) -> Option<u64> {
        self.last_recalled
    }
}

/// The knowledge with which a replica starts.
impl Applier {
    pub(crate) fn set_judge(&mut self, judge: Judge) {
        self.checks.judge = judge;
    }

    pub(crate) fn begin_rehearsal(&mut self) {
        self.checks.is_rehearsal = true;
    }

    pub(crate) fn set_shown_index(&mut self, index: Arc<AppliedIndex>) {
        self.checks.shown = Some(index);
    }

    /// Takes the panics that an earlier version has recorded beside its log.
    pub(crate) fn recall_panics(&mut self, panics: &[Panic]) {
        let checks = &mut self.checks;
        for panic in panics {
            let failures = checks.unsealed.entry(panic.place.index).or_default();
            failures.push(panic.failure());
            checks.last_recalled = checks.last_recalled.max(Some(panic.place.index));
        }
        checks.unsettled = Vec::from_iter(panics.iter().filter(|panic| !panic.is_settled).cloned());
    }

    /// Makes the replay check the results that an earlier version has recorded beside its log.
    pub(crate) fn expect_results(&mut self, points: &[Point]) {
        let expected = points.iter().map(|point| Expected::Results {
            index: point.index,
            digest: point.replies,
        });
        self.checks.expected.extend(expected);
    }

    /// Makes the replay check the state at the log's newest mark.
    pub(crate) fn expect_state(&mut self, index: u64, digest: Typed) {
        self.checks.expected.push(Expected::State { index, digest });
    }
}

impl Applier {
    /// Applies the next entry and returns one reply per item.
    ///
    /// # Errors
    /// After [`ApplyError::Fatal`] the applier is unusable. After another error it must be rewound, if it
    /// [is broken](Self::is_broken).
    pub(crate) fn apply(&mut self, record: &Record) -> Result<Vec<ItemReply>, ApplyError> {
        let id = record.id;
        self.check_order(id)?;
        let format = match record.kind {
            Kind::Commands { format } => format,
            Kind::Blank => return self.run(id, None, None),
            Kind::Membership => {
                self.state.membership = record.payload.clone();
                self.state.membership_at = Some(id);
                return self.run(id, None, None);
            }
        };
        let level = level_of(id.index, format)?;
        wire::sharing(&record.payload, || {
            let decoded = Entry::decode_sealed(&record.payload);
            let (entry, seal) = decoded.map_err(|error| FatalError::malformed(id.index, &error))?;
            let applied = self.apply_sealed(id, (level, entry), seal.as_ref());
            applied.map_err(|error| self.blame(error, seal.as_ref()))
        })
    }

    /// Runs an entry on a draft, before that entry is in any log.
    pub(in crate::machine) fn apply_unlogged(
        &mut self,
        id: LogId,
        entry: Entry<&[u8]>,
        failures: &[Failure],
    ) -> Result<Vec<ItemReply>, ApplyError> {
        self.check_order(id)?;
        self.failures = failures.to_vec();
        let replies = self.run(id, Some((Level::CURRENT, entry)), None)?;
        // A draft has no event followers.
        if let Some(mut journal) = self.journal() {
            journal.shrink_to(0);
        }
        Ok(replies)
    }

    /// The outcome of the last entry. It has a digest of the state if the seal has one, or is to get one.
    pub(crate) fn outcome(&self) -> Outcome {
        self.checks.outcome
    }

    /// The first entry that has differed from its seal, on an applier whose own run counts.
    pub(crate) fn first_difference(&self) -> Option<u64> {
        self.checks.first_difference
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.broken
    }

    /// Whether a draft has a digest of the whole state for each seal.
    pub(in crate::machine) fn is_small(&self) -> bool {
        !self.checks.is_large
    }

    /// Holds linearizable reads back until a copy covers `index`, because an undo has ended before the entry that
    /// readers have seen.
    pub(in crate::machine) fn fall_short(&self, index: u64) {
        if let Some(shown) = &self.checks.shown {
            shown.mark_tentative(index);
        }
    }

    fn check_order(&self, got: LogId) -> Result<(), FatalError> {
        let last = self.state.last;
        let follows = last.is_none_or(|last| got.index == last.index + 1 && got.term >= last.term);
        match follows && got.index < MAX_INDEX && !self.broken {
            true => Ok(()),
            false => Err(FatalError::Order { last, got }),
        }
    }

    fn apply_sealed(
        &mut self,
        id: LogId,
        (level, entry): (Level, Entry<&[u8]>),
        seal: Option<&Seal>,
    ) -> Result<Vec<ItemReply>, ApplyError> {
        // An undo repeats entries that this replica has already matched.
        let is_new = self.recorder.position().index < Some(id.index);
        if let Judge::Seal(own) = self.checks.judge
            && is_new
        {
            self.prepare(id.index, own, &entry, seal)?;
        }
        self.failures.clear();
        let unsealed = self.checks.unsealed.get(&id.index).into_iter().flatten();
        let sealed = seal.iter().flat_map(|seal| &seal.failures);
        // A failure that this applier has found comes before the sealed one of the same item.
        self.failures.extend(unsealed.rev().chain(sealed).cloned());

        let entry = Some((level, entry));
        if self.recorder.has_drafted(id.term) {
            muted(|| self.run(id, entry, seal))
        } else {
            self.run(id, entry, seal)
        }
    }

    /// Decides whether a replica of the build `own` runs an entry at all, and prepares for a difference.
    fn prepare(
        &mut self,
        index: u64,
        own: Build,
        entry: &Entry<&[u8]>,
        seal: Option<&Seal>,
    ) -> Result<(), ApplyError> {
        let Some(seal) = seal else {
            let mut unsettled = self.checks.unsettled.iter();
            return match unsettled.find(|panic| panic.place.index == index) {
                Some(panic) => Err(behind(index, Cause::PanickedUnsealed(panic.text.clone()))),
                None => Ok(()),
            };
        };
        let Some(outcome) = seal.outcome.filter(|_| entry.runs_user_code()) else {
            return Ok(());
        };
        let has_failed = lock(&self.machine.failed_builds).contains(&seal.by.build);
        if outcome.state.is_some() {
            // With a checkpoint, the undo replays no earlier entry, which a random command would not repeat.
            if has_failed {
                self.keep();
            }
        } else if seal.by.build != own {
            // Only a later mark would show a silent difference, and with this build one is likely.
            if has_failed {
                return Err(behind(index, Cause::OtherBuild));
            }
            self.recorder.want_mark();
        } else if entry
            .items
            .iter()
            .any(|item| matches!(item, Item::SwitchInPlace(_)))
        {
            // The new fields enter the digest here. This member may have other early values than the leader, if it was
            // away during the count, or if a restart has dropped a value since.
            self.recorder.want_mark();
        }
        Ok(())
    }

    /// Applies an entry of any kind. Readers see no part of it before it has matched its seal.
    fn run(
        &mut self,
        id: LogId,
        entry: Option<(Level, Entry<&[u8]>)>,
        seal: Option<&Seal>,
    ) -> Result<Vec<ItemReply>, ApplyError> {
        let sealed = seal.and_then(|seal| seal.outcome);
        let live = self.machine.live();
        let in_step = live.in_step();
        let set_unchecked = |is_unchecked| {
            if sealed.is_some() {
                live.all()
                    .for_each(|state| state.set_unchecked(is_unchecked));
            }
        };
        set_unchecked(true);
        let checked = self.run_and_compare(id, entry, sealed);
        set_unchecked(false);
        drop(in_step);
        let replies = checked?;

        self.broken = false;
        self.record(id, seal);
        self.check_expected(id.index)?;
        Ok(replies)
    }

    fn run_and_compare(
        &mut self,
        id: LogId,
        entry: Option<(Level, Entry<&[u8]>)>,
        sealed: Option<Outcome>,
    ) -> Result<Vec<ItemReply>, ApplyError> {
        // Cleared once the whole entry is applied.
        self.broken = true;
        self.recorder.begin();
        self.set_settled(None);
        // An entry that was undone may have left its messages behind.
        self.machine.take_messages();
        let mut answers = EntryReplies {
            replies: Vec::new(),
            digest: self.state.digests.begin(id.index),
        };
        let mut runs_user_code = false;
        if let Some((level, entry)) = entry {
            runs_user_code = entry.runs_user_code();
            self.checks.level = level;
            self.raise_level(level);
            self.apply_items(id, entry, &mut answers)?;
        }
        self.state.digests.end(answers.digest);
        self.state.last = Some(id);
        self.checks.outcome = Outcome {
            results: self.state.digests.short(),
            messages: self.machine.take_messages(),
            events: None,
            state: runs_user_code.then(|| self.whole_digest(sealed)).flatten(),
        };

        if let Some(aspect) = sealed.and_then(|sealed| self.difference(&sealed)) {
            if self.checks.judge != Judge::Own {
                return Err(self.fall_behind(id.index, Cause::Differs(aspect)));
            }
            self.checks.first_difference.get_or_insert(id.index);
        }
        Ok(answers.replies)
    }

    /// Digests the state if the entry's seal has such a digest, or is to get one.
    fn whole_digest(&mut self, sealed: Option<Outcome>) -> Option<Typed> {
        if self.recorder.is_unstable() {
            return None;
        }
        if self.checks.judge == Judge::Leader && !self.checks.is_large {
            let digest = self.machine.small_digest();
            self.checks.is_large = digest.is_none();
            return digest;
        }
        sealed?.state?;
        // This state may have grown where the leader's has not.
        self.machine.digest_within(usize::MAX)
    }

    fn difference(&self, sealed: &Outcome) -> Option<Aspect> {
        let aspect = self.checks.outcome.difference(sealed)?;
        (aspect != Aspect::State || self.is_stable()).then_some(aspect)
    }

    /// Whether a digest of the state that differs from another proves that the states differ.
    fn is_stable(&self) -> bool {
        let is_stable = self.machine.freeze().is_stable();
        if !is_stable {
            self.recorder.set_unstable();
        }
        is_stable
    }

    /// Passes a whole entry to the event followers and to the recorder.
    fn record(&mut self, id: LogId, seal: Option<&Seal>) {
        let is_new = self.recorder.position().index < Some(id.index);
        let events = self.journal().map(|mut journal| {
            journal.commit(self.charter_id, id.index);
            journal.set_history(id, self.import_tag());
            Typed {
                schema: self.event_schema,
                digest: journal.take_digest(),
            }
        });
        self.checks.outcome.events = events;

        let mut is_marked = false;
        if let Some(seal) = seal
            && is_new
            && matches!(self.checks.judge, Judge::Seal(_))
        {
            let sealed = seal.outcome.and_then(|outcome| outcome.events);
            if Typed::are_equal(events, sealed) == Some(false) {
                self.recorder.note_other_events(id.index, seal);
            }
            match seal.mark {
                // A replay checks only the newest mark.
                Some(_) if self.hidden || self.recorder.is_unstable() => {}
                Some(Mark::Set { is_urgent }) => {
                    is_marked = is_urgent || self.recorder.copy_budget().allows_copy();
                }
                Some(Mark::Value { index, state }) => {
                    self.recorder.add_value(index, state, seal.by);
                }
                None => {}
            }
        }
        self.recorder
            .applied(self.recorded(events), is_marked, &self.machine);
    }

    fn check_expected(&mut self, at: u64) -> Result<(), ApplyError> {
        let is_met = |expected: &Expected| match *expected {
            Expected::Results { index, digest } if index == at => {
                digest == self.state.digests.short()
            }
            Expected::State { index, digest } if index == at => {
                let own = self.machine.freeze().digest().ok();
                Typed::are_equal(own, Some(digest)) != Some(false) || !self.is_stable()
            }
            Expected::Results { .. } | Expected::State { .. } => true,
        };
        if self.checks.expected.iter().all(is_met) {
            return Ok(());
        }
        if self.checks.judge == Judge::Own {
            self.checks.first_difference.get_or_insert(at);
            return Ok(());
        }
        Err(behind(at, Cause::WrongState))
    }

    /// Handles a call or a timer that has failed, although nothing said that it would.
    pub(super) fn fail(&mut self, index: u64, failure: Failure, is_refused: bool) -> ApplyError {
        // The library refuses the same commands on each member, if no build changes those commands.
        let is_certain = is_refused && !self.machine.is_drafted();
        if matches!(self.checks.judge, Judge::Seal(_)) && !is_certain {
            let cause = match self.checks.level >= Level::V6 {
                true => Cause::Panicked(failure.message),
                false => Cause::PanickedUnsealed(failure.message),
            };
            return self.fall_behind(index, cause);
        }
        self.hide();
        let failures = self.checks.unsealed.entry(index).or_default();
        failures.push(failure.clone());
        ApplyError::Failed(failure)
    }

    /// Hides a state that holds a part of the entry at `index`.
    pub(super) fn fall_behind(&mut self, index: u64, cause: Cause) -> ApplyError {
        self.hidden = true;
        self.machine.reject();
        behind(index, cause)
    }

    /// Names the sealing build in an error, and remembers that its seal has failed here.
    fn blame(&self, mut error: ApplyError, seal: Option<&Seal>) -> ApplyError {
        if let (ApplyError::Behind(behind), Some(seal)) = (&mut error, seal) {
            behind.sealer = Some(seal.by);
            self.machine.note_failed_build(seal.by.build);
        }
        error
    }
}

fn level_of(index: u64, format: u8) -> Result<Level, FatalError> {
    if format == UNSEALED_FORMAT {
        return Ok(Level::V4);
    }
    Level::stated(format).ok_or(FatalError::Format {
        index,
        found: format,
        known: Level::CURRENT,
    })
}

fn behind(index: u64, cause: Cause) -> ApplyError {
    ApplyError::Behind(Behind {
        index,
        cause,
        sealer: None,
    })
}
