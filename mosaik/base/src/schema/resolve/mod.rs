//! Reads values by name that another version of their type wrote by position.
//!
//! [`pairing`] matches the reader's types with the writer's types, and [`plan`] turns the pairs into
//! steps, once per schema. A schema does not show which fields have defaults, so the tracer then
//! tries each changed struct with the writer's fields. [`decoder`] follows the plan for each
//! value.
//!
//! Groups also write the older version. [`probe`] adds a type's defaults to its schema, and a
//! [`Transcoder`] converts bytes between two such schemas without either type.
//!
//! The decoder and the transcoder match names by the same rules, which are in [`pairing`], but neither can do the other's job:
//!
//! - The decoder lets the reader's type fill in a missing field. So it works with a default that reads a clock, with
//!   `#[serde(other)]`, and with a type that lacks `Serialize`. A transcoder knows only constant defaults.
//! - A transcoder needs no type, so it can write an older version, also with narrower integers. It takes a value in parts,
//!   so a snapshot needn't fit into memory.

mod accepted;
mod content;
mod decoder;
mod full;
mod input;
mod pairing;
mod path;
mod plan;
mod probe;
#[cfg(test)]
mod tests;
mod transcode;
mod unknown;

use std::{fmt, marker::PhantomData};

use serde::de::DeserializeOwned;

pub use self::{
    accepted::ValueChange,
    full::FullSchema,
    plan::Plan,
    transcode::{Conversion, Dropped, Losses, PART, Transcoder},
};
pub(super) use self::{pairing::widens, probe::Samples};
use super::{Kind, Readable, Schema, SchemaError, leaf, trace};
use crate::{compact::VecSet, error_text::ErrorText};

/// Reads a `T` from the bytes of another version of `T`, as a consumer does.
///
/// Fields and variants are matched by name. Use a resolver to test a changed type before a
/// deployment, or to decode the messages of a raw consumer.
///
/// ```
/// use mosaik::declare::{Resolver, Schema};
///
/// #[derive(serde::Deserialize)]
/// struct Old { size: u32 }
/// #[derive(serde::Deserialize)]
/// struct New { memo: Option<String>, size: u64 }
///
/// let resolver = Resolver::<New>::new(&Schema::trace::<Old>()?)?;
/// let new = resolver.decode(&[7])?;
/// assert_eq!((new.memo, new.size), (None, 7));
/// // A `u64` does not fit into a `u32`.
/// assert!(Resolver::<Old>::new(&Schema::trace::<New>()?).is_err());
/// # Ok::<(), mosaik::declare::SchemaError>(())
/// ```
///
/// # Limits
///
/// These limits also apply to the consumers of a topic:
///
/// - Two versions of a struct or enum must share the name of at least one field or variant.
/// - A struct can't lose one field and gain another at once, because a rename without an alias looks the same.
/// - A unit or tuple variant can't gain fields.
/// - If a message contains two different structs with equal names and fields, only the first is checked
///   for defaults. If the second lacks a default, consumers miss those messages.
/// - A translated message can nest 128 levels deep, and consumers miss a deeper one.
pub struct Resolver<T> {
    /// `None` for messages that travel as JSON.
    plan: Option<Plan>,
    reader: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Resolver<T> {
    /// Checks that `T` can read values of the schema `written`.
    ///
    /// # Errors
    /// Returns [`SchemaError::Incompatible`] with the reason, or the error of tracing `T`.
    pub fn new(written: &Schema) -> Result<Self, SchemaError> {
        let plan = match written.is_json() {
            true => None,
            false => Some(Schema::trace::<T>()?.resolve::<T>(written)),
        };
        Ok(Self {
            plan: plan
                .transpose()
                .map_err(|why| SchemaError::Incompatible(why.into()))?,
            reader: PhantomData,
        })
    }

    /// Decodes exactly one value.
    ///
    /// # Errors
    /// Returns [`SchemaError::Datum`] if the bytes are malformed, hold a variant that `T` lacks, or
    /// nest deeper than 128 levels.
    pub fn decode(&self, bytes: &[u8]) -> Result<T, SchemaError> {
        let decoded = match &self.plan {
            Some(plan) => plan.decode_message(bytes),
            None => leaf::read_message(bytes),
        };
        decoded.map_err(|why| SchemaError::Datum(why.into()))
    }
}

impl<T> fmt::Debug for Resolver<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Schema {
    /// Plans how `T`, whose schema this is, reads values of `written`. An error gives the reason.
    #[doc(hidden)]
    pub fn resolve<T: DeserializeOwned>(&self, written: &Self) -> Result<Plan, ErrorText> {
        self.resolve_strictly(Readable::of::<T>(), written)
    }

    fn resolve_strictly(&self, ty: Readable, written: &Self) -> Result<Plan, ErrorText> {
        let plan = self.resolve_readable(ty, written)?;
        plan.check_renames()?;
        Ok(plan)
    }

    /// Like [`resolve`](Self::resolve), but leaves [`Plan::check_renames`] to the caller.
    #[doc(hidden)]
    pub fn resolve_readable(&self, ty: Readable, written: &Self) -> Result<Plan, ErrorText> {
        let (plan, trials) = self.plan_with_trials(written)?;
        trace::run_trials(ty, trials)?;
        Ok(plan)
    }

    /// The plan by which a peer with this schema reads values of `written`, if its type accepts them.
    #[doc(hidden)]
    pub fn plan_of_peer(&self, written: &Self) -> Result<Plan, ErrorText> {
        self.plan_with_trials(written).map(|(plan, _)| plan)
    }

    fn plan_with_trials(&self, written: &Self) -> Result<(Plan, VecSet<trace::Trial>), ErrorText> {
        written.keeps_lengths(self)?;
        let kinds = (self.with_aliases().kind, written.with_aliases().kind);
        let (Kind::Traced(reader), Kind::Traced(writer)) = kinds else {
            return Err("a stated schema cannot be read by name".into());
        };
        Plan::new(&reader, writer)
    }
}
