//! The charter: the record that founds a group.

use std::{collections::BTreeSet, fmt};

use mosaik_base::id::{GroupId, MemberId, PeerId};
use serde::{Deserialize, Serialize};

use crate::proto::timing::Timing;

pub(crate) const MAX_FOUNDERS: usize = 16;
/// Position and value of the byte in a charter id that marks an in-memory log.
const IN_MEMORY: (usize, u8) = (4, 0xff);

/// Identifies a charter, and thus one Raft history of a group.
///
/// The id starts with the founding time, so older charters have smaller ids. One byte marks whether
/// the log is in memory. Ids from the first release are entirely random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CharterId([u8; 16]);

impl CharterId {
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Creates the id of a charter with an on-disk log. `now` is in seconds since 1970.
    pub(crate) fn founded_at(now: u32, random: [u8; 12]) -> Self {
        let mut bytes = [0; 16];
        bytes[..4].copy_from_slice(&now.to_be_bytes());
        bytes[4..].copy_from_slice(&random);
        let (at, mark) = IN_MEMORY;
        bytes[at] = bytes[at].min(mark - 1);
        Self(bytes)
    }

    /// Marks the charter's log as in-memory.
    pub(crate) fn in_memory(mut self) -> Self {
        let (at, mark) = IN_MEMORY;
        self.0[at] = mark;
        self
    }

    /// Whether the founders had no disks. If the members get disks later, they announce that in the catalog.
    pub(crate) fn began_in_memory(&self) -> bool {
        let (at, mark) = IN_MEMORY;
        self.0[at] == mark
    }

    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl fmt::Display for CharterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..8].iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl fmt::Debug for CharterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Epoch({self})")
    }
}

/// A digest that the founding protocol carries and does not read.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Digest(pub [u8; 32]);

/// Digests of the settings of a member, or of the founders of a charter. Later members may have other settings.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Terms {
    /// Whether the founders keep the log on disk.
    pub durable: bool,
    /// Digest of the declared heartbeat and election timing.
    pub(crate) timing: Digest,
    /// The check value of the group's key.
    pub(crate) key_check: Digest,
    /// The state machine's fingerprint.
    pub fingerprint: Digest,
    pub options: Digest,
}

impl Terms {
    /// Whether both terms have the same options and timing.
    pub(crate) fn has_options_of(&self, other: &Self) -> bool {
        self.options == other.options && self.timing == other.timing
    }
}

/// The record that founds a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Charter {
    pub charter_id: CharterId,
    pub group: GroupId,
    /// The initial voters, each on a different peer.
    pub founders: BTreeSet<MemberId>,
    /// The charter that this one recovers.
    pub(crate) parent: Option<CharterId>,
    /// Number of ancestors.
    pub generation: u64,
    /// Greater than every round that a founder had accepted or pledged against at proposal time.
    /// Members treat a round not above their own as stale, so they can keep a pledge without
    /// remembering its charter.
    pub(crate) round: u64,
    /// Heartbeat and election timing, either declared or measured by the proposer.
    pub(crate) timing: Timing,
    pub terms: Terms,
}

impl Charter {
    /// The charter that `founder` founds alone to recover this one.
    pub(crate) fn descendant(&self, charter_id: CharterId, founder: MemberId, round: u64) -> Self {
        Self {
            charter_id,
            group: self.group,
            founders: BTreeSet::from([founder]),
            parent: Some(self.charter_id),
            generation: self.generation.saturating_add(1),
            round,
            timing: self.timing,
            terms: self.terms,
        }
    }

    /// Whether this charter was founded to recover `other`.
    pub(crate) fn succeeds(&self, other: CharterId) -> bool {
        self.parent == Some(other)
    }

    /// Whether the charter is for `group`, has exactly `founders` founders on distinct peers, and
    /// has valid timing.
    pub fn is_sound(&self, group: GroupId, founders: usize) -> bool {
        let peers: BTreeSet<PeerId> = self.founders.iter().map(|member| member.peer).collect();
        let counts = [self.founders.len(), peers.len()];
        self.group == group && counts == [founders; 2] && self.timing.check().is_ok()
    }

    /// Size of a blocking set: the fewest founders that intersect every majority.
    pub fn blocking(&self) -> usize {
        self.founders.len().div_ceil(2)
    }
}
