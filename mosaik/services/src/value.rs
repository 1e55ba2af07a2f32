//! Erases the types of requests and answers.
//!
//! The application's crate compiles these few functions for each type. Clients and servers are compiled once.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use mosaik_base::{
    error_text::ErrorText,
    schema::{
        Origin, Plan, Read, ReadError, Reader, Schema, SchemaError, Source,
        leaf::{self, Rewrite},
    },
    wire::{self, DecodeError, EncodeError},
};
use mosaik_net::declare::{self, Codec, MessageEncoder};
use serde::{Serialize, de::DeserializeOwned};

use super::proto::frame::LARGE;

/// A request, an answer or an item of a stream: any owned serde type that topics can carry.
pub trait Message: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

/// A value that waits to be encoded.
pub(super) trait Outgoing: Send {
    /// Returns `None`, after little work, for a large value or an error.
    fn write_short(&self, encoder: &MessageEncoder) -> Option<Vec<u8>>;

    fn write(&self, encoder: &MessageEncoder, out: &mut Vec<u8>) -> Result<(), EncodeError>;
}

impl<T: Message> Outgoing for T {
    fn write_short(&self, encoder: &MessageEncoder) -> Option<Vec<u8>> {
        encoder.write_short(self, LARGE)
    }

    fn write(&self, encoder: &MessageEncoder, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        encoder.write(self, out)
    }
}

/// A decoded value of the type that its method reads. The box holds an `Option` of that type.
pub(super) struct Incoming(Box<dyn Any + Send>);

impl Incoming {
    pub(super) fn new<T: Send + 'static>(value: T) -> Self {
        Self(Box::new(Some(value)))
    }

    /// Taking from an `Option` compiles to less code than `Box::downcast`.
    pub(super) fn take<T: 'static>(mut self) -> T {
        let any: &mut dyn Any = &mut *self.0;
        if let Some(slot) = any.downcast_mut::<Option<T>>()
            && let Some(value) = slot.take()
        {
            return value;
        }
        wrong_type()
    }

    pub(super) fn is_err<T: 'static, E: 'static>(&self) -> bool {
        let slot = self.0.downcast_ref::<Option<Result<T, E>>>();
        matches!(slot, Some(Some(Err(_))))
    }
}

#[cold]
fn wrong_type() -> ! {
    unreachable!("a value has the type that its method declares")
}

type FindEncoder = fn(Option<&Schema>) -> Result<Arc<MessageEncoder>, SchemaError>;

/// The functions of the type that one side of a method writes, and of the type that this side reads.
#[derive(Clone, Copy, Debug)]
pub struct Types {
    /// Identifies the pair of the written and the read type.
    pub(super) id: TypeId,
    pub(super) written: Tracer,
    pub(super) encoder: FindEncoder,
    pub(super) read: Tracer,
    pub(super) resolve: fn(&Schema, &Schema) -> Result<Plan, ErrorText>,
    /// Reads by a plan, or from JSON.
    pub(super) decode_by_name: Read<Incoming>,
    pub(super) decode_by_position: fn(&[u8]) -> Result<Incoming, DecodeError>,
}

impl Types {
    /// The side that writes `W` and reads `R`. In a `const` block, this function compiles to no code.
    pub const fn of<W: Message, R: Message>() -> Self {
        Self {
            id: TypeId::of::<(W, R)>(),
            written: Tracer::of::<W>(),
            encoder: MessageEncoder::of::<W>,
            read: Tracer::of::<R>(),
            resolve: Schema::resolve::<R>,
            decode_by_name: decode_by_name::<R>,
            decode_by_position: decode_by_position::<R>,
        }
    }
}

// A `match` saves the copy of `Result::map` for each type.
fn decode_by_name<T: Message>(source: &mut dyn Source<'_>) -> Result<Incoming, ReadError> {
    match Reader::read::<T>(source) {
        Ok(value) => Ok(Incoming::new(value)),
        Err(error) => Err(error),
    }
}

fn decode_by_position<T: Message>(bytes: &[u8]) -> Result<Incoming, DecodeError> {
    match wire::decode::<T>(bytes) {
        Ok(value) => Ok(Incoming::new(value)),
        Err(error) => Err(error),
    }
}

/// Finds the schema of one type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tracer {
    traced: fn() -> Result<Schema, SchemaError>,
    checked: fn() -> Result<(), SchemaError>,
    pub(super) origin: fn() -> Origin,
    pub(super) rewrite: Rewrite,
}

impl Tracer {
    pub(super) const fn of<T: Message>() -> Self {
        Self {
            traced: declare::traced::<T>,
            checked: declare::checked::<T>,
            origin: Origin::of::<T>,
            rewrite: leaf::rewrite::<T>,
        }
    }

    /// Traces the type, unless its `method` has a `stated` version.
    pub(super) fn schema(
        self,
        method: &str,
        stated: Option<&str>,
        codec: Codec,
    ) -> Result<Schema, SchemaError> {
        match stated {
            Some(version) => codec.stated(method, version, self.checked),
            None => codec.traced(self.traced),
        }
    }
}
