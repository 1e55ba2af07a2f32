//! Encodes a copy of a state, and checks that the program reads the same state back.
//!
//! The copy is dropped before its encoding is decoded, so a replica holds one copy at a time. If the samples of a type
//! do not prove that its values round-trip, a digest of the copy is compared with a digest of the decoded state.

use std::{
    io,
    sync::{Arc, OnceLock, Weak},
};

use super::{
    application::Unencodable,
    erased_machine::{Encode, ReadBack, dropping, guarded},
    interface::number,
    state_type::{DynImage, Sink, StateType},
};
use crate::wire::{self, Order, Rules, Unwritable, Window};

/// A copy of a state, for a snapshot, an export or a switch.
pub(crate) struct Captured {
    /// Owns the copy.
    pub(crate) encode: Encode,
    /// Takes the bytes that `encode` has written.
    pub(crate) read_back: ReadBack,
    pub(super) expected: Arc<Expected>,
}

/// The digest of a copy whose type needs a comparison. The first complete encoding sets it.
type Expected = OnceLock<u64>;

impl Captured {
    /// `taken` is an image, or the message of a panic during its capture. The stored form may lack the `ignored` fields.
    pub(super) fn new(
        of: &'static StateType,
        rules: Arc<Rules>,
        taken: Result<Box<dyn DynImage>, String>,
        ignored: Vec<String>,
    ) -> Self {
        let expected = Arc::<Expected>::default();
        let check = Arc::new(Check {
            rules,
            ignored,
            expected: Arc::downgrade(&expected),
        });
        let encoding = check.clone();
        let awaited = expected.clone();
        Self {
            encode: Box::new(move |write| encoding.encode(&taken, write)),
            read_back: Box::new(move |window| check.read_back(of, window, awaited.get())),
            expected,
        }
    }

    /// Drops the check, so that the encoding computes no digest.
    pub(crate) fn unchecked(self) -> Encode {
        self.encode
    }

    /// Encodes the state in memory. Reads it back only for a comparison, because the caller's user decodes it anyway.
    pub(crate) fn into_bytes(self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let encoded = (self.encode)(&mut bytes);
        dropping(|| drop(self.encode));
        encoded?;
        if self.expected.get().is_some() {
            check_readable(self.read_back, Window::of(&bytes))?;
        }
        Ok(bytes)
    }
}

/// Runs a [`ReadBack`]. Unless the bytes cannot be fetched, an error holds an [`Unencodable`].
pub(crate) fn check_readable(read_back: ReadBack, mut window: Window<'_>) -> io::Result<()> {
    let why = match guarded(|| read_back(&mut window)) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(why)) => why,
        Err(message) => format!("`Deserialize` panicked: {message}"),
    };
    let unreadable = || Unencodable::state(format!("the state cannot be read back: {why}"));
    Err(window.into_failure().unwrap_or_else(unreadable))
}

struct Check {
    rules: Arc<Rules>,
    ignored: Vec<String>,
    /// Gone if nothing reads the state back.
    expected: Weak<Expected>,
}

impl Check {
    fn encode(
        &self,
        taken: &Result<Box<dyn DynImage>, String>,
        write: &mut dyn io::Write,
    ) -> io::Result<()> {
        let panicked =
            |message: &String| Unencodable::state(format!("taking a snapshot panicked: {message}"));
        let image = taken.as_ref().map_err(panicked)?;
        let mut sink = Sink { write, error: None };
        let encoded = guarded(|| self.write(&**image, &mut sink));
        encoded
            .map_err(|message| panicked(&message))?
            .map_err(|error| {
                sink.error.unwrap_or_else(|| {
                Unencodable::state(format!(
                    "the state cannot be encoded: {error}; if a part is meant for JSON, wrap it as \
                     `mosaik::json::Json<T>`"
                ))
            })
            })
    }

    fn write(&self, image: &dyn DynImage, sink: &mut Sink<'_>) -> Result<(), Unwritable> {
        let expected = self.expected.upgrade().filter(|it| it.get().is_none());
        let digest_if_needed = |units| {
            let is_needed = self.rules.reads_back_type(number(image.type_name()), units);
            (is_needed && expected.is_some()).then(|| self.digest(image))
        };
        let before = digest_if_needed(0).transpose()?;
        let units = image.write_to(&self.rules, sink)?.units;
        let after = digest_if_needed(units).transpose()?;
        // A value that changes by itself, such as an elapsed time, cannot be compared.
        if let Some((expected, digest)) = expected.zip(after)
            && before.is_none_or(|before| before == digest)
        {
            expected.get_or_init(|| digest);
        }
        Ok(())
    }

    fn read_back(
        &self,
        of: &StateType,
        window: &mut Window<'_>,
        expected: Option<&u64>,
    ) -> Result<(), String> {
        if let Some(read_items) = of.read_items {
            read_items(window)?;
            return window.end();
        }
        let name = (of.image_name)();
        let panicked = |message| format!("`{name}`: restoring the state panicked: {message}");
        let image = guarded(|| (of.decode_image)(window)).map_err(panicked)?;
        let image = image.map_err(|error| wire::undecodable(name, &error))?;
        let compared = expected.map_or(Ok(()), |expected| self.compare(&*image, *expected));
        let state = guarded(|| image.into_state()).map_err(panicked)?;
        dropping(|| drop(state));
        compared.map_err(|error| format!("`{name}`: {error}"))
    }

    fn compare(&self, decoded: &dyn DynImage, expected: u64) -> Result<(), Unwritable> {
        let found = self.digest(decoded)?;
        match found == expected {
            true => Ok(()),
            false => wire::unless_unsteady(&self.rules, || self.digest(decoded) == Ok(found)),
        }
    }

    fn digest(&self, image: &dyn DynImage) -> Result<u64, Unwritable> {
        image.digest(&self.ignored, Order::Any)
    }
}
