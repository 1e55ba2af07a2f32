//! The kinds of groups. Any plain group may have the name of another kind.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{GroupId, keyed};

/// Begins the name of the group of a durable topic.
pub const TOPIC_PREFIX: &str = "topic:";

/// The folder with the segments of a durable topic, relative to the data directory.
pub fn topic_folder(topic: &str) -> PathBuf {
    let readable = topic.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let group = GroupId::from_name(&format!("{TOPIC_PREFIX}{topic}"));
    let id = data_encoding::HEXLOWER.encode(&group.as_bytes()[..8]);
    Path::new("topics").join(format!("{readable}-{id}"))
}

/// The purpose for which a node has joined a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GroupKind {
    Plain,
    Key,
    Directory,
    Topic,
}

impl GroupKind {
    /// The kind of a group for which an entry states none. `lists` says whether that entry has a group.
    ///
    /// A node states each kind that differs, so this rule is part of the wire format.
    pub fn implied(name: &str, lists: &dyn Fn(GroupId) -> bool) -> Self {
        match keyed::split(name) {
            Some((family, _)) if lists(keyed::directory_name(family).into()) => Self::Key,
            None if keyed::family_of_directory(name).is_some() => Self::Directory,
            _ if name.starts_with(TOPIC_PREFIX) => Self::Topic,
            _ => Self::Plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn implied_kinds_stay() {
        for (name, kind) in [
            ("market", GroupKind::Plain),
            ("shop/7", GroupKind::Plain),
            ("keys:shop/7", GroupKind::Plain),
            ("market/7/a", GroupKind::Key),
            ("keys:market", GroupKind::Directory),
            ("topic:eu/orders", GroupKind::Topic),
        ] {
            let lists = |id: GroupId| id == GroupId::from_name("keys:market");
            assert_eq!(GroupKind::implied(name, &lists), kind, "{name}");
        }
    }
}
