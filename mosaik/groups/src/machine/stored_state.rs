//! A copy of the user's state with its timers and its annex, and the only encoder and decoder of the three.
//!
//! Whenever a state leaves or enters a replica, its pending timers and its [`Annex`] must go with it. So snapshots,
//! exports, imports, schema migrations, digests and the checkpoint that undoes a panic all pass a
//! [`StoredState`]. They can change its state, but only this file can take the other two apart.
//! Further data that must travel with a state becomes a field of the annex.
//!
//! The encoding is the annex unless it is empty, then the state in the group's schema, and then the [timers](trailer) if that
//! schema has timer methods. During a deployment the program's types may be newer than the group's schema, and
//! the state is then converted while it is written or read.

use std::{
    borrow::Cow,
    cell::Cell,
    convert::identity,
    io, mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    rt::{self, lock},
    schema::{Conversion, Dropped, Losses, PART, Transcoder},
    wire::{self, Window},
};

use super::{
    annex::{Annex, EncodeLeases},
    application::Unencodable,
    captured::Captured,
    erased_state::{Digest, Replace},
    error::RestoreError,
    timers::{SharedTimers, trailer},
};
use crate::{
    common::guard::guarded,
    proto::{seal::Typed, timers::Timers},
    schema::{DigestType, GroupSchema, Selection, Translation},
    snapshot::state_image::Encode,
};

/// Maximum number of round trips in the check of a state's encoding, and the time after which no
/// further round begins. A small hash set keeps its order by chance.
const STABILITY_ROUNDS: (u32, Duration) = (16, Duration::from_millis(100));

const UNFIT_STATE: &str = "the state does not fit the group's schema";
const UNREADABLE_TIMERS: &str = "the timers of the state cannot be read";
const EARLY_COLLECTION: &str = "a new collection was written before the switch";

/// The user's state, its timers and its annex, as they were at one place in the log.
///
/// `S` is the form that the state has at the moment. For example, a snapshot begins as a [`Captured`]
/// copy, and decodes to the [`Replace`] that installs the state.
pub(super) struct StoredState<S> {
    pub(super) state: S,
    trailer: Trailer,
    annex: Annex,
    /// The leases of a running store. They enter the annex only when it is needed, so that no command waits for their encoding.
    leases: Option<EncodeLeases>,
}

impl<S> StoredState<S> {
    /// Copies a replica's timers and annex, and then its state with `copy`.
    pub(super) fn capture(
        selection: &Selection,
        timers: Option<&SharedTimers>,
        annex: &Mutex<Annex>,
        leases: Option<EncodeLeases>,
        copy: impl FnOnce() -> S,
    ) -> Self {
        let timers = timers
            .filter(|_| has_timers(selection))
            .map(|timers| lock(&timers.pending).clone());
        let annex = lock(annex).clone();
        Self {
            state: copy(),
            trailer: Trailer { timers },
            annex,
            leases,
        }
    }

    /// Decodes a stored state, with only a part of its bytes in memory.
    ///
    /// `read` gets the user's state in the program's types and its encoded leases, and must read the state to its end.
    /// `unfit` wraps all other errors.
    pub(super) fn decode<E>(
        selection: &Selection,
        window: &mut Window<'_>,
        read: impl FnOnce(&mut Window<'_>, &[u8]) -> Result<S, E>,
        unfit: fn(ErrorText) -> E,
    ) -> Result<Self, E> {
        let mut annex = Annex::read(window).map_err(unfit)?;
        let leases = mem::take(&mut annex.leases);
        let reader = state_reader(selection).map_err(unfit)?;
        let gained = selection.translation.gained_len();
        let has_timers = has_timers(selection);
        if reader.is_none() && gained == 0 {
            // Nothing needs a conversion, so `read` gets the stored bytes, and must tolerate the trailer.
            if has_timers {
                window.expect_trailer(Trailer::is_alone);
            }
            let state = read(window, &leases)?;
            let trailer = Trailer::read(window, has_timers).map_err(unfit)?;
            return Ok(Self {
                state,
                trailer,
                annex,
                leases: None,
            });
        }
        let len = window.remaining();
        let conversion = reader.map(|reader| reader.begin(Dropped::MustBeDefault, len));
        let mut converter = Converter {
            stored: window,
            conversion: conversion.transpose().map_err(unfit)?,
            gained,
            has_timers,
            trailer: Trailer::default(),
        };
        let mut fetch = |_, out: &mut Vec<u8>| converter.fetch(out).map_err(io::Error::other);
        let mut converted = Window::fetching(len.max(1) as u64, &mut fetch);
        let result = read(&mut converted, &leases);
        match converted.into_failure() {
            // To `read`, a failed conversion looks like an early end, so its error would mislead.
            Some(why) => Err(unfit(ErrorText::of(why))),
            None => Ok(Self {
                state: result?,
                trailer: converter.trailer,
                annex,
                leases: None,
            }),
        }
    }

    /// Replaces the state with another form of it, and keeps the timers and the annex.
    pub(super) fn with<T>(self, state: T) -> StoredState<T> {
        StoredState {
            state,
            trailer: self.trailer,
            annex: self.annex,
            leases: self.leases,
        }
    }

    /// Like [`with`](Self::with), for a conversion that consumes the state.
    pub(super) fn try_map<T, E>(
        self,
        convert: impl FnOnce(S) -> Result<T, E>,
    ) -> Result<StoredState<T>, E> {
        Ok(StoredState {
            state: convert(self.state)?,
            trailer: self.trailer,
            annex: self.annex,
            leases: self.leases,
        })
    }

    /// Adapts the timers and the annex to the schema `to`. The caller converts the state.
    ///
    /// # Errors
    /// Fails if `to` lacks the method of a timer that a command has set.
    pub(super) fn switched(
        mut self,
        from: &Selection,
        to: &GroupSchema,
    ) -> Result<Self, ErrorText> {
        let methods = to.timers();
        let before = self.trailer.timers.unwrap_or_default();
        let after = before.switched(&from.timers.written, &methods)?;
        self.trailer.timers = (!methods.is_empty()).then_some(after);
        self.annex = self.annex.switched(&from.written, to);
        Ok(self)
    }

    /// The encoded leases of a store that was captured or split.
    pub(super) fn leases(&self) -> Result<Bytes, ErrorText> {
        Ok(self.annex.with(self.leases.as_ref())?.leases.clone())
    }

    /// The pending timers, for an operator who lists them.
    pub(super) fn into_timers(self) -> Timers {
        self.trailer.timers.unwrap_or_default()
    }
}

impl<'a> StoredState<&'a [u8]> {
    /// Decodes only the annex and the trailer. The state stays encoded in the group's schema, and [`read_state`] converts it.
    pub(super) fn split(selection: &Selection, bytes: &'a [u8]) -> Result<Self, RestoreError> {
        let unreadable = || RestoreError::Schema(UNREADABLE_TIMERS.into());
        let (annex, bytes) = Annex::split(bytes).map_err(RestoreError::Schema)?;
        let (state, trailer) = match has_timers(selection) {
            true => Trailer::split(bytes).ok_or_else(unreadable)?,
            false => (bytes, Trailer::default()),
        };
        Ok(Self {
            state,
            trailer,
            annex,
            leases: None,
        })
    }
}

impl StoredState<Vec<u8>> {
    /// The inverse of `split`, for a state that is already encoded.
    pub(super) fn join(self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.state.len());
        self.annex
            .write_before(&mut bytes, |to| to.write_all(&self.state))?;
        self.trailer.write(&mut bytes)?;
        Ok(bytes)
    }
}

impl StoredState<Captured> {
    /// Returns a capture that writes the stored form, and reads that form back.
    pub(super) fn encoder(self, selection: Arc<Selection>) -> Captured {
        let Self {
            state: own,
            trailer,
            annex,
            leases,
        } = self;
        let writing = selection.clone();
        let round_trip = Arc::downgrade(&own.round_trip);
        Captured {
            encode: Box::new(move |to| {
                let write_state =
                    |to: &mut dyn io::Write| write_converted(&writing, &own.encode, to);
                let annex = annex
                    .with(leases.as_ref())
                    .map_err(|why| Unencodable::state(why.into()))?;
                let losses = annex.write_before(to, write_state)?;
                if let Some(round_trip) = round_trip.upgrade().filter(|_| !losses.is_empty()) {
                    round_trip.keep_unconverted(&own.encode)?;
                }
                trailer.write(to)
            }),
            read_back: Box::new(move |window| {
                let read = |window: &mut Window<'_>, _: &[u8]| (own.read_back)(window);
                StoredState::decode(&selection, window, read, identity).map(drop)
            }),
            round_trip: own.round_trip,
        }
    }
}

impl StoredState<Replace> {
    /// Replaces a replica's state, its timers and its annex.
    pub(super) fn install(self, timers: Option<&SharedTimers>, annex: &Mutex<Annex>) {
        (self.state)();
        *lock(annex) = self.annex;
        if let Some(timers) = timers {
            *lock(&timers.pending) = self.trailer.timers.unwrap_or_default();
        }
    }
}

/// The data that is stored after the user's state.
#[derive(Default)]
struct Trailer {
    /// `None` if the group's schema has no timer methods. The trailer then has no bytes.
    timers: Option<Timers>,
}

impl Trailer {
    fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        match &self.timers {
            Some(timers) => trailer::write(timers, to),
            None => Ok(()),
        }
    }

    /// Decodes the trailer at the end of `bytes`, and also returns the bytes before it.
    fn split(bytes: &[u8]) -> Option<(&[u8], Self)> {
        let (state, timers) = trailer::read(bytes)?;
        let timers = Some(timers);
        Some((state, Self { timers }))
    }

    /// Decodes the rest of a window that has passed the user's state.
    fn read(window: &mut Window<'_>, has_timers: bool) -> Result<Self, ErrorText> {
        if !has_timers {
            window.end()?;
            return Ok(Self::default());
        }
        match Self::split(window.rest()?) {
            Some(([], trailer)) => Ok(trailer),
            _ => Err(UNREADABLE_TIMERS.into()),
        }
    }

    /// Whether the bytes are a sound trailer and nothing else.
    fn is_alone(bytes: &[u8]) -> bool {
        matches!(Self::split(bytes), Some(([], _)))
    }

    /// Extends the digest of the user's state.
    fn digest(&self, of_state: u64) -> Result<u64, ErrorText> {
        match &self.timers {
            Some(timers) => wire::digest(&(of_state, timers), &[]).map_err(ErrorText::of),
            None => Ok(of_state),
        }
    }
}

/// Returns the user's state if the bytes end like a trailer. This is for readers of an export who lack its schema.
pub(crate) fn before_trailer(bytes: &[u8]) -> Option<&[u8]> {
    trailer::split(bytes).map(|(state, _)| state)
}

fn has_timers(selection: &Selection) -> bool {
    !selection.timers.written.is_empty()
}

/// A clone of a state, to be compared with the states of other replicas.
pub(crate) struct FrozenState {
    of: Arc<DigestType>,
    copy: StoredState<Digest>,
}

impl StoredState<u64> {
    /// Extends the digest of the user's state to its timers and its annex.
    pub(super) fn digest(&self) -> Option<u64> {
        self.extend_digest(self.state).ok()
    }
}

impl<S> StoredState<S> {
    fn extend_digest(&self, of_state: u64) -> Result<u64, ErrorText> {
        let digest = self.trailer.digest(of_state)?;
        let annex = self.annex.with(self.leases.as_ref())?;
        // Recordings store the digests of states from before the annex.
        if annex.is_empty() {
            return Ok(digest);
        }
        wire::digest(&(digest, &*annex), &[]).map_err(ErrorText::of)
    }
}

impl FrozenState {
    pub(super) fn new(selection: &Selection, copy: StoredState<Digest>) -> Self {
        let of = selection.digest_type().clone();
        Self { of, copy }
    }

    /// Whether the state keeps its digest when it is encoded and decoded. Otherwise equal states may have different digests.
    pub(crate) fn is_stable(&self) -> bool {
        let began = rt::now();
        let digest = self.digest();
        let (rounds, limit) = STABILITY_ROUNDS;
        let mut rounds = (0..rounds).take_while(|round| *round == 0 || began.elapsed() < limit);
        rounds.all(|_| self.digest_of_copy() == digest)
    }

    pub(crate) fn digest(&self) -> Result<Typed, ErrorText> {
        self.typed(false)
    }

    /// The digest of the state after it was encoded and decoded.
    pub(crate) fn digest_of_copy(&self) -> Result<Typed, ErrorText> {
        self.typed(true)
    }

    fn typed(&self, is_copied: bool) -> Result<Typed, ErrorText> {
        let of_state = guarded(|| (self.copy.state)(&self.of.ignored, is_copied)).flatten()?;
        Ok(Typed {
            schema: self.of.schema,
            digest: self.copy.extend_digest(of_state)?,
        })
    }
}

/// Supplies the program's state from the stored form.
struct Converter<'a, 'w> {
    stored: &'a mut Window<'w>,
    /// `None` if a store has only gained collections. A store has no timers.
    conversion: Option<Conversion<'a>>,
    /// See [`Translation::gained_len`].
    gained: usize,
    has_timers: bool,
    /// Set once the whole state has been fetched.
    trailer: Trailer,
}

impl Converter<'_, '_> {
    /// Appends the next part of the state, and estimates the number of bytes that follow.
    fn fetch(&mut self, out: &mut Vec<u8>) -> Result<u64, ErrorText> {
        let is_done = match &mut self.conversion {
            Some(conversion) => {
                self.stored
                    .part(PART, |part, is_last| conversion.feed(part, is_last))?;
                conversion.release(out).map_err(ErrorText::of)?;
                conversion.is_done()
            }
            None => {
                self.stored.part(PART, |part, _| {
                    out.extend_from_slice(part);
                    Ok(part.len())
                })?;
                self.stored.remaining() == 0
            }
        };
        if !is_done {
            return Ok(self.stored.remaining().max(1) as u64);
        }
        self.trailer = Trailer::read(self.stored, self.has_timers)?;
        out.resize(out.len() + self.gained, 0);
        Ok(0)
    }
}

/// Converts an encoded state, without its trailer, from the group's schema to the program's types.
pub(super) fn read_state<'a>(
    selection: &Selection,
    bytes: &'a [u8],
) -> Result<Cow<'a, [u8]>, ErrorText> {
    let mut state: Cow<'_, [u8]> = match state_reader(selection)? {
        Some(reader) => reader.convert(bytes, Dropped::MustBeDefault)?.into(),
        None => bytes.into(),
    };
    let gained = selection.translation.gained_len();
    if gained > 0 {
        state.to_mut().extend(std::iter::repeat_n(0, gained));
    }
    Ok(state)
}

fn state_reader(selection: &Selection) -> Result<Option<&Arc<Transcoder>>, ErrorText> {
    let translation = selection.needed_translation()?;
    translation.map_or(Ok(None), Translation::state_reader)
}

/// Converts the program's encoded state to the schema after a switch, and counts the early values that the result lacks.
///
/// A command may have filled a new field early, but not on a replica that was restored since. The way through the group's
/// present schema resets such fields.
pub(super) fn switched_state(
    now: &Selection,
    own: Vec<u8>,
    forward: Option<&Transcoder>,
) -> Result<(Vec<u8>, Losses), ErrorText> {
    let encode: Encode = Box::new(move |to| to.write_all(&own));
    let reset = Cell::default();
    let written =
        |to: &mut dyn io::Write| write_converted(now, &encode, to).map(|lost| reset.set(lost));
    let mut state = Vec::new();
    let result = match forward {
        Some(forward) => forward.pipe(&written, Dropped::MustBeDefault, &mut state),
        None => written(&mut state).map(|()| Ok(Losses::new())),
    };
    result.map_err(ErrorText::of)??;
    Ok((state, reset.into_inner()))
}

fn write_converted(
    selection: &Selection,
    encode: &Encode,
    to: &mut dyn io::Write,
) -> io::Result<Losses> {
    let translation = selection.needed_translation().map_err(unfit_state)?;
    let writer = translation.map_or(Ok(None), Translation::state_writer);
    let gained = selection.translation.gained_len();
    let encode = |to: &mut dyn io::Write| without_gained(encode, gained, to);
    match writer.map_err(unfit_state)? {
        Some(writer) => writer
            .pipe(&encode, Dropped::Ignored, to)?
            .map_err(unfit_state),
        None => encode(to).map(|()| Losses::new()),
    }
}

/// Writes a state without the zero bytes of its gained collections.
fn without_gained(encode: &Encode, gained: usize, to: &mut dyn io::Write) -> io::Result<()> {
    if gained == 0 {
        return encode(to);
    }
    let mut trimmer = Trimmer {
        to,
        len: gained,
        end: Vec::new(),
    };
    encode(&mut trimmer)?;
    match trimmer.end == vec![0; gained] {
        true => Ok(()),
        false => Err(unfit_state(EARLY_COLLECTION.into())),
    }
}

/// Passes on all but the last `len` bytes.
struct Trimmer<'a> {
    to: &'a mut dyn io::Write,
    len: usize,
    end: Vec<u8>,
}

impl io::Write for Trimmer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART);
        self.end.extend_from_slice(&bytes[..count]);
        let passed = self.end.len().saturating_sub(self.len);
        self.to.write_all(self.end.drain(..passed).as_slice())?;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

fn unfit_state(why: ErrorText) -> io::Error {
    Unencodable::state(format!("{UNFIT_STATE}: {why}"))
}
