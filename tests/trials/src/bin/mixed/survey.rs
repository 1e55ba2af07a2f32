//! The part of `mosaik status --json` that the trial reads.

use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct Survey {
    pub(crate) problems: Vec<serde_json::Value>,
    nodes: Vec<Node>,
}

impl Survey {
    /// The statuses of the nodes that have answered.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().flat_map(|node| &node.status)
    }
}

#[derive(Deserialize)]
struct Node {
    /// `None` if the node has not answered.
    status: Option<Status>,
}

#[derive(Deserialize)]
pub(crate) struct Status {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) uptime_ms: u64,
    groups: Vec<Group>,
}

impl Status {
    /// The format of the trial's only durable topic, if the node is a member. An old CLI never shows it.
    pub(crate) fn topic_format(&self) -> Option<&Format> {
        let topic = self.groups.iter().find_map(|group| group.topic.as_ref())?;
        topic.format.as_ref()
    }
}

#[derive(Deserialize)]
struct Group {
    topic: Option<Topic>,
}

#[derive(Deserialize)]
struct Topic {
    format: Option<Format>,
}

/// A member's view of the topic's format level.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Format {
    pub(crate) level: u8,
    pub(crate) next_level: Option<u8>,
    pub(crate) is_held: bool,
    /// The ids of the peers that delay the raise.
    pub(crate) waits_for: Vec<String>,
}
