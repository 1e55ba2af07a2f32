//! Saves the leases of a store for the annex of its snapshots and exports, and loads them again.
//!
//! The encodings of the collections were released before leases existed, so they hold a leased key like any other. The
//! annex says which keys have a lease. Keys keep their encoding across schema migrations, so it needs no conversion.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire::{self, Rules},
};
use serde::{Deserialize, Serialize};

use super::{
    commands::lock_at,
    table::{Clock, Leases, Record},
};
use crate::{
    collections::{slots::Slots, state::leased::LeaseId},
    groups::EncodeLeases,
};

const UNSOUND: &str = "they contradict each other, or the store's collections";

/// The stored form, at format level 6.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Saved {
    clock: Clock,
    records: Vec<(LeaseId, Record)>,
    /// Each encoded key, with the index of its collection and with its lease.
    keys: Vec<(usize, LeaseId, Bytes)>,
}

/// Copies the leases without visiting them, for an encoding on another thread. Returns `None` if no lease is open.
pub(crate) fn copy(slots: &Slots, rules: Arc<Rules>) -> Option<EncodeLeases> {
    if slots.leases.is_empty() {
        return None;
    }
    let contents = slots.contents();
    Some(Box::new(move || {
        let mut keys = Vec::new();
        for (index, state) in contents.states.iter().enumerate() {
            let leased = state.leased_keys(&rules);
            let leased =
                leased.map_err(|why| error_text!("a leased key cannot be encoded: {why}"))?;
            keys.extend(leased.into_iter().map(|(lease, key)| (index, lease, key)));
        }
        let saved = Saved {
            clock: contents.leases.clock(),
            records: contents.leases.records(),
            keys,
        };
        wire::encode(&saved).map_err(ErrorText::of)
    }))
}

/// Adds the leases to collections that have just been decoded.
pub(crate) fn load(slots: &mut Slots, bytes: &[u8]) -> Result<(), ErrorText> {
    let saved: Saved = wire::decode(bytes).map_err(ErrorText::of)?;
    for queued in saved.records.iter().filter_map(|(_, record)| record.queued) {
        if queued.lock >= slots.count() || lock_at(slots, queued.lock).is_none() {
            return Err(UNSOUND.into());
        }
    }
    slots.leases = Leases::restored(saved.clock, &saved.records).ok_or(UNSOUND)?;
    for (index, lease, key) in saved.keys {
        if index >= slots.count() {
            return Err(UNSOUND.into());
        }
        *slots.leases.most_keys(lease).ok_or(UNSOUND)? += 1;
        let (state, ..) = slots.edit(index);
        state.attach(lease, &key)?;
    }
    Ok(())
}
