//! A placer's record of the schema in which its new groups begin.
//!
//! The record is attached to the placer's own schema, so only a switch of the placer changes it. That switch
//! waits for all hosts, for `upgrade_after` and for the end of a hold. The placer's own types stay as they are,
//! so a version without the record applies such a switch, and exports keep their layout.

use std::sync::Arc;

use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use super::model::{GroupSchema, STATE};

/// The encoding is part of the disk format. A later version may append fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PlacedSchema {
    pub(super) schema: Arc<GroupSchema>,
    /// Whether the record is the first, or has a change that needs no switch of a placed group, such as a new command.
    /// Such a record rules no rollback out, so it neither waits for a hold nor ends one.
    pub(super) is_refresh: bool,
}

impl PlacedSchema {
    pub(super) fn of(placer: &GroupSchema) -> Option<Self> {
        match wire::decode_first(placer.state()?.attachment()?) {
            Ok((record, _)) => Some(record),
            Err(error) => {
                tracing::warn!(%error, "the schema for new groups cannot be read, and is recorded again");
                None
            }
        }
    }

    pub(super) fn attach_to(&self, placer: &mut GroupSchema) {
        if let Some(state) = placer.parts.get_mut(&STATE) {
            let bytes = wire::encode(self).expect("postcard can encode every schema");
            Arc::make_mut(&mut state.full).attach(bytes);
        }
    }
}

/// A placer's record, compared with the types that the local program has for the placed groups.
#[derive(Debug)]
pub enum Placed {
    /// The record has the program's types.
    Current {
        /// Whether a deployment of these types has ended with the placer's last switch.
        has_switched: bool,
    },
    /// The record needs a [refresh](PlacedSchema::is_refresh).
    Stale,
    /// New groups begin in this older schema.
    Older {
        schema: Arc<GroupSchema>,
        /// Whether a restart of all hosts switches at once.
        is_slight: bool,
    },
    /// The program cannot run the recorded schema, for this reason.
    Unfit(String),
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("schemas/schema for new keys": PlacedSchema);
