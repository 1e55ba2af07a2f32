//! This node's own entry, which is signed again after each change.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use mosaik_base::{
    compact::Order as _,
    id::{GroupId, PeerAddr, TopicId, is_private},
    rt,
};

use super::{
    own_tickets,
    proto::{
        entry::{Body, EntryError, GroupInfo, Lists, MAX_ADDRS, Record, Version, check_name},
        offer::Offer,
        pages::MAX_LISTED,
    },
};
use crate::transport::Identity;

/// Upper bound for both fields of a version to supersede. No real peer reaches it, and it leaves
/// room for higher versions.
///
/// The local clock cannot bound the start time, because it may have been set back by years since an
/// earlier incarnation.
const MAX_VERSION: u64 = u64::MAX / 2;

/// The signer of our own entry.
#[derive(Debug)]
pub(super) struct LocalEntry {
    identity: Arc<Identity>,
    record: Arc<Record>,
    left_out: Option<(Lists, EntryError)>,
    /// The groups whose names no entry can hold. A data directory may have such groups.
    misnamed: Vec<GroupInfo>,
    /// The node's name, which returns to the entry whenever it has room.
    name: Option<String>,
}

impl LocalEntry {
    /// Signs the first entry of this incarnation.
    pub(super) fn new(
        identity: Arc<Identity>,
        network: [u8; 32],
        addr: PeerAddr,
        edit: impl FnOnce(&mut Body),
    ) -> Result<Self, EntryError> {
        let addr = announced(addr);
        let mut body = Body::new(network, addr, identity.boot(), rt::unix_millis());
        edit(&mut body);
        let name = body.name.clone();
        let record = Arc::new(signed(body, &identity)?);
        Ok(Self {
            identity,
            record,
            left_out: None,
            misnamed: Vec::new(),
            name,
        })
    }

    pub(super) fn record(&self) -> &Arc<Record> {
        &self.record
    }

    pub(super) fn departed(&self) -> bool {
        self.record.body().departed
    }

    /// Applies `edit` and returns whether the entry changed.
    ///
    /// A new topic or group that does not fit is left out, so that it blocks no other change. Each later edit tries it again.
    ///
    /// # Errors
    /// Fails if the tags, tickets or addresses would exceed a limit. The entry then stays unchanged.
    pub(super) fn edit(&mut self, edit: impl FnOnce(&mut Body)) -> Result<bool, EntryError> {
        if self.departed() {
            return Err(EntryError::ShutDown);
        }
        let mut body = self.record.body().clone();
        body.groups.extend_from_slice(&self.misnamed);
        if let Some((lists, _)) = &self.left_out {
            body.groups.extend_from_slice(&lists.groups);
            body.produces.extend_from_slice(&lists.produces);
            body.consumes.extend_from_slice(&lists.consumes);
            body.offers.extend_from_slice(&lists.offers);
        }
        edit(&mut body);
        let is_misnamed = |group: &mut GroupInfo| check_name(&group.name).is_err();
        self.misnamed = body.groups.extract_if(.., is_misnamed).collect();
        let why = match self.replace(&body) {
            Ok(has_changed) => {
                self.left_out = None;
                return Ok(has_changed);
            }
            Err(why) => why,
        };
        let mut lists = Lists::default();
        let mut limit = MAX_LISTED;
        let has_changed = loop {
            let kept = self.leave_out(&mut body, &mut lists, limit);
            match self.replace(&body) {
                Err(_) if kept > 0 => limit = kept / 2,
                outcome => break outcome?,
            }
        };
        if self.left_out.is_none() {
            tracing::warn!(%why, "the latest topics or groups are not announced");
        }
        self.left_out = Some((lists, why));
        Ok(has_changed)
    }

    pub(super) fn misnamed(&self) -> &[GroupInfo] {
        &self.misnamed
    }

    /// The topics and groups that the entry cannot hold, and the reason.
    pub(super) fn left_out(&self) -> Option<&(Lists, EntryError)> {
        self.left_out.as_ref()
    }

    /// Moves the invalid names to `out`, and also the new names that exceed `limit`. Groups and services get room first.
    /// Returns the number of new names that stay.
    fn leave_out(&self, body: &mut Body, out: &mut Lists, limit: usize) -> usize {
        let record = &self.record;
        let has_group = |name: &str| record.group(GroupId::from_name(name)).is_some();
        let produces = |name: &str| record.produces(TopicId::from_name(name)).is_some();
        let consumes = |name: &str| record.consumes(TopicId::from_name(name)).is_some();
        let has_offer = |offer: &Offer| record.offer(offer.key()).is_some();
        let announced = body
            .groups
            .iter()
            .filter(|group| has_group(&group.name))
            .count()
            + body
                .produces
                .iter()
                .filter(|topic| produces(&topic.name))
                .count()
            + body
                .consumes
                .iter()
                .filter(|topic| consumes(&topic.name))
                .count()
            + body.offers.iter().filter(|offer| has_offer(offer)).count();
        let mut places = 0..limit.min(MAX_LISTED.saturating_sub(announced));
        let mut is_out = |name: &str, is_announced: bool| {
            !is_announced && (check_name(name).is_err() || places.next().is_none())
        };
        out.groups.extend(
            body.groups
                .extract_if(.., |group| is_out(&group.name, has_group(&group.name))),
        );
        out.offers.extend(body.offers.extract_if(.., |offer| {
            !offer.describes_topic() && is_out(offer.name().unwrap_or_default(), has_offer(offer))
        }));
        out.produces.extend(
            body.produces
                .extract_if(.., |topic| is_out(&topic.name, produces(&topic.name))),
        );
        out.offers.extend(body.offers.extract_if(.., |offer| {
            offer.describes_topic() && is_out(offer.name().unwrap_or_default(), has_offer(offer))
        }));
        out.consumes.extend(
            body.consumes
                .extract_if(.., |topic| is_out(&topic.name, consumes(&topic.name))),
        );
        places.start
    }

    /// Signs `body` unless the entry has this content, and returns whether the entry changed.
    fn replace(&mut self, body: &Body) -> Result<bool, EntryError> {
        if body == self.record.body() {
            return Ok(false);
        }
        let version = self.next();
        self.sign(Body {
            version,
            ..body.clone()
        })?;
        Ok(true)
    }

    /// Replaces our addresses and returns whether they changed. If not all addresses fit, the most
    /// widely reachable ones are announced.
    pub(super) fn relocate(&mut self, addr: PeerAddr) -> Result<bool, EntryError> {
        self.edit(|body| body.addr = announced(addr))
    }

    /// Signs a new version, so that the entry does not expire on other nodes. Expired tickets leave the entry.
    pub(super) fn refresh(&mut self) -> Result<(), EntryError> {
        let mut body = Body {
            version: self.next(),
            ..self.record.body().clone()
        };
        own_tickets::remove_expired(&mut body.tickets);
        self.sign(body)
    }

    /// Signs the entry with a version above `version`, and returns whether that was necessary.
    ///
    /// `version` may come from this incarnation, from an earlier incarnation whose clock was ahead,
    /// or from another process with our key.
    pub(super) fn supersede(&mut self, version: Version) -> Result<bool, EntryError> {
        if self.departed() || version < self.record.version() {
            return Ok(false);
        }
        if version.started > MAX_VERSION || version.update > MAX_VERSION {
            tracing::warn!(
                ?version,
                "ignoring an implausibly high version of the local entry"
            );
            return Ok(false);
        }
        let version = if version.started == self.record.version().started {
            Version {
                update: version.update.saturating_add(1),
                ..version
            }
        } else {
            Version {
                started: version.started.saturating_add(1).max(rt::unix_millis()),
                update: 0,
            }
        };
        let body = Body {
            version,
            ..self.record.body().clone()
        };
        self.sign(body)?;
        Ok(true)
    }

    /// Signs our tombstone.
    pub(super) fn depart(&mut self) -> Result<(), EntryError> {
        let tombstone = self.record.body().tombstone(self.next());
        self.sign(tombstone)
    }

    fn next(&self) -> Version {
        let version = self.record.version();
        Version {
            update: version.update.saturating_add(1),
            ..version
        }
    }

    fn sign(&mut self, mut body: Body) -> Result<(), EntryError> {
        if !body.departed {
            body.name.clone_from(&self.name);
        }
        self.record = Arc::new(signed(body, &self.identity)?);
        Ok(())
    }
}

/// Signs `body`, without the node's name if other content needs its room.
fn signed(body: Body, identity: &Identity) -> Result<Record, EntryError> {
    Record::sign(body.clone(), identity.key())
        .or_else(|_| Record::sign(Body { name: None, ..body }, identity.key()))
}

/// Truncates our addresses to the limits of an entry.
fn announced(addr: PeerAddr) -> PeerAddr {
    if addr.ips.len() > MAX_ADDRS || addr.relays.len() > MAX_ADDRS {
        tracing::debug!("this peer has more addresses than it can announce");
    }
    let relays = addr.relays.into_iter();
    let relays = relays.filter(|relay| check_name(relay).is_ok());
    PeerAddr {
        peer: addr.peer,
        ips: widest(&addr.ips, MAX_ADDRS),
        relays: relays.take(MAX_ADDRS).collect(),
    }
}

/// Returns the `count` most widely reachable addresses.
pub(super) fn widest(ips: &BTreeSet<SocketAddr>, count: usize) -> BTreeSet<SocketAddr> {
    offered(ips, &BTreeSet::new(), count)
}

/// Chooses `count` addresses to advertise. External addresses come first because they were
/// configured explicitly, then the most widely reachable ones. Among equals, an address that ends in `.1` comes
/// last, because it usually belongs to a bridge of containers.
pub(super) fn offered(
    ips: &BTreeSet<SocketAddr>,
    external: &BTreeSet<SocketAddr>,
    count: usize,
) -> BTreeSet<SocketAddr> {
    let mut ips: Vec<_> = ips.iter().copied().collect();
    let is_gateway = |ip| matches!(ip, IpAddr::V4(ip) if ip.octets()[3] == 1);
    ips.order_by_key(|addr| {
        (
            !external.contains(addr),
            reach(addr.ip()),
            is_gateway(addr.ip()),
        )
    });
    ips.into_iter().take(count).collect()
}

/// The reach of a public address.
pub(super) const PUBLIC: u8 = 0;
/// The reach of a private address, which local networks route.
pub(super) const PRIVATE: u8 = 1;

/// Ranks an address by how widely it is reachable. Lower is wider.
pub(super) fn reach(ip: IpAddr) -> u8 {
    match ip {
        _ if is_private(ip) => PRIVATE,
        // Providers share 100.64.0.0/10 among their customers (RFC 6598).
        IpAddr::V4(ip) if matches!(ip.octets(), [100, 64..=127, ..]) => PRIVATE,
        IpAddr::V4(ip) if ip.is_link_local() => 3,
        IpAddr::V6(ip) if ip.is_unicast_link_local() => 3,
        _ if ip.is_unspecified() => 3,
        _ if ip.is_loopback() => 2,
        _ => PUBLIC,
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::{NetworkId, SecretKey};

    use super::*;
    use crate::discovery::proto::entry::{AccessTicket, MAX_ENTRY, MAX_NAME, TopicInfo};

    #[test]
    fn excess_addresses_are_truncated() {
        let many = |peer| {
            let mut addr = PeerAddr::new(peer);
            for n in 0..100u16 {
                addr.ips.insert(([169, 254, 0, 1], n + 1).into());
            }
            for (ip, port) in [
                ([10, 0, 0, 1], 1),
                ([203, 0, 113, 1], 1),
                ([127, 0, 0, 1], 1),
            ] {
                addr.ips.insert((ip, port).into());
            }
            addr.relays = (0..100).map(|n| format!("https://{n}.example")).collect();
            addr.relays.insert("x".repeat(MAX_NAME + 1));
            addr
        };
        let identity = Arc::new(Identity::new(
            SecretKey::generate(),
            NetworkId::from("n"),
            None,
        ));
        let peer = identity.peer();
        let check = |own: &LocalEntry| {
            let addr = &own.record().body().addr;
            assert_eq!((addr.ips.len(), addr.relays.len()), (MAX_ADDRS, MAX_ADDRS));
            for ip in [[10, 0, 0, 1], [203, 0, 113, 1], [127, 0, 0, 1]] {
                assert!(addr.ips.contains(&(ip, 1).into()), "{ip:?}");
            }
        };
        check(&LocalEntry::new(identity, [0; 32], many(peer), |_| {}).unwrap());
        // Addresses that are added later are truncated too.
        let mut later = own();
        let peer = later.record().peer();
        assert_eq!(later.relocate(many(peer)), Ok(true));
        check(&later);
        assert_eq!(later.relocate(many(peer)), Ok(false));
        let first = widest(&many(peer).ips, 2);
        assert!(first.iter().all(|addr| !addr.ip().is_loopback()) && first.len() == 2);
    }

    #[test]
    fn external_addresses_are_offered_first() {
        let addr = |text: &str| text.parse::<SocketAddr>().unwrap();
        let all = ["10.0.0.1:1", "192.168.0.9:4000", "203.0.113.1:1"].map(addr);
        let ips = BTreeSet::from(all);
        let external = BTreeSet::from([all[1]]);
        assert_eq!(offered(&ips, &external, 1), external);
        assert_eq!(
            offered(&ips, &external, 2),
            BTreeSet::from([all[1], all[2]])
        );
        assert_eq!(offered(&ips, &external, 9), ips);
        assert_eq!(widest(&ips, 1), BTreeSet::from([all[2]]));
    }

    #[test]
    fn bridges_of_containers_are_offered_last() {
        let ips = ["172.17.0.1:1", "172.18.0.1:1", "192.168.1.2:1"].map(|ip| ip.parse().unwrap());
        assert_eq!(widest(&ips.into(), 1), [ips[2]].into());
    }

    fn own() -> LocalEntry {
        let identity = Identity::new(SecretKey::generate(), NetworkId::from("n"), None);
        let addr = PeerAddr::new(identity.peer());
        LocalEntry::new(Arc::new(identity), [0; 32], addr, |_| {}).unwrap()
    }

    fn set_groups(own: &mut LocalEntry, names: &[&str], charter: u8) {
        let group = |name: &&str| GroupInfo {
            name: (*name).into(),
            writer: true,
            charter: Some([charter; 16]),
        };
        own.edit(|body| body.groups = names.iter().map(group).collect())
            .unwrap();
    }

    fn set_topics(own: &mut LocalEntry, count: usize) {
        let topic = |n: usize| TopicInfo {
            name: n.to_string(),
            fingerprint: None,
        };
        own.edit(|body| body.produces = (0..count).map(topic).collect())
            .unwrap();
    }

    #[track_caller]
    fn check_groups(own: &LocalEntry, expected: &[(&str, u8)], left_out: usize) {
        let groups = own.record().body().groups.iter();
        let groups: Vec<_> = groups
            .map(|group| (&*group.name, group.charter.unwrap()[0]))
            .collect();
        assert_eq!(groups, expected);
        assert_eq!(
            own.left_out().map_or(0, |left_out| left_out.0.len()),
            left_out
        );
    }

    #[test]
    fn bad_or_excess_name_blocks_no_other_change() {
        let mut own = own();
        set_groups(&mut own, &["bad\n", "old"], 1);
        check_groups(&own, &[("old", 1)], 0);
        assert_eq!(own.misnamed().len(), 1);
        set_topics(&mut own, MAX_LISTED - 1);
        set_groups(&mut own, &["new", "old"], 2);
        check_groups(&own, &[("old", 2)], 1);
        set_topics(&mut own, 1);
        check_groups(&own, &[("old", 2), ("new", 2)], 0);
    }

    #[test]
    fn excess_topics_hide_no_later_group_or_service() {
        let mut own = own();
        let class = "c".into();
        let data = vec![0; MAX_ENTRY - 512].into();
        own.edit(|body| body.tickets.push(AccessTicket { class, data }))
            .unwrap();
        set_groups(&mut own, &["g"], 1);
        set_topics(&mut own, 10_100);
        set_groups(&mut own, &["g", "h"], 2);
        let service = Offer::Service {
            name: "s".into(),
            instance: 1,
            is_ready: true,
        };
        own.edit(|body| body.offers.push(service.clone())).unwrap();
        let excess = own.left_out().unwrap().0.produces.len();
        check_groups(&own, &[("g", 2), ("h", 2)], excess);
        assert_eq!(own.record().body().offers, [service]);
    }

    #[test]
    fn version_increases_only_on_change() {
        let mut own = own();
        let first = own.record().version();
        assert_eq!(own.edit(|_| {}), Ok(false));
        assert_eq!(own.record().version(), first);
        assert_eq!(
            own.edit(|body| body.tags.extend(["x".to_owned()])),
            Ok(true)
        );
        assert!(own.record().version() > first);
        own.depart().unwrap();
        assert!(own.record().body().tags.is_empty());
        assert_eq!(own.edit(|_| {}), Err(EntryError::ShutDown));
    }

    #[test]
    fn conflicting_versions_are_superseded() {
        let mut own = own();
        let mine = own.record().version();
        assert_eq!(own.supersede(Version::default()), Ok(false));
        // A peer has declared this incarnation dead. The start time stays the same.
        assert_eq!(own.supersede(mine), Ok(true));
        assert_eq!(own.record().version().started, mine.started);
        assert!(own.record().version() > mine);
        // An earlier incarnation whose clock was an hour ahead, and another from before our clock
        // was reset.
        for ahead in [3_600_000, 60 * 365 * 24 * 3_600_000] {
            let ahead = Version {
                started: mine.started + ahead,
                update: 4,
            };
            assert_eq!(own.supersede(ahead), Ok(true));
            assert!(own.record().version() > ahead);
        }
    }

    #[test]
    fn absurd_versions_are_not_superseded() {
        let mut own = own();
        let mine = own.record().version();
        let absurd = [
            (u64::MAX, u64::MAX),
            (u64::MAX, 0),
            (mine.started, u64::MAX),
            (MAX_VERSION + 1, 0),
        ];
        for (started, update) in absurd {
            assert_eq!(own.supersede(Version { started, update }), Ok(false));
        }
        assert_eq!(own.record().version(), mine);
    }
}
