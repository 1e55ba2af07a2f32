//! The public `Discovery` handle.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::{GroupId, GroupKind, PeerAddr, PeerId, PeerNames},
    rt::{self, Tasks, watch},
};
use tokio::sync::{broadcast, mpsc, oneshot};

use super::{
    Catalog, Config, Dial, DialError, DiscoveryStatus, Entry, EntryError, Events, Offer, Refusal,
    RendezvousStatus, Snapshots, SyncError,
    driver::Driver,
    event::EVENT_BACKLOG,
    local_entry::LocalEntry,
    names,
    other_protocol::OtherProtocol,
    own_tickets,
    proto::{
        candidates::Source,
        entry::{AccessTicket, Body, GroupInfo, SignedEntry, TopicInfo},
        offer::{OfferKey, RestoreStage},
    },
    rendezvous::{self, FIRST_LOOKUP, Finder, SEARCH, bootstrap, hosts, local, remembered},
    shared::{DiscoveryInner, INPUT_BACKLOG, Input, empty_snapshot},
    snapshot::Rtts,
};
use crate::transport::{CloseCode, ConnectError, Connection, Endpoint, NotAdmitted, Pool};

/// How long a graceful shutdown waits for peers to receive the tombstone.
const FAREWELL: Duration = Duration::from_millis(250);
/// How long a change of this node's tags or tickets may take to reach all peers.
const SPREADING: Duration = Duration::from_secs(2);
/// The time between the attempts of a refused node while such a change spreads.
const EARLY_RETRY: Duration = Duration::from_millis(100);

/// A handle to the catalog of a network and to this node's own entry. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Discovery {
    pub(super) shared: Arc<DiscoveryInner>,
}

/// Whether we refused a connection because of the peer's identity or behaviour. Duplicate
/// connections and abandoned dials are normal and do not count.
fn is_refusal(error: &ConnectError) -> bool {
    matches!(
        error,
        ConnectError::OtherProtocol
            | ConnectError::Refused {
                code: CloseCode::NetworkMismatch
                    | CloseCode::NotAdmitted
                    | CloseCode::Malformed
                    | CloseCode::TimedOut
                    | CloseCode::UnknownProtocol
                    | CloseCode::IdentityInUse,
                ..
            }
    )
}

impl Discovery {
    /// Starts discovery on `endpoint` and returns immediately.
    ///
    /// # Errors
    /// Fails if the initial tags or tickets exceed a limit, or if a token names another node.
    #[doc(hidden)]
    pub fn start(
        config: Config,
        endpoint: Endpoint,
        (pool, connections): (Pool, mpsc::Receiver<Connection>),
        tasks: Tasks,
    ) -> Result<Self, EntryError> {
        let id = endpoint.identity().network();
        let network = super::network_digest(&id);
        let addr = endpoint.addr().borrow().clone();
        own_tickets::check_holder(&config.tickets, addr.peer)?;
        let identity = endpoint.identity().clone();
        let own = LocalEntry::new(identity, network, addr, |body| config.describe(body))?;
        let rtts = Rtts::default();
        let (inputs, input_receiver) = mpsc::channel(INPUT_BACKLOG);
        let (snapshot_sender, snapshots) = watch::channel(empty_snapshot(&rtts));
        let (event_sender, _) = broadcast::channel(EVENT_BACKLOG);
        let events = event_sender.downgrade();
        let shared = Arc::new(DiscoveryInner::new(
            endpoint,
            pool,
            tasks.clone(),
            network,
            own,
            inputs,
            snapshots,
            events,
            rtts,
        ));
        shared.status().hints_at_machines = config.hints_at_machines;
        names::start(&shared, &config);
        let driver = Driver::new(shared.clone(), snapshot_sender, event_sender);
        tasks.spawn(driver.run(input_receiver, connections));
        rt::lock(&shared.listed).is_simulated = config.lists_simulated_hosts;
        let mut bootstrap = VecMap::<_, PeerAddr>::new();
        for addr in config.bootstrap {
            let known = bootstrap
                .entry(addr.peer)
                .or_insert(PeerAddr::new(addr.peer));
            known.ips.extend(addr.ips);
            known.relays.extend(addr.relays);
        }
        for addr in bootstrap.into_values() {
            if addr.peer != shared.me() {
                rt::lock(&shared.listed).set(&addr.peer.short(), vec![addr.peer]);
            }
            shared.leaving.spawn(bootstrap::keep(shared.clone(), addr));
        }
        shared.leaving.spawn(rendezvous::run(shared.clone()));
        hosts::start(&shared, config.hosts);
        #[cfg(feature = "dht")]
        if let Some(dht) = config.dht {
            let finder = Finder::new(shared.clone(), Source::Dht);
            let source = rendezvous::dht::run(shared.clone(), finder, dht);
            shared.leaving.spawn(source);
        }
        if config.local_rendezvous {
            shared.status().rendezvous = RendezvousStatus::Starting;
            let finder = Finder::new(shared.clone(), Source::HostLocal);
            let looking = local::run(shared.clone(), finder, config.rendezvous_dir);
            shared.leaving.spawn(looking);
        }
        #[cfg(feature = "lan")]
        if let Some(keys) = config.lan {
            let finder = Finder::new(shared.clone(), Source::Lan);
            let looking = rendezvous::lan::run(shared.clone(), finder, keys);
            shared.leaving.spawn(looking);
        }
        if let Some(dir) = config.data_dir {
            let finder = Finder::new(shared.clone(), Source::Remembered);
            let looking = remembered::run(shared.clone(), finder, dir);
            shared.leaving.spawn(looking);
        }
        let discovery = Self { shared };
        let tracking = discovery.clone().track_other_protocol();
        discovery.shared.leaving.spawn(tracking);
        if !rt::lock(&discovery.shared.listed).is_empty() {
            let waiting = discovery.clone().await_admission();
            discovery.shared.leaving.spawn(waiting);
        }
        Ok(discovery)
    }

    /// Notes the first admission even while no group asks, because the peer may be gone by then.
    async fn await_admission(self) {
        let mut catalogs = self.shared.snapshots.clone();
        while catalogs.changed().await.is_ok() {
            let catalog = catalogs.borrow_and_update().clone();
            if rt::lock(&self.shared.listed).check_admitted(&catalog) {
                return;
            }
        }
    }

    async fn track_other_protocol(self) {
        let announce = |peer| {
            if self.me().other_protocol() != peer
                && let Err(error) = self.edit(|body| body.other_protocol = peer)
            {
                tracing::debug!(%error, "failed to announce a peer with another protocol number");
            }
        };
        self.shared
            .other_protocol
            .run(&self.shared.pool, announce)
            .await;
    }

    /// Returns a snapshot of the other live peers.
    ///
    /// The catalog is this node's own view, and is eventually consistent: it may be empty just
    /// after the start, and can still list a peer that has just crashed. To wait for a peer, use
    /// [`watch`](Self::watch).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// for entry in network.discovery().catalog().with_tag("gateway") {
    ///     println!("{}", entry.peer());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn catalog(&self) -> Catalog {
        self.shared.snapshots.borrow().clone()
    }

    /// The names of this node, of the live peers, and of the departed peers that it remembers.
    #[doc(hidden)]
    pub fn names(&self) -> PeerNames {
        let catalog = self.catalog();
        let mut table = rt::lock(&self.shared.names);
        table.read_catalog(&catalog);
        table.names.clone()
    }

    /// Remembers a name that a status has given.
    #[doc(hidden)]
    pub fn learn_name(&self, peer: PeerId, name: &str) {
        rt::lock(&self.shared.names).learn(peer, name);
    }

    /// Returns a stream of catalog snapshots: the current snapshot, then the latest after each
    /// change.
    ///
    /// A slow reader skips the snapshots in between. Waiting for the next snapshot is cancel safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// // Wait until a gateway appears.
    /// let mut catalogs = network.discovery().watch();
    /// while catalogs.recv().await?.with_tag("gateway").next().is_none() {}
    /// # Ok(()) }
    /// ```
    pub fn watch(&self) -> Snapshots {
        Snapshots::new(self.shared.snapshots.clone())
    }

    /// Subscribes to the events that occur from now on.
    pub fn events(&self) -> Events {
        let sender = self.shared.events.upgrade();
        Events::new(sender.map(|sender| sender.subscribe()))
    }

    /// Returns this node's own entry.
    pub fn me(&self) -> Entry {
        Entry::new(self.shared.own().record().clone(), None)
    }

    /// Adds tags to this node's entry, so that peers can select the node by its role.
    ///
    /// `Ok` means that the local entry has changed. Peers learn of the change a little later, by
    /// gossip. The option `join = tag("…")` looks only at the tags that the node was built with.
    ///
    /// # Errors
    ///
    /// Fails if there are too many tags or a tag is too long. No tag is added in that case.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// network.discovery().add_tags(["gateway"])?;
    /// # Ok(()) }
    /// ```
    pub fn add_tags<T: Into<String>>(
        &self,
        tags: impl IntoIterator<Item = T>,
    ) -> Result<(), EntryError> {
        self.edit(|body| body.tags.extend(tags.into_iter().map(Into::into)))
    }

    /// Removes tags from this node's entry.
    pub fn remove_tags<T: AsRef<str>>(&self, tags: impl IntoIterator<Item = T>) {
        self.reduce(|body| {
            for tag in tags {
                body.tags.remove(tag.as_ref());
            }
        });
    }

    /// Adds an access ticket to this node's entry, beside the other tickets of its class.
    ///
    /// Expired JSON Web Tokens leave the entry once their class has a current token. The expiry of other tickets is
    /// unknown. If they fill the entry, the oldest ticket of the largest or the same class leaves with a warning, so renew them with
    /// [`replace_tickets`](Self::replace_tickets). Each class keeps its two newest tickets.
    ///
    /// Before that, a full entry drops the tokens that have expired or been renewed. A token counts as renewed if a later,
    /// current token differs from it only in `iat`, `nbf`, `exp` and `jti`, and doesn't expire sooner.
    ///
    /// # Errors
    /// Fails if the ticket is too large, or if the entry is full and no ticket can leave. Also fails for a token whose `sub` is
    /// the id of another node, unless another claim names this node. The entry then stays unchanged.
    pub fn add_ticket(&self, ticket: AccessTicket) -> Result<(), EntryError> {
        own_tickets::check_holder(std::slice::from_ref(&ticket), self.me().peer())?;
        let mut displaced = Vec::new();
        self.edit(|body| displaced = own_tickets::add(&mut body.tickets, ticket))?;
        for AccessTicket { class, .. } in displaced {
            tracing::warn!(
                class,
                "the oldest ticket has left the full entry; renew with `replace_tickets`"
            );
        }
        Ok(())
    }

    /// Replaces this node's tickets of each class that occurs in `tickets`. Other classes stay.
    ///
    /// Peers see either the old or the new tickets. If the new tickets are valid, nothing is interrupted.
    ///
    /// # Errors
    /// Fails if the tickets are too many or too large, or if a token names another node. The old tickets then stay.
    pub fn replace_tickets(
        &self,
        tickets: impl IntoIterator<Item = AccessTicket>,
    ) -> Result<(), EntryError> {
        let tickets: Vec<_> = tickets.into_iter().collect();
        own_tickets::check_holder(&tickets, self.me().peer())?;
        self.edit(|body| {
            body.tickets
                .retain(|old| tickets.iter().all(|new| new.class != old.class));
            body.tickets.extend(tickets);
        })
    }

    /// Removes all tickets of `class` from this node's entry.
    pub fn remove_tickets(&self, class: impl AsRef<str>) {
        self.reduce(|body| body.tickets.retain(|t| t.class != class.as_ref()));
    }

    /// Connects to a peer, so that the two nodes discover each other.
    ///
    /// The dial starts immediately; await it for the result. The dial fails if the peer is
    /// unreachable or either side refuses the connection.
    pub fn dial(&self, addr: impl Into<PeerAddr>) -> Dial {
        let (reply, outcome) = oneshot::channel();
        let shared = self.shared.clone();
        let addr = addr.into();
        self.shared.tasks.spawn(async move {
            let dialed = shared.meet(&addr).await;
            if let Err(Err(error)) = reply.send(dialed.map(drop).map_err(DialError::from)) {
                tracing::debug!(peer = %addr.peer.short(), %error, "dial failed");
            }
        });
        Dial::new(outcome)
    }

    /// Exchanges catalogs with a peer. Returns once the peer's entries are merged into the local
    /// catalog.
    ///
    /// # Errors
    /// Fails if the peer is unreachable or does not complete the exchange.
    pub async fn sync_with(&self, addr: impl Into<PeerAddr>) -> Result<(), SyncError> {
        let (reply, outcome) = oneshot::channel();
        self.shared
            .send_input(Input::SyncWith(addr.into(), reply))
            .await;
        outcome.await.unwrap_or(Err(SyncError::ShutDown))
    }

    /// Adds a signed entry that was obtained out of band ([`Entry::to_bytes`]). Returns once the
    /// entry is merged.
    ///
    /// # Errors
    /// Fails if the entry is corrupt or forged, or belongs to another network or protocol number.
    pub async fn feed(&self, entry: &[u8]) -> Result<(), EntryError> {
        let record = self.shared.verify(SignedEntry::from_bytes(entry)?)?;
        let merge = Input::Merge(vec![(record, Duration::ZERO)], None);
        self.shared.send_input(merge).await;
        let (reply, merged) = oneshot::channel();
        self.shared.send_input(Input::Flush(reply)).await;
        merged.await.map_err(|_| EntryError::ShutDown)
    }

    /// Records a round-trip time that a connection of another protocol has measured.
    #[doc(hidden)]
    pub fn observe_rtt(&self, peer: PeerId, sample: Duration) {
        self.shared.rtts.observe(peer, sample);
    }

    /// The factor by which this node slows down, because it is short of processor time. Usually 1.
    #[doc(hidden)]
    pub fn patience(&self) -> u32 {
        self.shared.lag.patience()
    }

    #[doc(hidden)]
    pub fn snapshots(&self) -> watch::Receiver<Catalog> {
        self.shared.snapshots.clone()
    }

    /// Returns a counter that increases with each edit of the local entry.
    #[doc(hidden)]
    pub fn edits(&self) -> watch::Receiver<u64> {
        self.shared.edits.subscribe()
    }

    /// Completes when a refused node should cut its back-off short, because its tags or tickets have changed.
    ///
    /// The node does not learn when the change reaches the refusing peer, so it retries while the change spreads.
    #[doc(hidden)]
    pub async fn early_retry(&self) {
        let mut changed = self.shared.credentials_changed.subscribe();
        let is_recent = |at: &Option<rt::Instant>| at.is_some_and(|at| at.elapsed() < SPREADING);
        // `self` holds the sender, so the wait cannot fail.
        drop(changed.wait_for(is_recent).await);
        rt::sleep(EARLY_RETRY).await;
    }

    /// Replaces the topics in the local entry, and the offers that describe them.
    ///
    /// # Errors
    /// Fails if a topic or an offer is [left out](Self::left_out). The others are announced.
    #[doc(hidden)]
    pub fn set_topics(
        &self,
        produces: Vec<TopicInfo>,
        consumes: Vec<TopicInfo>,
        details: Vec<Offer>,
    ) -> Result<(), EntryError> {
        self.edit(|body| {
            body.produces = produces;
            body.consumes = consumes;
            body.offers.retain(|old| !old.describes_topic());
            body.offers.splice(..0, details);
        })?;
        self.why_offers_are_left_out().map_or(Ok(()), Err)
    }

    #[doc(hidden)]
    pub fn why_offers_are_left_out(&self) -> Option<EntryError> {
        let own = self.shared.own();
        let (lists, why) = own.left_out()?;
        (lists.len() > lists.groups.len()).then(|| why.clone())
    }

    /// Adds a server to the local entry.
    ///
    /// # Errors
    /// Fails if there are too many offers or the name is too long.
    #[doc(hidden)]
    pub fn offer_service(
        &self,
        name: &str,
        instance: u64,
        is_ready: bool,
    ) -> Result<(), EntryError> {
        let offer = Offer::Service {
            name: name.into(),
            instance,
            is_ready,
        };
        self.edit(|body| body.offers.push(offer))?;
        let why = self.shared.own().left_out().map(|(_, why)| why.clone());
        if let Some(why) = why.filter(|_| self.me().server(name).is_none()) {
            self.withdraw_service(name);
            return Err(why);
        }
        Ok(())
    }

    /// Announces with each service whether this node is ready. The entry keeps its size.
    #[doc(hidden)]
    pub fn set_ready(&self, is_ready: bool) {
        self.reduce(|body| {
            for offer in &mut body.offers {
                if let Offer::Service { is_ready: old, .. } = offer {
                    *old = is_ready;
                }
            }
        });
    }

    #[doc(hidden)]
    pub fn withdraw_service(&self, name: &str) {
        self.reduce(|body| {
            body.offers
                .retain(|offer| offer.key() != OfferKey::Service(name))
        });
    }

    /// Replaces the stage in the local entry.
    #[doc(hidden)]
    pub fn set_restore_stage(&self, stage: RestoreStage) -> Result<(), EntryError> {
        self.edit(|body| {
            body.offers.retain(|old| old.key() != OfferKey::Restore);
            body.offers.push(Offer::Restore(stage));
        })
    }

    /// Replaces the groups in the local entry, and the offers that describe them. A new group that does not fit is
    /// [left out](Self::left_out).
    #[doc(hidden)]
    pub fn set_groups(
        &self,
        groups: Vec<(GroupInfo, GroupKind)>,
        details: &[Offer],
    ) -> Result<(), EntryError> {
        let id_of = |group: &GroupInfo| GroupId::from_name(&group.name);
        let listed: VecSet<_> = groups.iter().map(|(group, _)| id_of(group)).collect();
        self.edit(|body| {
            body.offers.retain(|old| !old.describes_group());
            body.offers.extend_from_slice(details);
            for (group, kind) in &groups {
                if *kind != GroupKind::implied(&group.name, &|id| listed.contains(&id)) {
                    body.offers.push(Offer::Kind(id_of(group), *kind));
                }
            }
            body.groups = groups.into_iter().map(|(group, _)| group).collect();
        })
    }

    /// Whether this node or a peer announces that a charter which was founded in memory is on disk now.
    #[doc(hidden)]
    pub fn is_on_disk(&self, charter: [u8; 16]) -> bool {
        self.me().has_on_disk(charter)
            || self
                .catalog()
                .iter()
                .any(|entry| entry.has_on_disk(charter))
    }

    /// The groups of this node whose names no entry can hold.
    #[doc(hidden)]
    pub fn misnamed_groups(&self) -> Vec<GroupInfo> {
        self.shared.own().misnamed().to_vec()
    }

    /// Describes the topics and groups that the local entry cannot hold.
    #[doc(hidden)]
    pub fn left_out(&self) -> Option<String> {
        let own = self.shared.own();
        let (lists, why) = own.left_out()?;
        let topics = lists.produces.iter().chain(&lists.consumes);
        let groups = lists.groups.iter().map(|group| &group.name);
        let count = lists.len();
        let names = groups
            .chain(topics.map(|topic| &topic.name))
            .map(String::as_str);
        let offers = lists
            .offers
            .iter()
            .map(|offer| offer.name().unwrap_or("a detail of a group"));
        let first = names.chain(offers).next()?;
        Some(format!(
            "{count} topic(s) or group(s), such as {first:?}, are not announced: {why}"
        ))
    }

    /// Whether every source has finished its first lookup and the peers found were dialed, or 5 s
    /// have passed.
    ///
    /// A group with one founder waits for this condition. Otherwise two nodes that start together
    /// would each found a group.
    #[doc(hidden)]
    pub fn has_looked(&self) -> bool {
        let catalog = self.catalog();
        let is_known = |peer: &PeerId| catalog.contains(peer);
        self.shared.rendezvous.has_looked(is_known)
    }

    /// Waits until the catalog of a node that has just started can be taken for complete, at most until
    /// [`FIRST_LOOKUP`] after the start.
    #[doc(hidden)]
    pub async fn settled(&self) {
        /// The entries of a network arrive one after another, and nothing marks the last of them.
        const QUIET: Duration = Duration::from_millis(500);
        while self.shared.started.elapsed() < FIRST_LOOKUP {
            let known = self.catalog().len();
            rt::sleep(QUIET).await;
            let catalog = self.catalog();
            let is_whole = catalog.iter().all(|entry| !entry.lacks_pages());
            if self.unanswered().is_none() && is_whole && catalog.len() == known {
                return;
            }
        }
    }

    /// Names the bootstrap peers and hosts, if this node has some and has not heard from their network since its start.
    #[doc(hidden)]
    pub fn silent_bootstrap(&self) -> Option<String> {
        let catalog = self.catalog();
        rt::lock(&self.shared.listed).silent(&catalog)
    }

    /// Returns a peer with another protocol number that this node or a node in its catalog hears from.
    #[doc(hidden)]
    pub fn other_protocol(&self) -> Option<OtherProtocol> {
        if let Some(met) = self.shared.other_protocol.peers().first() {
            return Some(*met);
        }
        let catalog = self.catalog();
        let peer = catalog.iter().find_map(|entry| entry.other_protocol())?;
        Some(OtherProtocol { peer, socket: None })
    }

    /// Whether the rendezvous directory proves that the node with the incarnation `boot` has ended. The proof lasts
    /// for at least a minute.
    #[doc(hidden)]
    pub fn has_ended(&self, boot: u64) -> bool {
        rt::lock(&self.shared.ended).contains(&boot)
    }

    /// Probes a peer that another subsystem cannot reach. A peer that has died with all its neighbours is otherwise
    /// listed until some node dials it.
    #[doc(hidden)]
    pub async fn suspect(&self, entry: &Entry) {
        self.shared
            .send_input(Input::Missed(entry.peer(), entry.boot()))
            .await;
    }

    /// Names a bootstrap peer, a source or a found peer for which a founding must still wait.
    #[doc(hidden)]
    pub fn unanswered(&self) -> Option<String> {
        if self.shared.started.elapsed() >= SEARCH {
            return None;
        }
        let catalog = self.catalog();
        let found = self
            .shared
            .rendezvous
            .unanswered(|peer| catalog.contains(peer));
        let status = self.shared.status();
        let given = status
            .bootstrap
            .iter()
            .find(|(peer, attempts)| !attempts.myself && !catalog.contains(peer));
        given
            .map(|(peer, _)| format!("bootstrap peer {}", peer.short()))
            .or(found)
    }

    /// The source that discovered a peer. `None` if another peer introduced it, or if it dialed
    /// this node.
    #[doc(hidden)]
    pub fn source(&self, peer: &PeerId) -> Option<Source> {
        let is_given = self.shared.status().bootstrap.contains_key(peer);
        let given = is_given.then_some(Source::Bootstrap);
        given.or_else(|| self.shared.rendezvous.source(peer))
    }

    #[doc(hidden)]
    pub fn status(&self) -> DiscoveryStatus {
        let mut status = self.shared.status().clone();
        let catalog = self.catalog();
        for (peer, bootstrap) in &mut status.bootstrap {
            bootstrap.connected = self.shared.pool.get(peer).is_some();
            bootstrap.known = catalog.contains(peer);
        }
        let rendezvous = &self.shared.rendezvous;
        status.other_protocol = self.shared.other_protocol.peers();
        status.sources = rendezvous.sources();
        status.unreached = rendezvous.unreached(|peer| catalog.contains(peer));
        for apart in rt::lock(&self.shared.apart).recent() {
            let is_listed = status
                .unreached
                .iter()
                .any(|listed| listed.peer == apart.peer);
            if !is_listed && self.shared.pool.get(&apart.peer).is_none() {
                status.unreached.push(apart.clone());
            }
        }
        status
    }

    /// Records that an incoming connection of any protocol was not admitted.
    #[doc(hidden)]
    pub async fn not_admitted(&self, refused: NotAdmitted) {
        let NotAdmitted { addr, error } = refused;
        tracing::debug!(%error, "a connection was not admitted");
        if let Some(addr) = addr
            && is_refusal(&error)
        {
            let peer = addr.peer;
            if error == ConnectError::OtherProtocol {
                self.shared.other_protocol.on_incoming(addr);
            }
            let refusal = Refusal::Incoming(error.into());
            self.shared.send_input(Input::Refused(peer, refusal)).await;
        }
    }

    /// Sends our tombstone to the peers and waits at most 250 ms for its delivery. Idempotent.
    #[doc(hidden)]
    pub async fn shutdown(&self) {
        self.shared.leaving.cancel();
        let (reply, left) = oneshot::channel();
        let farewell = async {
            self.shared.send_input(Input::Depart(reply)).await;
            left.await
        };
        match rt::timeout(FAREWELL, farewell).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => tracing::debug!("discovery was already shut down"),
            Err(_) => tracing::debug!("not every peer received the tombstone in time"),
        }
    }

    /// The digest that entries carry instead of the network id.
    #[cfg(test)]
    pub(super) fn network_digest(&self) -> &[u8; 32] {
        &self.shared.network
    }

    #[cfg(test)]
    pub(super) fn limiter(&self, peer: PeerId) -> Arc<super::rate_limit::PeerLimiter> {
        self.shared.rate_limits.of(peer)
    }

    fn edit(&self, edit: impl FnOnce(&mut Body)) -> Result<(), EntryError> {
        let before = self.shared.own().record().clone();
        if self.shared.own().edit(edit)? {
            let after = self.shared.own().record().clone();
            let old = before.body();
            let new = after.body();
            if old.tags != new.tags || old.tickets != new.tickets {
                self.shared
                    .credentials_changed
                    .send_replace(Some(rt::now()));
            }
            self.shared.own_changed.notify_one();
            self.shared.edits.send_modify(|edits| *edits += 1);
        }
        Ok(())
    }

    /// Applies an edit that adds no data and so cannot exceed a limit. Does nothing after
    /// shutdown.
    fn reduce(&self, edit: impl FnOnce(&mut Body)) {
        if let Err(error) = self.edit(edit) {
            tracing::debug!(%error, "own entry not changed");
        }
    }
}
