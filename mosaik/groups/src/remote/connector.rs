//! Keeps a client connected to a member.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::{
    compact::{VecMap, VecSet},
    id::{MemberId, PeerId},
    rt::{self, Instant, Tasks, watch},
    wire,
};
use mosaik_net::{
    discovery::{Catalog, Entry, RestoreStage, Subset},
    tickets::{NotAdmitted, RequiredTickets},
    transport::{Halves, Link, LinkError},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, info};

use super::{
    member_selection::{Current, Decision, MemberSelection, PATIENCE, ordered},
    pinned_charter::PinnedCharter,
};
use crate::{
    client::{
        leader_client::LeaderClient,
        local_group::LocalGroup,
        via_member::{MemberRoute, ViaMember},
    },
    common::{
        error::{Refusal, Unavailable, peers},
        keys::GroupKeys,
        status::{GroupStatus, PeerRefusal, Phase},
    },
    machine::applied_index::AppliedIndex,
    member::{
        client_server::{Gateway, MAX_GREETING},
        local_member::LocalMember,
        peers::{PeerConnection, PeerTable, WeakPeerTable},
    },
    message::{
        client::{End, GroupStatusUpdate, Hello, ServedSchema, Version, Welcome},
        peer::Header,
    },
    proto::{founding::charter::CharterId, membership::quorum},
    schema::{GroupSchema, Translation},
};

/// Time limit for connecting to a member, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between checks for pending requests. The clients of all groups on a connection check together, and share one ping.
const WATCH: Duration = Duration::from_millis(100);
/// How long a member may be silent while requests are pending. If four round trips take longer,
/// that time applies instead.
const SILENCE: Duration = Duration::from_millis(500);
/// How long a ping may take beside a large item, as long as packets arrive from the member.
const SILENCE_IN_TRANSFER: Duration = Duration::from_secs(10);
/// How long an idle connection may be quiet before the client sends a ping. All clients of a node share
/// the ping, which replaces the connection's keep-alive.
const IDLE: Duration = Duration::from_millis(700);
/// How long the stream to a former member stays open for the id of a session.
const LINGER: Duration = Duration::from_secs(30);

/// The credentials with which a node connects to the members of a group.
pub struct Dialer {
    pub peer_table: WeakPeerTable,
    pub keys: GroupKeys,
    /// A kept client gets the validators of its next handle.
    pub tickets: Mutex<RequiredTickets>,
    pub version: Version,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}

/// Keeps a client connected to a member.
pub(crate) struct Connector {
    pub(crate) shared: Arc<LocalGroup>,
    pub(crate) peer_table: PeerTable,
    pub(crate) dialer: Arc<Dialer>,
    /// Advances with the versions in the answers.
    pub(crate) progress: Arc<AppliedIndex>,
    pub(crate) tasks: Tasks,
}

/// The member that serves the client now.
pub(super) struct Served {
    pub(super) remote: Arc<ViaMember>,
    status_rx: watch::Receiver<Option<GroupStatusUpdate>>,
    pub(super) now: GroupStatusUpdate,
    since: Instant,
    /// The tasks that keep the route open.
    tasks: Tasks,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl Served {
    /// Disconnects once the member has named the sessions that it is opening. Nobody could close them otherwise.
    fn retire(self) {
        self.remote.replaced.cancel();
        let openings = self.remote.openings.clone();
        openings.close();
        if openings.is_empty() {
            return;
        }
        self.tasks.clone().spawn(async move {
            if rt::timeout(LINGER, openings.wait()).await.is_err() {
                debug!("a former member has not opened a session in time");
            }
            drop(self);
        });
    }

    fn current(&self) -> Current {
        Current {
            peer: self.remote.member.peer,
            leader: self.now.leader.map(|leader| leader.peer),
            since: self.since,
            is_doubtful: self.now.is_doubtful,
        }
    }

    /// Whether this member is online under another leader than `doubted`.
    fn is_better(&self, doubted: Option<PeerId>) -> bool {
        let leader = self.now.leader.map(|leader| leader.peer);
        leader.is_some() && leader != doubted && !self.now.is_doubtful
    }

    /// Waits for a status update. Returns `false` if the member no longer serves the client.
    async fn changed(&mut self) -> bool {
        if self.status_rx.changed().await.is_err() {
            return false;
        }
        if let Some(now) = self.status_rx.borrow_and_update().clone() {
            if now.leader != self.now.leader {
                self.since = rt::now();
            }
            self.now = now;
        }
        true
    }
}

/// Why a member does not serve the client.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unserved {
    /// The member is unreachable, or serves no clients at the moment.
    #[error("{0}")]
    Away(String),
    /// One side does not accept the other as part of its group.
    #[error("{0}")]
    Refused(Refusal),
}

impl Unserved {
    fn away(error: &impl ToString) -> Self {
        Self::Away(error.to_string())
    }
}

/// Connection attempts in progress, each with its peer.
type Dials = FuturesUnordered<BoxFuture<'static, (PeerId, Result<Served, Unserved>)>>;

/// The known members, and the state of the client's connections to them.
#[derive(Default)]
struct ConnectorState {
    selection: MemberSelection,
    /// The other nodes that can be connected to.
    members: Vec<PeerId>,
    /// The client's own node, if it is a member.
    own: Option<PeerId>,
    refusals: VecMap<PeerId, Refusal>,
    served: Option<Served>,
    /// The charter that served the client last.
    pinned: Option<PinnedCharter>,
    /// Explains why the client does not connect to the nodes that hold another charter.
    waits: Option<String>,
    /// The catalog in which the members' tickets were last seen.
    catalog: Option<Catalog>,
}

impl ConnectorState {
    /// Pins the charter that serves the client. If that charter has no leader, returns the time at
    /// which the pin expires.
    fn update_pin(&mut self, now: Instant) -> Option<Instant> {
        let led = self.served.as_ref();
        let led = led.filter(|served| served.now.leader.is_some());
        if let Some(served) = led {
            let charter = served.remote.charter_id;
            let pinned = self
                .pinned
                .take()
                .filter(|pinned| pinned.charter() == charter);
            let pinned = self
                .pinned
                .insert(pinned.unwrap_or_else(|| PinnedCharter::new(charter)));
            pinned.on_leader();
            return None;
        }
        let until = self.pinned.as_mut()?.on_leader_lost(now);
        if now >= until {
            self.pinned = None;
            return None;
        }
        Some(until)
    }

    /// Tells the pin of a client the hosts that its locator names, and subscribes to them.
    fn follow_hosts(&mut self, shared: &LocalGroup) -> Option<watch::Receiver<Vec<PeerId>>> {
        let hosts = shared.locator.as_ref()?.hosts().subscribe();
        self.pinned.as_mut()?.on_hosts(&hosts.borrow());
        Some(hosts)
    }

    /// Tells the pin which holders of other charters have an imported state.
    fn follow_imports(&mut self, holders: &[(PeerId, CharterId)], catalog: &Catalog) {
        let Some(pinned) = &mut self.pinned else {
            return;
        };
        for &(peer, charter) in holders {
            let import = || catalog.get(&peer)?.import_of(*charter.as_bytes());
            if charter != pinned.charter() && import().is_some() {
                pinned.on_import(peer, charter);
            }
        }
    }

    /// Updates the candidate members from the charters that the other nodes and the local node
    /// hold.
    fn list(
        &mut self,
        holders: Vec<(PeerId, CharterId)>,
        own: Option<(PeerId, CharterId)>,
        is_in_memory: impl Fn(CharterId) -> bool,
    ) {
        let held: Vec<(PeerId, CharterId)> = holders.iter().copied().chain(own).collect();
        let mut in_memory: VecSet<_> = held.iter().map(|(_, charter)| *charter).collect();
        in_memory.retain(|charter| is_in_memory(*charter));
        let eligible = self
            .pinned
            .as_mut()
            .map(|pinned| pinned.eligible(&held, &in_memory));
        let fits = |(_, charter): &(PeerId, CharterId)| {
            let eligible = eligible.as_ref();
            eligible.is_none_or(|eligible| eligible.contains(charter))
        };
        let members = ordered(holders, &in_memory).into_iter().filter(fits);
        self.members = members.map(|(peer, _)| peer).collect();
        self.own = own.filter(fits).map(|(peer, _)| peer);
        self.refusals
            .retain(|peer, _| self.members.contains(peer) || self.own == Some(*peer));
        let is_alone = self.members.is_empty() && self.own.is_none();
        let pinned = self
            .pinned
            .as_ref()
            .filter(|_| is_alone && !held.is_empty());
        self.waits = pinned.map(|pinned| {
            let charter = pinned.charter();
            format!(
                "waits a minute for the members of charter {charter}, as others hold another one"
            )
        });
    }

    /// Ends the back-off from the members whose tickets have changed.
    fn retry_renewed(&mut self, catalog: &Catalog) {
        if let Some(before) = self.catalog.replace(catalog.clone()) {
            self.selection.retry(|peer| {
                let entries = before.get(peer).zip(catalog.get(peer));
                entries.is_some_and(|(old, new)| old.tickets() != new.tickets())
            });
        }
    }

    /// Ends the back-off from the members that have refused this node's tickets.
    fn retry_refusing(&mut self) {
        self.selection
            .retry(|peer| matches!(self.refusals.get(peer), Some(Refusal::Ticket { .. })));
    }

    /// Handles the result of a connection attempt.
    fn dialed(&mut self, peer: PeerId, outcome: Result<Served, Unserved>) {
        match outcome {
            Ok(served) => {
                info!(member = %served.remote.member, "a member serves this client");
                self.selection.connected(rt::now(), peer);
                self.refusals.clear();
                if let Some(former) = self.served.replace(served) {
                    former.retire();
                }
            }
            Err(why) => {
                debug!(peer = %peer.short(), %why, "a member does not serve this client");
                self.selection.failed(rt::now(), peer, rt::jitter);
                if let Unserved::Refused(why) = why {
                    self.refusals.insert(peer, why);
                }
            }
        }
    }

    /// Handles the loss of the serving member.
    fn lost(&mut self, shared: &LocalGroup) {
        if let Some(gone) = self.served.take() {
            if gone.remote.route.is_disowned() {
                shared.discard_events();
            }
            let peer = gone.remote.member.peer;
            self.selection.failed(rt::now(), peer, rt::jitter);
        }
    }

    /// Returns `NoQuorum` if there is no leader and too few voters are on live nodes.
    fn lacks_quorum(&self, served: &Served) -> Option<Unavailable> {
        let membership = served.now.membership.as_ref();
        let membership =
            membership.filter(|_| served.now.leader.is_none() && !served.now.is_doubtful)?;
        let member = served.remote.member;
        let is_live = |voter: &MemberId| {
            let peer = voter.peer;
            peer == member.peer || self.members.contains(&peer) || self.own == Some(peer)
        };
        let members = membership.members().into_iter();
        let quorum = quorum(membership, &members.filter(is_live).collect());
        let reason = Unavailable::NoQuorum {
            have: quorum.have,
            need: quorum.need,
            missing: peers(&quorum.missing),
        };
        (!quorum.reached()).then_some(reason)
    }

    /// If all members refuse the client, returns one of the refusals.
    fn refused(&self) -> Option<(PeerId, Refusal)> {
        let all = self.own.iter().chain(&self.members);
        let all = all.clone().all(|peer| self.refusals.contains_key(peer));
        let (by, why) = self.refusals.first_key_value().filter(|_| all)?;
        Some((*by, why.clone()))
    }
}

impl Connector {
    /// Keeps the client connected until this future is dropped.
    pub(crate) async fn run(self) {
        let connector = Arc::new(self);
        let mut known = ConnectorState::default();
        let mut dials = Dials::new();
        let mut catalog = connector.peer_table.catalogs();
        let mut listed = Subset::default();
        let mut groups = connector.peer_table.group_changes();
        let mut early_retry = Box::pin(connector.peer_table.discovery().early_retry());
        loop {
            groups.mark_unchanged();
            let pinned_until = known.update_pin(rt::now());
            let mut hosts = known.follow_hosts(&connector.shared);
            let local_member = connector.peer_table.local_member(&connector.shared.id());
            let mut serving = local_member
                .as_ref()
                .map(|local_member| local_member.serving().subscribe());
            let own = serving
                .as_mut()
                .and_then(|own| Some(own.borrow_and_update().as_ref()?.charter_id()));
            let own = own.map(|charter| (connector.shared.peer(), charter));
            let holders =
                connector.holders(listed.of(&catalog.borrow_and_update(), Entry::is_member));
            known.follow_imports(&holders, &catalog.borrow());
            let is_in_memory = |charter| {
                connector
                    .peer_table
                    .is_in_memory(connector.shared.id(), charter)
            };
            known.list(holders, own, is_in_memory);
            known.retry_renewed(&catalog.borrow());
            let members = &known.members;
            let own = known.own;
            let current = known.served.as_ref().map(Served::current);
            let decision = known.selection.decide(rt::now(), members, own, current);
            connector.publish_status(&known);
            let until = match decision {
                Decision::Wait(until) => until,
                Decision::Connect(peer) => {
                    known.selection.dials(rt::now(), peer);
                    dials.push(connector.clone().dial(peer, local_member, current));
                    continue;
                }
            };
            tokio::select! {
                biased;
                serves = changed(known.served.as_mut()) => {
                    if !serves {
                        known.lost(&connector.shared);
                    } else if let Some(current) = current.filter(|current| current.is_doubtful)
                        && known.served.as_ref().is_some_and(|served| served.is_better(None))
                    {
                        // The doubt has passed.
                        dials.clear();
                        known.selection.connected(rt::now(), current.peer);
                    }
                }
                Some((peer, outcome)) = dials.next() => {
                    if outcome.is_ok() {
                        dials.clear();
                    }
                    known.dialed(peer, outcome);
                }
                () = &mut early_retry, if !known.refusals.is_empty() => {
                    early_retry.set(connector.peer_table.discovery().early_retry());
                    known.retry_refusing();
                }
                changed = catalog.changed() => if changed.is_err() { return },
                changed = groups.changed() => if changed.is_err() { return },
                () = own_changed(serving.as_mut()) => {}
                () = own_changed(hosts.as_mut()) => {}
                () = wait_until(until.into_iter().chain(pinned_until).min()) => {}
            }
        }
    }

    /// Connects to a member. The client leaves a `current` member that has or doubts a leader only for a
    /// member that is online. During an election, the attempt waits for the result.
    fn dial(
        self: Arc<Self>,
        peer: PeerId,
        own: Option<Arc<LocalMember>>,
        current: Option<Current>,
    ) -> BoxFuture<'static, (PeerId, Result<Served, Unserved>)> {
        let dialed = async move {
            let mut served = self.connect(peer, own.as_ref()).await?;
            let Some(current) =
                current.filter(|current| current.is_doubtful || current.leader.is_some())
            else {
                return Ok(served);
            };
            let doubted = current.leader.filter(|_| current.is_doubtful);
            let elected = async { while !served.is_better(doubted) && served.changed().await {} };
            let has_ended = rt::timeout(PATIENCE, elected).await.is_ok();
            match has_ended && served.is_better(doubted) {
                true => Ok(served),
                false => Err(Unserved::Away(
                    "it is not online under another leader".into(),
                )),
            }
        };
        dialed.map(move |outcome| (peer, outcome)).boxed()
    }

    /// The other nodes that hold the group's state, with their charter ids.
    pub(super) fn holders(&self, catalog: &Catalog) -> Vec<(PeerId, CharterId)> {
        let group = self.shared.id();
        let holders = catalog.iter().filter_map(|entry| {
            let held = entry.group(group)?.charter?;
            Some((entry.peer(), CharterId::from_bytes(held)))
        });
        holders.collect()
    }

    pub(super) async fn connect(
        &self,
        peer: PeerId,
        own: Option<&Arc<LocalMember>>,
    ) -> Result<Served, Unserved> {
        if peer == self.shared.peer() {
            let gateway = own.and_then(|local_member| Gateway::open(local_member, peer));
            let gateway = gateway.ok_or(Unserved::Away("it holds no state now".into()))?;
            return self.connect_local(gateway, own);
        }
        let connected = rt::timeout(CONNECT_TIMEOUT, self.connect_peer(peer)).await;
        connected.unwrap_or_else(|_| Err(Unserved::Away("it does not answer".into())))
    }

    /// Plans the conversions for a member that has refused the client's own types.
    ///
    /// Around a switch, only the calls that do not fit fail. Otherwise a method that does not fit
    /// suggests another application, and the refusal stands.
    fn translation(
        &self,
        (tag, schema): &ServedSchema,
        refusal: Refusal,
    ) -> Result<Arc<Translation>, Unserved> {
        let program = self.shared.program();
        program.learn(schema);
        let schemas = program.schemas();
        let translation = Translation::new(schemas.current(), schema, *tag);
        // A release may append collections to a store, and the calls of the others still fit.
        let own = &schemas.current().schema;
        let has_gained = |newer: &GroupSchema, older: &GroupSchema| {
            older.is_store() && !newer.gained_since(older).is_empty()
        };
        // After a refusal the client offers its digests, which would hide another length.
        let is_related = tag.number > 0
            || has_gained(own, schema)
            || has_gained(schema, own)
            || own.differs_only_in_length(schema)
            || schemas
                .previous()
                .is_some_and(|old| !old.differs_besides_revision(schema));
        let why = translation
            .unusable_methods()
            .next()
            .filter(|_| !is_related);
        let is_other_kind = schema.is_named != self.dialer.version.named && !program.is_dynamic();
        if why.is_some() || is_other_kind {
            info!(
                why = why.map(|why| &**why),
                "the types of a member do not fit this client"
            );
            return Err(Unserved::Refused(refusal));
        }
        Ok(Arc::new(translation))
    }

    /// The translation for a member that serves the client's own types.
    fn identity(&self) -> Arc<Translation> {
        self.shared.program().schemas().get().translation.clone()
    }

    /// Whether equal digests can hide another order of fields or variants, or another fixed length.
    fn needs_schema(&self) -> bool {
        let schema = &self.shared.program().schemas().current().schema;
        schema.has_aliases() || schema.has_lengths()
    }

    fn connect_local(
        &self,
        gateway: Gateway,
        own: Option<&Arc<LocalMember>>,
    ) -> Result<Served, Unserved> {
        let keys = &self.dialer.keys;
        if own.is_some_and(|member| keys.find(|key| member.keys().accepts(key)).is_none()) {
            return Err(Unserved::Refused(Refusal::Key));
        }
        let translation = match gateway.compare(&self.dialer.version) {
            Ok(()) if self.needs_schema() => {
                self.translation(&gateway.schema(), Refusal::Machine)?
            }
            Ok(()) => self.identity(),
            Err(refusal) => self.translation(&gateway.schema(), refusal)?,
        };
        let tasks = self.tasks.child();
        let mut updates = gateway.updates();
        let gateway = Arc::new(gateway);
        let (status_tx, status_rx) = watch::channel(None);
        let now = updates.last().clone();
        let serving = gateway.clone();
        tasks.spawn(async move {
            let forward_status = async {
                while let Some(now) = updates.next().await {
                    status_tx.send_replace(Some(now));
                }
                Ok(())
            };
            drop(serving.while_served(forward_status).await);
        });
        let charter_id = gateway.replica().charter_id();
        let member = gateway.replica().me();
        Ok(self.served(
            (charter_id, member),
            (gateway, translation),
            status_rx,
            now,
            tasks,
        ))
    }

    /// Offers the client's own types first, because equal types need no transfer of the schema. A client with
    /// aliases or fixed lengths asks for the member's schema before that.
    async fn connect_peer(&self, peer: PeerId) -> Result<Served, Unserved> {
        if self.shared.program().is_dynamic() {
            return self.greet(peer, Some(Refusal::Machine)).await;
        }
        if self.needs_schema() {
            match self.greet(peer, Some(Refusal::Machine)).await {
                Err(Unserved::Refused(_)) => {}
                served => return served,
            }
        }
        match self.greet(peer, None).await {
            Err(Unserved::Refused(why @ (Refusal::Machine | Refusal::Signature { .. }))) => {
                self.greet(peer, Some(why)).await
            }
            served => served,
        }
    }

    /// Receives the member's schema if the member has refused the client's own types.
    async fn receive_schema(
        &self,
        halves: Halves,
        refusal: Option<Refusal>,
    ) -> Result<(Halves, Arc<Translation>), Unserved> {
        let Some(refusal) = refusal else {
            return Ok((halves, self.identity()));
        };
        let mut link = Link::<(), ServedSchema>::resume(halves, wire::MAX_FRAME);
        let schema = link.rx.answer().await;
        let schema = schema.map_err(|error| Unserved::away(&error))?;
        Ok((link.into_halves(), self.translation(&schema, refusal)?))
    }

    /// Runs the handshake, and repeats it with the second key if the member refuses the first.
    async fn greet(&self, peer: PeerId, refusal: Option<Refusal>) -> Result<Served, Unserved> {
        let keys = &self.dialer.keys;
        match self.greet_with(&keys.own, peer, refusal.clone()).await {
            Err(Unserved::Refused(Refusal::Key)) if let Some(key) = &keys.second => {
                self.greet_with(key, peer, refusal).await
            }
            served => served,
        }
    }

    /// After a `refusal` of its own types, the client offers to translate.
    async fn greet_with(
        &self,
        key: &[u8; 32],
        peer: PeerId,
        refusal: Option<Refusal>,
    ) -> Result<Served, Unserved> {
        let group = self.shared.id();
        let connected = self.peer_table.connect(peer).await;
        let peer_connection = connected.map_err(|error| Unserved::away(&error))?;
        let translates = refusal.is_some();
        let header = Header::Client { group, translates };
        let halves = peer_connection.open(header).await;
        let halves = halves.map_err(|error| Unserved::away(&error))?;
        let tickets = rt::lock(&self.dialer.tickets).clone();
        let admitted = peer_connection.admissions.admit_soon(group, &tickets);
        admitted.await.map_err(|why| match why {
            NotAdmitted::Unknown => Unserved::Away("it is not in the catalog any more".into()),
            NotAdmitted::Denied(denial) => Unserved::Away(format!("it has {denial}")),
        })?;
        let mut link = Link::<Hello, Welcome>::resume(halves, MAX_GREETING);
        let hello = Hello {
            version: self.dialer.version.clone(),
            proof: peer_connection.proof_as(key, End::Client, group),
        };
        let failed = |error: LinkError| Unserved::away(&error);
        link.tx.send(&hello).await.map_err(failed)?;
        let welcome = link.rx.recv().await.map_err(failed)?;
        let (charter_id, member, now) = match welcome {
            Some(Welcome::Served {
                charter_id,
                member,
                standing,
                proof,
            }) => {
                if !peer_connection.is_proof(proof, key, End::Member, group) || member.peer != peer
                {
                    return Err(Unserved::Refused(Refusal::Key));
                }
                (charter_id, member, *standing)
            }
            Some(Welcome::Refused(why)) => return Err(Unserved::Refused(why)),
            Some(Welcome::NotNow) | None => {
                return Err(Unserved::Away("it serves no clients now".into()));
            }
        };
        let (halves, translation) = self.receive_schema(link.into_halves(), refusal).await?;
        let tasks = self.tasks.child();
        let (status_tx, status_rx) = watch::channel(None);
        let forwarding = LeaderClient::start(halves, status_tx, &tasks);
        tasks.spawn(detect_silence(
            forwarding.clone(),
            peer_connection,
            tasks.clone(),
        ));
        let route: Arc<dyn MemberRoute> = Arc::new(forwarding);
        let route = (route, translation);
        Ok(self.served((charter_id, member), route, status_rx, now, tasks))
    }

    fn served(
        &self,
        (charter_id, member): (CharterId, MemberId),
        (route, translation): (Arc<dyn MemberRoute>, Arc<Translation>),
        status_rx: watch::Receiver<Option<GroupStatusUpdate>>,
        now: GroupStatusUpdate,
        tasks: Tasks,
    ) -> Served {
        let remote = ViaMember {
            charter_id,
            member,
            route,
            translation,
            progress: self.progress.clone(),
            openings: TaskTracker::new(),
            replaced: CancellationToken::new(),
        };
        Served {
            remote: Arc::new(remote),
            status_rx,
            now,
            since: rt::now(),
            tasks,
        }
    }

    /// Publishes the status and the route to the handles.
    fn publish_status(&self, known: &ConnectorState) {
        let served = known.served.as_ref();
        // A member's verdict stops no call.
        let usable = served.filter(|served| served.now.leader.is_some() || served.now.is_doubtful);
        if usable.is_none() {
            self.shared.serve_by(None);
        }
        let refusals = known.refusals.iter();
        let refusals = refusals.map(|(peer, why)| (*peer, PeerRefusal::Received(why.clone())));
        let mut now = GroupStatus {
            phase: Phase::Connecting,
            // A client does not know the durability. With `true`, `explain()` does not mention it.
            durable: true,
            refusals: refusals.collect(),
            ..GroupStatus::default()
        };
        if let Some(served) = served {
            now.phase = Phase::Client(served.remote.member);
            now.leader = served.now.leader;
            now.membership = served.now.membership.clone();
            now.online = now.leader.is_some();
            now.unavailable = known.lacks_quorum(served);
            if !now.online {
                let stage = self
                    .peer_table
                    .restore_mode()
                    .stage_of(served.remote.member.peer);
                if !served.now.is_doubtful && stage.is_some_and(RestoreStage::waits) {
                    now.unavailable.get_or_insert(Unavailable::AwaitsRestore);
                }
                let member = served.remote.member.peer.short();
                now.membership_notes = vec![format!("{member} is not online itself")];
            }
        } else {
            if let Some(waits) = &known.waits {
                now.problems.set_recovery(waits.clone());
            }
            let refused = known.refused();
            now.unavailable = refused.map(|(by, why)| Unavailable::Refused { by, why });
        }
        if now.online {
            self.shared.note_loaded();
        }
        now.is_schema_in_force = match served.filter(|_| now.online) {
            Some(served) => served.remote.translation.is_identity(),
            None => self.shared.status().borrow().is_schema_in_force,
        };
        self.shared.status().send_if_modified(|status| {
            // `Ended` is final.
            if matches!(status.phase, Phase::Ended(_)) || *status == now {
                return false;
            }
            *status = now;
            true
        });
        // Set the route after the status, so that a caller with an answer sees the serving member
        // in the status.
        if let Some(served) = usable {
            self.shared.serve_by(Some(&served.remote));
        }
    }
}

/// Disconnects from a member that does not answer a ping. The connection to a dead node would take
/// seconds to time out.
async fn detect_silence(forwarding: LeaderClient, peer_connection: PeerConnection, tasks: Tasks) {
    while !forwarding.is_closed() {
        rt::sleep_until(peer_connection.next_tick(WATCH)).await;
        let is_due = !forwarding.is_idle() || peer_connection.last_contact().elapsed() >= IDLE;
        if is_due && !answers_ping(&peer_connection, forwarding.has_large_item()).await {
            debug!("a member is silent");
            break;
        }
    }
    tasks.cancel();
}

/// On a slow link, a large item delays the ping or causes its loss. A new stream would have to repeat the whole item.
async fn answers_ping(peer_connection: &PeerConnection, has_large_item: bool) -> bool {
    let connection = &peer_connection.connection;
    let rtt = connection.rtt().unwrap_or_default();
    let silence = SILENCE.max(rtt.saturating_mul(4));
    let overdue = rt::timeout_awake(silence, std::future::pending::<()>());
    let stalled = async {
        if has_large_item {
            rt::timeout_awake(SILENCE_IN_TRANSFER, connection.falls_silent()).await;
        }
    };
    tokio::select! {
        biased;
        () = peer_connection.shared_ping(WATCH / 10) => true,
        _ = futures::future::join(overdue, stalled) => false,
    }
}

async fn changed(served: Option<&mut Served>) -> bool {
    match served {
        Some(served) => served.changed().await,
        None => std::future::pending().await,
    }
}

async fn own_changed<T>(serving: Option<&mut watch::Receiver<T>>) {
    let changed = match serving {
        Some(serving) => serving.changed().await.is_ok(),
        None => false,
    };
    // The local member has ended. The change to this node's groups wakes the loop instead.
    if !changed {
        std::future::pending().await
    }
}

async fn wait_until(until: Option<Instant>) {
    match until {
        Some(until) => rt::sleep_until(until).await,
        None => std::future::pending().await,
    }
}
