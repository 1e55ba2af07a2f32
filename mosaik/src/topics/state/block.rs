//! The messages of one command, and the schema in which they were written.

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    schema::{FullSchema, Schema, leaf::Outline},
    wire,
};
use mosaik_streams::Key;
use serde::{Deserialize, Serialize};

use super::position::{Hash, TopicPosition, shortened};
use crate::{groups::number, outbox::LinkId};

/// The largest encoded message of a durable topic, in bytes: 4 MiB.
pub const MAX_DATUM: usize = 4 << 20;
/// A block counts this many bytes more than its records, which covers its other fields.
const BLOCK_COST: u64 = 128;

/// The messages that one command has appended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    /// The last message before the block.
    pub(crate) after: TopicPosition,
    pub(crate) count: u32,
    /// The group's time, in milliseconds since 1970.
    pub(crate) time: u64,
    /// The [`Layout::id`] of the messages.
    pub(crate) layout: u64,
    pub(crate) origin: Option<Origin>,
    /// One encoded [`Record`] for each message.
    pub(crate) records: Bytes,
    /// Covers all other fields, and through `after` all earlier blocks.
    pub(crate) hash: Hash,
}

impl Block {
    pub(crate) fn digest(&self) -> Hash {
        let mut hasher = blake3::Hasher::new();
        // The records come first, because aligned input is hashed faster.
        hasher.update(&self.records).update(&self.after.hash);
        let origin = self.origin.iter().flat_map(|origin| {
            origin
                .stamps
                .iter()
                .copied()
                .chain([origin.link, origin.after])
        });
        let after = self.after;
        let len = self.records.len() as u64;
        for field in origin.chain([
            after.instance,
            after.offset,
            self.count.into(),
            self.time,
            self.layout,
            len,
        ]) {
            hasher.update(&field.to_le_bytes());
        }
        shortened(hasher.finalize())
    }

    /// The position of one of the block's messages, or of the message before them.
    pub(crate) fn position(&self, offset: u64) -> TopicPosition {
        match offset == self.after.offset {
            true => self.after,
            false => TopicPosition {
                offset,
                hash: self.hash,
                ..self.after
            },
        }
    }

    pub(crate) fn end(&self) -> TopicPosition {
        self.position(self.after.offset.saturating_add(self.count.into()))
    }

    /// The bytes that count towards the limits.
    pub(crate) fn size(&self) -> u64 {
        let stamps = self
            .origin
            .as_ref()
            .map_or(0, |origin| origin.stamps.len() * 10);
        (self.records.len() + stamps) as u64 + BLOCK_COST
    }
}

/// The outbox that has sent a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) link: u64,
    /// The number of the outbox's last message before the block.
    pub(crate) after: u64,
    /// For each message, the low half of the stamp of the message before it. A mark names that message.
    pub(crate) stamps: Vec<u64>,
}

impl Origin {
    pub(crate) fn link_of((group, outbox): &LinkId) -> u64 {
        number(&format!("{group}\n{outbox}"))
    }
}

/// One message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Record<'a> {
    pub(crate) key: Option<Key>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn write(self, records: &mut Vec<u8>) {
        let mut head = [0; 32];
        let head = postcard::to_slice(&(self.key, self.payload.len()), &mut head);
        records.extend_from_slice(head.expect("a key and a length take at most 30 bytes"));
        records.extend_from_slice(self.payload);
    }

    /// Returns the records with their encoded bytes, up to the first malformed record.
    pub(crate) fn all(mut records: &'a [u8]) -> impl Iterator<Item = (Self, &'a [u8])> {
        std::iter::from_fn(move || {
            let (record, rest) = postcard::take_from_bytes(records).ok()?;
            Some((record, records.split_off(..records.len() - rest.len())?))
        })
    }
}

/// The type of a producer's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// A [`FullSchema`] without defaults, and with the [`Outline`] of a message that travels as JSON. No replica decodes it.
    pub(crate) schema: Bytes,
    pub(crate) has_key: bool,
}

impl Layout {
    pub(crate) fn new(schema: &Schema, has_key: bool) -> Result<Self, ErrorText> {
        let mut full = FullSchema::bare(schema);
        if let Some(outline) = schema.outline() {
            full.attach(outline.encode());
        }
        let schema = wire::encode(&full).map_err(ErrorText::of)?;
        Ok(Self {
            schema: schema.into(),
            has_key,
        })
    }

    pub(crate) fn id(&self) -> u64 {
        let hash = blake3::Hasher::new()
            .update(&self.schema)
            .update(&[self.has_key.into()])
            .finalize();
        u128::from_le_bytes(shortened(hash)) as u64
    }

    /// The fields of messages that travel as JSON. A layout from before version 0.2.0 has none.
    pub(crate) fn outline(&self) -> Option<Outline> {
        Outline::decode(self.decode().ok()?.attachment()?).ok()
    }

    pub(crate) fn decode(&self) -> Result<FullSchema, ErrorText> {
        wire::decode(&self.schema)
            .map_err(|error| error_text!("its schema cannot be decoded: {error}"))
    }
}
