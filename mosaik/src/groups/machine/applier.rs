//! A replica: applies the entries of a log to a state.

use std::{cell::Cell, collections::BTreeMap, time::Duration};

use bytes::Bytes;

use super::{
    Ctx, FatalError,
    application::Released,
    ctx::LAST_MOMENT,
    entry::{Check, ENTRY_FORMAT, Entry, Item, ItemReply, MAX_ITEMS, Outputs},
    erased_machine::{CheckError, CommandError, Encode, IndependentCalls, Machine},
    import::{Standing, Step, Taken},
    state::{Digest, MAX_INDEX, State, Superseded},
    used_commands::UsedCommands,
};
use crate::{
    groups::{
        proto::{
            blob::Blob,
            founding::{
                charter::{Charter, CharterId},
                verdict::takes_effect,
            },
            log_id::LogId,
            session::{Request, Verdict},
        },
        snapshot::image::Image,
        storage::{Kind, Record},
    },
    wire::{self, EncodeError},
};

/// Bytes of an answer beyond which it is not copied.
const LARGE: usize = 4096;

/// Applies the entries of a log, one after the other, to a [`Machine`] and what is replicated besides it.
///
/// A command that panics leaves it *broken*: it applies nothing more until it is taken back to before that
/// entry. What panicked is remembered, and answers the panic when the entry is applied again.
/// [`replay`](super::replay) does all that.
#[derive(Debug)]
pub(crate) struct Applier {
    machine: Box<dyn Machine>,
    charter_id: CharterId,
    state: State,
    /// Of the entries behind the state that can be gone back to: which items panicked.
    panicked: BTreeMap<(u64, u32), (u32, String)>,
    /// What belongs to the copy of the user's state that is kept.
    kept: Option<State>,
    broken: bool,
    /// Whether nobody reads the state.
    hidden: bool,
    /// Nobody reads it before this entry is applied.
    hidden_until: Option<LogId>,
    /// What is encoded next goes here first, so that it takes no more memory than it has to. Empty in between.
    scratch: Vec<u8>,
}

/// Why an entry was not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApplyError {
    /// It cannot be.
    Halt(FatalError),
    /// A command panicked. It is remembered.
    Panicked {
        /// The entry.
        index: u64,
    },
}

/// A state as it was, to be encoded.
pub(crate) struct StateImage {
    /// The last entry that it has applied.
    pub(crate) last: LogId,
    /// The last membership among them, as it stands in the log; empty if there is none.
    pub(crate) membership: Bytes,
    /// The entry that it is in.
    pub(crate) membership_at: Option<LogId>,
    /// Writes all of it.
    pub(crate) encode: Encode,
}

impl From<FatalError> for ApplyError {
    fn from(halt: FatalError) -> Self {
        Self::Halt(halt)
    }
}

impl Applier {
    /// A replica that has applied nothing. Nobody reads its state before it has applied `known`, which is known
    /// to be committed.
    pub(crate) fn new(
        machine: Box<dyn Machine>,
        charter_id: CharterId,
        known: Option<LogId>,
    ) -> Result<Self, FatalError> {
        let mut applier = Self {
            machine,
            charter_id,
            state: State::default(),
            panicked: BTreeMap::new(),
            kept: None,
            broken: false,
            hidden: true,
            hidden_until: known,
            scratch: Vec::new(),
        };
        applier.reset()?;
        applier.settle();
        Ok(applier)
    }

    /// Applies the next entry, and returns what its items get.
    ///
    /// # Errors
    /// After [`ApplyError::Panicked`] it has to be taken back, after [`ApplyError::Halt`] it is done for.
    pub(crate) fn apply(&mut self, record: &Record) -> Result<Vec<ItemReply>, ApplyError> {
        let (last, got) = (self.state.last, record.id);
        let follows = last.is_none_or(|last| got.index == last.index + 1 && got.term >= last.term);
        if !follows || got.index >= MAX_INDEX || self.broken {
            return Err(FatalError::Order { last, got }.into());
        }
        // Until all of it is applied.
        self.broken = true;
        let mut answers = Answers {
            replies: Vec::new(),
            digest: self.state.digests.begin(record.id.index),
        };
        match record.kind {
            Kind::Blank => {}
            Kind::Membership => {
                self.state.membership = record.payload.clone();
                self.state.membership_at = Some(record.id);
            }
            Kind::Commands { format } => {
                self.apply_entry(record.id, format, &record.payload, &mut answers)?;
            }
        }
        self.state.digests.end(answers.digest);
        self.state.last = Some(record.id);
        self.broken = false;
        Ok(answers.replies)
    }

    fn apply_entry(
        &mut self,
        id: LogId,
        format: u8,
        payload: &[u8],
        answers: &mut Answers,
    ) -> Result<(), ApplyError> {
        let index = id.index;
        if format != ENTRY_FORMAT {
            let found = format;
            return Err(FatalError::Format { index, found }.into());
        }
        let entry = Entry::decode(payload).map_err(|error| FatalError::malformed(index, &error))?;
        if let Some(check) = &entry.check
            && self.state.digests.contradict(check)
        {
            return Err(FatalError::Diverged { at: check.at }.into());
        }
        self.state.now = self.state.now.max(entry.now.min(LAST_MOMENT));
        for session in self.state.sessions.elapse(entry.uptime) {
            tracing::debug!(?session, "a session expired");
        }
        self.state.imports.elapse(self.state.sessions.uptime());
        answers.replies.reserve(entry.items.len());
        for (place, item) in (0..).zip(entry.items) {
            // There is one only if the item repeats a request.
            let request = item.request();
            let corrected = request.and_then(|request| self.state.sessions.corrected(*request));
            let reply = self.apply_item(id, place, item)?;
            let compared = Compared {
                mark: self.machine.mark(),
                released: self.machine.released(),
            };
            let kept = answers.add(reply, compared, &mut self.scratch, index)?;
            if let Some(Kept {
                request,
                answer,
                corrected,
            }) = kept
            {
                self.state.sessions.record(request, answer, corrected);
            }
            if let (Some(answer), Some(reply)) = (corrected, answers.replies.last_mut()) {
                let answer = ItemReply::decode(&answer);
                *reply = answer.map_err(|error| FatalError::malformed(index, &error))?;
            }
        }
        Ok(())
    }

    /// Applies an item. An answer with its request is to be kept for that.
    fn apply_item(
        &mut self,
        id: LogId,
        place: u32,
        item: Item<&[u8]>,
    ) -> Result<(ItemReply, Option<Request>), ApplyError> {
        let apart = matches!(item, Item::Calls { .. });
        let state = &mut self.state;
        let reply = match item {
            Item::Open { .. } if state.superseded.is_some() => ItemReply::Superseded,
            Item::Open { peer } => {
                let opened = id.index * MAX_ITEMS as u64 + u64::from(place);
                let opened = state.sessions.open(opened, peer);
                opened.map_or(ItemReply::TooManySessions, ItemReply::Opened)
            }
            Item::Close { session } => {
                state.sessions.close(session);
                ItemReply::Closed
            }
            Item::Commands {
                request,
                count,
                commands,
            }
            | Item::Calls {
                request,
                count,
                commands,
            } => match self.begin(id.index, request)? {
                Some(reply) => reply,
                None if self.state.sessions.is_full(request.session) => ItemReply::Ahead,
                None => {
                    let batch = (count, commands);
                    let reply = self.apply_batch(id, place, request, batch, apart)?;
                    return Ok((reply, Some(request)));
                }
            },
            Item::Withdraw { request } => match self.begin(id.index, request)? {
                Some(reply) => reply,
                None => return Ok((ItemReply::Withdrawn, Some(request))),
            },
            Item::Verdict { winner } => {
                self.end(*winner);
                ItemReply::Verdict
            }
            Item::End { winner, empty } => {
                if takes_effect(empty, state.commands) {
                    self.end(*winner);
                }
                ItemReply::Verdict
            }
            Item::Resume => {
                state.superseded = None;
                ItemReply::Verdict
            }
            Item::Import(step) => ItemReply::Import(self.import(id.index, *step)),
        };
        Ok((reply, None))
    }

    /// What a batch is answered without being applied, if so.
    fn begin(&mut self, index: u64, request: Request) -> Result<Option<ItemReply>, FatalError> {
        Ok(Some(match self.state.sessions.begin(request) {
            Verdict::Apply if self.state.superseded.is_some() => ItemReply::Superseded,
            Verdict::Apply => return Ok(None),
            Verdict::Repeat(answer) => {
                ItemReply::decode(&answer).map_err(|error| FatalError::malformed(index, &error))?
            }
            Verdict::Answered => ItemReply::Answered,
            Verdict::Expired => ItemReply::Expired,
            Verdict::Ahead => ItemReply::Ahead,
        }))
    }

    fn apply_batch(
        &mut self,
        id: LogId,
        place: u32,
        request: Request,
        (count, commands): (u32, &[u8]),
        apart: bool,
    ) -> Result<ItemReply, ApplyError> {
        let index = id.index;
        let unknown = |error: CheckError| {
            let reason = error.to_string();
            ApplyError::Halt(FatalError::Unknown { index, reason })
        };
        let used = &mut self.state.used;
        let panicked = self.panicked.get(&(index, place));
        // Of those that stand apart, the ones before it are applied.
        let most = panicked.map_or(count, |(command, _)| *command);
        if let Some((command, message)) = panicked.filter(|_| !apart) {
            // It stands in the log, though it does nothing.
            let checked = self.machine.check(count, commands, &mut |n| used.add(n));
            checked.map_err(unknown)?;
            return Ok(ItemReply::Panicked {
                command: *command,
                message: message.clone(),
            });
        }
        let caller = self.state.sessions.peer(request.session);
        let Some(caller) = caller else {
            return Ok(ItemReply::Expired);
        };
        let ctx = Ctx {
            charter_id: self.charter_id,
            index,
            term: id.term,
            now: self.state.now,
            uptime: self.state.sessions.uptime(),
            caller,
            item: place,
            command: 0,
            generators: Cell::new(0),
        };
        let outputs = &mut self.scratch;
        let numbers = &mut |number| used.add(number);
        let machine = &mut self.machine;
        let ends = Vec::new();
        let mut apart = apart.then_some(IndependentCalls { most, ends });
        match machine.apply(&ctx, count, commands, outputs, numbers, apart.as_mut()) {
            Ok(()) => {
                let bytes = taken(outputs);
                let Some(IndependentCalls { ends, .. }) = apart else {
                    self.state.commands |= count > 0;
                    return Ok(ItemReply::Applied(bytes));
                };
                self.state.commands |= !ends.is_empty();
                let each = Outputs::encode(&ends, &bytes);
                let each = each.map_err(|error| FatalError::malformed(index, &error))?;
                Ok(ItemReply::Applied(each.into()))
            }
            Err(CommandError::Unknown(error)) => Err(unknown(error)),
            Err(CommandError::Panicked { command, message }) => {
                // What the commands before it returned.
                *outputs = Vec::new();
                tracing::error!(index, command, %message, "a command panicked, and is undone");
                self.panicked.insert((index, place), (command, message));
                self.hidden = true;
                Err(ApplyError::Panicked { index })
            }
        }
    }

    /// Takes a step of an import. What it brings counts as made by commands: it may not be lost to another charter.
    fn import(&mut self, index: u64, step: Step) -> Taken {
        let state = &mut self.state;
        let standing = Standing {
            commands: state.commands,
            superseded: state.superseded.is_some(),
            uptime: state.sessions.uptime(),
        };
        let restore = self.machine.restore();
        let mut is_new = false;
        let taken = state.imports.take(step, standing, |bytes| {
            let restored = restore(bytes);
            if let Err(error) = &restored {
                tracing::error!(%error, "a state that was imported cannot be read");
            }
            is_new = restored.is_ok();
            is_new
        });
        if is_new {
            self.machine.imported(*self.charter_id.as_bytes(), index);
        }
        state.commands |= taken == Taken::Imported;
        taken
    }

    /// This charter ends, unless it has ended before or is the one that goes on.
    fn end(&mut self, winner: Charter) {
        let state = &mut self.state;
        if winner.charter_id != self.charter_id && state.superseded.is_none() {
            let commands = state.commands;
            state.superseded = Some(Superseded { winner, commands });
        }
    }

    /// The last entry that was applied.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.state.last
    }

    /// The index of the entry to be applied next.
    pub(crate) fn next(&self) -> u64 {
        self.state.last.map_or(0, |last| last.index + 1)
    }

    /// The last membership that was applied, as it stands in the log, and the entry that it is in.
    pub(crate) fn membership(&self) -> (&Bytes, Option<LogId>) {
        (&self.state.membership, self.state.membership_at)
    }

    /// The time that commands see, in milliseconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.state.now
    }

    /// For how long the group had leaders.
    pub(crate) fn uptime(&self) -> Duration {
        Duration::from_millis(self.state.sessions.uptime())
    }

    /// Whether a command was ever applied.
    pub(crate) fn has_commands(&self) -> bool {
        self.state.commands
    }

    /// Which commands were ever applied.
    pub(crate) fn used(&self) -> &UsedCommands {
        &self.state.used
    }

    /// Whether another charter lives on instead.
    pub(crate) fn superseded(&self) -> Option<&Superseded> {
        self.state.superseded.as_ref()
    }

    /// Whether nobody may read the state.
    pub(crate) fn is_hidden(&self) -> bool {
        self.hidden
    }

    /// What a leader stamps into an entry, so that replicas that differ find out; each once is enough.
    pub(crate) fn check(&self) -> Option<Check> {
        self.state.digests.latest()
    }

    /// The state as it is, to be encoded elsewhere; `None` if nothing was applied.
    pub(crate) fn freeze(&self) -> Option<StateImage> {
        let last = self.state.last.filter(|_| !self.broken)?;
        let state = self.state.clone();
        let encode = self.machine.snapshot();
        Some(StateImage {
            last,
            membership: state.membership.clone(),
            membership_at: state.membership_at,
            encode: Box::new(move |write| {
                // An encoder of types that are all our own fails only where the writer does.
                let encoded = wire::encode(&state).map_err(std::io::Error::other)?;
                write.write_all(&encoded)?;
                encode(write)
            }),
        })
    }

    /// The user's state as it is, to be read elsewhere; `None` if nothing was applied.
    pub(crate) fn image(&self) -> Option<Image> {
        let last = self.state.last.filter(|_| !self.broken)?;
        Some(Image::new(last, self.machine.snapshot()))
    }

    /// Prepares to take the state of a snapshot: what it returns takes its content, takes long, and may run
    /// elsewhere; [`restored`](Self::restored) ends it.
    pub(super) fn restoring(
        &mut self,
    ) -> impl FnOnce(&[u8]) -> Result<State, FatalError> + Send + 'static + use<> {
        let restore = self.machine.restore();
        move |content| State::restore(content, restore)
    }

    /// Makes what was applied the beginning of another charter, with these members.
    pub(crate) fn found(&mut self, charter_id: CharterId, membership: Bytes) {
        self.charter_id = charter_id;
        self.state.membership = membership;
        self.state.membership_at = self.state.last;
    }

    /// Has taken the state of a snapshot.
    pub(super) fn restored(&mut self, state: State) {
        self.state = state;
        self.broken = false;
        self.forget();
        self.prune();
    }

    /// Takes it back to where nothing was applied.
    pub(super) fn reset(&mut self) -> Result<(), FatalError> {
        let reset = self.machine.reset();
        reset.map_err(|error| FatalError::restore(&error))?;
        self.hidden = true;
        self.forget();
        self.state = State::default();
        self.broken = false;
        Ok(())
    }

    /// Keeps a copy of the state in memory to go back to. It is a way to be fast, so it may fail.
    pub(super) fn keep(&mut self) {
        self.kept = self.machine.keep().then(|| self.state.clone());
        if self.kept.is_some() {
            self.prune();
        }
    }

    /// The last entry of the copy that is kept.
    pub(super) fn kept(&self) -> Option<LogId> {
        self.kept.as_ref()?.last
    }

    /// Goes back to the copy that is kept; returns whether there is one.
    pub(super) fn roll_back(&mut self) -> bool {
        let Some(kept) = self.kept.take().filter(|_| self.machine.roll_back()) else {
            return false;
        };
        self.state = kept.clone();
        self.kept = Some(kept);
        self.broken = false;
        true
    }

    /// Forgets what was needed to go back to before the end of a snapshot, which is at `last`.
    pub(crate) fn forget_until(&mut self, last: LogId) {
        if self.kept().is_some_and(|kept| kept.index <= last.index) {
            self.forget();
        }
        self.panicked.retain(|(index, _), _| *index > last.index);
    }

    /// Lets others read the state, and shows it, if it is not behind what they may have seen.
    pub(crate) fn settle(&mut self) {
        if self.hidden && self.state.last >= self.hidden_until {
            self.hidden = false;
            self.hidden_until = None;
            self.machine.mend();
        }
        if let Some(last) = self.state.last.filter(|_| !self.hidden) {
            self.machine.publish(last.index);
        }
    }

    fn forget(&mut self) {
        self.kept = None;
        self.machine.forget();
    }

    /// Forgets what panicked in entries that are never applied again.
    fn prune(&mut self) {
        let next = self.next();
        self.panicked.retain(|(index, _), _| *index >= next);
    }
}

/// Takes out what is in `scratch`: a copy that is as large as it is, unless that takes longer than it is worth.
fn taken(scratch: &mut Vec<u8>) -> Blob {
    if scratch.len() > LARGE {
        return std::mem::take(scratch).into();
    }
    let taken = scratch.as_slice().into();
    scratch.clear();
    taken
}

/// What replicas compare in place of what a batch returned, if there is something.
struct Compared {
    mark: Option<u64>,
    released: Option<Released>,
}

impl Released {
    /// The answer that the released version gives.
    fn reply(&self) -> Result<ItemReply, EncodeError> {
        Ok(ItemReply::Applied(match self.ends.as_slice() {
            [] => self.bytes.as_slice().into(),
            ends => Outputs::encode(ends, &self.bytes)?.into(),
        }))
    }
}

/// An answer that is kept for its request.
struct Kept {
    request: Request,
    /// As the released version encodes it.
    answer: Blob,
    /// What the client gets, if that differs.
    corrected: Option<Blob>,
}

/// What the items of an entry get.
#[derive(Debug)]
struct Answers {
    replies: Vec<ItemReply>,
    digest: Digest,
}

impl Answers {
    /// Adds one; returns it as it is to be kept, if it is.
    fn add(
        &mut self,
        (reply, request): (ItemReply, Option<Request>),
        compared: Compared,
        scratch: &mut Vec<u8>,
        index: u64,
    ) -> Result<Option<Kept>, FatalError> {
        let mut encode = |reply: &ItemReply| {
            let encoded = reply.encode_onto(scratch);
            encoded.map_err(|error| FatalError::malformed(index, &error))?;
            Ok(taken(scratch))
        };
        let encoded = encode(&reply)?;
        let released = compared.released.as_ref().map(Released::reply).transpose();
        let released = released.map_err(|error| FatalError::malformed(index, &error))?;
        let released = released.as_ref().map(&mut encode).transpose()?;
        match (&reply, compared.mark) {
            (ItemReply::Panicked { command, .. }, _) => {
                let (command, message) = (*command, String::new());
                let unsaid = ItemReply::Panicked { command, message };
                self.digest.add(&encode(&unsaid)?);
            }
            (ItemReply::Applied(_), Some(mark)) => self.digest.add(&mark.to_le_bytes()),
            _ => self.digest.add(released.as_ref().unwrap_or(&encoded)),
        }
        self.replies.push(reply);
        let (answer, corrected) = match released {
            Some(released) => (released, Some(encoded)),
            None => (encoded, None),
        };
        Ok(request.map(|request| Kept {
            request,
            answer,
            corrected,
        }))
    }
}
