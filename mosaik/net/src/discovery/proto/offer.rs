//! The offers of a node: what its entry announces beside its topics and groups.

use mosaik_base::id::{GroupId, GroupKind};
use serde::{Deserialize, Serialize};

use super::info::TopicInfo;

/// A service of a node, or a detail of its topics or groups.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Offer {
    /// A topic that the node produces, with its fencing token, epoch and round, and the issuer of that token.
    Fence(String, [u64; 3], Option<u64>),
    /// The node's last fenced producer of a topic, which has closed.
    EndedTurn(String, [u64; 3]),
    /// The open jobs of a producer whose last handle was dropped.
    OpenJobs(TopicInfo),
    /// A service. Each server draws its own `instance`, so clients notice a new server on the same node.
    Service {
        name: String,
        instance: u64,
        /// Whether the node is ready.
        is_ready: bool,
    },
    Restore(RestoreStage),
    /// The kind of a group, if it is not the [implied](GroupKind::implied) kind.
    Kind(GroupId, GroupKind),
    /// A charter that was founded in memory, and whose members have got disks.
    OnDisk([u8; 16]),
    /// A charter whose state was imported, and a number that identifies the last import.
    Imported([u8; 16], u64),
}

/// Identifies an offer within an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OfferKey<'a> {
    Fence(&'a str),
    EndedTurn(&'a str),
    OpenJobs(&'a str),
    Service(&'a str),
    Restore,
    Kind(GroupId),
    OnDisk([u8; 16]),
    Imported([u8; 16]),
}

/// A node's part in the wait for a restore. A node moves only to later stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RestoreStage {
    /// All empty groups of the node wait.
    Awaiting,
    /// The node lacks the mode. Some of its empty groups wait with another writer.
    Sharing,
    /// The node knows of a lift only from a disk. All nodes may have stopped since, so that lift covers no in-memory group.
    LiftedOnDisk,
    /// The same, and an empty in-memory group of the node waits.
    AwaitingInMemory,
    /// The node orders all nodes to stop waiting.
    Lifting,
    Lifted,
}

impl RestoreStage {
    pub fn waits(self) -> bool {
        matches!(
            self,
            Self::Awaiting | Self::Sharing | Self::AwaitingInMemory
        )
    }
}

impl Offer {
    pub fn key(&self) -> OfferKey<'_> {
        match self {
            Self::Fence(topic, ..) => OfferKey::Fence(topic),
            Self::EndedTurn(topic, _) => OfferKey::EndedTurn(topic),
            Self::OpenJobs(topic) => OfferKey::OpenJobs(&topic.name),
            Self::Service { name, .. } => OfferKey::Service(name),
            Self::Restore(_) => OfferKey::Restore,
            Self::Kind(group, _) => OfferKey::Kind(*group),
            Self::OnDisk(charter) => OfferKey::OnDisk(*charter),
            Self::Imported(charter, _) => OfferKey::Imported(*charter),
        }
    }

    /// The name of the topic or the service, if the offer is about one.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Fence(name, ..) | Self::EndedTurn(name, _) | Self::Service { name, .. } => {
                Some(name)
            }
            Self::OpenJobs(topic) => Some(&topic.name),
            Self::Restore(_) | Self::Kind(..) | Self::OnDisk(_) | Self::Imported(..) => None,
        }
    }

    /// Whether the offer is a detail of a topic.
    pub(crate) fn describes_topic(&self) -> bool {
        matches!(
            self,
            Self::Fence(..) | Self::EndedTurn(..) | Self::OpenJobs(_)
        )
    }

    /// Whether the offer is a detail of a group.
    pub(crate) fn describes_group(&self) -> bool {
        matches!(self, Self::Kind(..) | Self::OnDisk(_) | Self::Imported(..))
    }
}
