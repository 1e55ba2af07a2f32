//! The offers of a node, and their encoding in its entry.
//!
//! The encoding of an entry is fixed, and has lists only for topics and groups. So every other offer travels as a
//! consumed topic with a reserved name. Older versions take it for a topic that nobody produces. A reference to a
//! [page](super::pages) travels as a produced topic without a name.

use super::{info::TopicInfo, pages::PageId};
use crate::{
    compact::VecSet,
    id::{GroupId, GroupKind},
};

const FENCE: &str = "mosaik/fence/";
/// Older versions hide only the prefixes that they know, so this prefix extends `FENCE`.
const ENDED_TURN: &str = "mosaik/fence/ ended/";
const JOBS: &str = "mosaik/jobs/";
const SERVICE: &str = "mosaik/service/";
/// Extends `FENCE`, so that older versions do not list it as a topic.
pub(crate) const RESTORE: &str = "mosaik/fence/ restore";
const NAME: &str = "mosaik/fence/ name/";
pub(crate) const COMMAND: &str = "mosaik/fence/ command";
pub(crate) const KIND: &str = "mosaik/fence/ kind/";
const DISK: &str = "mosaik/fence/ disk/";
const IMPORT: &str = "mosaik/fence/ import/";
/// A name has up to 256 bytes, and travels in the place of fingerprints.
const NAME_PARTS: usize = 8;
/// The byte after the instance of a service.
const READINESS: usize = size_of::<u64>();

/// Something that a node announces in its entry.
#[derive(Clone, Debug)]
pub(crate) enum Offer<'a> {
    Produces(TopicInfo),
    Consumes(TopicInfo),
    /// A topic that the node produces, with its fencing token, epoch and round.
    Fence(&'a str, [u64; 3]),
    /// The node's last fenced producer of a topic, which has closed.
    EndedTurn(&'a str, [u64; 3]),
    /// The open jobs of a producer whose last handle was dropped.
    OpenJobs(TopicInfo),
    /// A service. Each server draws its own `instance`, so clients notice a new server on the same node.
    Service {
        name: &'a str,
        instance: u64,
        /// Whether the node is ready. Older versions always announce that it is.
        is_ready: bool,
    },
    Restore(RestoreStage),
    /// The node's name.
    Name(&'a str),
    /// The node belongs to a command of the shell, and will not return.
    Command,
    /// The kind of a group, if it is not the [implied](GroupKind::implied) kind.
    Kind(GroupId, GroupKind),
    /// A charter that was founded in memory, and whose members have got disks.
    OnDisk([u8; 16]),
    /// A charter whose state was imported, and a number that identifies the last import.
    Imported([u8; 16], u64),
}

/// A node's part in the wait for a restore. The numbers travel in entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestoreStage {
    /// All empty groups of the node wait.
    Awaiting = 0,
    /// The node lacks the mode. Some of its empty groups wait with another writer.
    Sharing = 1,
    /// The node orders all nodes to stop waiting.
    Lifting = 2,
    Lifted = 3,
}

impl RestoreStage {
    pub(crate) fn decode(offer: &TopicInfo) -> Option<Self> {
        let all = [Self::Awaiting, Self::Sharing, Self::Lifting, Self::Lifted];
        all.into_iter()
            .find(|stage| Some(*stage as u64) == number(offer))
    }

    pub(crate) fn waits(self) -> bool {
        matches!(self, Self::Awaiting | Self::Sharing)
    }
}

impl Offer<'_> {
    /// Adds the offer to the lists of an entry.
    pub(crate) fn encode(self, produces: &mut Vec<TopicInfo>, consumes: &mut Vec<TopicInfo>) {
        let (name, fingerprint) = match self {
            Self::Produces(topic) => return produces.push(topic),
            Self::Consumes(topic) => return consumes.push(topic),
            Self::Fence(topic, turn) => (fence_name(topic), Some(padded(&turn))),
            Self::EndedTurn(topic, turn) => (ended_turn_name(topic), Some(padded(&turn))),
            Self::Service {
                name,
                instance,
                is_ready,
            } => (
                service_name(name),
                Some(padded(&[instance, u64::from(!is_ready)])),
            ),
            Self::Restore(stage) => (RESTORE.into(), Some(padded(&[stage as u64]))),
            Self::Name(name) => {
                let parts = name_parts().zip(name.as_bytes().chunks(32));
                return consumes.extend(parts.map(|(name, part)| TopicInfo {
                    name,
                    fingerprint: Some(std::array::from_fn(|at| *part.get(at).unwrap_or(&0))),
                }));
            }
            Self::Kind(group, kind) => (format!("{KIND}{group}"), Some(padded(&[kind as u64]))),
            Self::OnDisk(charter) => (disk_name(charter), None),
            Self::Imported(charter, import) => (import_name(charter), Some(padded(&[import]))),
            Self::Command => (COMMAND.into(), None),
            Self::OpenJobs(topic) => (jobs_name(&topic.name), topic.fingerprint),
        };
        consumes.push(TopicInfo { name, fingerprint });
    }
}

/// The offers that hold the parts of a name, in order.
pub(crate) fn name_parts() -> impl Iterator<Item = String> {
    (0..NAME_PARTS).map(|part| format!("{NAME}{part}"))
}

pub(crate) fn fence_name(topic: &str) -> String {
    format!("{FENCE}{topic}")
}

pub(crate) fn ended_turn_name(topic: &str) -> String {
    format!("{ENDED_TURN}{topic}")
}

/// The topic, token, epoch and round of an encoded `Offer::Fence` or `Offer::EndedTurn`. Versions before 0.1.3 announce no epoch.
pub(crate) fn as_turn(offer: &TopicInfo) -> Option<(&str, [u64; 3])> {
    if is_foreign(offer) {
        return None;
    }
    let topic = (offer.name.strip_prefix(ENDED_TURN)).or_else(|| offer.name.strip_prefix(FENCE))?;
    let epoch = u64::from_le_bytes(*offer.fingerprint?[8..].first_chunk()?);
    let round = u64::from_le_bytes(*offer.fingerprint?[16..].first_chunk()?);
    (epoch != 0).then_some((topic, [number(offer)?, epoch, round]))
}

fn padded(numbers: &[u64]) -> [u8; 32] {
    let mut bytes = [0; 32];
    for (place, number) in bytes.chunks_exact_mut(8).zip(numbers) {
        place.copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

/// The token of an encoded `Offer::Fence`, or the instance of an encoded `Offer::Service`.
pub(crate) fn number(offer: &TopicInfo) -> Option<u64> {
    offer
        .fingerprint?
        .first_chunk()
        .copied()
        .map(u64::from_le_bytes)
}

/// The field `is_ready` of an encoded `Offer::Service`.
pub(crate) fn is_ready(service: &TopicInfo) -> bool {
    service
        .fingerprint
        .is_none_or(|bytes| bytes[READINESS] == 0)
}

/// Changes the field `is_ready`, if the offer is an encoded `Offer::Service`.
pub(crate) fn set_ready(offer: &mut TopicInfo, is_ready: bool) {
    if as_service(offer).is_some()
        && let Some(bytes) = &mut offer.fingerprint
    {
        bytes[READINESS] = u8::from(!is_ready);
    }
}

pub(crate) fn disk_name(charter: [u8; 16]) -> String {
    format!("{DISK}{:x}", u128::from_be_bytes(charter))
}

pub(crate) fn import_name(charter: [u8; 16]) -> String {
    format!("{IMPORT}{:x}", u128::from_be_bytes(charter))
}

pub(crate) fn jobs_name(topic: &str) -> String {
    format!("{JOBS}{topic}")
}

pub(crate) fn service_name(service: &str) -> String {
    format!("{SERVICE}{service}")
}

/// The name of the service for which a consumed topic stands.
pub(crate) fn as_service(topic: &TopicInfo) -> Option<&str> {
    topic.name.strip_prefix(SERVICE)
}

/// Whether a consumed topic stands for an offer that streams do not make.
pub(crate) fn is_foreign(topic: &TopicInfo) -> bool {
    let is_of_groups = topic.name == RESTORE || describes_group(topic);
    as_service(topic).is_some() || is_of_groups || is_label(topic)
}

/// Whether a consumed topic adds a detail to one of the listed groups.
pub(crate) fn describes_group(topic: &TopicInfo) -> bool {
    [KIND, DISK, IMPORT]
        .iter()
        .any(|prefix| topic.name.starts_with(prefix))
}

/// Whether a consumed topic only describes the node, so that the node works without it.
pub(crate) fn is_label(topic: &TopicInfo) -> bool {
    topic.name == COMMAND || topic.name.starts_with(NAME)
}

/// Whether a consumed topic stands for another offer.
pub(crate) fn is_reserved(topic: &TopicInfo) -> bool {
    [FENCE, JOBS, SERVICE]
        .iter()
        .any(|prefix| topic.name.starts_with(prefix))
}

pub(super) fn page_reference(page: PageId) -> TopicInfo {
    TopicInfo {
        name: String::new(),
        fingerprint: Some(page),
    }
}

/// Removes the page references from an entry's produced topics and returns them.
pub(crate) fn take_page_references(produces: &mut Vec<TopicInfo>) -> VecSet<PageId> {
    let references = produces.extract_if(.., |topic| topic.name.is_empty());
    references.filter_map(|topic| topic.fingerprint).collect()
}
