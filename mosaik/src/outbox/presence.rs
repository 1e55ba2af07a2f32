//! Tells whether a group is there, without a call.

use crate::{groups::Groups, id::GroupId};

pub(super) const ABSENT: &str = "the key is unknown or deleted, or all its hosts are away";

/// Whether no live node announces a history of the group.
pub(super) fn is_absent(groups: &Groups, group: &str) -> bool {
    let discovery = &groups.peer_table().mesh().discovery;
    let id = GroupId::from_name(group);
    discovery
        .me()
        .group(id)
        .is_none_or(|it| it.charter.is_none())
        && !discovery.catalog().has_holder(id)
}
