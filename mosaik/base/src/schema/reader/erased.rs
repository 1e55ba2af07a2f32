//! A user's type as a value, so that the code which examines the type is not generic.

use std::{any::type_name, fmt};

use serde::{Serialize, de::DeserializeOwned};

use super::{deserializer::Reader, error::ReadError, source::Source};
use crate::wire::{self, Encodable, ReadBack};

/// A type that implements `Deserialize`.
#[derive(Clone, Copy)]
pub struct Readable {
    pub(in crate::schema) rust_name: &'static str,
    /// Reads a value, and drops it.
    pub(in crate::schema) read: Read<()>,
}

/// A type that also implements `Serialize`.
#[derive(Clone, Copy)]
pub struct Writable<'t> {
    pub(in crate::schema) readable: Readable,
    pub(in crate::schema) read: Read<Box<dyn Encodable + 't>>,
    pub read_back: ReadBack,
    lend: Lend,
}

/// The type of a schema, kept for a later description.
#[derive(Clone, Copy)]
pub struct Origin {
    pub(in crate::schema) readable: Readable,
    /// Only a type that can be written reveals its defaults and its primary names.
    pub(in crate::schema) lend: Option<Lend>,
}

/// Passes a [`Writable`] to a function. Unlike that value, this pointer has no lifetime.
type Lend = fn(&mut dyn FnMut(Writable<'_>));

pub type Read<T> = fn(&mut dyn Source<'_>) -> Result<T, ReadError>;

impl Readable {
    pub fn of<T: DeserializeOwned>() -> Self {
        Self {
            rust_name: type_name::<T>(),
            read: read_and_drop::<T>,
        }
    }
}

impl<'t> Writable<'t> {
    pub fn of<T: Serialize + DeserializeOwned + 't>() -> Self {
        Self {
            readable: Readable::of::<T>(),
            read: read_boxed::<T>,
            read_back: wire::read_back::<T>,
            lend: lend::<T>,
        }
    }
}

impl Origin {
    pub fn is_result(&self) -> bool {
        self.readable.rust_name.starts_with("core::result::Result<")
    }

    pub fn of<T: Serialize + DeserializeOwned>() -> Self {
        Writable::of::<T>().into()
    }
}

impl From<Readable> for Origin {
    fn from(readable: Readable) -> Self {
        Self {
            readable,
            lend: None,
        }
    }
}

impl From<Writable<'_>> for Origin {
    fn from(ty: Writable<'_>) -> Self {
        Self {
            readable: ty.readable,
            lend: Some(ty.lend),
        }
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.readable.rust_name)
    }
}

fn lend<T: Serialize + DeserializeOwned>(borrower: &mut dyn FnMut(Writable<'_>)) {
    borrower(Writable::of::<T>());
}

fn read_and_drop<T: DeserializeOwned>(source: &mut dyn Source<'_>) -> Result<(), ReadError> {
    match Reader::read::<T>(source) {
        Ok(_) => Ok(()),
        Err(error) => Err(error),
    }
}

fn read_boxed<'t, T: Serialize + DeserializeOwned + 't>(
    source: &mut dyn Source<'_>,
) -> Result<Box<dyn Encodable + 't>, ReadError> {
    match Reader::read::<T>(source) {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}
