//! Keeps a client of an older release from writing back a value of which it has read only a part.

use std::{collections::BTreeSet, sync::Mutex};

use bytes::Bytes;
use mosaik_base::{
    rt::lock,
    wire::{Encodable, Rules},
};

use crate::{collections::watch::stream::encode, groups::GroupError};

/// The most keys that a client remembers for one collection. Once it has that many, it treats all keys alike.
const MAX_KEYS: usize = 65_536;

/// The keys of one collection in which a read has skipped something, because this program lacks a field.
#[derive(Default)]
pub(in crate::collections) struct Skipped(Mutex<Noted>);

#[derive(Default)]
struct Noted {
    keys: BTreeSet<Bytes>,
    /// The number of values that were read in part.
    count: u64,
}

impl Skipped {
    pub(super) fn note(&self, key: &Bytes) {
        let mut noted = lock(&self.0);
        noted.count += 1;
        if noted.keys.len() < MAX_KEYS {
            // A copy, because the key is a slice of its whole page.
            noted.keys.insert(Bytes::copy_from_slice(key));
        }
    }

    pub(super) fn notes(&self) -> u64 {
        lock(&self.0).count
    }

    /// Clears a key after a linearizable lookup, unless that lookup or another read has added to the `notes` from before it.
    pub(super) fn forget(&self, key: &Bytes, notes: u64) {
        let mut noted = lock(&self.0);
        // A full set has missed further keys, so it must stay full.
        if noted.count == notes && noted.keys.len() < MAX_KEYS {
            noted.keys.remove(key);
        }
    }

    /// Whether replacing the values of these keys could erase a skipped field.
    pub(in crate::collections) fn concerns(
        &self,
        replaced: &[&dyn Encodable],
        rules: &Rules,
    ) -> bool {
        let keys = &lock(&self.0).keys;
        let is_noted = |key: &&dyn Encodable| {
            keys.len() == MAX_KEYS || encode(*key, rules).is_ok_and(|key| keys.contains(&key))
        };
        !keys.is_empty() && replaced.iter().any(is_noted)
    }
}

pub(in crate::collections) fn refusal() -> GroupError {
    let why = "this client has read a value with newer fields, which this write could erase; update this program";
    GroupError::ArgumentEncoding(why.into())
}
