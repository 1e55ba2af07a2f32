//! Joins the facts about a node's groups with those that its hosts of keys report.

use std::sync::{Arc, Mutex};

use mosaik_base::{
    compact::Order as _,
    id::{GroupId, keyed},
    rt::lock,
    status::{CommandPanic, Problem},
};

use super::key_ledger::KeyLedger;
use crate::groups::{
    Groups,
    facts::{GroupFacts, LocalGroup, NodeFacts},
};

/// Maximum number of panicking methods that a status lists.
const MAX_PANICS: usize = 32;

/// A node's host of one keyed group. Each is a [singleton](Groups::singleton) of the type `Arc<dyn KeyHost>`.
pub(crate) trait KeyHost: Send + Sync {
    /// The keyed group, if `member` is this host's member of the directory.
    fn family_of(&self, member: &Arc<LocalGroup>) -> Option<&str>;

    fn problems(&self) -> Vec<Problem>;

    /// Whether the host has yet to open the members of its stored keys.
    fn is_starting(&self) -> bool;

    /// A key that has a quorum, and lacks a member for which a starting host must wait.
    fn awaited_key(&self) -> Option<String>;
}

#[derive(Debug)]
pub(crate) struct AllGroups {
    pub(crate) node: NodeFacts,
    pub(super) hosts: Vec<HostFacts>,
    pub(super) keys: Arc<Mutex<KeyLedger>>,
}

impl AllGroups {
    pub(crate) fn of(groups: &Groups, keys: &Arc<Mutex<KeyLedger>>) -> Self {
        // Read first, so that a host that has opened its keys comes with all their members.
        let running = groups.singletons::<Arc<dyn KeyHost>>();
        let mut hosts = Vec::new();
        for member in groups.joined_or_failed() {
            hosts.extend(
                running
                    .iter()
                    .find_map(|host| HostFacts::of(host, &member, keys)),
            );
        }
        Self {
            node: groups.facts(),
            hosts,
            keys: keys.clone(),
        }
    }

    pub(crate) fn recent_panics(&self) -> Vec<CommandPanic> {
        let members = self.node.joined.iter();
        let mut panics: Vec<_> = members.flat_map(|member| member.panics.clone()).collect();
        panics.order_by(|a, b| a.age_secs.cmp(&b.age_secs));
        panics.truncate(MAX_PANICS);
        panics
    }
}

/// The keyed group of a key.
pub(super) fn family_of(group: &GroupFacts) -> Option<&str> {
    // A plain group may be named like a key, but only a key is placed.
    group.placed_for?;
    let (family, _) = keyed::split(&group.name)?;
    Some(family)
}

/// The facts about this node as a host of one keyed group.
#[derive(Debug)]
pub(super) struct HostFacts {
    pub(super) family: String,
    pub(super) directory: GroupId,
    /// Whether the directory's member had caught up before `waits` was read.
    pub(super) is_current: bool,
    /// Whether the host has yet to open the members of its stored keys.
    pub(super) is_opening: bool,
    /// Whether the host has been ready.
    pub(super) has_started: bool,
    /// Why a starting host is not ready, whatever its members do.
    pub(super) waits: Option<String>,
    pub(super) problems: Vec<Problem>,
}

impl HostFacts {
    fn of(
        host: &Arc<dyn KeyHost>,
        directory: &Arc<LocalGroup>,
        keys: &Mutex<KeyLedger>,
    ) -> Option<Self> {
        let family = host.family_of(directory)?;
        let has_started = lock(keys).started.contains(family);
        let is_current = directory.status().borrow().works();
        let is_opening = host.is_starting();
        let waits = if is_opening {
            Some("it has not opened its keys yet".into())
        } else if is_current && !has_started {
            host.awaited_key()
                .map(|name| format!("`{name}` has yet to replace a missing member"))
        } else {
            None
        };
        Some(Self {
            family: family.into(),
            directory: directory.id(),
            is_current,
            is_opening,
            has_started,
            waits,
            problems: host.problems(),
        })
    }
}
