//! Encodes a copy of a state, and checks that the program reads the same state back.
//!
//! The samples of some types do not prove that their values round-trip. A digest of the copy is then compared with a digest of
//! the decoded state. So the copy can be dropped before its encoding is decoded.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire::{self, DigestKind, Rules, Unwritable, Window},
};

use super::{
    application::Unencodable,
    error::RestoreError,
    interface::number,
    levels::{decode_image, encode_annex},
    state_type::{DynImage, Sink, StateType},
};
use crate::{
    common::guard::{dropping, guarded},
    proto::level::Level,
    snapshot::state_image::Encode,
};

/// The usual remedy for a state that does not survive its encoding.
const JSON_ADVICE: &str = "if a part is meant for JSON, wrap it as `mosaik::json::Json<T>`";

/// Checks that this program can restore the bytes that an [`Encode`] wrote.
pub(crate) type ReadBack = Box<dyn FnOnce(&mut Window<'_>) -> Result<(), ErrorText> + Send>;

/// A copy of a state, for a snapshot, an export or a switch.
pub struct Captured {
    /// Owns the copy.
    pub(crate) encode: Encode,
    /// Takes the bytes that `encode` has written.
    pub(crate) read_back: ReadBack,
    /// `encode` holds only a weak reference, and computes no digest once the other fields are dropped.
    pub(crate) round_trip: Arc<RoundTrip>,
}

/// The facts that the first complete encoding of a copy leaves for the read-back.
pub(crate) struct RoundTrip {
    of: &'static StateType,
    rules: Arc<Rules>,
    /// Set if the copy needs a comparison.
    expected: OnceLock<Expected>,
    /// The encoding in the program's types, if the stored form lacks early values.
    unconverted: OnceLock<Vec<u8>>,
}

/// The facts about a copy that its decoded state must share.
#[derive(Clone, Copy)]
struct Expected {
    /// See [`Remarks::units`](wire::Remarks::units).
    units: u32,
    /// `None` if the samples have proved the type, or if a value changes by itself, such as an elapsed time.
    digest: Option<u64>,
}

impl Captured {
    /// `taken` is an image, or the message of a panic during its capture.
    pub(super) fn new(
        of: &'static StateType,
        rules: Arc<Rules>,
        taken: Result<Box<dyn DynImage>, ErrorText>,
    ) -> Self {
        let round_trip = Arc::new(RoundTrip {
            of,
            rules: rules.clone(),
            expected: OnceLock::new(),
            unconverted: OnceLock::new(),
        });
        let of_writer = Arc::downgrade(&round_trip);
        let of_reader = round_trip.clone();
        Self {
            encode: Box::new(move |write| {
                let image = taken.as_deref().map_err(|message| panicked(message))?;
                encode(image, &rules, of_writer.upgrade().as_deref(), write)?;
                let annex = encode_annex(of, image).map_err(io::Error::other)?;
                write.write_all(&annex)
            }),
            read_back: Box::new(move |window| of_reader.read_back(window)),
            round_trip,
        }
    }

    /// Returns the encoder, without any check.
    pub(super) fn unchecked(self) -> Encode {
        self.encode
    }

    /// Encodes the state in memory, for a caller that decodes it next. So the state is read back only for a comparison.
    pub fn into_bytes(self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let encoded = (self.encode)(&mut bytes);
        dropping(|| drop(self.encode));
        encoded?;
        if self.round_trip.is_compared() {
            check_readable(self.read_back, Window::of(&bytes))?;
        }
        Ok(bytes)
    }
}

/// Runs a [`ReadBack`]. Unless the bytes cannot be fetched, an error holds an [`Unencodable`].
pub(crate) fn check_readable(read_back: ReadBack, mut window: Window<'_>) -> io::Result<()> {
    let why = match guarded(|| read_back(&mut window)) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(why)) => format!("{why}; {JSON_ADVICE}"),
        Err(message) => format!("`Deserialize` panicked: {message}"),
    };
    let unreadable = || Unencodable::state(format!("the state cannot be read back: {why}"));
    Err(window.into_failure().unwrap_or_else(unreadable))
}

fn encode(
    image: &dyn DynImage,
    rules: &Rules,
    round_trip: Option<&RoundTrip>,
    write: &mut dyn io::Write,
) -> io::Result<()> {
    let mut sink = Sink { write, error: None };
    let encoded = guarded(|| match round_trip.filter(|trip| !trip.is_compared()) {
        Some(round_trip) => round_trip.write_and_digest(image, &mut sink),
        None => image.write_to(rules, &mut sink).map(drop),
    });
    let Err(error) = encoded.map_err(|message| panicked(&message))? else {
        return Ok(());
    };
    Err(sink.error.unwrap_or_else(|| {
        Unencodable::state(format!(
            "the state cannot be encoded: {error}; {JSON_ADVICE}"
        ))
    }))
}

fn panicked(message: &str) -> io::Error {
    Unencodable::state(format!("taking a snapshot panicked: {message}"))
}

impl RoundTrip {
    /// Whether the read-back compares the decoded state with the copy. Known after the first complete encoding.
    pub(crate) fn is_compared(&self) -> bool {
        self.expected.get().is_some()
    }

    /// Lets the comparison use the bytes of `own`, because the stored form decodes to a state without the early values.
    pub(super) fn keep_unconverted(&self, own: &Encode) -> io::Result<()> {
        if self.is_compared() && self.unconverted.get().is_none() {
            let mut bytes = Vec::new();
            own(&mut bytes)?;
            self.unconverted.get_or_init(|| bytes);
        }
        Ok(())
    }

    fn write_and_digest(
        &self,
        image: &dyn DynImage,
        sink: &mut Sink<'_>,
    ) -> Result<(), Unwritable> {
        let number = number(image.type_name());
        let is_unproved = self.rules.reads_back_type(number, 0);
        let digest_if_unproved = || is_unproved.then(|| digest(image)).transpose();
        let before = digest_if_unproved()?;
        let units = image.write_to(&self.rules, sink)?.units;
        let mut digest = digest_if_unproved()?;
        if digest.take_if(|after| before != Some(*after)).is_some() {
            // No digest stands for the bytes of a value that changes by itself.
            image.check_in_memory(&self.rules)?;
        }
        if self.rules.reads_back_type(number, units) {
            self.expected.get_or_init(|| Expected { units, digest });
        }
        Ok(())
    }

    fn read_back(&self, window: &mut Window<'_>) -> Result<(), ErrorText> {
        if let Some(read_items) = self.of.read_items {
            read_items(window)?;
            return window.end();
        }
        let expected = self.expected.get().copied();
        let Some(unconverted) = self.unconverted.get() else {
            return self.decode(window, expected);
        };
        self.decode(window, None)?;
        self.decode(&mut Window::of(unconverted), expected)
    }

    fn decode(&self, window: &mut Window<'_>, expected: Option<Expected>) -> Result<(), ErrorText> {
        let name = (self.of.image_name)();
        let panicked = |message: ErrorText| {
            let message = message.into();
            error_text!("`{name}`: {}", RestoreError::Panicked { message })
        };
        let image = guarded(|| decode_image(self.of, window, Level::CURRENT)).map_err(panicked)?;
        let image = image.map_err(|error| match error {
            RestoreError::Unknown(error) => wire::undecodable(name, &error),
            error => error.to_string(),
        })?;
        let compared = expected.map_or(Ok(()), |expected| self.compare(&*image, expected));
        let state = guarded(|| image.into_state()).map_err(panicked)?;
        dropping(|| drop(state));
        compared.map_err(|error| error_text!("`{name}`: {error}"))
    }

    fn compare(&self, decoded: &dyn DynImage, expected: Expected) -> Result<(), Unwritable> {
        if expected.units > 0 {
            let mut nowhere = Sink {
                write: &mut io::sink(),
                error: None,
            };
            let remarks = decoded.write_to(&self.rules, &mut nowhere)?;
            wire::check_units(expected.units, remarks)?;
        }
        let Some(expected) = expected.digest else {
            return Ok(());
        };
        let found = digest(decoded)?;
        match found == expected {
            true => Ok(()),
            false => wire::fail_if_steady(&self.rules, || digest(decoded) == Ok(found)),
        }
    }
}

fn digest(image: &dyn DynImage) -> Result<u64, Unwritable> {
    image.digest(&[], DigestKind::RoundTrip)
}
