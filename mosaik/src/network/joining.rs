//! Opens the groups and stores that declare `join` or `observe`.

use futures::FutureExt as _;
use mosaik_base::{compact::Order as _, id::keyed};
use mosaik_net::declare::{self, GroupDecl, GroupTags};

use super::{BuildError, Network};
use crate::groups::OrderCheck;

/// The options `join` and `observe` of one declaration.
#[derive(Debug)]
pub struct Joining {
    /// The declaration of the group or store.
    pub declaration: fn() -> GroupDecl,
    /// The nodes that join as writers.
    pub join: Nodes,
    /// The nodes that observe, unless they join.
    pub observe: Nodes,
    /// Opens the member, as a writer if the flag is set.
    pub open: fn(&Network, bool),
}

inventory::collect!(Joining);

/// A set of nodes.
#[derive(Debug)]
pub enum Nodes {
    /// Every node.
    Always,
    /// The nodes with at least one of these tags.
    Tagged(&'static [&'static str]),
}

/// Fails if a group of this binary holds a `HashMap` or the like.
///
/// The program may join any of its groups later. By then the node has written to its data directory, which an older
/// version of mosaik may be unable to open again.
pub(super) fn check_order() -> Result<(), BuildError> {
    match OrderCheck::first_refused() {
        Some((group, reason)) => Err(BuildError::Join {
            group: group.into(),
            reason,
        }),
        None => Ok(()),
    }
}

fn declared_tags() -> Vec<GroupTags> {
    let all = inventory::iter::<Joining>().map(|joining| ((joining.declaration)(), joining));
    all.filter(|(group, _)| !declare::is_previous_type(group.type_id))
        .map(|(group, joining)| GroupTags {
            group: group.name,
            join: joining.join.tags(),
            observe: joining.observe.tags(),
        })
        .collect()
}

/// The nodes that the option `join` names for a group or a directory.
pub(super) fn writers_of(group: &str) -> &'static Nodes {
    let name = keyed::family_of_directory(group).unwrap_or(group);
    let found = inventory::iter::<Joining>().find(|joining| {
        let declared = (joining.declaration)();
        declared.name == name && !declare::is_previous_type(declared.type_id)
    });
    found.map_or(&Nodes::Tagged(&[]), |joining| &joining.join)
}

impl Nodes {
    fn tags(&self) -> &'static [&'static str] {
        match self {
            Self::Always => &[],
            Self::Tagged(tags) => tags,
        }
    }

    fn includes(&self, own: &[String]) -> bool {
        match self {
            Self::Always => true,
            Self::Tagged(tags) => own.iter().any(|tag| tags.contains(&tag.as_str())),
        }
    }
}

impl Network {
    /// Opens the members that are declared for a node with these tags. If one is refused, stops the node.
    pub(super) async fn with_members(self, tags: &[String]) -> Result<Self, BuildError> {
        declare::register_tags(declared_tags);
        match self.open_members(tags) {
            Ok(()) => Ok(self),
            Err((group, reason)) => {
                self.shutdown().await;
                Err(BuildError::Join { group, reason })
            }
        }
    }

    fn open_members(&self, tags: &[String]) -> Result<(), (String, String)> {
        let mut wanted: Vec<_> = inventory::iter::<Joining>()
            .filter(|joining| joining.join.includes(tags) || joining.observe.includes(tags))
            .map(|joining| ((joining.declaration)(), joining))
            .filter(|(group, _)| !declare::is_previous_type(group.type_id))
            .collect();
        // The linker's order would make simulations differ between builds.
        wanted.order_by_key(|(group, _)| (group.name, group.type_name));
        if let Some([(a, _), (b, _)]) = wanted
            .windows(2)
            .find(|pair| pair[0].0.name == pair[1].0.name)
        {
            let reason = format!(
                "both `{}` and `{}` are declared for this node; keep `join` and `observe` on one of them",
                a.type_name, b.type_name
            );
            return Err((a.name.into(), reason));
        }
        for (_, joining) in wanted {
            (joining.open)(self, joining.join.includes(tags));
        }
        let refused = self.groups().refused_member(&|_| true).now_or_never();
        refused.map_or(Ok(()), Err)
    }
}
