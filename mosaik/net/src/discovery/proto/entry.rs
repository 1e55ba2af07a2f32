//! A peer's description of itself: a signed, versioned, bounded record.
//!
//! A [`SignedEntry`] keeps the signed bytes, so that it is forwarded exactly as its peer created
//! it. A [`Record`] is an entry that was decoded, checked against every limit and verified. Only
//! records enter a catalog.

use std::{cmp::Ordering, fmt, sync::Arc};

use bytes::Bytes;
use mosaik_base::{
    compact::{Order as _, VecMap, VecSet},
    id::{GroupId, PeerAddr, PeerId, SecretKey, TopicId},
    wire::{self, PROTOCOL},
};
use serde::{Deserialize, Serialize};

pub use super::info::{GroupInfo, TopicInfo};
pub(crate) use super::info::{Lists, MAX_NAME};
use super::{
    offer::{Offer, OfferKey},
    pages::{self, MAX_GROUPS, MAX_LISTED, MAX_PAGES, MAX_TOPICS, Page, PageId},
};

/// Largest encoded entry, signature included, in bytes: 64 KiB.
pub(crate) const MAX_ENTRY: usize = 64 * 1024;
/// Maximum number of socket addresses, and of relays, in an entry.
pub(crate) const MAX_ADDRS: usize = 64;
/// Maximum number of tags in an entry.
pub(crate) const MAX_TAGS: usize = 1024;
/// Maximum number of access tickets in an entry.
pub(crate) const MAX_TICKETS: usize = 64;

/// Approximate overhead of the signature, in bytes.
const SIGNATURE: usize = 64 + 4;
/// Maximum growth of the length prefixes of the lists of topics, groups, offers and pages, in bytes.
const LENGTHS: usize = 10;

/// Domain separator before the signed bytes, so that signatures made for other purposes are invalid
/// here.
const DOMAIN: &[u8] = b"mosaik/discovery/entry/1\0";

/// The version of an entry, ordered by the peer's start time and then by the number of updates.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Version {
    /// When the peer started, in milliseconds since 1970 by its own clock.
    pub(crate) started: u64,
    /// Number of times that the entry was signed again since the start.
    pub(crate) update: u64,
}

/// A credential that a peer carries in its entry for other peers to validate.
///
/// Not to be confused with [`Ticket`](mosaik_base::id::Ticket), which says where a peer can be reached.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccessTicket {
    /// The kind of ticket, such as `jwt`. The class determines which validator checks the ticket.
    pub class: String,
    /// The ticket's bytes. They count towards the entry's limit of 64 KiB.
    pub data: Bytes,
}

impl fmt::Debug for AccessTicket {
    /// Omits the bytes, because a token may also be valid outside the network.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessTicket")
            .field("class", &self.class)
            .field("len", &self.data.len())
            .finish_non_exhaustive()
    }
}

/// The content of an entry. Its first three fields are the [`Head`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Body {
    /// The protocol number, which determines the fields after the head.
    pub(crate) protocol: u16,
    /// Digest of the network id, which is a capability and is not passed around itself.
    pub(crate) network: [u8; 32],
    /// The peer's id and addresses.
    pub(crate) addr: PeerAddr,
    /// The node's name. An entry leaves it out if other content needs its room.
    pub(crate) name: Option<String>,
    /// Whether the node belongs to a command of the shell, and will not return.
    pub(crate) is_command: bool,
    pub(crate) tags: VecSet<String>,
    pub(crate) produces: Vec<TopicInfo>,
    pub(crate) consumes: Vec<TopicInfo>,
    pub(crate) groups: Vec<GroupInfo>,
    pub(crate) offers: Vec<Offer>,
    /// The pages with the rest of the four lists. Only the signed bytes have them: a [`Record`] joins the lists.
    pub(crate) pages: Vec<PageId>,
    pub(crate) tickets: Vec<AccessTicket>,
    /// The peer's incarnation, which its connections report too.
    pub(crate) boot: u64,
    pub(crate) version: Version,
    /// Name and version of the software.
    pub(crate) software: String,
    /// Whether the peer has left: the entry is its tombstone.
    pub(crate) departed: bool,
    /// A node with another protocol number that the peer hears from.
    pub(crate) other_protocol: Option<PeerId>,
}

/// The protocol number, the network and the address with which a body begins in every release.
type Head = (u16, [u8; 32], PeerAddr);

impl Body {
    /// An entry of a peer that has just started.
    pub(crate) fn new(network: [u8; 32], addr: PeerAddr, boot: u64, started: u64) -> Self {
        Self {
            protocol: PROTOCOL,
            network,
            addr,
            name: None,
            is_command: false,
            tags: VecSet::new(),
            produces: Vec::new(),
            consumes: Vec::new(),
            groups: Vec::new(),
            offers: Vec::new(),
            pages: Vec::new(),
            tickets: Vec::new(),
            boot,
            version: Version { started, update: 0 },
            software: concat!("mosaik/", env!("CARGO_PKG_VERSION")).into(),
            departed: false,
            other_protocol: None,
        }
    }

    /// Returns the minimal body that marks the peer as departed.
    pub(crate) fn tombstone(&self, version: Version) -> Self {
        Self {
            version,
            departed: true,
            ..Self::new(
                self.network,
                PeerAddr::new(self.addr.peer),
                self.boot,
                version.started,
            )
        }
    }

    /// Whether the bodies are equal except for their versions.
    pub(crate) fn same_content(&self, other: &Self) -> bool {
        let other = Self {
            version: self.version,
            ..other.clone()
        };
        *self == other
    }

    /// Removes and returns the topics, groups and offers.
    fn take_lists(&mut self) -> Lists {
        Lists {
            groups: std::mem::take(&mut self.groups),
            produces: std::mem::take(&mut self.produces),
            consumes: std::mem::take(&mut self.consumes),
            offers: std::mem::take(&mut self.offers),
        }
    }

    /// Replaces the topics, groups and offers.
    fn with_lists(self, lists: Lists) -> Self {
        let Lists {
            groups,
            produces,
            consumes,
            offers,
        } = lists;
        Self {
            groups,
            produces,
            consumes,
            offers,
            ..self
        }
    }

    /// Splits the body into overflow pages and the part to sign, which references the pages.
    fn split(&self) -> Result<(Self, Vec<Arc<Page>>), EntryError> {
        let mut rest = self.clone();
        let lists = rest.take_lists();
        let size = wire::encode(&rest).map_err(unencodable)?.len();
        let room = MAX_ENTRY.saturating_sub(size + SIGNATURE + LENGTHS);
        match pages::split(&lists, room).map_err(unencodable)? {
            Some((kept, pages)) => {
                rest.pages = pages.iter().map(|page| *page.id()).collect();
                Ok((rest.with_lists(kept), pages))
            }
            None => Err(EntryError::TooMany {
                what: "topics and groups",
                count: lists.len(),
                limit: MAX_LISTED,
            }),
        }
    }

    fn check_counts(&self) -> Result<(), EntryError> {
        let counts = [
            ("addresses", self.addr.ips.len(), MAX_ADDRS),
            ("relays", self.addr.relays.len(), MAX_ADDRS),
            ("tags", self.tags.len(), MAX_TAGS),
            ("topics produced", self.produces.len(), MAX_TOPICS),
            ("topics consumed", self.consumes.len(), MAX_TOPICS),
            ("groups", self.groups.len(), MAX_GROUPS),
            ("offers", self.offers.len(), MAX_TOPICS),
            ("pages", self.pages.len(), MAX_PAGES),
            ("tickets", self.tickets.len(), MAX_TICKETS),
        ];
        for (what, count, limit) in counts {
            if count > limit {
                return Err(EntryError::TooMany { what, count, limit });
            }
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), EntryError> {
        let topics = self.produces.iter().chain(&self.consumes);
        let names = (self.addr.relays.iter())
            .chain(&self.tags)
            .chain(topics.map(|topic| &topic.name))
            .chain(self.groups.iter().map(|group| &group.name))
            .chain(self.tickets.iter().map(|ticket| &ticket.class))
            .chain([&self.software]);
        let offers = self.offers.iter().filter_map(Offer::name);
        names
            .map(String::as_str)
            .chain(offers)
            .try_for_each(check_name)?;
        // A node's name may have control characters, which are escaped wherever it is shown.
        match self.name.as_ref().map(String::len) {
            Some(len) if len > MAX_NAME => Err(EntryError::NameTooLong { len }),
            _ => Ok(()),
        }
    }
}

/// Checks that an entry can hold the name.
pub fn check_name(name: &str) -> Result<(), EntryError> {
    if name.len() > MAX_NAME {
        return Err(EntryError::NameTooLong { len: name.len() });
    }
    if name.chars().any(char::is_control) {
        return Err(EntryError::ControlCharacter);
    }
    Ok(())
}

fn malformed(error: wire::DecodeError) -> EntryError {
    EntryError::Malformed(error.to_string())
}

fn unencodable(error: wire::EncodeError) -> EntryError {
    EntryError::Malformed(error.to_string())
}

/// The wire form of an entry: the exact bytes that its peer signed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct SignedEntry {
    body: Bytes,
    /// The signature's curve point and scalar, RFC 8032 section 5.1.6.
    r: [u8; 32],
    s: [u8; 32],
}

impl SignedEntry {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // A record of byte strings always encodes.
        wire::encode(self).unwrap_or_default()
    }

    /// Decodes an entry without verifying it.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, EntryError> {
        if bytes.len() > MAX_ENTRY {
            return Err(EntryError::TooLarge { len: bytes.len() });
        }
        wire::decode(bytes).map_err(|error| EntryError::Malformed(error.to_string()))
    }

    /// The approximate size in a frame, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.body.len() + SIGNATURE
    }

    /// The unverified peer id in the body.
    pub(crate) fn claimed_peer(&self) -> Option<PeerId> {
        let body: Body = wire::decode(&self.body).ok()?;
        Some(body.addr.peer)
    }

    /// The unverified incarnation in the body.
    pub(crate) fn claimed_boot(&self) -> Option<u64> {
        let body: Body = wire::decode(&self.body).ok()?;
        Some(body.boot)
    }

    /// Verifies the entry of a peer with any protocol number, and returns the peer's address.
    pub(crate) fn verified_addr(&self, network: &[u8; 32]) -> Result<PeerAddr, EntryError> {
        let ((_, theirs, addr), _) = wire::decode_first::<Head>(&self.body).map_err(malformed)?;
        if theirs != *network {
            return Err(EntryError::ForeignNetwork);
        }
        self.check_signature(addr.peer)?;
        Ok(addr)
    }

    fn check_signature(&self, signer: PeerId) -> Result<(), EntryError> {
        if !signer.verify(&signed_message(&self.body), &self.signature()) {
            return Err(EntryError::BadSignature);
        }
        Ok(())
    }

    pub(crate) fn signature(&self) -> [u8; 64] {
        let mut signature = [0; 64];
        signature[..32].copy_from_slice(&self.r);
        signature[32..].copy_from_slice(&self.s);
        signature
    }
}

/// A verified entry.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The content, including the topics and groups of the available pages.
    body: Body,
    signed: SignedEntry,
    /// The pages that belong to the entry.
    references: VecSet<PageId>,
    /// The pages that are available locally.
    pages: Vec<Arc<Page>>,
    /// Indexes of the body's topics and groups by id, because lookups are frequent.
    produces: Index<TopicId>,
    consumes: Index<TopicId>,
    groups: Index<GroupId>,
    /// The positions of the body's offers, in the order of their keys.
    offers: Vec<usize>,
}

impl PartialEq for Record {
    /// Compares the signed entries and ignores which pages are available.
    fn eq(&self, other: &Self) -> bool {
        self.signed == other.signed
    }
}

impl Eq for Record {}

impl Record {
    /// Signs `body` after checking the limits that every receiver checks. Topics and groups that do
    /// not fit are moved to pages.
    pub(crate) fn sign(body: Body, key: &SecretKey) -> Result<Self, EntryError> {
        body.check_names()?;
        let (entry, pages) = body.split()?;
        entry.check_counts()?;
        let bytes = wire::encode(&entry).map_err(unencodable)?;
        let signature = key.sign(&signed_message(&bytes));
        let mut r = [0; 32];
        let mut s = [0; 32];
        r.copy_from_slice(&signature[..32]);
        s.copy_from_slice(&signature[32..]);
        let body_bytes = Bytes::from(bytes);
        let signed = SignedEntry {
            body: body_bytes,
            r,
            s,
        };
        if signed.len() > MAX_ENTRY {
            return Err(EntryError::TooLarge { len: signed.len() });
        }
        let references = pages.iter().map(|page| *page.id()).collect();
        Ok(Self::new(body, signed, references, pages))
    }

    /// Verifies a received entry and checks that it belongs to `network`. The result has no pages
    /// yet.
    pub(crate) fn verify(signed: SignedEntry, network: &[u8; 32]) -> Result<Self, EntryError> {
        if signed.len() > MAX_ENTRY {
            return Err(EntryError::TooLarge { len: signed.len() });
        }
        let (protocol, _) = wire::decode_first(&signed.body).map_err(malformed)?;
        if protocol != PROTOCOL {
            return Err(EntryError::UnsupportedVersion { theirs: protocol });
        }
        let mut body: Body = wire::decode(&signed.body).map_err(malformed)?;
        if body.network != *network {
            return Err(EntryError::ForeignNetwork);
        }
        body.check_counts()?;
        body.check_names()?;
        signed.check_signature(body.addr.peer)?;
        let references = body.pages.drain(..).collect();
        Ok(Self::new(body, signed, references, Vec::new()))
    }

    fn new(
        body: Body,
        signed: SignedEntry,
        references: VecSet<PageId>,
        pages: Vec<Arc<Page>>,
    ) -> Self {
        let topics = |topics: &[TopicInfo]| {
            let names = topics.iter().map(|topic| &topic.name);
            Index::new(names.map(|name| TopicId::from_name(name)))
        };
        let groups = body.groups.iter();
        let mut offers: Vec<_> = (0..body.offers.len()).collect();
        offers.order_by_key(|at| body.offers[*at].key());
        Self {
            offers,
            produces: topics(&body.produces),
            consumes: topics(&body.consumes),
            groups: Index::new(groups.map(|group| GroupId::from_name(&group.name))),
            body,
            signed,
            references,
            pages,
        }
    }

    /// Returns this entry with the pages from `known` that it references.
    ///
    /// Until a missing page arrives, an unreferenced page from `known` substitutes for it. Such
    /// pages come from an earlier entry and differ from the missing pages by only a topic or two.
    pub(crate) fn with_pages(&self, known: &[Arc<Page>]) -> Self {
        let Ok(mut body) = wire::decode::<Body>(&self.signed.body) else {
            return self.clone();
        };
        let known = self.pages.iter().chain(known);
        let known: VecMap<_, _> = known.map(|page| (page.id(), page.clone())).collect();
        let (mut pages, others): (Vec<_>, Vec<_>) = known
            .into_values()
            .partition(|page| self.references.contains(page.id()));
        let missing = self.references.len() - pages.len();
        pages.extend(others.into_iter().take(missing));
        let mut lists = body.take_lists();
        body.pages.clear();
        pages.iter().for_each(|page| lists.add(page));
        if missing > 0 {
            lists.dedup();
        }
        let signed = self.signed.clone();
        let references = self.references.clone();
        Self::new(body.with_lists(lists), signed, references, pages)
    }

    /// The pages that are available locally.
    pub(crate) fn pages(&self) -> &[Arc<Page>] {
        &self.pages
    }

    /// The referenced pages that still have to be fetched.
    pub(crate) fn missing(&self) -> Vec<PageId> {
        let is_here = |id: &&PageId| self.pages.iter().any(|page| page.id() == *id);
        let missing = self.references.iter().filter(|id| !is_here(id));
        missing.copied().collect()
    }

    /// Number of bytes of the entry and its pages.
    pub(crate) fn size(&self) -> usize {
        let pages = self.pages.iter().map(|page| page.bytes().len());
        self.signed.len() + pages.sum::<usize>()
    }

    pub(crate) fn produces(&self, topic: TopicId) -> Option<&TopicInfo> {
        self.body.produces.get(self.produces.find(&topic)?)
    }

    pub(crate) fn consumes(&self, topic: TopicId) -> Option<&TopicInfo> {
        self.body.consumes.get(self.consumes.find(&topic)?)
    }

    pub(crate) fn group(&self, group: GroupId) -> Option<&GroupInfo> {
        self.body.groups.get(self.groups.find(&group)?)
    }

    pub(crate) fn offer(&self, key: OfferKey<'_>) -> Option<&Offer> {
        let offers = &self.body.offers;
        let found = self
            .offers
            .binary_search_by(|at| offers[*at].key().cmp(&key));
        Some(&offers[self.offers[found.ok()?]])
    }

    pub(crate) fn body(&self) -> &Body {
        &self.body
    }

    pub(crate) fn signed(&self) -> &SignedEntry {
        &self.signed
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.body.addr.peer
    }

    pub(crate) fn version(&self) -> Version {
        self.body.version
    }

    /// A number that identifies this entry, taken from the signature, which acts as a hash of the
    /// entry.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.signed.r[..8]);
        u64::from_le_bytes(bytes)
    }

    /// Decides which of two entries of one peer wins. The order is total, so all nodes agree even
    /// if one key signed two entries with the same version.
    pub(crate) fn precedence(&self, other: &Self) -> Ordering {
        (self.version(), self.body.departed)
            .cmp(&(other.version(), other.body.departed))
            .then_with(|| self.signed.cmp(&other.signed))
    }
}

/// Maps ids to positions in a list.
#[derive(Clone, Debug)]
struct Index<T>(Vec<(T, usize)>);

impl<T: Ord> Index<T> {
    fn new(ids: impl Iterator<Item = T>) -> Self {
        let mut places: Vec<_> = ids.enumerate().map(|(at, id)| (id, at)).collect();
        places.order();
        Self(places)
    }

    fn find(&self, id: &T) -> Option<usize> {
        let at = self.0.partition_point(|(other, _)| other < id);
        let (found, place) = self.0.get(at)?;
        (found == id).then_some(*place)
    }
}

fn signed_message(body: &[u8]) -> Vec<u8> {
    [DOMAIN, body].concat()
}

/// Why an entry was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// The entry was forged or corrupted in transit; get it from its peer again.
    #[error("the entry is not signed by its peer")]
    BadSignature,
    /// The entry belongs to another network. Give both peers the same network id.
    #[error("the entry belongs to another network; give both peers the same network id")]
    ForeignNetwork,
    /// The entry exceeds 64 KiB. Use fewer or shorter tags, topics, groups and tickets.
    #[error(
        "an entry of {len} bytes is over the limit of {MAX_ENTRY}; carry fewer or shorter tags, topics, groups and tickets"
    )]
    TooLarge {
        /// The size of the entry in bytes.
        len: usize,
    },
    /// A list in the entry is too long. Remove some of its elements.
    #[error("{count} {what} in an entry are over the limit of {limit}")]
    TooMany {
        /// The name of the list, such as `tags`.
        what: &'static str,
        /// The number of elements in the list.
        count: usize,
        /// The maximum number of elements.
        limit: usize,
    },
    /// A name exceeds 512 bytes. Choose a shorter name.
    #[error("a name of {len} bytes in an entry is over the limit of {MAX_NAME}")]
    NameTooLong {
        /// The length of the name in bytes.
        len: usize,
    },
    /// A name contains a control character, such as a line break. Control characters are refused
    /// because names are shown on terminals.
    #[error("a name in an entry contains a control character")]
    ControlCharacter,
    /// The bytes were corrupted in transit, or are not an entry.
    #[error("not an entry: {0}")]
    Malformed(String),
    /// The entry is from a peer with another protocol number. Run the same release on both peers.
    #[error("the entry is from a peer with another protocol number; run the same release on both")]
    UnsupportedVersion {
        /// The number that the entry states.
        theirs: u16,
    },
    /// One of this node's tickets is a JSON Web Token that was issued to another node, so no peer would accept it.
    #[error(
        "the token of class `{class}` is for the node {subject}, but this node is {own}; get a token for this node, \
         and keep its id with a data directory or a secret key"
    )]
    ForeignToken {
        /// The class of the ticket.
        class: String,
        /// The node that the token names in its claim `sub`.
        subject: PeerId,
        /// This node.
        own: PeerId,
    },
    /// The network is shut down; build a new network.
    #[error("this network is shut down")]
    ShutDown,
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) const NETWORK: [u8; 32] = [7; 32];

    pub(crate) fn key(n: u8) -> SecretKey {
        SecretKey::from_bytes([n; 32])
    }

    /// A signed record of peer `n`.
    pub(crate) fn record(n: u8, started: u64, update: u64, departed: bool) -> Record {
        let key = key(n);
        let addr = PeerAddr::new(key.peer()).with_ip("127.0.0.1:1".parse().unwrap());
        let mut body = Body::new(NETWORK, addr, started, started);
        body.version.update = update;
        body.tags.insert(format!("tag-{update}"));
        if departed {
            body = body.tombstone(body.version);
        }
        Record::sign(body, &key).unwrap()
    }

    #[test]
    fn entries_round_trip() {
        let record = record(1, 5, 2, false);
        let bytes = record.signed().to_bytes();
        let signed = SignedEntry::from_bytes(&bytes).unwrap();
        assert_eq!(Record::verify(signed, &NETWORK), Ok(record));
    }

    #[test]
    fn groups_are_found_by_their_id() {
        let info = |name: &str, epoch: Option<u8>| GroupInfo {
            name: name.into(),
            writer: epoch.is_none(),
            charter: epoch.map(|byte| [byte; 16]),
        };
        let other = info("other", Some(1));
        for (groups, expected) in [
            (vec![], None),
            (vec![other.clone()], None),
            (vec![info("g", None)], Some(info("g", None))),
            (vec![info("g", Some(1))], Some(info("g", Some(1)))),
            (vec![other.clone(), info("g", None)], Some(info("g", None))),
            (vec![info("g", Some(2)), other], Some(info("g", Some(2)))),
        ] {
            let mut body = record(1, 5, 2, false).body().clone();
            body.groups = groups;
            let bytes = Record::sign(body, &key(1)).unwrap().signed().to_bytes();
            let signed = SignedEntry::from_bytes(&bytes).unwrap();
            let record = Record::verify(signed, &NETWORK).unwrap();
            let id = GroupId::from_name("g");
            assert_eq!(record.group(id), expected.as_ref());
            let gone = record.body().tombstone(record.version());
            assert_eq!(Record::sign(gone, &key(1)).unwrap().group(id), None);
        }
    }

    #[test]
    fn invalid_entries_yield_specific_errors() {
        let good = record(1, 5, 2, false);
        let mut forged = good.signed().clone();
        forged.s[0] ^= 1;
        assert_eq!(
            Record::verify(forged, &NETWORK),
            Err(EntryError::BadSignature)
        );
        assert_eq!(
            Record::verify(good.signed().clone(), &[8; 32]),
            Err(EntryError::ForeignNetwork)
        );
        let mut later = good.body().clone();
        later.protocol = 300;
        let later = Record::sign(later, &key(1)).unwrap();
        assert_eq!(
            Record::verify(later.signed().clone(), &NETWORK),
            Err(EntryError::UnsupportedVersion { theirs: 300 })
        );
        assert!(matches!(
            SignedEntry::from_bytes(&[0; MAX_ENTRY + 1]),
            Err(EntryError::TooLarge { .. })
        ));
        assert!(matches!(
            SignedEntry::from_bytes(b"\xff\xff"),
            Err(EntryError::Malformed(_))
        ));
    }

    #[test]
    fn address_is_read_from_an_entry_of_any_protocol_number() {
        let addr = record(1, 5, 2, false).body().addr.clone();
        let body = wire::encode(&(300_u16, NETWORK, &addr, "unknown fields")).unwrap();
        let signature = key(1).sign(&signed_message(&body));
        let bytes = [&wire::encode(&body).unwrap()[..], &signature].concat();
        let mut signed = SignedEntry::from_bytes(&bytes).unwrap();
        assert_eq!(signed.verified_addr(&NETWORK), Ok(addr));
        let foreign = signed.verified_addr(&[8; 32]);
        assert_eq!(foreign, Err(EntryError::ForeignNetwork));
        signed.s[0] ^= 1;
        let forged = signed.verified_addr(&NETWORK);
        assert_eq!(forged, Err(EntryError::BadSignature));
    }

    #[test]
    fn limits_hold_for_the_signer_too() {
        let body = record(1, 5, 2, false).body().clone();
        let many = Body {
            tags: (0..=MAX_TAGS).map(|i| i.to_string()).collect(),
            ..body.clone()
        };
        assert!(matches!(
            Record::sign(many, &key(1)),
            Err(EntryError::TooMany { what: "tags", .. })
        ));
        let long = Body {
            tags: [String::from_utf8(vec![b'x'; MAX_NAME + 1]).unwrap()].into(),
            ..body.clone()
        };
        assert!(matches!(
            Record::sign(long, &key(1)),
            Err(EntryError::NameTooLong { .. })
        ));
        let groups = |count: usize, name: &str| {
            let name = name.to_string();
            let info = GroupInfo {
                name,
                writer: true,
                charter: None,
            };
            let groups = vec![info; count];
            let body = body.clone();
            Record::sign(Body { groups, ..body }, &key(1)).map(drop)
        };
        let what = "topics and groups";
        let count = MAX_LISTED + 1;
        let limit = MAX_LISTED;
        let len = MAX_NAME + 1;
        let many = Err(EntryError::TooMany { what, count, limit });
        assert_eq!(groups(count, "g"), many);
        assert_eq!(groups(limit, "g"), Ok(()));
        let long = Err(EntryError::NameTooLong { len });
        assert_eq!(groups(1, &"g".repeat(len)), long);
        assert_eq!(groups(1, "g\n"), Err(EntryError::ControlCharacter));
        for name in ["a\nb", "\u{1b}[2J", "\u{85}"] {
            let control = Body {
                software: name.into(),
                ..body.clone()
            };
            let refused = Record::sign(control, &key(1));
            assert_eq!(refused, Err(EntryError::ControlCharacter));
        }
        let large = Body {
            tags: (0..300).map(|i| format!("{i:0500}")).collect(),
            ..body
        };
        assert!(matches!(
            Record::sign(large, &key(1)),
            Err(EntryError::TooLarge { .. })
        ));
    }

    proptest! {
        #[test]
        fn any_bit_flip_fails_verification(at: proptest::sample::Index, bit in 0u8..8) {
            let mut bytes = record(1, 5, 2, false).signed().to_bytes();
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            let passed = SignedEntry::from_bytes(&bytes)
                .and_then(|signed| Record::verify(signed, &NETWORK));
            prop_assert!(passed.is_err());
        }
    }
}
