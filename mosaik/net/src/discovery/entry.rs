//! The public view of a peer's entry.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

#[cfg(test)]
use mosaik_base::id::SecretKey;
use mosaik_base::id::{GroupId, GroupKind, NetworkId, PeerAddr, PeerId, TopicId};

#[cfg(test)]
use super::proto::entry::Body;
use super::proto::{
    entry::{AccessTicket, GroupInfo, Record, TopicInfo, Version},
    offer::{Offer, OfferKey, RestoreStage},
};

/// A peer as its verified, signed entry describes it. Clones are cheap.
#[derive(Clone)]
pub struct Entry {
    record: Arc<Record>,
    rtt: Option<Duration>,
}

/// The tag of a node that only looks at the network. Surveys leave such nodes out.
pub const WATCHER: &str = "mosaik.watcher";

/// The digest by which entries name their network. The id itself is a capability.
pub(crate) fn network_digest(id: &NetworkId) -> [u8; 32] {
    blake3::derive_key("mosaik/discovery/network/1", id.as_bytes())
}

/// The role of a peer in a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The peer sends messages.
    Producer,
    /// The peer receives messages.
    Consumer,
}

impl Entry {
    pub(super) fn new(record: Arc<Record>, rtt: Option<Duration>) -> Self {
        Self { record, rtt }
    }

    /// Creates the entry of a peer that carries `tickets`.
    #[cfg(test)]
    pub(crate) fn carrying(tickets: Vec<AccessTicket>, key: &SecretKey) -> Self {
        let mut body = Body::new([7; 32], PeerAddr::new(key.peer()), 1, 1);
        body.tickets = tickets;
        let record = Record::sign(body, key).unwrap();
        Self::new(Arc::new(record), None)
    }

    /// The id of the peer that signed this entry.
    pub fn peer(&self) -> PeerId {
        self.record.peer()
    }

    #[cfg(feature = "tdx")]
    pub(crate) fn network_digest(&self) -> [u8; 32] {
        self.record.body().network
    }

    /// The name that the program has given to the peer.
    #[doc(hidden)]
    pub fn name(&self) -> Option<String> {
        self.record.body().name.clone()
    }

    /// Whether the peer is a command of the shell, other than a beacon.
    #[doc(hidden)]
    pub fn is_command(&self) -> bool {
        self.has_tag(WATCHER) || self.record.body().is_command
    }

    /// A node with another protocol number that the peer hears from.
    pub(super) fn other_protocol(&self) -> Option<PeerId> {
        self.record.body().other_protocol
    }

    /// The addresses at which the peer can be reached.
    pub fn addr(&self) -> &PeerAddr {
        &self.record.body().addr
    }

    /// The peer's tags, in alphabetical order.
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.record.body().tags.iter().map(String::as_str)
    }

    /// Whether the peer carries `tag`.
    pub fn has_tag(&self, tag: impl AsRef<str>) -> bool {
        self.record.body().tags.contains(tag.as_ref())
    }

    /// The topics that the peer produces, followed by the topics that it consumes.
    pub fn topics(&self) -> impl Iterator<Item = (Role, &TopicInfo)> {
        let body = self.record.body();
        let produces = body.produces.iter().map(|topic| (Role::Producer, topic));
        let consumes = body.consumes.iter().map(|topic| (Role::Consumer, topic));
        produces.chain(consumes)
    }

    /// Returns the peer's description of `topic`, or `None` if the peer does not produce it.
    pub fn produces(&self, topic: TopicId) -> Option<&TopicInfo> {
        self.record.produces(topic)
    }

    /// Returns the peer's description of `topic`, or `None` if the peer does not consume it.
    pub fn consumes(&self, topic: TopicId) -> Option<&TopicInfo> {
        self.record.consumes(topic)
    }

    /// The fencing token with which the peer produces the named topic.
    pub fn fence(&self, topic: &str) -> Option<u64> {
        match self.record.offer(OfferKey::Fence(topic))? {
            Offer::Fence(_, [token, ..], _) => Some(*token),
            _ => None,
        }
    }

    /// Identifies the group or the store that has issued that token, if the peer knows it.
    #[doc(hidden)]
    pub fn issuer(&self, topic: &str) -> Option<u64> {
        match self.record.offer(OfferKey::Fence(topic))? {
            Offer::Fence(.., issuer) => *issuer,
            _ => None,
        }
    }

    /// The topic, token, epoch and round of the peer's latest fenced producer of each topic.
    #[doc(hidden)]
    pub fn turns(&self) -> impl Iterator<Item = (&str, [u64; 3])> {
        self.offers().iter().filter_map(|offer| match offer {
            Offer::Fence(topic, turn, _) | Offer::EndedTurn(topic, turn) => Some((&**topic, *turn)),
            _ => None,
        })
    }

    /// Whether [`turns`](Self::turns) has the named topic.
    #[doc(hidden)]
    pub fn has_turn(&self, topic: &str) -> bool {
        self.has_offer(OfferKey::Fence(topic)) || self.has_offer(OfferKey::EndedTurn(topic))
    }

    /// The names of the services that the peer offers.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.offers().iter().filter_map(|offer| match offer {
            Offer::Service { name, .. } => Some(&**name),
            _ => None,
        })
    }

    /// The number of consumed topics and of offers, which share a limit.
    #[doc(hidden)]
    pub fn consumed_count(&self) -> usize {
        self.record.body().consumes.len() + self.offers().len()
    }

    /// The instance of the peer's server of a service.
    #[doc(hidden)]
    pub fn server(&self, service: &str) -> Option<u64> {
        match self.record.offer(OfferKey::Service(service))? {
            Offer::Service { instance, .. } => Some(*instance),
            _ => None,
        }
    }

    /// Whether the peer offers a service, and is ready.
    #[doc(hidden)]
    pub fn is_ready_for(&self, service: &str) -> bool {
        let offer = self.record.offer(OfferKey::Service(service));
        matches!(offer, Some(Offer::Service { is_ready: true, .. }))
    }

    /// Describes the named topic if the peer has open jobs of a closed producer.
    #[doc(hidden)]
    pub fn open_jobs(&self, topic: &str) -> Option<&TopicInfo> {
        match self.record.offer(OfferKey::OpenJobs(topic))? {
            Offer::OpenJobs(topic) => Some(topic),
            _ => None,
        }
    }

    #[doc(hidden)]
    pub fn restore_stage(&self) -> Option<RestoreStage> {
        match self.record.offer(OfferKey::Restore)? {
            Offer::Restore(stage) => Some(*stage),
            _ => None,
        }
    }

    /// Whether the peer produces any topic with a fencing token.
    #[doc(hidden)]
    pub fn has_fence(&self) -> bool {
        let mut produced = self.record.body().produces.iter();
        produced.any(|topic| self.fence(&topic.name).is_some())
    }

    /// Whether the peer writes any group, or holds its state as a member.
    #[doc(hidden)]
    pub fn is_member(&self) -> bool {
        self.groups()
            .iter()
            .any(|group| group.writer || group.charter.is_some())
    }

    pub(super) fn version(&self) -> Version {
        self.record.version()
    }

    fn offers(&self) -> &[Offer] {
        &self.record.body().offers
    }

    fn has_offer(&self, key: OfferKey<'_>) -> bool {
        self.record.offer(key).is_some()
    }

    /// The groups that the peer takes part in.
    pub fn groups(&self) -> &[GroupInfo] {
        &self.record.body().groups
    }

    /// Whether the peer is a writer of any group.
    #[doc(hidden)]
    pub fn is_writer(&self) -> bool {
        self.groups().iter().any(|group| group.writer)
    }

    /// Returns the peer's description of `group`, or `None` if the peer does not take part in it.
    pub fn group(&self, group: GroupId) -> Option<&GroupInfo> {
        self.record.group(group)
    }

    /// Whether the peer announces that a charter which was founded in memory is on disk now.
    pub(crate) fn has_on_disk(&self, charter: [u8; 16]) -> bool {
        self.has_offer(OfferKey::OnDisk(charter))
    }

    /// Identifies the last import into a charter that the peer holds.
    #[doc(hidden)]
    pub fn import_of(&self, charter: [u8; 16]) -> Option<u64> {
        match self.record.offer(OfferKey::Imported(charter))? {
            Offer::Imported(_, import) => Some(*import),
            _ => None,
        }
    }

    /// The kind of a group that the peer takes part in.
    #[doc(hidden)]
    pub fn kind_of(&self, name: &str) -> Option<GroupKind> {
        let id = GroupId::from_name(name);
        self.group(id)?;
        match self.record.offer(OfferKey::Kind(id)) {
            Some(Offer::Kind(_, stated)) => Some(*stated),
            _ => Some(GroupKind::implied(name, &|id| self.group(id).is_some())),
        }
    }

    /// The access tickets that the peer carries. They have not been validated.
    pub fn tickets(&self) -> &[AccessTicket] {
        &self.record.body().tickets
    }

    /// When the peer started, by its own clock.
    pub fn started(&self) -> SystemTime {
        let since = Duration::from_millis(self.record.version().started);
        UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
    }

    /// The peer's incarnation: a random number that changes with each start.
    pub fn boot(&self) -> u64 {
        self.record.body().boot
    }

    /// The name and version of the peer's software.
    pub fn software(&self) -> &str {
        &self.record.body().software
    }

    /// Whether a page of the entry has not arrived yet, so that its lists may be incomplete.
    #[doc(hidden)]
    pub fn lacks_pages(&self) -> bool {
        !self.record.missing().is_empty()
    }

    /// The smoothed round-trip time to the peer, or `None` if no connection has measured it.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    /// Encodes the signed entry for [`Discovery::feed`](super::Discovery::feed) on another node.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.record.signed().to_bytes()
    }
}

impl PartialEq for Entry {
    /// Compares the signed entries and ignores round-trip times.
    fn eq(&self, other: &Self) -> bool {
        self.record == other.record
    }
}

impl Eq for Entry {}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry")
            .field("peer", &self.peer())
            .field("version", &self.record.version())
            .field("tags", &self.record.body().tags)
            .finish_non_exhaustive()
    }
}
