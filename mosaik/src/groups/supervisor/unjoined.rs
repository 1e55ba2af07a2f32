//! The groups whose logs an earlier run has left on disk, and which the program has not joined since its start.

use crate::{
    compact::{VecMap, VecSet},
    groups::member::peers::Stored,
    id::GroupId,
};

/// A node's knowledge of those groups. Only a join or a deletion changes a log, so the disk is listed once.
#[derive(Clone, Debug)]
pub(crate) enum Unjoined {
    /// The directory holds logs, which are not listed yet.
    Unknown {
        /// The groups that the program has joined meanwhile.
        joined: VecSet<GroupId>,
        /// Why the logs cannot be listed, or `None` during the first attempt.
        failure: Option<String>,
    },
    Listed(VecMap<GroupId, UnjoinedLog>),
}

#[derive(Clone, Debug)]
pub(crate) struct UnjoinedLog {
    /// A log from before 0.1.2 has no name.
    pub(crate) name: Option<String>,
    pub(crate) charter: Option<[u8; 16]>,
}

impl Default for Unjoined {
    fn default() -> Self {
        Self::Listed(VecMap::new())
    }
}

impl Unjoined {
    pub(super) const UNKNOWN: Self = Self::Unknown {
        joined: VecSet::new(),
        failure: None,
    };

    /// Leaves out a group that the program has joined, or that an operator has deleted.
    pub(super) fn forget(&mut self, group: GroupId) {
        match self {
            Self::Unknown { joined, .. } => drop(joined.insert(group)),
            Self::Listed(groups) => drop(groups.remove(&group)),
        }
    }

    pub(super) fn on_failure(&mut self, why: String) {
        if let Self::Unknown { failure, .. } = self {
            *failure = Some(why);
        }
    }

    pub(super) fn on_listed(&mut self, mut stored: Stored) {
        if let Self::Unknown { joined, .. } = self {
            stored.groups.retain(|(id, _)| !joined.contains(id));
        }
        let charters = VecMap::from_iter(stored.charters);
        let logs = stored.groups.into_iter().map(|(id, name)| {
            let charter = charters.get(&id).copied();
            (id, UnjoinedLog { name, charter })
        });
        *self = Self::Listed(logs.collect());
    }
}
