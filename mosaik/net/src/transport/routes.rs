//! Watches the relays of an iroh endpoint, and keeps dials away from dead relays.
//!
//! iroh 1.7 keeps one record for each peer, and sends a handshake by that record:
//!
//! - If a path is *selected*, the handshake goes only there. The selection lasts while any connection to the peer
//!   is open, even if that connection uses another path, or has followed the peer to a new address of its NAT.
//!   [`Connections`] frees such a path.
//! - Otherwise the handshake goes to all addresses that iroh has ever had for the peer.

use std::sync::{Arc, Mutex};

use ::iroh::{
    EndpointAddr, PublicKey, RelayMap, RelayUrl, TransportAddr, Watcher as _, endpoint::Endpoint,
};
use mosaik_base::{
    compact::{VecMap, VecSet},
    id::PeerAddr,
    rt::{self, Instant, Tasks, lock},
};
use tokio::sync::Notify;
use tracing::{debug, info, warn};

use super::{
    ConnectError, Reach,
    connections::{Connections, FORGOTTEN_AFTER},
    relay_monitor::Monitor,
    tracked::Tracked,
};

/// Maximum number of watched relays. Further relays count as working.
const MAX_RELAYS: usize = 32;

/// The relays and the open connections of one endpoint.
#[derive(Debug)]
pub(super) struct Routes {
    reach: Reach,
    /// The relays among which iroh chooses the node's home.
    own: RelayMap,
    /// Runs a monitor for each watched relay.
    tasks: Tasks,
    relays: Mutex<Relays>,
    pub(super) connections: Connections,
    /// Notified when the node has connected to its home relay.
    pub(super) home_reached: Notify,
}

type Relays = VecMap<RelayUrl, Relay>;

#[derive(Debug)]
struct Relay {
    /// Why the relay cannot be used.
    failure: Option<String>,
    /// Why the relay refuses this node's key.
    denial: Option<String>,
    last_used: Instant,
}

impl Routes {
    pub(super) fn new(reach: Reach, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            own: reach.relay_mode().relay_map(),
            reach,
            tasks,
            relays: Mutex::default(),
            connections: Connections::default(),
            home_reached: Notify::new(),
        })
    }

    pub(super) fn reach(&self) -> &Reach {
        &self.reach
    }

    /// Starts to watch the relays that the application has given.
    pub(super) fn start(self: &Arc<Self>, endpoint: &Endpoint) {
        for relay in self.reach.relays.iter().flatten() {
            self.is_usable(endpoint, relay);
        }
        if self.reach.has_relays() {
            self.tasks.spawn(self.clone().watch_home(endpoint.clone()));
        }
    }

    /// Follows iroh's connection to the home relay. Leaves a home that refuses this node's key.
    async fn watch_home(self: Arc<Self>, endpoint: Endpoint) {
        let mut status = endpoint.home_relay_status();
        while let Ok(homes) = status.updated().await {
            for home in homes {
                let url = home.url();
                if home.is_connected() {
                    self.record_denial(url, None);
                    self.home_reached.notify_one();
                } else if home.last_error().is_some() {
                    self.is_usable(&endpoint, url);
                }
                let Some(why) = home.auth_denied_reason() else {
                    continue;
                };
                self.record_denial(url, Some(format!("it denies this node: {why:?}")));
                let own: Vec<RelayUrl> = self.own.urls();
                if own.iter().any(|other| !is_dead(&lock(&self.relays), other)) {
                    endpoint.remove_relay(url).await;
                }
            }
        }
    }

    fn record_denial(&self, url: &RelayUrl, denial: Option<String>) {
        if let Some(relay) = lock(&self.relays).get_mut(url) {
            if let (None, Some(why)) = (&relay.denial, &denial) {
                warn!(relay = %url, why, "a relay cannot be used");
            }
            relay.denial = denial;
        }
    }

    /// Names each relay that cannot be used, with the cause.
    pub(super) fn faults(&self) -> Vec<String> {
        let relays = lock(&self.relays);
        let faults = relays.iter().filter_map(|(url, relay)| {
            let why = relay.failure.as_ref().or(relay.denial.as_ref())?;
            Some(format!("the relay {url} cannot be used: {why}"))
        });
        faults.collect()
    }

    /// Chooses the addresses of a dial.
    pub(super) fn route(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        addr: &PeerAddr,
    ) -> Result<EndpointAddr, ConnectError> {
        let id = PublicKey::from_bytes(addr.peer.as_bytes())
            .map_err(|_| ConnectError::Transport("the peer's id is no public key".into()))?;
        let was_silent = self.connections.on_dial(id);
        let ips = addr.ips.iter().copied().map(TransportAddr::Ip);
        let relays = self.relays_for(endpoint, addr, was_silent).into_iter();
        let addrs = ips.chain(relays.map(TransportAddr::Relay));
        Ok(EndpointAddr::from_parts(id, addrs))
    }

    /// The peer's working relays. The peer may have moved, so this node's relays follow if it has none or was silent.
    fn relays_for(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        addr: &PeerAddr,
        was_silent: bool,
    ) -> VecSet<RelayUrl> {
        if !self.reach.has_relays() {
            return VecSet::new();
        }
        let is_usable = |relay: &RelayUrl| self.is_usable(endpoint, relay);
        let mut relays: VecSet<_> = self.reach.relays_of(addr).filter(is_usable).collect();
        let own = match &self.reach.relays {
            _ if !was_silent && !relays.is_empty() => Vec::new(),
            Some(given) => given.clone(),
            // A public relay must not learn of a peer that uses no relay.
            None if addr.relays.is_empty() => Vec::new(),
            None => Vec::from_iter(home(endpoint)),
        };
        relays.extend(own.into_iter().filter(is_usable));
        relays
    }

    /// Whether a relay has no known failure. Starts to watch the relay.
    fn is_usable(self: &Arc<Self>, endpoint: &Endpoint, url: &RelayUrl) -> bool {
        let relays = &mut lock(&self.relays);
        if let Some(relay) = relays.get_mut(url) {
            relay.last_used = rt::now();
            return !relay.is_dead();
        }
        if relays.len() < MAX_RELAYS {
            let relay = Relay {
                failure: None,
                denial: None,
                last_used: rt::now(),
            };
            relays.insert(url.clone(), relay);
            self.tasks
                .spawn(self.clone().watch(endpoint.clone(), url.clone()));
        }
        true
    }

    async fn watch(self: Arc<Self>, endpoint: Endpoint, url: RelayUrl) {
        let Some(mut monitor) = Monitor::new(&endpoint, url.clone(), self.reach.proxy.clone())
        else {
            return;
        };
        let mut has_worked = home(&endpoint).as_ref() == Some(&url);
        let is_given = self
            .reach
            .relays
            .iter()
            .flatten()
            .any(|given| *given == url);
        loop {
            let verdict = monitor.next().await;
            has_worked |= verdict.is_ok();
            if self.record(&url, verdict.clone().err().map(String::from)) {
                match &verdict {
                    Ok(()) => info!(relay = %url, "a relay works again"),
                    Err(why) if is_given || has_worked => {
                        warn!(relay = %url, ?why, "a relay cannot be used")
                    }
                    Err(why) => debug!(relay = %url, ?why, "a relay cannot be used"),
                }
                self.choose_home(&endpoint).await;
            }
            if !is_given && self.remove_if_unused(&url) {
                return;
            }
        }
    }

    /// Stores the state of a relay, and returns whether the relay has begun or ceased to work.
    fn record(&self, url: &RelayUrl, failure: Option<String>) -> bool {
        let relays = &mut *lock(&self.relays);
        let has_failed = relays.get(url).is_some_and(|relay| relay.failure.is_some());
        let has_changed = has_failed != failure.is_some();
        if let Some(relay) = relays.get_mut(url) {
            relay.failure = failure;
        }
        // The connections of a dead relay need not time out before they are dialed again through another one.
        let has_other_relay = self.own.len() > 1 || relays.len() > 1;
        if has_changed && !has_failed && has_other_relay {
            let is_lost = |connection: &Tracked| {
                connection
                    .relays()
                    .iter()
                    .all(|relay| relay.as_ref() == Some(url))
            };
            for connection in self.connections.open().into_iter().filter(is_lost) {
                connection.cut("the relay has failed");
            }
        }
        has_changed
    }

    /// Removes a relay that neither a recent dial nor a connection has used. Returns whether the relay is gone.
    fn remove_if_unused(&self, url: &RelayUrl) -> bool {
        let mut relays = lock(&self.relays);
        let is_idle = |relay: &Relay| relay.last_used.elapsed() >= FORGOTTEN_AFTER;
        let uses = |connection: &Tracked| connection.relays().contains(&Some(url.clone()));
        if relays.get(url).is_some_and(is_idle) && !self.connections.open().iter().any(uses) {
            relays.remove(url);
        }
        !relays.contains_key(url)
    }

    /// Makes iroh choose a home now if it has no working one. By itself, iroh chooses every 20 to 26 s.
    async fn choose_home(&self, endpoint: &Endpoint) {
        if home(endpoint).is_none_or(|home| is_dead(&lock(&self.relays), &home)) {
            for config in self.own.relays::<Vec<_>>() {
                endpoint.insert_relay(config.url.clone(), config).await;
            }
        }
    }
}

impl Relay {
    fn is_dead(&self) -> bool {
        self.failure.is_some() || self.denial.is_some()
    }
}

fn is_dead(relays: &Relays, url: &RelayUrl) -> bool {
    relays.get(url).is_some_and(Relay::is_dead)
}

/// The relay at which other peers reach this node.
fn home(endpoint: &Endpoint) -> Option<RelayUrl> {
    let homes = endpoint.home_relay_status().get();
    homes.first().map(|home| home.url().clone())
}
