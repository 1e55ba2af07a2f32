//! Converts between the program's state and its stored form, which has the group's schema and ends with the timers.

use std::{borrow::Cow, cell::Cell, convert::identity, io, sync::Arc};

use super::{
    application::Unencodable,
    captured::Captured,
    erased_state::{Encode, RestoreError},
    timers::trailer,
};
use crate::{
    groups::{
        proto::timers::Timers,
        schema::{Selection, Translation},
    },
    schema::{Conversion, Dropped, Losses, PART, Transcoder},
    wire::Window,
};

const UNFIT_STATE: &str = "the state does not fit the group's schema";
const UNREADABLE_TIMERS: &str = "the timers of the state cannot be read";
const EARLY_COLLECTION: &str = "a new collection was written before the switch";

/// Gives `read` the user's state in the program's types. Returns its result, and the timers that follow that state.
pub(super) fn read_stored<T, E>(
    selection: &Selection,
    window: &mut Window<'_>,
    read: impl FnOnce(&mut Window<'_>) -> Result<T, E>,
    unfit: fn(String) -> E,
) -> Result<(T, Option<Timers>), E> {
    let reader = state_reader(selection).map_err(unfit)?;
    let gained = selection.translation.gained_len();
    let has_timers = !selection.timers.written.is_empty();
    if reader.is_none() && gained == 0 {
        if has_timers {
            window.expect_trailer(trailer::is_alone);
        }
        let value = read(window)?;
        let trailer = trailer::read(window.rest().map_err(unfit)?);
        return Ok((value, trailer.map(|(_, timers)| timers)));
    }
    let len = window.remaining();
    let conversion = reader.map(|reader| reader.begin(Dropped::MustBeDefault, len));
    let mut converter = Converter {
        stored: window,
        conversion: conversion.transpose().map_err(unfit)?,
        gained,
        has_timers,
        timers: None,
    };
    let mut fetch = |_, out: &mut Vec<u8>| converter.fetch(out).map_err(io::Error::other);
    let mut converted = Window::fetching(len.max(1) as u64, &mut fetch);
    let result = read(&mut converted);
    match converted.into_failure() {
        Some(why) => Err(unfit(why.to_string())),
        None => result.map(|value| (value, converter.timers)),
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
    timers: Option<Timers>,
}

impl Converter<'_, '_> {
    /// Appends the next part of the state, and estimates the number of bytes that follow.
    fn fetch(&mut self, out: &mut Vec<u8>) -> Result<u64, String> {
        let is_done = match &mut self.conversion {
            Some(conversion) => {
                self.stored
                    .part(PART, |part, is_last| conversion.feed(part, is_last))?;
                conversion.release(out).map_err(|error| error.to_string())?;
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
        if self.has_timers {
            let trailer = trailer::read(self.stored.rest()?);
            let trailer = trailer.filter(|(extra, _)| extra.is_empty());
            self.timers = Some(trailer.ok_or(UNREADABLE_TIMERS)?.1);
        } else {
            self.stored.end()?;
        }
        out.resize(out.len() + self.gained, 0);
        Ok(0)
    }
}

/// Like [`read_stored`], for a state without its timers that is in memory anyway.
pub(super) fn read_state<'a>(
    selection: &Selection,
    bytes: &'a [u8],
) -> Result<Cow<'a, [u8]>, String> {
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

fn state_reader(selection: &Selection) -> Result<Option<&Arc<Transcoder>>, String> {
    let translation = selection.needed_translation()?;
    translation.map_or(Ok(None), Translation::state_reader)
}

/// Returns the user's state, and the timers if the group's schema has timer methods.
pub(super) fn split_timers<'a>(
    selection: &Selection,
    bytes: &'a [u8],
) -> Result<(&'a [u8], Option<Timers>), RestoreError> {
    if selection.timers.written.is_empty() {
        return Ok((bytes, None));
    }
    let missing = || RestoreError::Schema(UNREADABLE_TIMERS.into());
    let (state, timers) = trailer::read(bytes).ok_or_else(missing)?;
    Ok((state, Some(timers)))
}

/// Makes a captured state write and read the stored form.
pub(super) fn stored(selection: Arc<Selection>, own: Captured, timers: Option<Timers>) -> Captured {
    let writing = selection.clone();
    let round_trip = Arc::downgrade(&own.round_trip);
    Captured {
        encode: Box::new(move |to| {
            let losses = write_converted(&writing, &own.encode, to)?;
            if let Some(round_trip) = round_trip.upgrade().filter(|_| !losses.is_empty()) {
                round_trip.keep_unconverted(&own.encode)?;
            }
            timers
                .as_ref()
                .map_or(Ok(()), |timers| trailer::write(timers, to))
        }),
        read_back: Box::new(move |window| {
            read_stored(&selection, window, own.read_back, identity).map(drop)
        }),
        round_trip: own.round_trip,
    }
}

/// The fields of the program's state that the group's schema lacks. A restored state has no values in these fields.
pub(super) fn unstored_fields(selection: &Selection) -> Vec<String> {
    let Some(running) = selection.running.schema.state() else {
        return Vec::new();
    };
    let mut fields = Vec::new();
    let written = selection.written.state();
    if let Some(written) = written.filter(|written| written.schema != running.schema) {
        let known = written.members();
        fields = running.members();
        fields.retain(|path| !known.contains(path));
    }
    // A stated schema does not show that this state has more collections than the states of older members.
    fields.extend_from_slice(selection.running.schema.gained_since(&selection.written));
    fields
}

/// Converts the program's encoded state to the schema after a switch, and counts the early values that the result lacks.
///
/// A command may have filled a new field early, but not on a replica that was restored since. The way through the group's
/// present schema resets such fields.
pub(super) fn switched_state(
    now: &Selection,
    own: Vec<u8>,
    forward: Option<&Transcoder>,
) -> Result<(Vec<u8>, Losses), String> {
    let encode: Encode = Box::new(move |to| to.write_all(&own));
    let reset = Cell::default();
    let written =
        |to: &mut dyn io::Write| write_converted(now, &encode, to).map(|lost| reset.set(lost));
    let mut state = Vec::new();
    let result = match forward {
        Some(forward) => forward.pipe(&written, Dropped::MustBeDefault, &mut state),
        None => written(&mut state).map(|()| Ok(Losses::new())),
    };
    result.map_err(|error| error.to_string())??;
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

fn unfit_state(why: String) -> io::Error {
    Unencodable::state(format!("{UNFIT_STATE}: {why}"))
}
