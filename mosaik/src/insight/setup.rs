//! Finds the problems of a node's variables, tags and declarations, and the peers with another protocol number or a copied key.

use std::fmt;

use mosaik_base::{
    id::Sentence,
    status::{Code, Kind, Problem, Subject},
};
use mosaik_net::{declare, discovery::Discovery};

/// A setting that probably does not have the intended meaning. The texts never hold its value.
#[derive(Clone, Debug)]
pub(crate) struct Doubt {
    pub(crate) cause: String,
    pub(crate) remedy: &'static str,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}

pub(super) fn problems(node: &Subject, doubts: &[Doubt], discovery: &Discovery) -> Vec<Problem> {
    let doubts = doubts
        .iter()
        .map(|doubt| node.risk(Code::DoubtfulSetting, &doubt.cause, doubt.remedy));
    let tags = declare::own_mistaken_tags(discovery).map(|(group, cause)| {
        Subject::new(Kind::Group, group).risk(
            Code::DoubtfulSetting,
            cause,
            "start the group's nodes, or correct the tag and restart this node",
        )
    });
    let remedy = "give the node fewer topics, groups, tags or tickets";
    let left_out = discovery
        .left_out()
        .map(|cause| node.fault(Code::NotAnnounced, cause, remedy));
    let misnamed = discovery.misnamed_groups().into_iter().map(|group| {
        let cause = format!(
            "the name {:?} cannot be announced, so other nodes do not find this group",
            group.name
        );
        node.risk(
            Code::NotAnnounced,
            cause,
            "copy its data to a group whose name has at most 512 bytes and no control character",
        )
    });
    // The peer is the subject, so that a survey merges the reports of all nodes.
    let other_protocol = discovery.status().other_protocol.into_iter().map(|other| {
        Subject::new(Kind::Node, &other.peer.short()).fault(
            Code::ProtocolDiffers,
            other.cause(),
            "stop or upgrade that node; until then, no group is founded or recovered",
        )
    });
    // No survey reaches the refused copy, so its peers report it.
    let copied = discovery.copied_peers().into_iter().map(|peer| {
        Subject::new(Kind::Node, &peer.short()).risk(
            Code::NodeApart,
            Sentence::about("a second node with the key of ", peer, " tries to connect, and is refused"),
            "stop the copy before it takes the place of the original, and give each node its own key and data directory",
        )
    });
    doubts
        .chain(tags)
        .chain(left_out)
        .chain(misnamed)
        .chain(other_protocol)
        .chain(copied)
        .collect()
}
