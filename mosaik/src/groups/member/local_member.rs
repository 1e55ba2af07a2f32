//! This node's member of one group: its peer sessions and its founding state.
//!
//! Any task can pass an input to the founding protocol, which handles it immediately under one
//! lock. The outputs are queued for the [driver](super::driver).

mod attendance;
mod builds;
mod charters;
mod declarations;
mod orders;
mod receive;
mod stance;
mod standing;
mod steering;
mod ticket_admission;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use attendance::Attendances;
use charters::Claimed;
use orders::Orders;
pub(crate) use orders::{GoalOrder, GoalRequest, Progress, SwitchOrder};
use ticket_admission::JoinRequest;
use tokio::sync::{Notify, Semaphore};
use tracing::debug;

use super::{
    client_server::Clients,
    follow,
    peers::PeerConnection,
    replica::{Forwarded, Replica},
    snapshot_copy, witnesses,
};
use crate::{
    compact::{Order as _, VecMap},
    discovery::Entry,
    groups::{
        client::group_inner::GroupInner,
        common::{keys::GroupKeys, options::ResolvedOptions, status::PeerRefusal},
        leader::request_server,
        machine::recorder::Gates,
        message::peer::{
            Control, GroupHeader, Header, Kind, LastMembership, Presence, Report, Stance, Standing,
        },
        proto::{
            absence::Attendance,
            declaration::{Declaration, Declarations},
            founding::{
                Founding,
                charter::{Charter, CharterId, Digest, Terms},
                message::{Config, Input, Message, Output, Record},
                status,
                verdict::Claim,
            },
            health::Health,
            log_id::LogId,
            membership::{Death, Preference},
            panics::{End, Run},
            quiesce,
            rollback::{DiskState, DurabilityRecord, Extent, Rollback},
            timing::Timing,
            versions::Announced,
        },
        raft,
        schema::GroupSchema,
    },
    id::{GroupId, GroupKind, MemberId, PeerId},
    rt::{self, Instant, lock, watch},
    tickets::RequiredTickets,
    transport::{CloseCode, Connection, Halves, Link, LinkError},
    wire::{self, Protocol},
};

/// Maximum number of concurrent admin requests. Each may hold an encoded state for a long time.
const MAX_ADMIN_REQUESTS: usize = 2;
/// How long enough eligible members must be connected before a charter is proposed.
const SETTLE: Duration = Duration::from_millis(500);
/// How long to wait for answers before proposing, and for acceptances before pledging.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a member that has accepted a charter resends its messages.
const RESEND: Duration = Duration::from_secs(1);
/// How long a Raft stream waits for this member to run Raft.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// If the quorum duration jumps by more than this, the new value came from another member. Longer
/// than the interval between two driver turns.
const LEARNED: Duration = Duration::from_secs(60);
/// Maximum number of remembered dead incarnations, and of remembered refusals.
const MAX_REMEMBERED: usize = 1024;

/// This node's member of one group.
#[derive(Debug)]
pub(crate) struct LocalMember {
    shared: Arc<GroupInner>,
    resolved: ResolvedOptions,
    run: Run,
    core: Mutex<MemberState>,
    news: Notify,
    /// The running replica, which serves incoming streams.
    serving: watch::Sender<Option<Arc<Replica>>>,
    clients: Clients,
    admin_permits: Semaphore,
    orders: Orders,
}

#[derive(Debug)]
struct MemberState {
    me: MemberId,
    /// Whether this member may vote. A writer that retires becomes an observer.
    writer: bool,
    /// The number of retirements in flight.
    retirements: usize,
    /// `None` for observers, which never found a charter.
    founding: Option<Founding>,
    /// False while the driver forbids this member to be a founder.
    may_found: bool,
    outputs: VecDeque<Output>,
    notices: VecDeque<Notice>,
    peer_sessions: VecMap<PeerId, PeerSession>,
    /// When each disconnected member lost its peer session.
    lost: VecMap<MemberId, Instant>,
    deaths: VecMap<MemberId, Death>,
    /// The last memberships reported by members whose logs were lost when they stopped.
    last_memberships: VecMap<MemberId, LastMembership>,
    /// The last admitted incarnation of each peer. All its other incarnations are dead.
    latest: VecMap<PeerId, u64>,
    /// Members that announced that they are leaving permanently.
    left: BTreeSet<MemberId>,
    refusals: VecMap<PeerId, PeerRefusal>,
    /// Pending and admitted peers, if the group requires tickets.
    join_requests: VecMap<PeerId, JoinRequest>,
    /// The state of the local disk at startup.
    found: Option<DiskState>,
    /// Whether a peer has detected that the local disk was rolled back.
    rolled_back: bool,
    /// The data that other members have acknowledged and must still have on disk.
    promises: DurabilityRecord,
    /// Peers whose disks were rolled back, with their connections.
    rolled_back_peers: VecMap<PeerId, (MemberId, PeerConnection)>,
    /// Peers that have sent a founding message.
    founding_senders: BTreeSet<PeerId>,
    /// The claim with which this member announces its established charter.
    claim: Option<Claim>,
    /// Incremented whenever a peer announces its methods.
    announcements: u64,
    /// The peers that were refused only because they have another base schema, each with the value of
    /// `announcements` at that time.
    strangers: VecMap<PeerId, (u64, Connection)>,

    /// The peers whose digests match but prove nothing, and whether their bases are known to be equal.
    doubted: VecMap<PeerId, (Connection, bool)>,
    attendances: Attendances,
    standing: Standing,
    /// The last standing of each peer.
    standings: VecMap<PeerId, Standing>,
    stance: Arc<Stance>,
    /// The last stance of each peer, with the id of its connection.
    stances: VecMap<PeerId, (u64, Arc<Stance>)>,
    /// The peers that have announced their runs, each with its connection.
    other_runs: VecMap<PeerId, (Connection, Run)>,
    /// The stops of such peers that the driver has yet to take.
    stopped_runs: VecDeque<(Run, End)>,
    /// The last declaration that each peer has sent.
    received: VecMap<PeerId, Received>,
    /// The last declaration of each writer that has had a session.
    declared: VecMap<MemberId, Arc<Declaration>>,
    declarations: Arc<Declarations>,
}

/// A declaration as it has arrived. Its sender may have proved nothing yet.
#[derive(Debug)]
struct Received {
    connection: u64,
    terms: Terms,
    declaration: Arc<Declaration>,
}

/// An authenticated session with another member of the group.
#[derive(Clone, Debug)]
pub(crate) struct PeerSession {
    pub(crate) member: MemberId,
    /// Whether the member may vote.
    pub(crate) writer: bool,
    /// Whether the member keeps its log on disk.
    pub(crate) durable: bool,
    terms: Terms,
    /// Whether the member's last founding message has offered it as a founder.
    is_free: bool,
    /// The member's preference when the session opened. A [`Standing`] replaces it.
    pub(crate) preference: Preference,
    /// The methods that the member supports.
    pub(crate) announced: Arc<Announced>,
    /// Distinguishes this session from earlier sessions with the peer.
    pub(crate) serial: u64,
    /// The member's claim about the charter that it announces.
    pub(crate) claim: Option<Arc<Claimed>>,
    /// The member's last report of a lost quorum, and its arrival time.
    pub(crate) report: Option<(Instant, Report)>,
    pub(crate) conn: PeerConnection,
}

impl PeerSession {
    pub(crate) fn announces(&self) -> Option<CharterId> {
        self.claim
            .as_ref()
            .map(|received| received.claim.charter.charter_id)
    }

    /// Whether this session has the given connection and incarnation.
    fn is(&self, conn: &PeerConnection, presence: &Presence) -> bool {
        self.conn.is_on(&conn.connection) && self.member.boot == presence.boot
    }
}

/// An event for the driver that is not an output of the founding protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// A peer opened a Raft stream for this charter and this incarnation.
    RaftCalled(CharterId, MemberId),
    /// The given member is reachable again.
    PeerConnected(MemberId),
    /// The set of peers or their status has changed.
    PeersChanged,
    /// This member is an observer and has learned of an established charter.
    Announced(Charter),
    /// The leader reports that this member was removed.
    Removed {
        /// The affected incarnation of this member.
        boot: u64,
    },
    /// A peer reports that this member's disk lacked acknowledged data at startup.
    RolledBack {
        /// The affected incarnation of this member.
        boot: u64,
        from: PeerId,
        rollback: Rollback,
    },
    /// A member sent a quiesce message.
    Quiesce {
        charter_id: CharterId,
        from: MemberId,
        message: quiesce::Message,
    },
    /// This member should become an observer.
    Retire {
        /// Whether a leader has confirmed that the member has no place. Otherwise only a member without a
        /// charter retires.
        is_released: bool,
    },
    /// This observer should become a writer, because a drain is undone.
    Reinstate,
    /// A member's node heartbeats timed out while the group was quiesced.
    Silent,
}

impl LocalMember {
    /// Creates the member from its persisted founding record and the state of its disk, if any.
    pub(crate) fn new(
        shared: Arc<GroupInner>,
        resolved: ResolvedOptions,
        writer: bool,
        me: MemberId,
        record: Option<Record>,
        found: Option<DiskState>,
        run: Run,
    ) -> Arc<Self> {
        let core = MemberState {
            me,
            writer,
            retirements: 0,
            founding: None,
            may_found: true,
            outputs: VecDeque::new(),
            notices: VecDeque::new(),
            peer_sessions: VecMap::new(),
            lost: VecMap::new(),
            deaths: VecMap::new(),
            last_memberships: VecMap::new(),
            latest: VecMap::new(),
            left: BTreeSet::new(),
            refusals: VecMap::new(),
            join_requests: VecMap::new(),
            found,
            rolled_back: false,
            promises: DurabilityRecord::default(),
            rolled_back_peers: VecMap::new(),
            founding_senders: BTreeSet::new(),
            claim: None,
            announcements: 0,
            strangers: VecMap::new(),
            doubted: VecMap::new(),
            attendances: Attendances::default(),
            standing: Standing::new(&resolved, *shared.wishes().borrow()),
            standings: VecMap::new(),
            stance: Arc::default(),
            stances: VecMap::new(),
            other_runs: VecMap::new(),
            stopped_runs: VecDeque::new(),
            received: VecMap::new(),
            declared: VecMap::new(),
            declarations: Arc::new(Declarations {
                own: Arc::new(resolved.declaration()),
                voters: VecMap::new(),
            }),
        };
        let local_member = Self {
            shared,
            resolved,
            run,
            core: Mutex::new(core),
            news: Notify::new(),
            serving: watch::Sender::new(None),
            clients: Clients::default(),
            admin_permits: Semaphore::new(MAX_ADMIN_REQUESTS),
            orders: Orders::default(),
        };
        local_member.begin(me, record, None);
        Arc::new(local_member)
    }

    /// Starts or restores the founding protocol as `me`. Among the announced charters, the member
    /// prefers `kept` or a descendant of it.
    pub(crate) fn begin(&self, me: MemberId, record: Option<Record>, kept: Option<CharterId>) {
        let mut core = self.core();
        if core.me != me {
            core.found = core.found.map(DiskState::forgotten);
            core.rolled_back = false;
        }
        core.me = me;
        core.outputs.clear();
        let config = Config {
            group: self.group(),
            me,
            founders: self.resolved.founders,
            terms: self.terms(),
            settle: SETTLE,
            founding_timeout: FOUNDING_TIMEOUT,
            resend: RESEND,
        };
        if core.writer {
            let mut out = Vec::new();
            let awaited = self.shared.awaited();
            let founding = match record {
                Some(record) => Founding::restore(config, awaited, record, &mut out),
                None => Founding::new(config, awaited, &mut out),
            };
            core.founding = Some(founding);
            core.outputs.extend(out);
            if self.resolved.founders > 1 {
                core.send(Input::Backed(BTreeSet::new()));
            }
            if !core.may_found {
                core.send(Input::MayFound(false));
            }
        }
        let connected: Vec<MemberId> = core
            .peer_sessions
            .values()
            .map(|peer_session| peer_session.member)
            .collect();
        for member in connected {
            core.connected(member, self.resolved.durable);
        }
        core.replay_announcement(kept);
        drop(core);
        self.news.notify_one();
    }

    /// Allows or forbids founding, also for later incarnations.
    pub(crate) fn set_may_found(&self, may_found: bool) {
        let mut core = self.core();
        if std::mem::replace(&mut core.may_found, may_found) != may_found {
            core.send(Input::MayFound(may_found));
            drop(core);
            self.news.notify_one();
        }
    }

    /// The charter for the catalog. A key announces none until its directory has confirmed the founding.
    pub(crate) fn announced_charter(&self) -> Option<[u8; 16]> {
        let claim = self
            .claim()
            .filter(|_| self.shared.seat().is_none_or(|it| it.gate.is_founded()))?;
        Some(*claim.charter.charter_id.as_bytes())
    }

    pub(crate) fn group(&self) -> GroupId {
        self.shared.id()
    }

    pub(crate) fn shared(&self) -> &Arc<GroupInner> {
        &self.shared
    }

    /// Whether this member may vote.
    pub(crate) fn writer(&self) -> bool {
        self.core().writer
    }

    pub(crate) fn me(&self) -> MemberId {
        self.core().me
    }

    pub(crate) fn keys(&self) -> &GroupKeys {
        &self.resolved.keys
    }

    /// The tickets of members and observers, which exports need too.
    pub(crate) fn tickets(&self) -> &RequiredTickets {
        &self.resolved.member_tickets
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.resolved.is_guarded()
    }

    pub(crate) fn kind(&self) -> GroupKind {
        self.resolved.options.kind.0
    }

    /// A class of tickets that clients must check of the members.
    pub(crate) fn member_class(&self) -> Option<&str> {
        self.resolved.options.member_tickets.classes().next()
    }

    pub(crate) fn client_tickets(&self) -> &RequiredTickets {
        &self.resolved.options.tickets
    }

    /// The fingerprint of the state in the schema that the group writes.
    pub(crate) fn fingerprint(&self) -> Digest {
        Digest(self.shared.program().schemas().get().written.fingerprint())
    }

    /// The terms that members compare, with the fingerprint of the base schema.
    pub(crate) fn terms(&self) -> Terms {
        Terms {
            fingerprint: Digest(self.shared.program().schemas().get().base.fingerprint()),
            ..self.resolved.terms
        }
    }

    /// Replaces the base schema. The caller must compare all peers again.
    pub(crate) fn set_base(&self, base: Arc<GroupSchema>) {
        self.shared.program().schemas().set_base(base);
        self.core().doubted.clear();
        if let Some(founding) = &mut self.core().founding {
            founding.set_terms(self.terms());
        }
    }

    /// The peers with another base schema, each with a number that changes with the peer's presence.
    pub(crate) fn strangers(&self) -> VecMap<PeerId, (u64, Connection)> {
        self.core().strangers.clone()
    }

    /// Accepts the base of a peer whose digests match. Returns whether the peer was held back.
    pub(crate) fn end_doubt(&self, peer: &PeerId) -> bool {
        let mut core = self.core();
        core.doubted
            .get_mut(peer)
            .is_some_and(|(_, is_equal)| !std::mem::replace(is_equal, true))
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Opens a stream of the group to a member that has a peer session with this node.
    pub(crate) async fn open(&self, header: GroupHeader) -> Result<Halves, LinkError> {
        let conn = self
            .peer_session(&header.to)
            .ok_or(LinkError::Truncated)?
            .conn;
        let kind = header.kind.clone();
        let halves = Header::Group(header).open(&conn.connection).await?;
        Ok(conn.carry(&kind, halves))
    }

    pub(crate) fn admin_permits(&self) -> &Semaphore {
        &self.admin_permits
    }

    /// Describes this member to a peer. `prove` computes the key proof for an incarnation.
    pub(crate) fn presence(&self, prove: impl FnOnce(u64) -> [u8; 32]) -> Presence {
        let core = self.core();
        Presence {
            group: self.group(),
            boot: core.me.boot,
            writer: core.writer,
            preference: core.standing.presented(),
            terms: self.terms(),
            announced: self.shared.program().schemas().get().announced.clone(),
            found: core.found,
            rolled_back: core.rolled_back,
            proof: prove(core.me.boot),
        }
    }

    /// Whether this group needs a connection to the peer.
    pub(crate) fn wants(&self, entry: &Entry) -> bool {
        entry.group(self.group()).is_some_and(|info| {
            // Observers only dial peers that hold the state, which avoids a full mesh.
            info.charter.is_some() || (self.writer() && info.writer)
        })
    }

    /// Returns the timing for a new charter: the declared timing, or one derived from the round
    /// trips to the nearest writers that could fill the seats. Among many writers, some always answer late.
    pub(crate) fn timing(&self) -> Timing {
        self.resolved.timing.unwrap_or_else(|| {
            let peer_sessions = self.peer_sessions();
            let writers = peer_sessions
                .iter()
                .filter(|peer_session| peer_session.writer);
            let mut round_trips: Vec<_> = writers.filter_map(|it| it.conn.round_trip()).collect();
            round_trips.order();
            let seats = self.declarations().own.voter_options().target();
            round_trips.truncate(seats.max(2) - 1);
            Timing::measured(round_trips)
        })
    }

    /// Passes an input to the founding protocol and wakes the driver.
    pub(crate) fn send(&self, input: Input) {
        self.core().send(input);
        self.news.notify_one();
    }

    /// Notifies the founding protocol that a leader's entry is about to be appended, if the
    /// protocol is waiting for that.
    pub(crate) fn appended(&self, charter_id: CharterId) {
        let mut core = self.core();
        let founding = core.founding.as_ref();
        if founding.is_some_and(|founding| founding.awaits_entry(charter_id)) {
            core.send(Input::Appended(charter_id));
            drop(core);
            self.news.notify_one();
        }
    }

    /// Waits until the driver may have work to do.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }

    /// Makes the driver take a turn.
    pub(crate) fn wake_driver(&self) {
        self.news.notify_one();
    }

    /// Returns the state of a peer's process. Returns `Restarted` once for each crash.
    pub(crate) fn attendance(&self, peer: &PeerId) -> Attendance {
        let mut core = self.core();
        let is_connected = core.peer_sessions.contains_key(peer);
        core.attendances.take(peer, is_connected)
    }

    /// Returns the health of a connected member. Returns `None` if it runs a version before 0.1.2.
    pub(crate) fn health(&self, member: &MemberId, charter_id: CharterId) -> Option<Arc<Health>> {
        let core = self.core();
        let session = core.peer_sessions.get(&member.peer)?;
        (session.member == *member && session.conn.protocol() >= Protocol::V2)
            .then(|| core.attendances.health(member, charter_id))
    }

    /// Whether any peer has reported a health that is not the default.
    pub(crate) fn has_unhealthy_peers(&self) -> bool {
        self.core().attendances.has_reports()
    }

    /// Whether a member is this member, or is connected and announces no charter but `charter_id`.
    pub(crate) fn is_live(&self, member: &MemberId, charter_id: Option<CharterId>) -> bool {
        let core = self.core();
        let session = core
            .peer_sessions
            .get(&member.peer)
            .filter(|it| it.member == *member);
        *member == core.me
            || session.is_some_and(|it| it.announces().is_none() || it.announces() == charter_id)
    }

    pub(crate) fn is_connected(&self, member: &MemberId) -> bool {
        let core = self.core();
        (core.peer_sessions.get(&member.peer)).is_some_and(|session| session.member == *member)
    }

    /// Takes the next output of the founding protocol.
    pub(crate) fn next_output(&self) -> Option<Output> {
        self.core().outputs.pop_front()
    }

    pub(crate) fn next_notice(&self) -> Option<Notice> {
        self.core().notices.pop_front()
    }

    /// The status of the founding protocol, or `None` for an observer.
    pub(crate) fn status(&self) -> Option<status::Status> {
        self.core().founding.as_ref().map(Founding::status)
    }

    /// Whether the established charter has ended.
    pub(crate) fn is_superseded(&self) -> bool {
        let core = self.core();
        core.founding.as_ref().is_some_and(Founding::is_superseded)
    }

    /// The founding record that a restart would restore.
    pub(crate) fn record(&self) -> Record {
        let core = self.core();
        core.founding
            .as_ref()
            .map(Founding::record)
            .unwrap_or_default()
    }

    /// Sets the claim that announces the established charter. `None` withdraws the announcement.
    /// Peers that cannot found with this member are unknown to the founding protocol, so they are
    /// notified directly.
    pub(crate) fn set_claim(&self, claim: Option<Claim>) {
        let mut core = self.core();
        let before = std::mem::replace(&mut core.claim, claim);
        let key_fields = |claim: &Option<Claim>| {
            let claim = claim.as_ref();
            claim.map(|claim| (claim.commands, claim.served.is_zero()))
        };
        let served = |claim: &Option<Claim>| claim.as_ref().map_or(Duration::ZERO, |c| c.served);
        let learned = served(&core.claim) > served(&before).saturating_add(LEARNED);
        let news = learned || key_fields(&before) != key_fields(&core.claim);
        if before.is_some() == core.claim.is_some() {
            // Peers resolve conflicts by whether a charter has commands and a quorum, so announce
            // such changes.
            for peer_session in core.peer_sessions.values().filter(|_| news) {
                core.announce(peer_session);
            }
            return;
        }
        let peer_sessions: Vec<PeerSession> = core.peer_sessions.values().cloned().collect();
        let withdrawn = Control::Withdrawn {
            group: self.group(),
            from: core.me.boot,
        };
        for peer_session in peer_sessions {
            match core.claim {
                Some(_) => core.connected(peer_session.member, self.resolved.durable),
                None => peer_session.conn.send(withdrawn.clone()),
            }
        }
        drop(core);
        self.news.notify_one();
    }

    pub(crate) fn claim(&self) -> Option<Claim> {
        self.core().claim.clone()
    }

    /// Announces the established charter to a member.
    pub(crate) fn announce(&self, to: &MemberId) {
        let core = self.core();
        if let Some(peer_session) = core
            .peer_sessions
            .get(&to.peer)
            .filter(|peer_session| peer_session.member == *to)
        {
            core.announce(peer_session);
        }
    }

    /// The running replica, if any.
    pub(crate) fn serving(&self) -> &watch::Sender<Option<Arc<Replica>>> {
        &self.serving
    }

    pub(crate) fn peer_sessions(&self) -> Vec<PeerSession> {
        self.core().peer_sessions.values().cloned().collect()
    }

    /// Returns the session with exactly this incarnation of the peer.
    pub(crate) fn peer_session(&self, member: &MemberId) -> Option<PeerSession> {
        let core = self.core();
        let peer_session = core.peer_sessions.get(&member.peer);
        peer_session
            .filter(|peer_session| peer_session.member == *member)
            .cloned()
    }

    pub(super) fn witness(&self) -> witnesses::Witness<'_> {
        witnesses::Witness {
            group: self.group(),
            status: self.shared().status(),
            progress: self.shared().progress(),
            connection: Box::new(|member| Some(self.peer_session(member)?.conn.connection)),
        }
    }

    /// Whether the peer on this connection is a member or an observer of the group.
    pub(crate) fn is_member(&self, conn: &PeerConnection) -> bool {
        let core = self.core();
        let session = core.peer_sessions.get(&conn.connection.peer());
        session.is_some_and(|it| it.conn.is_on(&conn.connection))
    }

    /// Whether both this node and the peer may vote in the group.
    pub(crate) fn writes_with(&self, conn: &PeerConnection) -> bool {
        let core = self.core();
        let session = core.peer_sessions.get(&conn.connection.peer());
        core.writer && session.is_some_and(|it| it.writer)
    }

    pub(crate) fn has_session(&self, member: &MemberId, connection: &Connection) -> bool {
        let peer_session = self.peer_session(member);
        peer_session.is_some_and(|peer_session| peer_session.conn.is_on(connection))
    }

    /// Returns when a member disconnected, any proof that it is dead, and whether it left
    /// permanently.
    pub(crate) fn departure(&self, member: &MemberId) -> (Option<Instant>, Option<Death>, bool) {
        let core = self.core();
        let lost = core.lost.get(member).copied();
        let latest = core.latest.get(&member.peer);
        let superseded = latest.is_some_and(|boot| *boot != member.boot);
        let superseded = superseded.then_some(Death::Superseded);
        let death = superseded.or_else(|| core.deaths.get(member).copied());
        (lost, death, core.left.contains(member))
    }

    /// The last membership that a member reported when it stopped.
    pub(crate) fn last_membership(&self, member: &MemberId) -> Option<LastMembership> {
        self.core().last_memberships.get(member).copied()
    }

    /// Records how much of the committed log each member has acknowledged. Called on the leader of
    /// `term`.
    pub(crate) fn acknowledged(
        &self,
        (charter_id, term): (CharterId, u64),
        commit: LogId,
        matched: &VecMap<MemberId, Option<u64>>,
    ) {
        let mut core = self.core();
        for (member, index) in matched {
            if let Some(index) = index {
                let least = Extent {
                    term,
                    entries: commit.index.min(*index) + 1,
                };
                core.promises.acknowledged(*member, charter_id, least);
            }
        }
    }

    /// Forgets the other members' acknowledgements, after this member changed its incarnation or
    /// charter.
    pub(crate) fn forgive(&self) {
        self.core().promises.forgive();
    }

    /// Records that the local log was erased.
    pub(crate) fn erased(&self) {
        let mut core = self.core();
        core.found = core.found.map(DiskState::forgotten);
    }

    /// Makes this member's presence pass the check that has found `rollback`. Returns `false` if it cannot.
    pub(crate) fn excuse(&self, rollback: Rollback) -> bool {
        let mut core = self.core();
        let found = core.found.as_mut().filter(|it| it.charter_id.is_some());
        found.map(|it| *it = it.excused(rollback)).is_some()
    }

    /// Records that a peer detected a rollback of the local disk.
    pub(crate) fn set_rolled_back(&self) {
        self.core().rolled_back = true;
    }

    /// Returns the members whose disks were rolled back, with their connections.
    pub(crate) fn rolled_back_peers(&self) -> Vec<(MemberId, PeerConnection)> {
        self.core().rolled_back_peers.values().cloned().collect()
    }

    /// A counter that grows whenever a peer announces its methods.
    pub(crate) fn announcements(&self) -> u64 {
        self.core().announcements
    }

    /// Returns the peers that this member refused or was refused by, with the reasons.
    pub(crate) fn refusals(&self) -> Vec<(PeerId, PeerRefusal)> {
        let core = self.core();
        let refusals = core.refusals.iter();
        refusals.map(|(peer, why)| (*peer, why.clone())).collect()
    }

    /// Whether a connected member announces this charter.
    pub(crate) fn is_announced(&self, charter_id: CharterId) -> bool {
        let core = self.core();
        core.peer_sessions
            .values()
            .any(|peer_session| peer_session.announces() == Some(charter_id))
    }

    /// Whether the peer has sent a founding message.
    pub(crate) fn has_sent_founding_message(&self, peer: &PeerId) -> bool {
        self.core().founding_senders.contains(peer)
    }

    /// Serves a group stream opened by a member that has a peer session.
    pub(crate) async fn serve(
        self: Arc<Self>,
        header: GroupHeader,
        conn: &PeerConnection,
        mut halves: Halves,
    ) -> Result<(), LinkError> {
        let GroupHeader {
            charter_id,
            from,
            kind,
            ..
        } = header;
        let replica = if header.to != self.me() {
            Err(CloseCode::Superseded)
        } else if let Kind::Raft(_) = kind {
            Box::pin(self.raft_replica(from, header.to, charter_id)).await
        } else {
            self.replica_of(charter_id).ok_or(CloseCode::NotFound)
        };
        let replica = match replica {
            Ok(replica) => replica,
            Err(code) => {
                halves.0.reset(code);
                halves.1.0.stop(code);
                return Ok(());
            }
        };
        // Boxed, so that the Raft streams of an idle group do not reserve the memory of the other kinds.
        match (kind, replica.node()) {
            (Kind::Raft(purpose), Some(node)) => {
                replica.panics().inform(from).await?;
                if let Err(error) = raft::serve(node, purpose, from, halves).await {
                    debug!(%from, %error, "Raft stream ended");
                }
                Ok(())
            }
            (Kind::Forward, Some(_)) => {
                let forwarded = Arc::new(Forwarded {
                    replica: replica.clone(),
                    from,
                    conn: conn.clone(),
                    guarded: self.shared.program().guarded.clone(),
                });
                let served = Box::pin(async {
                    let Link { tx, mut rx } = Link::<(), _>::resume(halves, wire::MAX_FRAME);
                    request_server::serve(&forwarded, &mut tx.into_half(), &mut rx, None).await
                });
                self.while_served(&replica, served).await
            }
            (Kind::Follow { applied }, _) => {
                let served = Box::pin(follow::serve(&self.shared, &replica, from, applied, halves));
                self.while_served(&replica, served).await
            }
            (Kind::Digests, _) => Box::pin(replica.comparison().serve(from, halves)).await,
            (Kind::Panics, _) => Box::pin(replica.panics().serve(from, halves)).await,
            (Kind::Snapshot { least }, _) => {
                let served = Box::pin(snapshot_copy::serve(&replica, least, halves));
                self.while_served(&replica, served).await
            }
            (Kind::Witness, _) => {
                let witness = self.witness();
                let served = Box::pin(witnesses::serve(&witness, &replica, halves));
                self.while_served(&replica, served).await
            }
            (Kind::Raft(_) | Kind::Forward, None) => {
                halves.0.reset(CloseCode::NotFound);
                Ok(())
            }
        }
    }

    /// The running replica, if it belongs to this charter.
    fn replica_of(&self, charter_id: CharterId) -> Option<Arc<Replica>> {
        let serving = self.serving.borrow().clone();
        serving.filter(|replica| replica.charter_id() == charter_id)
    }

    /// Serves a stream until `replica` is stopped, replaced or withheld. The peer then opens a new stream.
    /// Otherwise, a stopped replica would keep returning errors on the old stream forever.
    pub(crate) async fn while_served(
        &self,
        replica: &Arc<Replica>,
        served: impl Future<Output = Result<(), LinkError>>,
    ) -> Result<(), LinkError> {
        tokio::select! {
            biased;
            () = self.until_replaced(replica) => Ok(()),
            () = replica.comparison().recorder().until(Gates::withholds) => Ok(()),
            served = served => served,
        }
    }

    /// Waits until this member no longer serves the replica.
    pub(crate) async fn until_replaced(&self, replica: &Arc<Replica>) {
        let other = |current: &Option<Arc<Replica>>| {
            current
                .as_ref()
                .is_none_or(|current| !Arc::ptr_eq(current, replica))
        };
        // `self` owns the sender, so the channel stays open.
        drop(self.serving.subscribe().wait_for(other).await);
    }

    /// Waits for the replica to run Raft for the charter, and returns the replica.
    async fn raft_replica(
        &self,
        from: MemberId,
        to: MemberId,
        charter_id: CharterId,
    ) -> Result<Arc<Replica>, CloseCode> {
        let may_answer = {
            let mut core = self.core();
            core.send(Input::RaftCalled { from, charter_id });
            let founding = core.founding.as_ref();
            let may_answer = founding.is_some_and(|founding| founding.may_answer_raft(charter_id));
            if may_answer {
                core.notices.push_back(Notice::RaftCalled(charter_id, to));
            }
            may_answer
        };
        self.news.notify_one();
        if !may_answer {
            return Err(CloseCode::NotAllowed);
        }
        let mut serving = self.serving.subscribe();
        let runs = |replica: &Option<Arc<Replica>>| {
            let replica = replica.as_ref();
            replica.is_some_and(|replica| {
                replica.charter_id() == charter_id && replica.node().is_some()
            })
        };
        let running = rt::timeout(START_TIMEOUT, serving.wait_for(runs)).await;
        let replica = match running {
            Ok(Ok(replica)) => replica.clone(),
            _ => return Err(CloseCode::TimedOut),
        };
        // This member may have taken another base schema or incarnation during the wait.
        replica
            .filter(|it| it.me() == to && self.peer_session(&from).is_some())
            .ok_or(CloseCode::NotFound)
    }

    fn core(&self) -> MutexGuard<'_, MemberState> {
        lock(&self.core)
    }
}

impl MemberState {
    /// Returns the sender of a message, if incarnation `from` has a session on this connection and
    /// `to` is the local incarnation.
    fn sender(&self, conn: &PeerConnection, from: u64, to: u64) -> Option<MemberId> {
        let peer_session = self.peer_sessions.get(&conn.connection.peer())?;
        let same = peer_session.conn.is_on(&conn.connection);
        (same && peer_session.member.boot == from && self.me.boot == to)
            .then_some(peer_session.member)
    }

    fn send(&mut self, input: Input) {
        if let Some(founding) = &mut self.founding {
            let mut out = Vec::new();
            founding.handle(input, &mut out);
            self.outputs.extend(out);
        }
    }

    /// Adds a connected member to the founding protocol if both members are writers with the same
    /// durability. Any other member only receives the announcement of the established charter.
    fn connected(&mut self, member: MemberId, durable: bool) {
        let Some(peer_session) = self.peer_sessions.get(&member.peer) else {
            return;
        };
        if peer_session.writer && self.writer && peer_session.durable == durable {
            self.send(Input::PeerConnected(member));
        } else {
            self.announce(peer_session);
        }
    }

    fn announce(&self, peer_session: &PeerSession) {
        if let Some(claim) = &self.claim {
            peer_session.conn.send(Control::Founding {
                group: claim.charter.group,
                from: self.me.boot,
                to: peer_session.member.boot,
                message: Message::Established(claim.clone()),
            });
        }
    }

    fn lose(&mut self, member: MemberId) {
        self.send(Input::PeerDisconnected(member));
        if self.lost.len() < MAX_REMEMBERED {
            self.lost.insert(member, rt::now());
        }
        self.notices.push_back(Notice::PeersChanged);
    }

    fn died(&mut self, member: MemberId, death: Death) {
        self.send(Input::Gone(member));
        if self.deaths.len() < MAX_REMEMBERED {
            self.deaths.insert(member, death);
        }
    }

    fn record_last_membership(
        &mut self,
        member: MemberId,
        last_membership: Option<LastMembership>,
    ) {
        if let Some(last_membership) = last_membership {
            if self.last_memberships.len() >= MAX_REMEMBERED {
                self.last_memberships.pop_first();
            }
            self.last_memberships.insert(member, last_membership);
        }
    }

    /// Excludes a member whose disk was rolled back.
    fn exclude_rolled_back(&mut self, member: MemberId, conn: PeerConnection) {
        if self.peer_sessions.remove(&member.peer).is_some() {
            self.lose(member);
        }
        self.rolled_back_peers.insert(member.peer, (member, conn));
        self.notices.push_back(Notice::PeersChanged);
    }

    fn remember_refusal(&mut self, peer: PeerId, why: PeerRefusal) {
        if self.refusals.len() < MAX_REMEMBERED || self.refusals.contains_key(&peer) {
            self.refusals.insert(peer, why);
        }
    }
}
