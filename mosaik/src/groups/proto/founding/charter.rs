//! The charter: the record that founds a group.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    groups::proto::timing::Timing,
    id::{GroupId, MemberId, PeerId},
};

/// Most founders of a charter.
pub(crate) const MAX_FOUNDERS: usize = 16;
/// Where the epoch of a charter says whether its members keep the log in memory, and what it says then.
const IN_MEMORY: (usize, u8) = (4, 0xff);

/// An incarnation of a group: the id of its charter. It begins with the time of founding, so that older ones are smaller,
/// and says whether the log is in memory; those of the first release are random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct CharterId([u8; 16]);

impl CharterId {
    /// The epoch whose id is `bytes`.
    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The epoch of a charter that is founded now, in seconds since 1970, with the log on disk.
    pub(crate) fn founded_at(now: u32, random: [u8; 12]) -> Self {
        let mut bytes = [0; 16];
        bytes[..4].copy_from_slice(&now.to_be_bytes());
        bytes[4..].copy_from_slice(&random);
        let (at, mark) = IN_MEMORY;
        bytes[at] = bytes[at].min(mark - 1);
        Self(bytes)
    }

    /// The same with the log in memory.
    pub(crate) fn in_memory(mut self) -> Self {
        let (at, mark) = IN_MEMORY;
        self.0[at] = mark;
        self
    }

    /// Whether the charter is gone for good once all its members have stopped: clients are told no more of it than this.
    pub(crate) fn is_in_memory(&self) -> bool {
        let (at, mark) = IN_MEMORY;
        self.0[at] == mark
    }

    /// The id.
    pub(crate) const fn as_bytes(&self) -> &[u8; 16] {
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
pub(crate) struct Digest(pub(crate) [u8; 32]);

/// What the members of a charter agree on besides who they are; compared in the handshake.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Terms {
    /// Whether the founders keep the log on disk.
    pub(crate) durable: bool,
    /// Heartbeat and election timing, as far as it is declared.
    pub(crate) timing: Digest,
    /// The check value of the group's key.
    pub(crate) key_check: Digest,
    /// The machine's fingerprint.
    pub(crate) fingerprint: Digest,
    /// The group's options.
    pub(crate) options: Digest,
}

/// The record that founds a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Charter {
    /// The incarnation that it founds.
    pub(crate) charter_id: CharterId,
    /// The group.
    pub(crate) group: GroupId,
    /// The first voters, of distinct peers.
    pub(crate) founders: BTreeSet<MemberId>,
    /// The charter that this one recovers.
    pub(crate) parent: Option<CharterId>,
    /// Number of ancestors.
    pub(crate) generation: u64,
    /// Greater than that of any charter that a founder had accepted or pledged against when it was
    /// proposed: what is not greater is stale, so a pledge needs no memory of its charter.
    pub(crate) round: u64,
    /// How fast the group notices that its leader is gone: declared, or measured by who proposed it.
    pub(crate) timing: Timing,
    /// What else is agreed.
    pub(crate) terms: Terms,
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

    /// Whether it was founded to recover `other`.
    pub(crate) fn succeeds(&self, other: CharterId) -> bool {
        self.parent == Some(other)
    }

    /// Whether it can found `group` with `founders` founders, each of another peer, that can work together.
    pub(crate) fn is_sound(&self, group: GroupId, founders: usize) -> bool {
        let peers: BTreeSet<PeerId> = self.founders.iter().map(|member| member.peer).collect();
        let counts = [self.founders.len(), peers.len()];
        self.group == group && counts == [founders; 2] && self.timing.check().is_ok()
    }

    /// Members such that every majority of the founders contains one of them.
    pub(crate) fn blocking(&self) -> usize {
        self.founders.len().div_ceil(2)
    }
}
