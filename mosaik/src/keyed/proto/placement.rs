//! Chooses the hosts of a key.

use std::collections::BTreeSet;

use mosaik_base::id::{PeerId, keyed::MAX_HOSTED};
use serde::{Deserialize, Serialize};

/// A live host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub(crate) peer: PeerId,
    pub(crate) zone: Option<String>,
    /// The number of its keys. A host reports only those of other keyed groups, and the directory adds its own.
    pub(crate) load: usize,
    /// Whether the host would take the key.
    pub(crate) is_willing: bool,
}

/// Fewer hosts than `need` can take a key. `full` others are at their limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shortage {
    pub(crate) have: usize,
    pub(crate) need: usize,
    pub(crate) full: usize,
}

/// Adds hosts until there are `need`: first from the least used zone, then by load. `salt` breaks ties, so that the keys of
/// a dead host burden all other hosts.
pub(super) fn fill(
    mut hosts: BTreeSet<PeerId>,
    need: usize,
    candidates: &[Candidate],
    salt: u128,
) -> Result<BTreeSet<PeerId>, Shortage> {
    while hosts.len() < need {
        let free = candidates
            .iter()
            .filter(|candidate| candidate.is_willing && !hosts.contains(&candidate.peer));
        let best = free
            .clone()
            .filter(|candidate| candidate.load < MAX_HOSTED)
            .min_by_key(|candidate| {
                let neighbours = candidates.iter().filter(|other| {
                    other.zone.is_some()
                        && other.zone == candidate.zone
                        && hosts.contains(&other.peer)
                });
                let mixed = candidate.peer.as_bytes().iter().fold(salt, |mixed, byte| {
                    (mixed ^ u128::from(*byte)).wrapping_mul(salt | 1)
                });
                (neighbours.count(), candidate.load, mixed)
            });
        let best = best
            .ok_or_else(|| Shortage {
                have: hosts.len(),
                need,
                full: free.count(),
            })?
            .peer;
        hosts.insert(best);
    }
    Ok(hosts)
}
