//! The table of a node's peer connections and local members.

use std::{
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    rt::{self, Tasks, join_all, lock, watch},
};
use mosaik_net::{
    discovery::{Catalog, Discovery, EntryError, GroupInfo, Offer},
    mesh::Mesh,
    transport::{CloseCode, Connection, LinkError, tcp::TcpCarrier},
};
use tokio::sync::{Notify, mpsc};
use tracing::{debug, warn};

use super::{
    PeerConnection,
    admission::Admissions,
    dial, idle,
    node_heartbeat::{self, Awake, NeededHeartbeats, NodeHeartbeats},
    operator_proof::{OperatorSecret, SecretMismatch},
    presences::Presences,
    restore_mode::{IsOperator, RestoreConfig, RestoreMode},
    serve::{self, ServeOperator},
    sickness::{Sickness, Sicknesses},
    spreading::Spreading,
    ticket_expiry,
    writers::Writers,
};
use crate::{
    common::keys::GroupKeys,
    leader::peer_clocks::{self, Clocks},
    member::{local_member::LocalMember, stopped::Stopped},
    message::peer::{Control, PeerSickness, Presence},
    proto::founding::charter::CharterId,
};

/// The capacity of a peer's control message queue. If the queue fills up, the peer is disconnected.
/// The queue must hold a burst from a thousand groups.
const BACKLOG: usize = 16_384;
/// Minimum interval between catalog updates, which are expensive with a thousand groups.
const ANNOUNCE_PACE: Duration = Duration::from_millis(20);
/// The interval at which a node with an operator's secret looks for new fellow members.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

/// The peer connections and local members of a node. Clones share the state.
#[derive(Clone, Debug)]
pub struct PeerTable {
    inner: Arc<Inner>,
}

/// A handle that does not keep the node's connections alive.
#[derive(Clone, Debug)]
pub struct WeakPeerTable(Weak<Inner>);

impl WeakPeerTable {
    pub fn upgrade(&self) -> Option<PeerTable> {
        self.0.upgrade().map(|inner| PeerTable { inner })
    }

    fn operator_check(self) -> IsOperator {
        IsOperator(Box::new(move |peer| {
            let table = self.upgrade();
            Box::pin(async move {
                let Some(table) = table else { return false };
                table
                    .connect(peer)
                    .await
                    .is_ok_and(|conn| conn.operator.is_proved())
            })
        }))
    }
}

#[derive(Debug)]
struct Inner {
    mesh: Mesh,
    tcp: Arc<TcpCarrier>,
    operator_secret: Option<OperatorSecret>,
    state: Mutex<State>,
    /// Counts changes of the groups of this node.
    groups: watch::Sender<u64>,
    /// Counts the control streams that were opened.
    opened: watch::Sender<u64>,
    beats: NodeHeartbeats,
    clocks: Clocks,
    writers: Writers,
    spreading: Spreading,
    restore_mode: Arc<RestoreMode>,
    /// Notified when the local catalog entry needs an update.
    announces: Notify,
    /// Notified after each update of the local catalog entry.
    announced: watch::Sender<()>,
    /// Notified when a peer's tickets are accepted.
    admissions: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    local_members: VecMap<GroupId, Arc<LocalMember>>,
    /// The members that a fatal error has stopped. They only serve exports.
    stopped: VecMap<GroupId, Arc<Stopped>>,
    sick: VecMap<GroupId, Sickness>,
    links: VecMap<PeerId, Link>,
}

/// The control stream of a connection.
#[derive(Debug)]
struct Link {
    conn: PeerConnection,
    presences: Presences,
    sick: Sicknesses,
}

impl PeerTable {
    /// Starts serving `connections` and dialing the peers that share a group.
    pub fn start(
        mesh: Mesh,
        connections: mpsc::Receiver<Connection>,
        tcp: TcpCarrier,
        serve_operator: ServeOperator,
        restore: RestoreConfig,
        operator_secret: Option<OperatorSecret>,
    ) -> Self {
        let tasks = &mesh.tasks;
        let inner = |weak: &Weak<Inner>| Inner {
            mesh: mesh.clone(),
            tcp: Arc::new(tcp.leaving_half()),
            state: Mutex::default(),
            groups: watch::Sender::new(0),
            opened: watch::Sender::new(0),
            beats: NodeHeartbeats::default(),
            clocks: Clocks::default(),
            writers: Writers::default(),
            spreading: Spreading::default(),
            restore_mode: RestoreMode::start(
                mesh.clone(),
                restore,
                operator_secret
                    .as_ref()
                    .map(|_| WeakPeerTable(weak.clone()).operator_check()),
            ),
            operator_secret,
            announces: Notify::new(),
            announced: watch::Sender::new(()),
            admissions: Arc::default(),
        };
        let peer_table = Self {
            inner: Arc::new_cyclic(inner),
        };
        let serving = peer_table.clone();
        mesh.serve(connections, move |conn| {
            serve::run(serving.clone(), conn, serve_operator)
        });
        tasks.spawn(dial::run(peer_table.clone()));
        tasks.spawn(node_heartbeat::run(peer_table.clone()));
        tasks.spawn(peer_table.clone().probe_clocks());
        tasks.spawn(ticket_expiry::run(peer_table.clone()));
        tasks.spawn(idle::run(peer_table.clone()));
        tasks.spawn(peer_table.clone().announce_changes());
        if peer_table.inner.operator_secret.is_some() {
            tasks.spawn(peer_table.clone().compare_secrets());
        }
        peer_table
    }

    /// Exchanges the proofs of the operator's secret with each fellow member, until the network stops.
    async fn compare_secrets(self) {
        loop {
            rt::sleep(COMPARE_INTERVAL).await;
            let mut unknown = self.unproved_members();
            unknown.retain(|conn| conn.operator.mismatch().is_none());
            let exchanges = Vec::from_iter(unknown.iter().map(|conn| conn.operator.present()));
            join_all(exchanges).await;
        }
    }

    /// The fellow members that are known to lack this node's operator's secret.
    pub fn secret_mismatches(&self) -> Vec<(PeerId, SecretMismatch)> {
        let members = self.unproved_members().into_iter();
        members
            .filter_map(|conn| Some((conn.connection.peer(), conn.operator.mismatch()?)))
            .collect()
    }

    /// The connections to the fellow members that have not proved this node's operator's secret.
    fn unproved_members(&self) -> Vec<PeerConnection> {
        let mut conns = self.writers();
        let members = self.local_members();
        conns.retain(|conn| {
            conn.operator.is_missing() && members.iter().any(|member| member.writes_with(conn))
        });
        conns
    }

    /// Probes the clocks of all writers periodically, until the network stops.
    async fn probe_clocks(self) {
        loop {
            rt::sleep(peer_clocks::EVERY).await;
            for conn in self.writers() {
                conn.send(self.clocks().ask(conn.connection.peer()));
            }
        }
    }

    /// Waits up to `limit` until every peer has received all earlier messages or has disconnected.
    /// Messages arrive in order, so a ping reply confirms all earlier messages.
    pub async fn flush(&self, limit: Duration) {
        let peer_connections = self.peer_connections();
        let flushed = rt::timeout(
            limit,
            join_all(peer_connections.iter().map(PeerConnection::flush)),
        )
        .await;
        if flushed.is_err() {
            tracing::debug!("timed out flushing control messages");
        }
    }

    pub(crate) fn downgrade(&self) -> WeakPeerTable {
        WeakPeerTable(Arc::downgrade(&self.inner))
    }

    pub fn mesh(&self) -> &Mesh {
        &self.inner.mesh
    }

    pub fn discovery(&self) -> &Discovery {
        &self.inner.mesh.discovery
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.inner.mesh.tasks
    }

    pub(super) fn beats(&self) -> &NodeHeartbeats {
        &self.inner.beats
    }

    pub fn clocks(&self) -> &Clocks {
        &self.inner.clocks
    }

    /// The groups in which this node may vote.
    pub fn own_writers(&self) -> &Writers {
        &self.inner.writers
    }

    pub fn spreading(&self) -> &Spreading {
        &self.inner.spreading
    }

    pub fn restore_mode(&self) -> &Arc<RestoreMode> {
        &self.inner.restore_mode
    }

    /// Counts the heartbeats of an awake group until the returned guard is dropped.
    pub(crate) fn awake(&self, heartbeat: Duration) -> Awake {
        self.inner.beats.awake(heartbeat)
    }

    /// Sends and monitors node heartbeats for a quiesced group. `None` ends the watch.
    pub fn watch(&self, group: GroupId, watched: Option<NeededHeartbeats>) {
        self.inner.beats.watch(group, watched);
    }

    /// Waits until a peer's tickets are accepted.
    pub(super) async fn admitted(&self) {
        self.inner.admissions.notified().await;
    }

    /// Returns the connections that have an open control stream.
    pub fn peer_connections(&self) -> Vec<PeerConnection> {
        let state = self.state();
        state.links.values().map(|link| link.conn.clone()).collect()
    }

    /// Returns the connections to peers that share no group with this node.
    pub(super) fn unshared(&self) -> Vec<PeerConnection> {
        let catalog = self.catalog();
        let state = self.state();
        let shares = |peer: &PeerId, link: &Link| {
            let entry = catalog.get(peer);
            state.local_members.iter().any(|(group, local_member)| {
                link.presences.has(group)
                    || entry
                        .as_ref()
                        .is_some_and(|entry| local_member.wants(entry))
            })
        };
        let links = state.links.iter();
        let links = links.filter(|(peer, link)| !shares(peer, link));
        links.map(|(_, link)| link.conn.clone()).collect()
    }

    /// Returns the connections to peers that are writers in any group.
    pub(super) fn writers(&self) -> Vec<PeerConnection> {
        let state = self.state();
        let writes = |link: &&Link| link.presences.writes();
        let links = state.links.values().filter(writes);
        links.map(|link| link.conn.clone()).collect()
    }

    /// The control stream of a connection, if it is open.
    pub fn conn(&self, connection: &Connection) -> Option<PeerConnection> {
        let state = self.state();
        let link = state.links.get(&connection.peer());
        let link = link.filter(|link| link.conn.is_on(connection));
        link.map(|link| link.conn.clone())
    }

    /// Waits for the control stream of a connection. The dialer opens that stream first.
    pub(super) async fn wait_for_control_stream(
        &self,
        connection: &Connection,
    ) -> Result<PeerConnection, LinkError> {
        let mut opened = self.inner.opened.subscribe();
        loop {
            opened.mark_unchanged();
            if let Some(conn) = self.conn(connection) {
                return Ok(conn);
            }
            tokio::select! {
                biased;
                closed = connection.closed() => return Err(LinkError::Connection(closed)),
                // `self` owns the sender, so this cannot fail.
                _ = opened.changed() => {}
            }
        }
    }

    /// Subscribes to changes of this node's set of groups.
    pub(crate) fn group_changes(&self) -> watch::Receiver<u64> {
        self.inner.groups.subscribe()
    }

    pub fn local_members(&self) -> Vec<Arc<LocalMember>> {
        self.state().local_members.values().cloned().collect()
    }

    pub fn local_member(&self, group: &GroupId) -> Option<Arc<LocalMember>> {
        self.state().local_members.get(group).cloned()
    }

    pub fn stopped(&self, group: &GroupId) -> Option<Arc<Stopped>> {
        self.state().stopped.get(group).cloned()
    }

    /// Registers a stopped member, or removes it before the group's log is opened again.
    pub(crate) fn set_stopped(&self, group: GroupId, stopped: Option<Stopped>) {
        match stopped {
            Some(stopped) => self.state().stopped.insert(group, Arc::new(stopped)),
            None => self.state().stopped.remove(&group),
        };
    }

    /// The sickness of this node's member.
    pub fn sickness(&self, group: &GroupId) -> Option<Sickness> {
        self.state().sick.get(group).cloned()
    }

    /// Announces the sickness of this node's member, or its end.
    pub(crate) fn set_sickness(&self, group: GroupId, sickness: Option<Sickness>) {
        let mut state = self.state();
        if state.sick.get(&group) == sickness.as_ref() {
            return;
        }
        for link in state.links.values() {
            Sickness::announce(group, sickness.as_ref(), &link.conn);
        }
        match sickness {
            Some(sickness) => state.sick.insert(group, sickness),
            None => state.sick.remove(&group),
        };
        self.announce();
    }

    /// The sickness that a connected peer has named.
    pub(crate) fn sickness_of(&self, peer: &PeerId, group: &GroupId) -> Option<PeerSickness> {
        self.state().links.get(peer)?.sick.get(group).cloned()
    }

    /// The connected peers that have named a sickness.
    pub(crate) fn sick_peers(&self, group: &GroupId) -> Vec<(PeerId, PeerSickness)> {
        let state = self.state();
        let links = state.links.iter();
        links
            .filter_map(|(peer, link)| Some((*peer, link.sick.get(group)?.clone())))
            .collect()
    }

    /// Registers a local member, announces it to all connected peers, and passes it their known
    /// presences.
    pub fn add(&self, local_member: &Arc<LocalMember>) {
        let catalog = self.catalog();
        let group = local_member.group();
        let takes_part = |peer| {
            catalog
                .get(&peer)
                .is_some_and(|entry| entry.group(group).is_some())
        };
        let mut state = self.state();
        state
            .local_members
            .insert(local_member.group(), local_member.clone());
        for link in state.links.values_mut() {
            link.present(local_member);
            if let Some(presence) = link.presences.get_mut(&local_member.group()) {
                local_member
                    .shared()
                    .program()
                    .share(&mut presence.announced);
                local_member.present(&link.conn, presence);
            } else if link.presences.forgot() && takes_part(link.conn.connection.peer()) {
                // After reconnecting, the peer resends all its presences. Shared groups are then
                // always remembered.
                debug!("a peer's presence was dropped earlier, reconnecting");
                let reason = "it takes part in too many groups";
                link.conn.connection.close(CloseCode::Done, reason);
            }
        }
        drop(state);
        self.announce();
        self.inner.groups.send_modify(|changes| *changes += 1);
    }

    pub fn remove(&self, group: &GroupId) {
        let mut state = self.state();
        state.local_members.remove(group);
        for link in state.links.values() {
            link.conn.admissions.forget(group);
        }
        drop(state);
        self.announce();
        self.inner.groups.send_modify(|changes| *changes += 1);
    }

    /// Resends a local member's presence, for example after its incarnation has changed.
    pub(crate) fn present_again(&self, local_member: &LocalMember) {
        for link in self.state().links.values() {
            link.present(local_member);
        }
    }

    /// Sends a local member's changed profile to the peers in its group.
    pub(crate) fn send_profile(&self, local_member: &LocalMember) {
        self.broadcast(local_member.group(), &local_member.profile_message());
    }

    /// Like `send_profile`, for a change that observers do not use.
    pub(crate) fn send_profile_to_writers(&self, local_member: &LocalMember) {
        let message = local_member.profile_message();
        for link in self.state().links.values() {
            let presence = link.presences.get(&local_member.group());
            if presence.is_some_and(|presence| presence.writer) {
                link.conn.send(message.clone());
            }
        }
    }

    /// Makes a peer check a local member's presence again.
    pub(crate) fn renew_session(&self, local_member: &LocalMember, peer: &PeerId) {
        if let Some(link) = self.state().links.get(peer) {
            local_member.renew_session(&link.conn, link.own_presence(local_member));
        }
    }

    /// The other live peers.
    pub fn catalog(&self) -> Catalog {
        self.inner.mesh.discovery.catalog()
    }

    /// Whether a charter is lost for good once all its members stop, as far as its live holders tell.
    pub fn is_in_memory(&self, group: GroupId, charter: CharterId) -> bool {
        // The own entry follows the local member with a delay.
        let holds_on_disk = |member: Arc<LocalMember>| {
            member.announced_charter() == Some(*charter.as_bytes()) && member.has_disk()
        };
        charter.began_in_memory()
            && !self.local_member(&group).is_some_and(holds_on_disk)
            && !self.inner.mesh.discovery.is_on_disk(*charter.as_bytes())
    }

    /// Subscribes to catalog changes.
    pub fn catalogs(&self) -> watch::Receiver<Catalog> {
        self.inner.mesh.discovery.snapshots()
    }

    /// Subscribes to the updates of the groups in this node's own entry, which the catalog omits.
    pub fn announcements(&self) -> watch::Receiver<()> {
        self.inner.announced.subscribe()
    }

    /// Whether every discovery source has completed its first lookup or timed out.
    pub(crate) fn has_looked_up(&self) -> bool {
        self.inner.mesh.discovery.has_looked()
    }

    /// Schedules a catalog update with this node's groups and charters. Changes in quick succession
    /// share one update.
    pub fn announce(&self) {
        self.inner.announces.notify_one();
    }

    async fn announce_changes(self) {
        loop {
            self.inner.announces.notified().await;
            self.announce_now();
            self.inner.announced.send_replace(());
            rt::sleep(ANNOUNCE_PACE).await;
        }
    }

    fn announce_now(&self) {
        let local_members = self.local_members();
        let mut groups = Vec::new();
        let mut details = Vec::new();
        for local_member in &local_members {
            let info = GroupInfo {
                name: local_member.shared().name().into(),
                writer: local_member.writer(),
                charter: local_member.announced_charter(),
            };
            let has_got_disk = |charter: &[u8; 16]| {
                CharterId::from_bytes(*charter).began_in_memory() && local_member.has_disk()
            };
            details.extend(info.charter.filter(has_got_disk).map(Offer::OnDisk));
            let replica = local_member.serving().borrow().clone();
            if let Some((charter, replica)) = info.charter.zip(replica)
                && replica.import() != 0
            {
                details.push(Offer::Imported(charter, replica.import()));
            }
            groups.push((info, local_member.resolved().options.kind.0));
        }
        let state = self.state();
        let sick = (state.sick.iter())
            .filter(|(id, _)| !local_members.iter().any(|member| member.group() == **id));
        for (_, sickness) in sick {
            let info = GroupInfo {
                name: sickness.name.clone(),
                writer: sickness.writer,
                charter: None,
            };
            groups.push((info, sickness.kind));
        }
        drop(state);
        match self.inner.mesh.discovery.set_groups(groups, &details) {
            Ok(()) | Err(EntryError::ShutDown) => {}
            Err(error) => warn!(%error, "groups cannot be announced"),
        }
    }

    /// Whether a peer has proved one of the keys on its present connection, as a member or as a client.
    pub fn has_proved(&self, peer: &PeerId, keys: &GroupKeys) -> bool {
        let state = self.state();
        let link = state.links.get(peer);
        link.is_some_and(|link| link.conn.admissions.has_proved(keys))
    }

    /// Sends a message to all connected peers in a group.
    pub(crate) fn broadcast(&self, group: GroupId, message: &Control) {
        let state = self.state();
        let links = state.links.values();
        for link in links.filter(|link| link.presences.has(&group)) {
            link.conn.send(message.clone());
        }
    }

    /// Registers a new control stream, replacing any earlier connection to the peer.
    ///
    /// Returns `None` if the connection has already been replaced itself, as can happen after simultaneous dials.
    pub fn open(
        &self,
        connection: Connection,
        session: [u8; 32],
    ) -> Option<(PeerConnection, mpsc::Receiver<Control>)> {
        let (control, messages) = mpsc::channel(BACKLOG);
        let inner = &self.inner;
        let mesh = inner.mesh.clone();
        let news = inner.admissions.clone();
        let admissions = Admissions::new(connection.peer(), mesh, news);
        let conn = PeerConnection::new(
            connection,
            session,
            control,
            inner.clocks.clone(),
            admissions,
            inner.tcp.clone(),
            inner.operator_secret.as_ref(),
        );
        let link = Link {
            conn: conn.clone(),
            presences: Presences::default(),
            sick: Sicknesses::default(),
        };
        let mut state = self.state();
        // The successor may be registered already. It stays open, so nothing would ever register it again.
        if self.mesh().is_replaced(&conn.connection) {
            return None;
        }
        // Send the clock probe before the presences, so that the peer's clock is known for its sessions.
        conn.send(self.inner.clocks.meet(conn.connection.peer()));
        for local_member in state.local_members.values() {
            link.present(local_member);
        }
        for (group, sickness) in state.sick.iter() {
            Sickness::announce(*group, Some(sickness), &conn);
        }
        let before = state.links.insert(conn.connection.peer(), link);
        for local_member in state.local_members.values() {
            if let Some(before) = &before {
                local_member.lost(&before.conn.connection);
            }
        }
        drop(state);
        self.inner.opened.send_modify(|opened| *opened += 1);
        Some((conn, messages))
    }

    /// Removes a closed connection and its peer sessions.
    pub fn closed(&self, connection: &Connection) {
        let mut state = self.state();
        let peer = connection.peer();
        let current = |link: &Link| link.conn.is_on(connection);
        if state.links.get(&peer).is_some_and(current) {
            state.links.remove(&peer);
        }
        for local_member in state.local_members.values() {
            local_member.lost(connection);
        }
    }

    pub(super) fn received(&self, conn: &PeerConnection, mut message: Control) {
        let mut state = self.state();
        let State {
            local_members,
            links,
            ..
        } = &mut *state;
        let current = |link: &&mut Link| link.conn.is_on(&conn.connection);
        let link = links.get_mut(&conn.connection.peer());
        let Some(link) = link.filter(current) else {
            return;
        };
        if let Control::Present(presence, _) = &mut message
            && let Some(local_member) = local_members.get(&presence.group)
        {
            local_member
                .shared()
                .program()
                .share(&mut presence.announced);
        }
        let takes_part = message
            .group()
            .is_some_and(|group| local_members.contains_key(&group));
        link.presences.remember(&message, takes_part);
        conn.record_contact();
        link.sick.remember(&message);
        match message {
            Control::Clock(message) => {
                let answer = self.inner.clocks.received(conn.connection.peer(), message);
                if let Some(answer) = answer {
                    conn.send(answer);
                }
            }
            Control::Echo { question } => conn.send(Control::Echoed { question }),
            Control::Echoed { question } => conn.on_echo(question),
            message => {
                if let Some(local_member) =
                    message.group().and_then(|group| local_members.get(&group))
                {
                    local_member.received(conn, message);
                }
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.inner.state)
    }
}

impl Link {
    fn present(&self, local_member: &LocalMember) {
        let presence = self.own_presence(local_member);
        self.conn
            .send(Control::Present(presence, local_member.profile()));
    }

    fn own_presence(&self, local_member: &LocalMember) -> Presence {
        let prove = |boot| {
            self.conn
                .own_proof(&local_member.keys().own, local_member.group(), boot)
        };
        local_member.presence(prove)
    }
}
