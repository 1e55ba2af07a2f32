//! The positions of a key's links at its orderly deletion.
//!
//! The key's directory keeps them. With them, the links continue if the key is created again.

use serde::{Deserialize, Serialize};

use super::{
    inbox::{LinkId, Progress},
    ledger::Head,
    position::Position,
};
use crate::wire;

/// The encoding is part of a directory's state. A later version may append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinalEnds {
    /// The history that has ended.
    charter: u128,
    /// The last delivered message of each outbox and lane that has delivered any.
    sent: Vec<(String, Position)>,
    /// The last applied message of each link in the inbox. The history has applied no later message.
    applied: Vec<(LinkId, Position)>,
}

impl FinalEnds {
    pub(crate) fn new(
        charter: [u8; 16],
        heads: impl Iterator<Item = Head>,
        inbox: Vec<(LinkId, Progress)>,
    ) -> Self {
        let used = heads.filter(|head| head.dropped.number > 0);
        let applied = inbox.into_iter();
        Self {
            charter: u128::from_be_bytes(charter),
            sent: used.map(|head| (head.name, head.dropped)).collect(),
            applied: applied
                .map(|(link, progress)| (link, progress.position))
                .collect(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        wire::encode(self).expect("postcard can encode names and numbers")
    }
}
