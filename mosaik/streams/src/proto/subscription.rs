//! The handshake messages of a subscription.
//!
//! The consumer opens a stream and sends a request. The producer accepts, or refuses with a code
//! and a reason. After accepting, the producer sends [records](super::record) and the consumer
//! sends [`Ack`]s.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::id::TopicId;
use serde::{Deserialize, Serialize};

use super::{
    credit::Ack,
    key::Key,
    receipt::{RETRY_DELAY, Receipt, Terms},
    turns::Listing,
};

/// Maximum message size in bytes, enough for a schema, its lengths and some text.
pub(crate) const MAX_MESSAGE: usize = 192 * 1024;
/// Largest sequence number accepted from a peer. No real producer can count this far.
pub(crate) const MAX_SEQUENCE: u64 = 1 << 62;
/// Longest reason that is sent, in bytes.
const MAX_REASON: usize = 2048;

/// From consumer to producer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConsumerMessage {
    /// The first message of a subscription.
    Subscribe(Subscribe),
    /// Requests a topic's name and schema. No further message follows.
    Describe {
        topic: TopicId,
        /// Whether the schema gives all names of the members that have aliases, as the announced fingerprint does.
        with_aliases: bool,
    },
    Ack(Ack),
    /// From a member of a share.
    Receipts(Vec<Receipt>),
    /// The consumer knows a greater fencing token, and drops the messages of this subscription.
    Fenced,
    /// Requests a `Listing`. No further message follows.
    List {
        topic: TopicId,
        share: Option<String>,
    },
    /// From a producer without the type, to a consumer: see `session::check`.
    Check {
        topic: TopicId,
    },
}

/// How a consumer wants the selected messages to be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Preferences {
    pub(crate) presence: Presence,
    /// Whether to send `Control::HistoryEnd`.
    pub(crate) marks_history_end: bool,
    /// The delay after the first failure of a job.
    pub(crate) retry_delay: Duration,
}

impl Default for Preferences {
    fn default() -> Self {
        Self {
            presence: Presence::Awaited,
            marks_history_end: false,
            retry_delay: RETRY_DELAY,
        }
    }
}

/// How far a producer depends on a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Presence {
    /// The consumer counts for `online_when`, and `send` and `flush` wait for it.
    Awaited,
    /// The consumer counts for `online_when`, but `send` and `flush` never wait for it.
    Counted,
    /// The producer behaves as if the consumer were not there.
    Passive,
}

/// Asks for a topic's messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subscribe {
    pub(crate) topic: TopicId,
    /// Identifies the consumer within its peer, across reconnects.
    pub(crate) consumer: u64,
    /// The consumer's encoded schema. `None` skips the schema check.
    pub(crate) schema: Option<Vec<u8>>,
    /// The encoded fixed lengths of the consumer's type.
    pub(crate) lengths: Option<Vec<u8>>,
    /// The encoded outline of the consumer's type, if its messages travel as JSON.
    pub(crate) outline: Option<Vec<u8>>,
    pub(crate) filter: Filter,
    pub(crate) preferences: Preferences,
    pub(crate) resume: Option<Position>,
    /// The epochs and rounds that the consumer can join, if it has had a `Listing`. Any other producer answers `Outdated`.
    pub(crate) joinable: Option<Vec<(u64, u64)>>,
    /// The initial credit, in bytes of records.
    pub(crate) limit: u64,
}

/// Which of a topic's messages a consumer wants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Filter {
    #[default]
    All,
    /// Only some keys, or only some of the past messages.
    Some {
        /// `None` selects all keys.
        keys: Option<BTreeSet<Key>>,
        /// The maximum number of past messages per key.
        history: u32,
    },
    /// A part of the messages of the named share.
    Share { name: String, terms: Terms },
}

/// A position in a producer's sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// A random id that changes whenever the producer is recreated.
    pub(crate) epoch: u64,
    /// Sequence number of the next message wanted.
    pub(crate) next: u64,
}

/// From producer to consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProducerMessage {
    /// Records follow.
    Accept(Accept),
    Refuse {
        /// A numeric `CloseCode`.
        code: u32,
        reason: String,
    },
    /// The epoch that the consumer wants to resume has ended.
    EpochEnded {
        /// Sequence number after the epoch's last message.
        next: u64,
    },
    /// The response to `Describe`.
    Description {
        name: String,
        /// The encoded schema, if known.
        schema: Option<Vec<u8>>,
    },
    /// The response to `List`.
    Listing(Listing),
    /// The producers have changed since the consumer's listing.
    Outdated,
}

/// The parameters of an accepted subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accept {
    pub(crate) epoch: u64,
    /// Sequence number of the first message that will be sent.
    pub(crate) first: u64,
    /// The number of messages after which the consumer should acknowledge.
    pub(crate) ack_every: u64,
    /// Whether the producer's options let a slow consumer miss messages.
    pub(crate) allows_gaps: bool,
}

impl Position {
    /// The number of messages between `resume` and this position. Zero if the epochs differ.
    pub(crate) fn missed_since(&self, resume: Option<Self>) -> u64 {
        match resume {
            Some(resume) if resume.epoch == self.epoch => self.next.saturating_sub(resume.next),
            _ => 0,
        }
    }
}

/// Truncates `text` to `MAX_REASON` bytes, at a character boundary.
pub(crate) fn reason(text: &str) -> String {
    let mut end = text.len().min(MAX_REASON);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_is_counted_within_one_epoch() {
        let at = |epoch, next| Position { epoch, next };
        assert_eq!(at(1, 10).missed_since(None), 0);
        assert_eq!(at(1, 10).missed_since(Some(at(1, 10))), 0);
        assert_eq!(at(1, 10).missed_since(Some(at(1, 4))), 6);
        assert_eq!(at(1, 10).missed_since(Some(at(2, 4))), 0);
    }

    #[test]
    fn long_reason_is_cut_at_char_boundary() {
        assert_eq!(reason("é").len(), 2);
        assert!(reason(&"é".repeat(5000)).len() <= MAX_REASON);
    }
}
