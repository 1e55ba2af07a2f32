//! The fields that a topic's state gains above format level 4.
//!
//! The serde layout of [`Log`] is frozen, because members of all versions compare it. To add a field,
//! put it into [`Annex`], and change it only in commands that [`LEVELS`] lists. If the field is safe to
//! forget, clear it in `Application::exported`, so that backups keep the format of version 0.1.4.
//! Replicas compare the encoded annex, so it must hold no hash map.
//!
//! Once a level is released, its stored form is frozen too. A later field then needs the next level, and
//! one more arm in [`store`] and in [`load`].

use std::any::Any;

use serde::{Deserialize, Serialize};

use super::log::Log;
use crate::{
    groups::layer::{Level, Levels, StoredAnnex, typed, typed_mut},
    wire::{self, DecodeError, EncodeError},
};

/// The format levels of every durable topic.
pub(crate) const LEVELS: Levels = Levels {
    highest: Level::V5,
    commands: &[],
    store_annex: store,
    load_annex: load,
};

/// The fields of level 5. It is empty in each topic at level 4.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Annex {}

fn store(log: &dyn Any) -> Result<Option<StoredAnnex>, EncodeError> {
    let annex = &typed::<Log>(log).annex;
    if *annex == Annex::default() {
        return Ok(None);
    }
    Ok(Some(StoredAnnex {
        level: Level::V5,
        fields: wire::encode(annex)?,
    }))
}

fn load(log: &mut dyn Any, level: Level, fields: &[u8]) -> Result<(), DecodeError> {
    typed_mut::<Log>(log).annex = match level {
        Level::V4 => Annex::default(),
        Level::V5 => wire::decode(fields)?,
    };
    Ok(())
}
