//! LAN discovery through multicast DNS (RFC 6762 and 6763).
//!
//! Each node announces a service under a random name. The peer id and ports are sealed, so only
//! members of the network can read them. The IP addresses come from multicast DNS itself, so they
//! follow changes of the machine's interfaces.

mod daemons;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../../harnesses/lan.rs"]
mod fuzz;
mod seal;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use data_encoding::BASE64URL_NOPAD;
use mdns_sd::{ResolvedService, ScopedIp, ServiceEvent};
use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt,
};

use daemons::{Daemons, PROPERTY};
use seal::Listed;
pub use seal::{Key, Keys};

use super::{Finder, introducers::Introducers};
use crate::discovery::shared::DiscoveryInner;

/// Duration of the first lookup. Nodes on the LAN answer within 200 ms.
const FIRST_LOOKUP: Duration = Duration::from_secs(1);
/// Polling interval while unknown peers are announced.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without any answer, the source reports a failure and queries the LAN again.
const SILENCE: Duration = Duration::from_secs(60);
/// Time from a failure to the next attempt.
const RETRY: Duration = Duration::from_secs(30);
/// The time between two looks at the machine's interfaces.
const INTERFACE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of LAN peers that are remembered.
const MAX_LAN_PEERS: usize = 1024;

/// Announces this node on the LAN and reports the peers announced there, until dropped.
pub(in crate::discovery) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, keys: Keys) {
    loop {
        if let Err(error) = listen(&shared, &finder, &keys).await {
            finder.expect_more(false);
            finder.failed(error);
        }
        rt::sleep(RETRY).await;
    }
}

async fn listen(shared: &DiscoveryInner, finder: &Finder, keys: &Keys) -> mdns_sd::Result<()> {
    let endpoint = &shared.endpoint;
    let listed = Listed::new(shared.me(), &endpoint.sockets(), &endpoint.external());
    let sealed = keys.own.seal(&listed, rt::random_bytes());
    let mut daemons = Daemons::start(sealed).await?;
    let mut next_cover = rt::now();
    let mut left_out = 0;
    let mut lan_peers = LanPeers::default();
    let mut introducers = Introducers::default();
    let mut snapshots = shared.snapshots.clone();
    let mut first_lookup = Some(rt::now() + FIRST_LOOKUP);
    let mut silent = rt::now();
    loop {
        let catalog = snapshots.borrow_and_update().clone();
        let now = rt::now();
        if now >= next_cover {
            (left_out, next_cover) = (daemons.cover_interfaces().await?, now + INTERFACE_INTERVAL);
        }
        let strangers = lan_peers.strangers(|peer| catalog.contains(peer));
        let is_busy = first_lookup.is_some() || !strangers.is_empty();
        let has_looked = first_lookup.take_if(|end| now >= *end).is_some();
        finder.expect_more(first_lookup.is_some() || !strangers.is_empty());
        for addr in introducers.choose(strangers, catalog.lacks_participants(), now) {
            finder.found(addr);
        }
        if !lan_peers.members.is_empty() {
            silent = now;
            finder.looked();
        } else if has_looked {
            finder.looked();
        } else if now >= silent + SILENCE {
            silent = now;
            finder.failed(lan_peers.why_alone(left_out));
            daemons.browse()?;
        }
        let wait = if is_busy {
            POLL_INTERVAL
        } else {
            INTERFACE_INTERVAL
        };
        tokio::select! {
            biased;
            event = daemons.next() => lan_peers.on_event(event?, keys, shared.me()),
            Ok(()) = snapshots.changed() => {}
            () = rt::sleep_until(first_lookup.unwrap_or(now + wait)) => {}
        }
    }
}

/// The nodes that are announced on the LAN now.
#[derive(Debug, Default)]
struct LanPeers {
    /// The peers of this network, by the names of their services.
    members: VecMap<String, PeerAddr>,
    /// The services whose announcements this node cannot open.
    others: BTreeSet<String>,
}

impl LanPeers {
    fn on_event(&mut self, event: ServiceEvent, keys: &Keys, me: PeerId) {
        let has_room = self.members.len() < MAX_LAN_PEERS;
        match event {
            ServiceEvent::ServiceResolved(service) => match addr(&service, keys) {
                Some(addr)
                    if addr.peer != me
                        && (has_room || self.members.contains_key(&service.fullname)) =>
                {
                    self.members.insert(service.fullname, addr);
                }
                None if self.others.len() < MAX_LAN_PEERS => self.others.extend([service.fullname]),
                _ => {}
            },
            ServiceEvent::ServiceRemoved(_, name) => {
                self.members.remove(&name);
                self.others.remove(&name);
            }
            _ => {}
        }
    }

    /// Returns the announced peers that are not known. A peer with many interfaces has several services.
    fn strangers(&self, is_known: impl Fn(&PeerId) -> bool) -> Vec<PeerAddr> {
        let mut strangers = VecMap::new();
        for addr in self.members.values().filter(|addr| !is_known(&addr.peer)) {
            let known = strangers.entry(addr.peer).or_insert_with(|| addr.clone());
            known.ips.extend(&addr.ips);
        }
        strangers.into_values().collect()
    }

    /// Why no peer was heard, if multicast DNS leaves out this number of interfaces.
    fn why_alone(&self, left_out: usize) -> String {
        match (left_out, self.others.len()) {
            (1.., _) => format!(
                "{left_out} interface(s) are left out; raise `net.ipv4.igmp_max_memberships`"
            ),
            (0, 0) => "announced, but no node was seen in 60 s; multicast may be blocked".into(),
            (0, others) => format!(
                "{others} other node(s) were seen, but the network names or the shared secrets differ; for nodes of \
                 other machines, multicast may be blocked"
            ),
        }
    }
}

/// Returns the address that a service announces, if the service belongs to this network.
fn addr(service: &ResolvedService, keys: &Keys) -> Option<PeerAddr> {
    let sealed = service.get_property_val_str(PROPERTY)?;
    let listed = keys.open(&BASE64URL_NOPAD.decode(sealed.as_bytes()).ok()?)?;
    let mut addr = PeerAddr::new(listed.peer);
    addr.ips.extend(&listed.external);
    for ip in service.get_addresses() {
        match ip {
            ScopedIp::V4(ip) if listed.v4 != 0 => {
                addr.ips.insert((*ip.addr(), listed.v4).into());
            }
            // A link-local address is only usable with its interface, which iroh drops.
            ScopedIp::V6(ip) if listed.v6 != 0 && !ip.addr().is_unicast_link_local() => {
                addr.ips.insert((*ip.addr(), listed.v6).into());
            }
            _ => {}
        }
    }
    Some(addr)
}
