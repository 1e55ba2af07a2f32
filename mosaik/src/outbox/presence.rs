//! Tells whether a group is there, without a call.

use mosaik_base::id::GroupId;

use crate::groups::Groups;

pub(super) const ABSENT: &str = "the key is unknown or deleted, or all its hosts are away";

/// Whether a live node announces this charter of the group. Without a charter, any history counts.
pub(super) fn is_announced(groups: &Groups, group: &str, charter: Option<u128>) -> bool {
    let Some(charter) = charter.map(u128::to_be_bytes) else {
        return !is_absent(groups, group);
    };
    let discovery = &groups.peer_table().mesh().discovery;
    let id = GroupId::from_name(group);
    let own = discovery.me().group(id).and_then(|info| info.charter);
    let catalog = discovery.catalog();
    catalog.charters(id).chain(own).any(|held| held == charter)
}

/// Whether no live node announces a history of the group.
pub(super) fn is_absent(groups: &Groups, group: &str) -> bool {
    let discovery = &groups.peer_table().mesh().discovery;
    let id = GroupId::from_name(group);
    discovery
        .me()
        .group(id)
        .is_none_or(|announced| announced.charter.is_none())
        && !discovery.catalog().has_holder(id)
}
