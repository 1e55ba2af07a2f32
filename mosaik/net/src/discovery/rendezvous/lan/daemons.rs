//! Runs multicast DNS on all interfaces of the machine.
//!
//! Linux lets one socket join a multicast group on 20 interfaces. So further daemons take over the interfaces that
//! the first daemon cannot join.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use futures::{StreamExt as _, stream::FuturesUnordered};
use mdns_sd::{
    DaemonStatus, EnabledIntf, Error, IfKind, Receiver, Result, ServiceDaemon, ServiceEvent,
    ServiceInfo,
};
use mosaik_base::rt;

/// The type of the service, the same for all networks.
const SERVICE: &str = "_mosaik._udp.local.";
/// The service property that holds the sealed announcement.
pub(super) const PROPERTY: &str = "m";
/// How long the announcement of a crashed node stays valid, in seconds.
const TTL: u32 = 120;
/// Maximum number of further daemons. Each is a thread.
const MAX_FURTHER: usize = 15;

/// The daemons that announce this node and browse for other nodes.
pub(super) struct Daemons {
    sealed: Vec<u8>,
    first: Daemon,
    further: Vec<Daemon>,
    /// The names of the interfaces that the first daemon cannot join.
    left_out: Vec<String>,
}

impl Daemons {
    /// Announces the sealed text of this node.
    pub(super) async fn start(sealed: Vec<u8>) -> Result<Self> {
        let first = Daemon::start(&sealed, None).await?;
        let further = Vec::new();
        let left_out = Vec::new();
        Ok(Self {
            sealed,
            first,
            further,
            left_out,
        })
    }

    /// Adapts the further daemons to the machine's interfaces. Returns the number of interfaces that stay left out.
    pub(super) async fn cover_interfaces(&mut self) -> Result<usize> {
        let status = self.first.daemon.0.status()?.recv_async().await;
        let Ok(DaemonStatus::Running(state)) = status else {
            return Err(Error::DaemonShutdown);
        };
        let interfaces = state.enabled_intfs();
        let joined = interfaces
            .iter()
            .filter(|interface| interface.ipv4().is_some_and(|ipv4| ipv4.is_joined()));
        let per_daemon = joined.count().max(1);
        let left_out = interfaces
            .iter()
            .filter(|interface| is_beyond_limit(interface));
        let left_out: Vec<String> = left_out.map(|interface| interface.name().into()).collect();
        if left_out != self.left_out {
            self.further.clear();
            for names in left_out.chunks(per_daemon).take(MAX_FURTHER) {
                self.further
                    .push(Daemon::start(&self.sealed, Some(names)).await?);
            }
            self.left_out = left_out;
        }
        Ok(self.left_out.len().saturating_sub(per_daemon * MAX_FURTHER))
    }

    /// Queries the LAN again. Otherwise a daemon would back off to one query per hour.
    pub(super) fn browse(&mut self) -> Result<()> {
        for one in self.further.iter_mut().chain([&mut self.first]) {
            one.events = one.daemon.0.browse(SERVICE)?;
        }
        Ok(())
    }

    /// Waits for the next event of any daemon. Cancel-safe.
    pub(super) async fn next(&self) -> Result<ServiceEvent> {
        let all = self.further.iter().chain([&self.first]);
        let mut events: FuturesUnordered<_> = all.map(|one| one.events.recv_async()).collect();
        let event = events.next().await.and_then(std::result::Result::ok);
        event.ok_or(Error::DaemonShutdown)
    }
}

/// Whether Linux has refused an interface's membership with `ENOBUFS`.
fn is_beyond_limit(interface: &EnabledIntf) -> bool {
    let error = interface.ipv4().and_then(|ipv4| ipv4.join_error());
    error.is_some_and(|error| error.contains("os error 105"))
}

struct Daemon {
    daemon: Thread,
    events: Receiver<ServiceEvent>,
}

impl Daemon {
    /// Runs on the named interfaces, or on all.
    async fn start(sealed: &[u8], interfaces: Option<&[String]>) -> Result<Self> {
        // The guard is created inside the closure, so that the daemon stops even if this future is dropped.
        let daemon = rt::blocking(|| ServiceDaemon::new().map(Thread)).await?;
        if let Some(names) = interfaces {
            daemon.0.disable_interface(IfKind::All)?;
            let names: Vec<_> = names.iter().cloned().map(IfKind::Name).collect();
            daemon.0.enable_interface(names)?;
        }
        daemon.0.register(service(sealed)?)?;
        let events = daemon.0.browse(SERVICE)?;
        Ok(Self { daemon, events })
    }
}

/// Builds the service for a sealed announcement. Its names are random, so they reveal neither the
/// machine nor the peer.
fn service(sealed: &[u8]) -> Result<ServiceInfo> {
    let name = HEXLOWER.encode(&rt::random_bytes::<16>());
    let host = format!("{name}.local.");
    let properties = [(PROPERTY, BASE64URL_NOPAD.encode(sealed))];
    let mut service = ServiceInfo::new(SERVICE, &name, &host, "", 0, &properties[..])?;
    // A random name cannot conflict.
    service.set_requires_probe(false);
    service.set_other_ttl(TTL)?;
    Ok(service.enable_addr_auto())
}

/// A multicast DNS thread. On drop, the thread withdraws the service and stops.
struct Thread(ServiceDaemon);

impl Drop for Thread {
    fn drop(&mut self) {
        if let Err(error) = self.0.shutdown() {
            tracing::debug!(%error, "failed to withdraw the LAN announcement");
        }
    }
}
