//! LAN discovery through multicast DNS (RFC 6762 and 6763).
//!
//! Each node announces a service under a random name. The peer id and ports are sealed, so only
//! members of the network can read them. The IP addresses come from multicast DNS itself, so they
//! follow changes of the machine's interfaces.

mod seal;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use mdns_sd::{ResolvedService, ScopedIp, ServiceDaemon, ServiceEvent, ServiceInfo};

use seal::Listed;
pub(crate) use seal::{Key, Keys};

use super::{introducers::Introducers, rendezvous::Finder, shared::DiscoveryInner};
use crate::{
    id::{PeerAddr, PeerId},
    rt,
};

/// The type of the service, the same for all networks.
const SERVICE: &str = "_mosaik._udp.local.";
/// The service property that holds the sealed announcement.
const PROPERTY: &str = "m";
/// Duration of the first lookup. Nodes on the LAN answer within 200 ms.
const FIRST_LOOKUP: Duration = Duration::from_secs(1);
/// Polling interval while unknown peers are announced.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without any answer, the source reports a failure and queries the LAN again.
const SILENCE: Duration = Duration::from_secs(60);
/// Time from a failure to the next attempt.
const RETRY: Duration = Duration::from_secs(30);
/// How long the announcement of a crashed node stays valid, in seconds.
const TTL: u32 = 120;
/// Maximum number of LAN peers that are remembered.
const MAX_LAN_PEERS: usize = 1024;

/// Announces this node on the LAN and reports the peers announced there, until dropped.
pub(super) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, keys: Keys) {
    loop {
        if let Err(error) = listen(&shared, &finder, &keys).await {
            finder.failed(error);
        }
        rt::sleep(RETRY).await;
    }
}

async fn listen(shared: &DiscoveryInner, finder: &Finder, keys: &Keys) -> mdns_sd::Result<()> {
    // The guard is created inside the closure, so that the daemon stops even if this future is
    // dropped.
    let daemon = rt::blocking(|| ServiceDaemon::new().map(Daemon)).await?;
    let endpoint = &shared.endpoint;
    let listed = Listed::new(shared.me(), &endpoint.sockets(), &endpoint.external());
    let sealed = keys.own.seal(&listed, rt::random_bytes());
    daemon.0.register(service(&sealed)?)?;
    let mut events = daemon.0.browse(SERVICE)?;
    let mut lan_peers = LanPeers::default();
    let mut introducers = Introducers::default();
    let mut snapshots = shared.snapshots.clone();
    let (mut first_lookup, mut silent) = (Some(rt::now() + FIRST_LOOKUP), rt::now());
    loop {
        let (catalog, now) = (snapshots.borrow_and_update().clone(), rt::now());
        let strangers = lan_peers.strangers(|peer| catalog.contains(peer));
        let is_busy = first_lookup.is_some() || !strangers.is_empty();
        for addr in introducers.choose(strangers, catalog.is_empty(), now) {
            finder.found(addr);
        }
        let has_looked = first_lookup.take_if(|end| now >= *end).is_some();
        if !lan_peers.0.is_empty() {
            silent = now;
            finder.looked();
        } else if has_looked {
            finder.looked();
        } else if now >= silent + SILENCE {
            silent = now;
            finder.failed("announced, and nobody was heard in 60 s; multicast may be blocked");
            // Otherwise the daemon would back off to one query per hour.
            events = daemon.0.browse(SERVICE)?;
        }
        let wait = if is_busy { POLL_INTERVAL } else { SILENCE };
        tokio::select! {
            biased;
            event = events.recv_async() => match event {
                Ok(event) => lan_peers.on_event(event, keys, shared.me()),
                Err(_) => return Err(mdns_sd::Error::DaemonShutdown),
            },
            Ok(()) = snapshots.changed() => {}
            () = rt::sleep(wait) => {}
        }
    }
}

/// Builds the service for a sealed announcement. Its names are random, so they reveal neither the
/// machine nor the peer.
fn service(sealed: &[u8]) -> mdns_sd::Result<ServiceInfo> {
    let name = HEXLOWER.encode(&rt::random_bytes::<16>());
    let host = format!("{name}.local.");
    let properties = [(PROPERTY, BASE64URL_NOPAD.encode(sealed))];
    let mut service = ServiceInfo::new(SERVICE, &name, &host, "", 0, &properties[..])?;
    // A random name cannot conflict.
    service.set_requires_probe(false);
    service.set_other_ttl(TTL)?;
    Ok(service.enable_addr_auto())
}

/// The multicast DNS thread. On drop, the thread withdraws the service and stops.
struct Daemon(ServiceDaemon);

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::debug!(%error, "failed to withdraw the LAN announcement");
        }
    }
}

/// The peers that are announced on the LAN now, by the names of their services.
#[derive(Debug, Default)]
struct LanPeers(BTreeMap<String, PeerAddr>);

impl LanPeers {
    fn on_event(&mut self, event: ServiceEvent, keys: &Keys, me: PeerId) {
        match event {
            ServiceEvent::ServiceResolved(service) => {
                let addr = addr(&service, keys).filter(|addr| addr.peer != me);
                if let Some(addr) = addr
                    && (self.0.len() < MAX_LAN_PEERS || self.0.contains_key(&service.fullname))
                {
                    self.0.insert(service.fullname, addr);
                }
            }
            ServiceEvent::ServiceRemoved(_, name) => drop(self.0.remove(&name)),
            _ => {}
        }
    }

    /// Returns the announced peers that are not known, without duplicates.
    fn strangers(&self, is_known: impl Fn(&PeerId) -> bool) -> Vec<PeerAddr> {
        let strangers = self.0.values().filter(|addr| !is_known(&addr.peer));
        let strangers: BTreeMap<_, _> = strangers.map(|addr| (addr.peer, addr)).collect();
        strangers.into_values().cloned().collect()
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
