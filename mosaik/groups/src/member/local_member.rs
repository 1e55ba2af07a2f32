//! This node's member of one group: its peer sessions and its founding state.
//!
//! The founding protocol forms the group's first cluster, whose identity is a *charter*. Once the charter is established,
//! members announce it to their peers with a *claim*.
//!
//! Any task can pass an input to the founding protocol, which handles it immediately under one
//! lock. The outputs are queued for the [driver](super::driver).
//!
//! [`LocalMember`] is the interface for other tasks: its methods take the lock and wake the driver. The rules that run
//! under the lock are methods of [`MemberState`], which keeps all facts about other nodes in a [`Roster`]. A peer's
//! control messages enter in [`receive`], and its presence must pass the [`handshake`] before a session opens.

mod charters;
mod declarations;
mod handshake;
mod orders;
mod profile;
mod receive;
mod records;
mod roster;
mod stance;
mod standing;
mod steering;
mod ticket_admission;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::{GroupId, MemberId, PeerId},
    rt::{self, Instant, lock, watch},
};
use mosaik_net::{
    discovery::{Discovery, Entry},
    tickets::RequiredTickets,
    transport::{Connection, Halves, LinkError},
};
use orders::Orders;
pub(crate) use orders::{GoalOrder, SwitchOrder};
pub use orders::{GoalRequest, Progress};
pub(crate) use records::PeerSession;
use roster::Roster;
use tokio::sync::{Notify, Semaphore};

use super::{client_server::Clients, peers::PeerConnection, replica::Replica};
use crate::{
    client::local_group::LocalGroup,
    common::{keys::GroupKeys, options::ResolvedOptions, status::PeerRefusal},
    message::peer::{
        Control, GroupHeader, Header, HealthReport, LastMembership, Presence, Stance, Standing,
    },
    proto::{
        declaration::Declarations,
        founding::{
            Founding,
            charter::{Charter, CharterId, Digest, Terms},
            message::{Config, Input, Message, Output, Record},
            status,
            verdict::Claim,
        },
        log_id::LogId,
        membership::Death,
        quiesce,
        rollback::{DiskState, DurabilityRecord, Extent, Rollback},
        timing::Timing,
    },
    schema::GroupSchema,
};

/// Maximum number of concurrent admin requests. Each may hold an encoded state for a long time.
const MAX_ADMIN_REQUESTS: usize = 2;
/// Maximum number of operators that read the log at once. They may follow it for days, so they have their own limit.
const MAX_LOG_READERS: usize = 4;
/// How long enough eligible members must be connected before a charter is proposed.
const SETTLE: Duration = Duration::from_millis(500);
/// How long to wait for answers before proposing, and for acceptances before giving a charter up with a *pledge*, the
/// promise never to hold an entry of it.
pub(super) const FOUNDING_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a member that has accepted a charter resends its messages.
const RESEND: Duration = Duration::from_secs(1);
/// A claim says how long its charter has had a quorum. That duration normally grows by the time between two turns of
/// the driver, which is less than this. So a larger jump means that the value was learned from another member.
const LEARNED: Duration = Duration::from_secs(60);

/// This node's member of one group.
#[derive(Debug)]
pub struct LocalMember {
    shared: Arc<LocalGroup>,
    resolved: Arc<ResolvedOptions>,
    core: Mutex<MemberState>,
    /// Wakes the driver.
    news: Notify,
    /// The running replica, which serves incoming streams.
    serving: watch::Sender<Option<Arc<Replica>>>,
    clients: Clients,
    admin_permits: Semaphore,
    log_reader_permits: Semaphore,
    orders: Orders,
}

#[derive(Debug)]
struct MemberState {
    group: GroupId,
    resolved: Arc<ResolvedOptions>,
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
    roster: Roster,
    /// The vote and the extent of the log at startup. Peers compare that with what the member has acknowledged, to
    /// detect a disk that was rolled back to an older image.
    found: Option<DiskState>,
    /// Whether a peer has detected that the local disk was rolled back.
    rolled_back: bool,
    /// The data that other members have acknowledged and must still have on disk.
    promises: DurabilityRecord,
    /// The claim with which this member announces its established charter.
    claim: Option<Claim>,
    /// This member's own part in the choice of the leader and the voters, such as its preference for leading.
    standing: Standing,
    stance: Arc<Stance>,
    /// `None` while this member's health is the default.
    health: Option<Arc<HealthReport>>,
    /// The options that this member and the voters have declared.
    declarations: Arc<Declarations>,
}

/// An event for the driver that is not an output of the founding protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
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
        /// Whether a leader has confirmed that the member is outside the membership. Without that confirmation, the
        /// member retires only if it holds no charter.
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
        shared: Arc<LocalGroup>,
        resolved: ResolvedOptions,
        writer: bool,
        me: MemberId,
        record: Option<Record>,
        found: Option<DiskState>,
    ) -> Arc<Self> {
        let resolved = Arc::new(resolved);
        let core = MemberState {
            group: shared.id(),
            resolved: resolved.clone(),
            me,
            writer,
            retirements: 0,
            founding: None,
            may_found: true,
            outputs: VecDeque::new(),
            notices: VecDeque::new(),
            roster: Roster::default(),
            found,
            rolled_back: false,
            promises: DurabilityRecord::default(),
            claim: None,
            standing: Standing::new(&resolved, *shared.wishes().borrow()),
            stance: Arc::default(),
            health: None,
            declarations: Arc::new(Declarations {
                own: Arc::new(resolved.declaration()),
                voters: VecMap::new(),
            }),
        };
        let local_member = Self {
            shared,
            resolved,
            core: Mutex::new(core),
            news: Notify::new(),
            serving: watch::Sender::new(None),
            clients: Clients::default(),
            admin_permits: Semaphore::new(MAX_ADMIN_REQUESTS),
            log_reader_permits: Semaphore::new(MAX_LOG_READERS),
            orders: Orders::default(),
        };
        local_member.begin(me, record, None);
        Arc::new(local_member)
    }

    /// Starts or restores the founding protocol as `me`. Among the announced charters, the member
    /// prefers `kept` or a descendant of it.
    pub fn begin(&self, me: MemberId, record: Option<Record>, kept: Option<CharterId>) {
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
            // With several founders, the writers must first agree on one proposer. The empty set keeps this member from
            // proposing until `set_backers` names the writers that back it.
            if self.resolved.founders > 1 {
                core.send(Input::Backed(BTreeSet::new()));
            }
            if !core.may_found {
                core.send(Input::MayFound(false));
            }
        }
        let connected: Vec<MemberId> = core
            .roster
            .sessions()
            .map(|peer_session| peer_session.member)
            .collect();
        for member in connected {
            core.connected(member);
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

    /// The charter to announce in the catalog. A shard of a keyed group announces none until its key directory has
    /// confirmed the founding.
    pub fn announced_charter(&self) -> Option<[u8; 16]> {
        let claim = self.claim().filter(|_| {
            self.shared
                .assignment()
                .is_none_or(|assignment| assignment.gate.is_founded())
        })?;
        Some(*claim.charter.charter_id.as_bytes())
    }

    pub fn group(&self) -> GroupId {
        self.shared.id()
    }

    pub fn shared(&self) -> &Arc<LocalGroup> {
        &self.shared
    }

    /// Whether this member may vote.
    pub fn writer(&self) -> bool {
        self.core().writer
    }

    pub fn me(&self) -> MemberId {
        self.core().me
    }

    pub fn resolved(&self) -> &ResolvedOptions {
        &self.resolved
    }

    /// Runs `access` on the records of the peers. It runs under this member's lock, so it must not call the member.
    pub(crate) fn with_roster<T>(&self, access: impl FnOnce(&mut Roster) -> T) -> T {
        access(&mut self.core().roster)
    }

    pub fn keys(&self) -> &GroupKeys {
        &self.resolved.keys
    }

    /// The tickets of members and observers, which exports need too.
    pub fn tickets(&self) -> &RequiredTickets {
        &self.resolved.member_tickets
    }

    pub fn client_tickets(&self) -> &RequiredTickets {
        &self.resolved.options.tickets
    }

    /// The fingerprint of the state in the schema that the group writes.
    pub fn fingerprint(&self) -> Digest {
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
    pub fn set_base(&self, base: Arc<GroupSchema>) {
        self.shared.program().schemas().set_base(base);
        self.core().roster.forget_base_checks();
        if let Some(founding) = &mut self.core().founding {
            founding.set_terms(self.terms());
        }
    }

    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Opens a stream of the group to a member that has a peer session with this node.
    pub async fn open(&self, header: GroupHeader) -> Result<Halves, LinkError> {
        let conn = self
            .peer_session(&header.to)
            .ok_or(LinkError::Truncated)?
            .conn;
        conn.open(Header::Group(header)).await
    }

    pub fn admin_permits(&self) -> &Semaphore {
        &self.admin_permits
    }

    pub fn log_reader_permits(&self) -> &Semaphore {
        &self.log_reader_permits
    }

    /// Describes this member to a peer. `prove` computes the key proof for an incarnation.
    pub(crate) fn presence(&self, prove: impl FnOnce(u64) -> [u8; 32]) -> Presence {
        let core = self.core();
        Presence {
            group: self.group(),
            boot: core.me.boot,
            writer: core.writer,
            terms: self.terms(),
            declaration: core.declarations.own.clone(),
            announced: self.shared.program().schemas().get().announced.clone(),
            found: core.found,
            rolled_back: core.rolled_back,
            proof: prove(core.me.boot),
        }
    }

    /// Whether this group needs a connection to the peer.
    pub fn wants(&self, entry: &Entry) -> bool {
        entry.group(self.group()).is_some_and(|info| {
            // Observers only dial peers that hold the state, which avoids a full mesh.
            info.charter.is_some() || (self.writer() && info.writer)
        })
    }

    /// Returns the timing for a new charter: the declared timing, or one derived from measured round trips. Only the
    /// nearest writers count, as many as the group needs voters, because among many writers some always answer late.
    pub(crate) fn timing(&self) -> Timing {
        self.resolved.timing.unwrap_or_else(|| {
            let peer_sessions = self.peer_sessions();
            let writers = peer_sessions
                .iter()
                .filter(|peer_session| peer_session.writer);
            let mut round_trips: Vec<_> = writers
                .filter_map(|session| session.conn.round_trip())
                .collect();
            round_trips.order();
            let seats = self.declarations().own.voter_options().target();
            round_trips.truncate(seats.max(2) - 1);
            Timing::measured(round_trips)
        })
    }

    /// Passes an input to the founding protocol and wakes the driver.
    pub fn send(&self, input: Input) {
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

    /// Whether a member is this member, or is connected and may take part in `charter_id`: it announces no other charter,
    /// and has not pledged against this one.
    pub fn is_live(&self, member: &MemberId, charter_id: Option<CharterId>) -> bool {
        let core = self.core();
        let announced = core.roster.session_with(member).map(PeerSession::announces);
        *member == core.me
            || (announced.is_some_and(|theirs| theirs.is_none() || theirs == charter_id)
                && !core.has_pledged(member))
    }

    /// See [`Founding::has_pledged`].
    pub(crate) fn has_pledged(&self, founder: &MemberId) -> bool {
        self.core().has_pledged(founder)
    }

    pub fn is_connected(&self, member: &MemberId) -> bool {
        self.core().roster.session_with(member).is_some()
    }

    /// Whether any incarnation of the peer is connected.
    pub(crate) fn has_session_with(&self, peer: &PeerId) -> bool {
        self.core().roster.session(peer).is_some()
    }

    /// Takes the next output of the founding protocol.
    pub(crate) fn next_output(&self) -> Option<Output> {
        self.core().outputs.pop_front()
    }

    pub(crate) fn next_notice(&self) -> Option<Notice> {
        self.core().notices.pop_front()
    }

    /// The status of the founding protocol, or `None` for an observer.
    pub fn status(&self) -> Option<status::Status> {
        self.core().founding.as_ref().map(Founding::status)
    }

    /// Whether the established charter has ended.
    pub(crate) fn is_superseded(&self) -> bool {
        let core = self.core();
        core.founding.as_ref().is_some_and(Founding::is_superseded)
    }

    /// The founding record that a restart would restore.
    pub fn record(&self) -> Record {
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
            for peer_session in core.roster.sessions().filter(|_| news) {
                core.announce(peer_session);
            }
            return;
        }
        // The claim has appeared or has been withdrawn, so all peers must hear of it.
        let peer_sessions: Vec<PeerSession> = core.roster.sessions().cloned().collect();
        let withdrawn = Control::Withdrawn {
            group: self.group(),
            from: core.me.boot,
        };
        for peer_session in peer_sessions {
            match core.claim {
                Some(_) => core.connected(peer_session.member),
                None => peer_session.conn.send(withdrawn.clone()),
            }
        }
        drop(core);
        self.news.notify_one();
    }

    pub fn claim(&self) -> Option<Claim> {
        self.core().claim.clone()
    }

    /// Announces the established charter to a member.
    pub fn announce(&self, to: &MemberId) {
        let core = self.core();
        if let Some(session) = core.roster.session_with(to) {
            core.announce(session);
        }
    }

    /// The running replica, if any.
    pub fn serving(&self) -> &watch::Sender<Option<Arc<Replica>>> {
        &self.serving
    }

    pub fn peer_sessions(&self) -> Vec<PeerSession> {
        self.core().roster.sessions().cloned().collect()
    }

    /// Returns the session with exactly this incarnation of the peer.
    pub(crate) fn peer_session(&self, member: &MemberId) -> Option<PeerSession> {
        self.core().roster.session_with(member).cloned()
    }

    /// Whether the peer on this connection is a member or an observer of the group.
    pub fn is_member(&self, conn: &PeerConnection) -> bool {
        self.core().roster.member_on(&conn.connection).is_some()
    }

    /// Whether both this node and the peer may vote in the group.
    pub(crate) fn writes_with(&self, conn: &PeerConnection) -> bool {
        let core = self.core();
        let session = core.roster.session(&conn.connection.peer());
        core.writer && session.is_some_and(|session| session.writer)
    }

    pub(crate) fn has_session(&self, member: &MemberId, connection: &Connection) -> bool {
        self.core().roster.member_on(connection) == Some(*member)
    }

    /// Returns when a member disconnected, any proof that it is dead, and whether it left
    /// permanently.
    pub(crate) fn departure(&self, member: &MemberId) -> (Option<Instant>, Option<Death>, bool) {
        let core = self.core();
        let record = core.roster.incarnation(member);
        let lost_at = record.and_then(|record| record.lost_at);
        let has_left = record.is_some_and(|record| record.has_left);
        (lost_at, core.roster.death(member), has_left)
    }

    /// Records the deaths of the in-memory members whose nodes have provably ended without a goodbye.
    pub(crate) fn note_ended_nodes(&self, discovery: &Discovery) {
        let mut core = self.core();
        for member in core.roster.take_ended(|boot| discovery.has_ended(boot)) {
            core.died(member, Death::Departed);
            core.notices.push_back(Notice::PeersChanged);
        }
    }

    /// The last membership that a member reported when it stopped.
    pub(crate) fn last_membership(&self, member: &MemberId) -> Option<LastMembership> {
        self.core().roster.incarnation(member)?.last_membership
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
    pub fn forgive(&self) {
        self.core().promises.forgive();
    }

    /// Records that the local log was erased.
    pub fn erased(&self) {
        let mut core = self.core();
        core.found = core.found.map(DiskState::forgotten);
    }

    /// Raises the disk state that this member reports, so that peers no longer detect `rollback`. The driver does this
    /// if a later leader already relies on the member. Returns `false` if there is no disk state with a charter.
    pub(crate) fn excuse(&self, rollback: Rollback) -> bool {
        let mut core = self.core();
        let found = core
            .found
            .as_mut()
            .filter(|found| found.charter_id.is_some());
        found
            .map(|found| *found = found.excused(rollback))
            .is_some()
    }

    /// Records that a peer detected a rollback of the local disk.
    pub(crate) fn set_rolled_back(&self) {
        self.core().rolled_back = true;
    }

    /// Returns the peers that this member refused or was refused by, with the reasons.
    pub(crate) fn refusals(&self) -> Vec<(PeerId, PeerRefusal)> {
        let core = self.core();
        core.roster
            .known_peers()
            .filter_map(|(peer, known)| Some((*peer, known.refusal.as_deref()?.clone())))
            .collect()
    }

    /// Whether a connected member announces this charter.
    pub fn is_announced(&self, charter_id: CharterId) -> bool {
        let core = self.core();
        core.roster
            .sessions()
            .any(|peer_session| peer_session.announces() == Some(charter_id))
    }

    /// Serves a stream until `replica` is stopped or replaced, or is in doubt and must not answer. The peer then opens
    /// a new stream. Otherwise, a stopped replica would keep returning errors on the old stream forever.
    pub async fn while_served(
        &self,
        replica: &Arc<Replica>,
        served: impl Future<Output = Result<(), LinkError>>,
    ) -> Result<(), LinkError> {
        tokio::select! {
            biased;
            () = self.until_replaced(replica) => Ok(()),
            () = replica.comparison().recorder().until(|standing| !standing.is_sound()) => Ok(()),
            served = served => served,
        }
    }

    /// Waits until this member no longer serves the replica.
    pub async fn until_replaced(&self, replica: &Arc<Replica>) {
        let other = |current: &Option<Arc<Replica>>| {
            current
                .as_ref()
                .is_none_or(|current| !Arc::ptr_eq(current, replica))
        };
        // `self` owns the sender, so the channel stays open.
        drop(self.serving.subscribe().wait_for(other).await);
    }

    /// Tells the founding protocol that a peer has opened a Raft stream. Returns whether this member may answer, in which case
    /// the driver starts Raft if necessary.
    pub(super) fn raft_called(&self, from: MemberId, to: MemberId, charter_id: CharterId) -> bool {
        let mut core = self.core();
        core.send(Input::RaftCalled { from, charter_id });
        let founding = core.founding.as_ref();
        let may_answer = founding.is_some_and(|founding| founding.may_answer_raft(charter_id));
        if may_answer {
            core.notices.push_back(Notice::RaftCalled(charter_id, to));
        }
        drop(core);
        self.wake_driver();
        may_answer
    }

    fn core(&self) -> MutexGuard<'_, MemberState> {
        lock(&self.core)
    }
}

impl MemberState {
    fn send(&mut self, input: Input) {
        if let Some(founding) = &mut self.founding {
            let mut out = Vec::new();
            founding.handle(input, &mut out);
            self.outputs.extend(out);
        }
    }

    fn has_pledged(&self, founder: &MemberId) -> bool {
        let founding = self.founding.as_ref();
        founding.is_some_and(|founding| founding.has_pledged(founder))
    }

    /// Adds a connected member to the founding protocol if both members are writers with the same
    /// durability. Any other member only receives the announcement of the established charter.
    fn connected(&mut self, member: MemberId) {
        let Some(peer_session) = self.roster.session(&member.peer) else {
            return;
        };
        if peer_session.writer && self.writer && peer_session.durable == self.resolved.durable {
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
        self.roster.note_lost(member, rt::now());
        self.notices.push_back(Notice::PeersChanged);
    }

    fn died(&mut self, member: MemberId, death: Death) {
        self.send(Input::Gone(member));
        self.roster.note_death(member, death);
    }
}
