//! Converts the rows that a member sends to the types of this program.
//!
//! A member encodes its rows in the types of its own program, which may be of another release. Keys and priorities
//! can only gain variants, so they keep their bytes. Values may gain fields, and are converted by name.
//!
//! A schema has no entry for the values alone, but the result of a collection's write can hold one value, as
//! `MapWrote::Old(Some(value))` does. So a value is *framed* as such a result, and converted as one.

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    schema::{Dropped, Transcoder},
    wire,
};

use crate::{
    collections::{
        cell::state::CellWrote,
        map::state::MapWrote,
        once::state::OnceWrote,
        outline::{Kind, Outline},
        queue::state::QueueWrote,
        state::rows::{Row, Verb},
        vec::state::VecWrote,
    },
    groups::{GroupSchema, number},
};

/// How this program reads one collection of the members that have one schema.
#[derive(Debug)]
pub(super) struct Conversion {
    /// The id of the members' schema.
    pub(super) schema: [u8; 16],
    /// `None` if the members have this program's type of values.
    values: Option<Values>,
}

#[derive(Debug)]
struct Values {
    results: Transcoder,
    /// The bytes that precede a value in a result.
    frame: Vec<u8>,
}

impl Conversion {
    /// For members that have this program's types.
    pub(super) fn none(schema: [u8; 16]) -> Self {
        let values = None;
        Self { schema, values }
    }

    /// Plans the conversion of the collection at `index`, whose write command has the name `command`.
    ///
    /// # Errors
    /// Says why this program cannot read that collection of the member.
    pub(super) fn plan(
        own: &GroupSchema,
        member: &GroupSchema,
        index: usize,
        command: &str,
    ) -> Result<Self, ErrorText> {
        let members_command = member.store_commands().get(index);
        if members_command.is_none_or(|name| name != command) {
            return Err("the member's program lacks it, or has it in another place".into());
        }
        check_keys(own, member, index)?;

        let mut conversion = Self::none(member.id());
        let write = number(command);
        if let Some((from, to)) = member.output_of(write).zip(own.output_of(write))
            && from.differs_from(to)
        {
            conversion.values = Some(Values {
                results: Transcoder::new(from, to)?.without_renames()?,
                frame: frame(Outline::of(own).swap_remove(index).kind)?,
            });
        }
        Ok(conversion)
    }

    /// Converts the value of a row in place. `dropped` says what becomes of a field that this program lacks.
    pub(super) fn apply(&self, row: &mut Row, dropped: Dropped) -> Result<(), ErrorText> {
        if let Some(Values { results, frame }) = &self.values
            && row.verb == Verb::Set
        {
            let framed = [&frame[..], &row.value[..]].concat();
            let converted = Bytes::from(results.convert(&framed, dropped)?);
            let Some(value) = converted.strip_prefix(&frame[..]) else {
                return Err("the member's writes have other results".into());
            };
            row.value = converted.slice_ref(value);
        }
        Ok(())
    }
}

/// Checks that both programs have the same kind of collection, with keys that mean the same in both.
fn check_keys(own: &GroupSchema, member: &GroupSchema, index: usize) -> Result<(), ErrorText> {
    let Some((own, member)) = own.keys().zip(member.keys()) else {
        return Err("the member's group is no store".into());
    };
    // A schema that is stated by hand has no parts, and is compared as a whole.
    let [own, member] =
        [own, member].map(|all| all.list_item(index).unwrap_or_else(|| all.clone()));
    // Either program may be the one with more variants.
    match own.difference_for_reading(&member) {
        Some(why) if member.difference_for_reading(&own).is_some() => {
            Err(error_text!("its kind or its keys differ: {why}"))
        }
        _ => Ok(()),
    }
}

fn frame(kind: Option<Kind>) -> Result<Vec<u8>, ErrorText> {
    let encoded = match kind {
        Some(Kind::Map | Kind::SortedMap) => wire::encode(&MapWrote::Old(Some(()))),
        Some(Kind::Vec) => wire::encode(&VecWrote::Old(Some(()))),
        Some(Kind::Cell) => wire::encode(&CellWrote::Old(Some(()))),
        Some(Kind::Once) => wire::encode(&OnceWrote(Err(()))),
        Some(Kind::PriorityQueue) => wire::encode(&QueueWrote::<(), (), ()>::Value(Some(()))),
        // The values of these collections have the library's own types, which never differ.
        Some(Kind::Set | Kind::Counter | Kind::Lock) | None => {
            return Err("its values differ, and the schema is stated by hand".into());
        }
    };
    encoded.map_err(ErrorText::of)
}
