//! The topics and groups of a peer, as its entry lists them.

use serde::{Deserialize, Serialize};

use super::offer::Offer;

/// Longest name of a tag, topic, group, ticket class, relay or software, in bytes.
pub(crate) const MAX_NAME: usize = 512;

/// A topic that a peer produces or consumes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicInfo {
    /// The topic's name, from which `TopicId::from_name` derives the id.
    pub name: String,
    /// The fingerprint of the messages' schema, if it has one.
    pub fingerprint: Option<[u8; 32]>,
}

/// A consensus group that a peer takes part in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group's name, from which `GroupId::from_name` derives the id.
    pub name: String,
    /// Whether the peer may vote. Otherwise it only observes.
    pub writer: bool,
    /// The group's charter id. Set only if the charter lists the peer as a member and the peer
    /// holds the group's state. A peer never advertises a charter that it knows only from other
    /// peers.
    pub charter: Option<[u8; 16]>,
}

/// The topics, groups and offers of a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lists {
    pub(crate) groups: Vec<GroupInfo>,
    pub(crate) produces: Vec<TopicInfo>,
    pub(crate) consumes: Vec<TopicInfo>,
    pub(crate) offers: Vec<Offer>,
}

impl Lists {
    /// Number of topics, groups and offers.
    pub(crate) fn len(&self) -> usize {
        self.groups.len() + self.produces.len() + self.consumes.len() + self.offers.len()
    }
}
