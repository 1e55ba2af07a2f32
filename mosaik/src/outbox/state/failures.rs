//! Stores the failed tries of an effect among the outputs of effects.
//!
//! If an outbox limits its tries, the group must remember how often the effect has failed for each
//! message. These [`Failures`] are the value of an entry in [`Ledger::kept`], which has a marker in place
//! of the schema of an output. A message has at most one entry there, so its output replaces its failures.
//!
//! [`Ledger`] cannot gain a field for them, because that would change the schema of each user's state with
//! an outbox. The encoding must stay as it is, byte for byte, because stored logs, snapshots and backups
//! hold it. Do not imitate it for new data: an outbox grows only by new commands.

use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use crate::outbox::state::{
    ledger::{Kept, Ledger},
    position::Position,
};

/// Stands in place of a schema if a [`Kept`] holds [`Failures`]. No schema has this encoding.
const FAILURES: &[u8] = &[0xff];

/// The failed calls for one message. The encoding is part of the disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failures {
    pub(crate) count: u32,
    /// The group's time at the last failure, in milliseconds since 1970.
    pub(crate) last: u64,
}

impl Ledger {
    /// The stored output of a message's effect.
    pub(crate) fn output(&self, position: Position) -> Option<&Kept> {
        self.kept_for(position)
            .filter(|kept| kept.schema != FAILURES)
    }

    /// Whether the queued message with this number has a stored output.
    pub(crate) fn has_output(&self, number: u64) -> bool {
        let mark = self.marks.get(self.count_before(number));
        mark.is_some_and(|mark| self.output(mark.position).is_some())
    }

    /// The committed failures of a message's effect.
    pub(crate) fn failures(&self, position: Position) -> Failures {
        let kept = self
            .kept_for(position)
            .filter(|kept| kept.schema == FAILURES);
        // Only `count_failures` writes these bytes. If they are damaged, the message gets its tries again.
        kept.and_then(|kept| wire::decode(&kept.value).ok())
            .unwrap_or_default()
    }

    /// Records that a message's effect has failed `count` times. A repeated or late record changes nothing.
    pub(crate) fn count_failures(&mut self, position: Position, count: u32, now: u64) {
        let is_open = self.find(position).is_some() && self.output(position).is_none();
        if !is_open || self.failures(position).count >= count {
            return;
        }
        let failures = Failures { count, last: now };
        self.kept.retain(|kept| kept.position != position);
        self.kept.push(Kept {
            position,
            schema: FAILURES.into(),
            value: wire::encode(&failures).expect("postcard can encode numbers"),
        });
    }

    fn kept_for(&self, position: Position) -> Option<&Kept> {
        self.kept.iter().find(|kept| kept.position == position)
    }
}
