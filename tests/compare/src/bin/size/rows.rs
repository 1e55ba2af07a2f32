//! The rows that all systems hold, and a digest that shows a lost write.

use std::{
    hash::{DefaultHasher, Hasher as _},
    ops::Range,
};

use serde::{Deserialize, Serialize};

/// A key of 8 bytes and its value.
pub(crate) const ROW_BYTES: u64 = 100;
const VALUE_BYTES: usize = ROW_BYTES as usize - size_of::<u64>();

/// The rows of one atomic write. The write is idempotent, so a caller may repeat it after any error.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) ids: Range<u64>,
    /// Each edition of a row has another value.
    pub(crate) edition: u8,
}

impl Batch {
    pub(crate) fn rows(&self) -> impl Iterator<Item = (u64, String)> + use<> {
        let edition = self.edition;
        self.ids.clone().map(move |id| (id, value(id, edition)))
    }
}

/// Returns the value of a row, with no spare capacity.
pub(crate) fn value(id: u64, edition: u8) -> String {
    let mut text = String::with_capacity(VALUE_BYTES);
    text.push_str(&format!("{id}/{edition}/"));
    text.push_str(&"x".repeat(VALUE_BYTES - text.len()));
    text
}

/// A summary of rows that does not depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    rows: u64,
    sum: u64,
}

impl Digest {
    pub(crate) fn add(&mut self, id: u64, value: &[u8]) {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(id);
        hasher.write(value);
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }
}

/// The acknowledged edition of each row, by id.
pub(crate) struct Ledger(Vec<u8>);

impl Ledger {
    pub(crate) fn new(rows: u64) -> Self {
        Self(vec![0; rows as usize])
    }

    pub(crate) fn rows(&self) -> u64 {
        self.0.len() as u64
    }

    pub(crate) fn edition(&self, id: u64) -> u8 {
        self.0[id as usize]
    }

    pub(crate) fn record(&mut self, batch: &Batch) {
        self.0[batch.ids.start as usize..batch.ids.end as usize].fill(batch.edition);
    }

    pub(crate) fn digest(&self) -> Digest {
        let mut digest = Digest::default();
        for id in 0..self.rows() {
            digest.add(id, value(id, self.edition(id)).as_bytes());
        }
        digest
    }
}
