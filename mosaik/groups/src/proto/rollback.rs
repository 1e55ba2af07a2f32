//! Detects a disk rollback: a member's disk holds less than the member has acknowledged.
//!
//! A machine restored from an older image returns as the same member, with an old log and an old
//! vote. The member could vote twice in a term, and others would rely on entries that it no longer
//! has. Acknowledged writes would be lost.
//!
//! So each member records what every other member's disk must hold. When a member restarts, the
//! record is compared with the state that the new process found. A rolled-back member no longer
//! takes part under its old identity. The leader admits it as a new member without state.
//!
//! The disk must hold the highest term in which the member responded, and the committed entries
//! that it acknowledged. Truncating other entries is not a rollback.
//!
//! A member that has since followed a leader of a later term than the record stays. That leader decides the
//! history, and the member with the record may have to step out itself.
//!
//! This is a safety net, not a proof. Only members that have a record can detect a rollback, and
//! records are lost when their process ends. A member's entries are known only to its leaders and
//! to members that received its own report.

use std::fmt;

use mosaik_base::{compact::VecMap, id::MemberId};
use serde::{Deserialize, Serialize};

use super::founding::charter::CharterId;

/// Maximum number of members in the record.
const MAX_MEMBERS: usize = 1024;

/// The state that a member's process found on disk at startup.
///
/// Only this state is checked for a rollback. A running member's report may be older than its
/// latest acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskState {
    /// A random id of the process.
    pub(crate) process: u64,
    /// The charter of the log, if there is a log.
    pub(crate) charter_id: Option<CharterId>,
    pub(crate) extent: Extent,
    /// Number of entries known to be committed.
    pub(crate) committed: u64,
}

/// The term and length of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// The last term in which the member voted or followed a leader.
    pub(crate) term: u64,
    /// Number of entries, including the entries in a snapshot.
    pub(crate) entries: u64,
}

/// The minimum state that each other member's disk must hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct DurabilityRecord {
    known: VecMap<MemberId, Promise>,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    /// The last process whose disk state passed the check.
    process: u64,
    charter_id: Option<CharterId>,
    least: Extent,
}

/// A member's disk was rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "its disk holds {found}, but it has acknowledged {acknowledged}: it was restored from an older image"
)]
pub struct Rollback {
    pub(crate) acknowledged: Extent,
    pub(crate) found: Extent,
}

impl DiskState {
    /// The state that passes the check which has found `rollback`.
    pub(crate) fn excused(self, rollback: Rollback) -> Self {
        let found = self.extent;
        let least = rollback.acknowledged;
        Self {
            extent: Extent {
                term: found.term.max(least.term),
                entries: found.entries.max(least.entries),
            },
            ..self
        }
    }

    /// The state of the same process after it has erased its log.
    pub(crate) fn forgotten(self) -> Self {
        Self {
            process: self.process,
            charter_id: None,
            extent: Extent::default(),
            committed: 0,
        }
    }
}

impl DurabilityRecord {
    /// Records that a member follows in `least.term` and holds `least.entries` committed entries.
    /// Ignored until the member has reported the disk state that it [found](Self::found).
    pub(crate) fn acknowledged(&mut self, member: MemberId, charter_id: CharterId, least: Extent) {
        if let Some(promise) = self.known.get_mut(&member) {
            promise.raise(Some(charter_id), least);
        }
    }

    /// Checks a member's reported disk state. Repeated reports from one process are ignored,
    /// because they describe its startup.
    ///
    /// # Errors
    /// Fails if the disk holds less than the member has acknowledged.
    pub(crate) fn found(&mut self, member: MemberId, found: DiskState) -> Result<(), Rollback> {
        if let Some(known) = self.known.get(&member) {
            if known.process == found.process {
                return Ok(());
            }
            // A log of another charter legitimately replaces the recorded log. A missing log is a
            // rollback only if entries were committed.
            let comparable = match found.charter_id {
                Some(_) => found.charter_id == known.charter_id,
                None => known.least.entries > 0,
            };
            if comparable && !found.extent.reaches(known.least) {
                return Err(Rollback {
                    acknowledged: known.least,
                    found: found.extent,
                });
            }
        } else {
            self.known.retain(|known, _| known.peer != member.peer);
            if self.known.len() >= MAX_MEMBERS {
                return Ok(());
            }
        }
        let promise = self.known.entry(member).or_insert(Promise {
            process: found.process,
            charter_id: found.charter_id,
            least: Extent::default(),
        });
        promise.process = found.process;
        let least = Extent {
            term: found.extent.term,
            entries: found.committed,
        };
        promise.raise(found.charter_id, least);
        Ok(())
    }

    /// Clears all recorded acknowledgements. Called when the local member changes its incarnation
    /// or charter.
    pub(crate) fn forgive(&mut self) {
        for promise in self.known.values_mut() {
            promise.charter_id = None;
            promise.least = Extent::default();
        }
    }
}

impl Promise {
    fn raise(&mut self, charter_id: Option<CharterId>, least: Extent) {
        if self.charter_id != charter_id {
            self.charter_id = charter_id;
            self.least = Extent::default();
        }
        self.least.term = self.least.term.max(least.term);
        self.least.entries = self.least.entries.max(least.entries);
    }
}

impl Extent {
    fn reaches(self, least: Self) -> bool {
        self.term >= least.term && self.entries >= least.entries
    }
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} entries and term {}", self.entries, self.term)
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::PeerId;

    use super::*;

    const CHARTER_ID: CharterId = CharterId::from_bytes([1; 16]);
    const OTHER: CharterId = CharterId::from_bytes([2; 16]);

    fn member(peer: u8, boot: u64) -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([peer; 32]),
            boot,
        }
    }

    fn extent(term: u64, entries: u64) -> Extent {
        Extent { term, entries }
    }

    fn found(process: u64, term: u64, entries: u64) -> DiskState {
        DiskState {
            process,
            charter_id: Some(CHARTER_ID),
            extent: extent(term, entries),
            committed: entries,
        }
    }

    #[test]
    fn disk_with_acknowledged_state_passes() {
        let mut record = DurabilityRecord::default();
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
        assert_eq!(record.found(member(1, 1), found(2, 2, 20)), Ok(()));
        assert_eq!(record.found(member(1, 1), found(3, 3, 25)), Ok(()));
    }

    #[test]
    fn fewer_entries_or_lower_term_is_rollback() {
        for (term, entries) in [(2, 19), (1, 20), (0, 0)] {
            let mut record = DurabilityRecord::default();
            assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
            record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
            let rolled_back = Err(Rollback {
                acknowledged: extent(2, 20),
                found: extent(term, entries),
            });
            for _ in 0..2 {
                let result = record.found(member(1, 1), found(2, term, entries));
                assert_eq!(result, rolled_back);
            }
            // With the right disk back in place, the member passes.
            assert_eq!(record.found(member(1, 1), found(3, 2, 20)), Ok(()));
        }
    }

    #[test]
    fn repeated_report_of_same_process_is_ignored() {
        let mut record = DurabilityRecord::default();
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
    }

    #[test]
    fn losing_uncommitted_entries_is_no_rollback() {
        let mut record = DurabilityRecord::default();
        let mut longer = found(1, 1, 10);
        longer.committed = 5;
        assert_eq!(record.found(member(1, 1), longer), Ok(()));
        assert_eq!(record.found(member(1, 1), found(2, 1, 5)), Ok(()));
        assert!(record.found(member(1, 1), found(3, 1, 4)).is_err());
    }

    #[test]
    fn new_incarnation_or_charter_resets_record() {
        let mut record = DurabilityRecord::default();
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
        let mut descendant = found(2, 1, 1);
        descendant.charter_id = Some(OTHER);
        assert_eq!(record.found(member(1, 1), descendant), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
        assert_eq!(record.found(member(1, 2), found(3, 1, 1)), Ok(()));
        assert!(!record.known.contains_key(&member(1, 1)));
    }

    #[test]
    fn missing_log_is_rollback_only_after_commit() {
        let nothing = |process| found(process, 1, 1).forgotten();
        let mut record = DurabilityRecord::default();
        assert_eq!(record.found(member(1, 1), nothing(1)), Ok(()));
        // The member abandoned a charter before it was established.
        record.acknowledged(member(1, 1), CHARTER_ID, extent(1, 0));
        assert_eq!(record.found(member(1, 1), nothing(2)), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(1, 1));
        assert_eq!(record.found(member(1, 1), nothing(2)), Ok(()));
        record.acknowledged(member(1, 1), CHARTER_ID, extent(1, 1));
        assert!(record.found(member(1, 1), nothing(3)).is_err());
        record.forgive();
        assert_eq!(record.found(member(1, 1), nothing(3)), Ok(()));
    }

    #[test]
    fn cleared_record_keeps_process_id() {
        let mut record = DurabilityRecord::default();
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
        record.forgive();
        record.acknowledged(member(1, 1), CHARTER_ID, extent(2, 20));
        assert_eq!(record.found(member(1, 1), found(1, 1, 10)), Ok(()));
    }

    #[test]
    fn member_count_is_bounded() {
        let mut record = DurabilityRecord::default();
        for n in 0..=MAX_MEMBERS {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&n.to_le_bytes());
            let member = MemberId {
                peer: PeerId::from_bytes(bytes),
                boot: 0,
            };
            assert_eq!(record.found(member, found(1, 1, 1)), Ok(()));
            record.acknowledged(member, CHARTER_ID, extent(1, 1));
        }
        assert_eq!(record.known.len(), MAX_MEMBERS);
    }
}
