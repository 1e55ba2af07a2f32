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

/// The encoded keys of one collection whose last read has skipped something in a field that this program lacks.
#[derive(Default)]
pub(in crate::collections) struct Skipped(Mutex<BTreeSet<Bytes>>);

impl Skipped {
    pub(super) fn note(&self, key: &Bytes) {
        let mut keys = lock(&self.0);
        if keys.len() < MAX_KEYS {
            keys.insert(key.clone());
        }
    }

    pub(super) fn forget(&self, key: &Bytes) {
        let mut keys = lock(&self.0);
        // A full set has missed further keys, so it must stay full.
        if keys.len() < MAX_KEYS {
            keys.remove(key);
        }
    }

    /// Whether replacing the values of these keys could erase a skipped field.
    pub(in crate::collections) fn concerns(
        &self,
        replaced: &[&dyn Encodable],
        rules: &Rules,
    ) -> bool {
        let keys = lock(&self.0);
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
