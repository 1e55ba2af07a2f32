//! The fields that a topic's state gains above format level 4.
//!
//! The serde layout of [`Log`] is frozen, because it is stored, and members compare it. To add a field,
//! put it into [`Annex`], and fill it only in commands that [`LEVELS`] lists. A field must equal its
//! default whenever the topic does not use the feature, so that the state keeps its bytes and its digest.
//! Also add the field to [`digest`], by which replicas compare their annexes.
//!
//! Once a level is released, its stored form is frozen too. A later field then needs the next level, and
//! one more arm in [`store`] and in [`load`].

use std::{any::Any, collections::BTreeSet};

use mosaik_base::wire::{self, DecodeError, EncodeError, Unwritable};
use serde::{Deserialize, Serialize};

use super::{
    delayed::{AppendDue, AppendDueBy, Delay, Delayed, DelayedAt6, DelayedOrder},
    log::{Command as _, Log},
    once::{AppendOnce, Requests},
    queue_upkeep::QueueUpkeep,
    runs::{AppendInRun, Runs},
};
use crate::groups::{
    layer::{Level, Levels, typed, typed_mut},
    number,
};

/// The format levels of every durable topic.
pub(crate) const LEVELS: Levels = Levels {
    commands: &[
        (number(AppendInRun::NAME), Level::V5),
        (number(Delay::NAME), Level::V5),
        (number(AppendDue::NAME), Level::V5),
        (number(DelayedOrder::NAME), Level::V5),
        (number(QueueUpkeep::NAME), Level::V5),
        (number(AppendOnce::NAME), Level::V6),
        (number(AppendDueBy::NAME), Level::V6),
    ],
    store_annex: store,
    digest_annex: digest,
    load_annex: load,
};

/// The fields of level 5 and above. It is empty in each topic at level 4.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Annex {
    pub(crate) delayed: Delayed,
    /// The names of the shares that an operator has paused.
    pub(crate) paused: BTreeSet<String>,
    /// An export leaves these out, because forgetting a run only makes its producer send a batch again.
    pub(crate) runs: Runs,
    /// Level 6 stores this after the fields above.
    #[serde(skip)]
    pub(crate) requests: Requests,
}

impl Annex {
    pub(crate) fn is_empty(&self) -> bool {
        let Self {
            delayed,
            paused,
            runs,
            requests,
        } = self;
        *delayed == Delayed::default()
            && paused.is_empty()
            && *runs == Runs::default()
            && requests.is_empty()
    }
}

fn store(log: &dyn Any) -> Result<Vec<u8>, EncodeError> {
    let annex = &typed::<Log>(log).annex;
    if annex.is_empty() {
        return Ok(Vec::new());
    }
    let delayed = annex.delayed.fields_at_6();
    match annex.requests.is_empty() && delayed == DelayedAt6::default() {
        true => wire::encode(&(Level::V5.number(), annex)),
        false => wire::encode(&(Level::V6.number(), annex, &annex.requests, delayed)),
    }
}

fn digest(log: &dyn Any) -> Result<Option<u64>, Unwritable> {
    let annex = &typed::<Log>(log).annex;
    if annex.is_empty() {
        return Ok(None);
    }
    let Annex {
        delayed,
        paused,
        runs,
        requests,
    } = annex;
    let of_level_5 = wire::digest(&(delayed.digest(), paused, runs), &[])?;
    match requests.is_empty() {
        true => Ok(Some(of_level_5)),
        false => wire::digest(&(of_level_5, requests), &[]).map(Some),
    }
}

fn load(log: &mut dyn Any, level: Level, fields: &[u8]) -> Result<(), DecodeError> {
    typed_mut::<Log>(log).annex = match level {
        Level::V4 => Annex::default(),
        Level::V5 => wire::decode(fields)?,
        Level::V6 => {
            let (mut annex, requests, delayed): (Annex, Requests, DelayedAt6) =
                wire::decode(fields)?;
            annex.delayed.load_fields_at_6(delayed);
            Annex { requests, ..annex }
        }
    };
    Ok(())
}
