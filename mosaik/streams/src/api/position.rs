//! A consumer's place in the sequences of its producers.

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use crate::proto::subscription;

/// The place after the last message that a consumer has returned, for each of its producers.
///
/// Save it with any serde format, and pass it to [`resume`](crate::ConsumerBuilder::resume) after a
/// restart. A position also holds the greatest fencing token that the consumer knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub(super) topic: String,
    pub(super) producers: Vec<(PeerId, subscription::Position)>,
    pub(super) fence: u64,
}

impl Position {
    /// Forgets the fencing token, so that the resumed consumer accepts producers with smaller tokens.
    ///
    /// Call it if the tokens have started again, for example with the terms of a new group.
    pub fn forget_fence(&mut self) {
        self.fence = 0;
    }

    /// The epoch of a producer, and the sequence number of its next message.
    #[doc(hidden)]
    pub fn at(&self, producer: &PeerId) -> Option<(u64, u64)> {
        let (_, position) = self.producers.iter().find(|(peer, _)| peer == producer)?;
        Some((position.epoch, position.next))
    }
}
