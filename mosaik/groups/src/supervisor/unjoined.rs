//! The groups whose logs an earlier run has left on disk, and which the program has not joined since its start.

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::GroupId,
    status::suggest,
};
use mosaik_net::declare::{DefaultName, StoredState};

use crate::member::peers::Stored;

const REFUSAL: &str = "nothing is founded or joined under a default name, because";
/// The number of undeclared logs that a refusal names.
const MAX_NAMED: usize = 5;

/// A node's knowledge of those groups. Only a join or a deletion changes a log, so the disk is listed once.
#[derive(Clone, Debug)]
pub enum Unjoined {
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
pub struct UnjoinedLog {
    /// A log from before 0.1.2 has no name.
    pub name: Option<String>,
    pub charter: Option<[u8; 16]>,
    /// It is read only if the log may have a default name that no declaration has.
    state_type: Option<StoredState>,
}

/// Why a group with a default name cannot be taken for a new one.
pub(super) enum UndeclaredLogs {
    /// The disk is not listed yet.
    Unknown,
    /// The text names the logs, and the ways out.
    Found(String),
}

impl Default for Unjoined {
    fn default() -> Self {
        Self::Listed(VecMap::new())
    }
}

impl Unjoined {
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

    pub(super) fn on_listed(
        &mut self,
        mut stored: Stored,
        mut state_types: VecMap<GroupId, StoredState>,
    ) {
        if let Self::Unknown { joined, .. } = self {
            stored.groups.retain(|(id, _)| !joined.contains(id));
        }
        let charters = VecMap::from_iter(stored.charters);
        let logs = stored.groups.into_iter().map(|(id, name)| {
            let log = UnjoinedLog {
                name,
                charter: charters.get(&id).copied(),
                state_type: state_types.remove(&id),
            };
            (id, log)
        });
        *self = Self::Listed(logs.collect());
    }

    /// Looks for logs that may be those of the group `new` from before a renaming.
    pub(super) fn undeclared_logs(&self, new: DefaultName<'_>) -> Option<UndeclaredLogs> {
        let logs = match self {
            Self::Listed(logs) => logs,
            Self::Unknown { failure: None, .. } => return Some(UndeclaredLogs::Unknown),
            Self::Unknown {
                failure: Some(why), ..
            } => {
                let why =
                    format!("{REFUSAL} the logs in the data directory cannot be listed: {why}");
                return Some(UndeclaredLogs::Found(why));
            }
        };
        let advice = logs.values().filter_map(|log| {
            let old = DefaultName::undeclared(log.name.as_ref()?)?;
            old.may_precede(new, log.state_type.as_ref()).then(|| {
                format!(
                    "no declaration has the name of the stored log `{}`: if its type or package was renamed, add {} to \
                     the declaration; if it is retired, run {} while the nodes run with an operator's secret",
                    old.text,
                    old.option(),
                    suggest("delete --yes {}", &[old.text]),
                )
            })
        });
        let advice = Vec::from_iter(advice.take(MAX_NAMED)).join("; ");
        if advice.is_empty() {
            return None;
        }
        Some(UndeclaredLogs::Found(format!(
            "{REFUSAL} {advice}; otherwise give the new declaration a `name` of its own"
        )))
    }
}
