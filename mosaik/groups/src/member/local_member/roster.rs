//! Everything that the local member knows about the other nodes of its group.
//!
//! A fact is a field of the record whose lifetime it shares:
//!
//! | record | lasts | example |
//! |---|---|---|
//! | [`ConnectedPeer`] | until the connection closes, or a new handshake fails | the peer session |
//! | [`KnownPeer`] | across connections and restarts of the peer | the peer's zone, which matters most while the peer is away |
//! | [`Incarnation`] | beyond the end of that incarnation | the proof that a voter is dead |
//!
//! So a closed connection removes one record, and the driver's frequent walks over the sessions never visit a peer that
//! has gone.
//!
//! Each remembered fact has its own limit of [`MAX_REMEMBERED`] records. With a common limit, a crowd of refused nodes
//! could displace the proof that recovery needs.

use std::sync::{Arc, LazyLock};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    rt::Instant,
};
use mosaik_net::transport::Connection;

use super::records::{
    Admission, BaseCheck, ConnectedPeer, Incarnation, JoinRequest, KnownPeer, PeerSession, Process,
};
use crate::{
    common::status::PeerRefusal,
    member::peers::PeerConnection,
    message::peer::{LastMembership, Profile, Stance, Standing},
    proto::{
        absence::Attendance, declaration::Declaration, founding::charter::CharterId,
        health::Health, membership::Death,
    },
};

/// Maximum number of peers or incarnations about which one kind of fact is remembered.
pub(super) const MAX_REMEMBERED: usize = 1024;

/// The health of a member that has reported nothing.
static HEALTHY: LazyLock<Arc<Health>> = LazyLock::new(Arc::default);

/// The records of a group's peers. All iterators run in the order of the ids.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    connected: VecMap<PeerId, ConnectedPeer>,
    known: VecMap<PeerId, KnownPeer>,
    incarnations: VecMap<MemberId, Incarnation>,
    announcements: u64,
}

/// The connected peers.
impl Roster {
    pub(super) fn sessions(&self) -> impl Iterator<Item = &PeerSession> {
        self.connected.values().filter_map(ConnectedPeer::session)
    }

    /// The session with any incarnation of the peer.
    pub(super) fn session(&self, peer: &PeerId) -> Option<&PeerSession> {
        self.connected.get(peer)?.session()
    }

    /// The session with exactly this incarnation.
    pub(super) fn session_with(&self, member: &MemberId) -> Option<&PeerSession> {
        self.session(&member.peer)
            .filter(|session| session.member == *member)
    }

    pub(super) fn session_mut(&mut self, member: &MemberId) -> Option<&mut PeerSession> {
        match &mut self.connected.get_mut(&member.peer)?.admission {
            Some(Admission::Session(session)) if session.member == *member => Some(session),
            _ => None,
        }
    }

    /// The member or observer that has a session on this connection.
    pub(super) fn member_on(&self, connection: &Connection) -> Option<MemberId> {
        let session = self.session(&connection.peer())?;
        session.conn.is_on(connection).then_some(session.member)
    }

    /// The connected members that announce this charter.
    pub(crate) fn announcers(&self, charter_id: CharterId) -> Vec<MemberId> {
        self.sessions()
            .filter(|session| session.announces() == Some(charter_id))
            .map(|session| session.member)
            .collect()
    }

    /// Returns the record of the peer on `conn`, and creates it if necessary.
    pub(super) fn connect(&mut self, conn: &PeerConnection) -> &mut ConnectedPeer {
        let entry = self.connected.entry(conn.connection.peer());
        let record = entry.or_insert_with(|| ConnectedPeer::new(conn.connection.clone()));
        debug_assert!(
            conn.is_on(&record.connection),
            "the peer table should report a lost connection before it uses the next"
        );
        record
    }

    /// Forgets all facts that belong to a connection. Returns the member whose session has ended.
    pub(super) fn disconnect(&mut self, connection: &Connection) -> Option<MemberId> {
        let peer = connection.peer();
        // A replaced connection may close after its successor has opened.
        if self.connected.get(&peer)?.connection.stable_id() != connection.stable_id() {
            return None;
        }
        Some(self.connected.remove(&peer)?.session()?.member)
    }

    /// Records a session, and returns the member of the session that it replaces.
    pub(super) fn open_session(&mut self, session: PeerSession) -> Option<MemberId> {
        let member = session.member;
        self.announcements += 1;
        if let Some(incarnation) = self.incarnations.get_mut(&member) {
            incarnation.lost_at = None;
        }
        if let Some(known) = self.room_for(member.peer, |known| known.latest_boot.is_some()) {
            known.latest_boot = Some(member.boot);
        }
        let record = self.connect(&session.conn);
        let before = record
            .admission
            .replace(Admission::Session(Box::new(session)))?;
        Some(before.session()?.member)
    }

    /// Records a member's goodbye, and returns the admission that it has had. The connection stays open for other groups.
    pub(super) fn depart(&mut self, member: MemberId) -> Option<Admission> {
        if let Some(known) = self.known.get_mut(&member.peer) {
            known.process = None;
        }
        let record = self.connected.get_mut(&member.peer)?;
        record.stranger = None;
        // The goodbye of one incarnation must not shut another one out.
        let request = record
            .join_request
            .take_if(|request| request.presence.boot == member.boot);
        if let Some(request) = request {
            request.conn.admissions.forget(&request.presence.group);
        }
        record
            .admission
            .take_if(|admission| admission.member() == member)
    }

    /// The members whose disks were rolled back, with their connections.
    pub(crate) fn rolled_back(&self) -> Vec<(MemberId, PeerConnection)> {
        let mut members = Vec::new();
        for record in self.connected.values() {
            if let Some(Admission::RolledBack(member, conn)) = &record.admission {
                members.push((*member, PeerConnection::clone(conn)));
            }
        }
        members
    }

    pub(super) fn join_requests(&self) -> impl Iterator<Item = &JoinRequest> {
        self.connected
            .values()
            .filter_map(|record| record.join_request.as_deref())
    }

    pub(super) fn join_request(&self, peer: &PeerId) -> Option<&JoinRequest> {
        self.connected.get(peer)?.join_request.as_deref()
    }

    pub(super) fn join_request_mut(&mut self, peer: &PeerId) -> Option<&mut JoinRequest> {
        self.connected.get_mut(peer)?.join_request.as_deref_mut()
    }

    /// A counter that grows whenever a peer announces its methods.
    pub(crate) fn announcements(&self) -> u64 {
        self.announcements
    }

    /// The peers that only their base schema keeps out, each with a number that changes with the peer's presence.
    pub(crate) fn strangers(&self) -> VecMap<PeerId, (u64, Connection)> {
        self.connected
            .iter()
            .filter_map(|(peer, record)| {
                Some((*peer, (record.stranger?, record.connection.clone())))
            })
            .collect()
    }

    pub(super) fn has_room_for_stranger(&self) -> bool {
        !is_full(&self.connected, |record| record.stranger.is_some())
    }

    /// Lists a peer among those whose base schema the driver examines.
    pub(super) fn note_stranger(&mut self, conn: &PeerConnection) {
        self.announcements += 1;
        self.connect(conn).stranger = Some(self.announcements);
    }

    /// Accepts the base of a peer whose digests match. Returns whether the peer was held back.
    pub(crate) fn end_doubt(&mut self, peer: &PeerId) -> bool {
        match self.connected.get_mut(peer) {
            Some(record) if record.base_check == Some(BaseCheck::Pending) => {
                record.base_check = Some(BaseCheck::Equal);
                true
            }
            _ => false,
        }
    }

    pub(super) fn forget_base_checks(&mut self) {
        for record in self.connected.values_mut() {
            record.base_check = None;
        }
    }
}

/// The facts that outlast a connection.
impl Roster {
    pub(super) fn known(&self, peer: &PeerId) -> Option<&KnownPeer> {
        self.known.get(peer)
    }

    pub(super) fn known_peers(&self) -> impl Iterator<Item = (&PeerId, &KnownPeer)> {
        self.known.iter()
    }

    pub(super) fn note_refusal(&mut self, peer: PeerId, why: PeerRefusal) {
        if let Some(known) = self.room_for(peer, |known| known.refusal.is_some()) {
            known.refusal = Some(Box::new(why));
        }
    }

    pub(super) fn forget_refusal(&mut self, peer: &PeerId) {
        if let Some(known) = self.known.get_mut(peer) {
            known.refusal = None;
        }
    }

    pub(crate) fn has_sent_founding_message(&self, peer: &PeerId) -> bool {
        self.known(peer)
            .is_some_and(|known| known.has_sent_founding_message)
    }

    pub(super) fn note_founding_message(&mut self, peer: PeerId) {
        if let Some(known) = self.room_for(peer, |known| known.has_sent_founding_message) {
            known.has_sent_founding_message = true;
        }
    }

    /// Records the process of a writer whose session opens.
    pub(super) fn note_process(&mut self, member: MemberId, number: Option<u64>) {
        let Some(known) = self.room_for(member.peer, |known| known.process.is_some()) else {
            return;
        };
        // A goodbye would have removed the earlier process.
        let follows_crash = known.process.as_ref().is_some_and(|before| {
            before.follows_crash || before.boot != member.boot || before.number != number
        });
        known.process = Some(Process {
            boot: member.boot,
            number,
            follows_crash,
        });
    }

    /// Returns the state of a peer's process. Returns `Restarted` once for each crash.
    pub(crate) fn take_attendance(&mut self, peer: &PeerId) -> Attendance {
        let is_connected = self.session(peer).is_some();
        let process = self
            .known
            .get_mut(peer)
            .and_then(|known| known.process.as_mut());
        match process {
            Some(process) if is_connected && process.follows_crash => {
                process.follows_crash = false;
                Attendance::Restarted
            }
            _ if is_connected => Attendance::Connected,
            Some(_) => Attendance::Lost,
            // The peer has said goodbye, or has never been here as a writer.
            None => Attendance::Away,
        }
    }

    /// Records a peer's profile in place of its last one.
    pub(super) fn note_profile(&mut self, conn: &PeerConnection, profile: Profile) {
        if is_full(&self.known, |known| known.profile.is_some()) {
            // The peers without a session send their profiles again when they return.
            for (peer, known) in &mut self.known {
                let session = self.connected.get(peer).and_then(ConnectedPeer::session);
                if session.is_none() {
                    known.profile = None;
                }
            }
        }
        let known = record_in(&mut self.known, conn.connection.peer());
        known.profile = Some((conn.connection.stable_id(), profile));
    }

    /// The last profile of any peer, also of an absent one.
    pub(super) fn last_profile(&self, peer: &PeerId) -> Option<&Profile> {
        let (_, profile) = self.known(peer)?.profile.as_ref()?;
        Some(profile)
    }

    /// The peer's last profile, if it has arrived on this connection.
    pub(super) fn profile_on(&self, conn: &PeerConnection) -> Option<&Profile> {
        let (connection, profile) = self.known(&conn.connection.peer())?.profile.as_ref()?;
        (*connection == conn.connection.stable_id()).then_some(profile)
    }

    /// The health that a session's member has reported for a charter.
    pub(super) fn health_in(&self, session: &PeerSession, charter_id: CharterId) -> Arc<Health> {
        let profile = self.profile_on(&session.conn);
        match profile.and_then(|profile| profile.health.as_ref()) {
            Some(report)
                if report.boot == session.member.boot && report.charter_id == charter_id =>
            {
                report.health.clone()
            }
            _ => HEALTHY.clone(),
        }
    }

    /// Whether any peer with a session has reported a health that is not the default.
    pub(crate) fn has_unhealthy_peers(&self) -> bool {
        self.sessions()
            .filter_map(|session| self.profile_on(&session.conn))
            .any(|profile| profile.health.is_some())
    }

    pub(super) fn standing(&self, peer: &PeerId) -> Option<&Standing> {
        Some(&self.last_profile(peer)?.standing)
    }

    /// The peer's last stance, if it has arrived on this connection.
    pub(super) fn stance_on(&self, conn: &PeerConnection) -> Option<&Arc<Stance>> {
        self.profile_on(conn)?.stance.as_ref()
    }

    /// The stance of a session's member, if that member is a writer.
    pub(super) fn stance_in(&self, session: &PeerSession) -> Option<&Arc<Stance>> {
        self.stance_on(&session.conn)
            .filter(|stance| session.writer && stance.boot == session.member.boot)
    }

    /// The ended charters that connected writers report, with their epochs.
    pub(crate) fn ended_charters(&self) -> Vec<(CharterId, u64)> {
        self.sessions()
            .filter(|session| session.writer)
            .filter_map(|session| self.stance_in(session)?.ended)
            .collect()
    }

    /// Returns the record in which to set a fact, unless that would exceed the fact's limit.
    fn room_for(
        &mut self,
        peer: PeerId,
        has_fact: fn(&KnownPeer) -> bool,
    ) -> Option<&mut KnownPeer> {
        let fits = self.known(&peer).is_some_and(has_fact) || !is_full(&self.known, has_fact);
        fits.then(|| record_in(&mut self.known, peer))
    }
}

/// The incarnations.
impl Roster {
    pub(super) fn incarnation(&self, member: &MemberId) -> Option<&Incarnation> {
        self.incarnations.get(member)
    }

    pub(super) fn incarnations(&self) -> impl Iterator<Item = (&MemberId, &Incarnation)> {
        self.incarnations.iter()
    }

    /// Any proof that a member is dead.
    pub(super) fn death(&self, member: &MemberId) -> Option<Death> {
        match self.known(&member.peer).and_then(|known| known.latest_boot) {
            // A peer runs one incarnation at a time. This also covers a member that this node has never met.
            Some(latest) if latest != member.boot => Some(Death::Superseded),
            _ => self.incarnation(member)?.death,
        }
    }

    pub(super) fn note_lost(&mut self, member: MemberId, at: Instant) {
        if !is_full(&self.incarnations, |record| record.lost_at.is_some()) {
            record_in(&mut self.incarnations, member).lost_at = Some(at);
        }
    }

    pub(super) fn note_death(&mut self, member: MemberId, death: Death) {
        if !is_full(&self.incarnations, |record| record.death.is_some()) {
            record_in(&mut self.incarnations, member).death = Some(death);
        }
    }

    pub(super) fn note_node_boot(&mut self, member: MemberId, boot: u64) {
        if let Some(displaced) = self.displaced(|record| record.node_boot.is_some()) {
            displaced.node_boot = None;
        }
        record_in(&mut self.incarnations, member).node_boot = Some(boot);
    }

    /// Returns the lost members whose logs have ended with their nodes. Each member is returned once.
    pub(super) fn take_ended(&mut self, has_ended: impl Fn(u64) -> bool) -> Vec<MemberId> {
        let mut ended = Vec::new();
        for (member, record) in &mut self.incarnations {
            let is_missing = record.lost_at.is_some() && record.death.is_none();
            if is_missing && record.node_boot.is_some_and(&has_ended) {
                record.node_boot = None;
                ended.push(*member);
            }
        }
        ended
    }

    pub(super) fn note_left(&mut self, member: MemberId) {
        // Each restart of a volatile peer adds a member. The leader removes a forgotten member by its silence.
        if let Some(displaced) = self.displaced(|record| record.has_left) {
            displaced.has_left = false;
        }
        record_in(&mut self.incarnations, member).has_left = true;
    }

    pub(super) fn note_last_membership(&mut self, member: MemberId, last: LastMembership) {
        if let Some(displaced) = self.displaced(|record| record.last_membership.is_some()) {
            displaced.last_membership = None;
        }
        record_in(&mut self.incarnations, member).last_membership = Some(last);
    }

    /// The declaration of the last session with a writer.
    pub(super) fn declaration(&self, member: &MemberId) -> Option<&Arc<Declaration>> {
        self.incarnation(member)?.declaration.as_ref()
    }

    pub(super) fn note_declaration(&mut self, member: MemberId, declaration: Arc<Declaration>) {
        if is_full(&self.incarnations, |record| record.declaration.is_some()) {
            for (other, record) in &mut self.incarnations {
                let session = self
                    .connected
                    .get(&other.peer)
                    .and_then(ConnectedPeer::session);
                if session.is_none_or(|session| session.member != *other) {
                    record.declaration = None;
                }
            }
        }
        record_in(&mut self.incarnations, member).declaration = Some(declaration);
    }

    /// If a fact has reached its limit, returns the record that must give it up.
    fn displaced(&mut self, has_fact: fn(&Incarnation) -> bool) -> Option<&mut Incarnation> {
        if !is_full(&self.incarnations, has_fact) {
            return None;
        }
        self.incarnations
            .values_mut()
            .find(|record| has_fact(record))
    }
}

/// Whether a fact has reached its limit. The records are counted only if there are enough of them.
fn is_full<K, V>(records: &VecMap<K, V>, has_fact: fn(&V) -> bool) -> bool {
    records.len() >= MAX_REMEMBERED
        && records.values().filter(|record| has_fact(record)).count() >= MAX_REMEMBERED
}

/// Returns a record, and creates it if necessary.
fn record_in<K: Ord, V: Default + PartialEq>(records: &mut VecMap<K, V>, key: K) -> &mut V {
    if !records.contains_key(&key) {
        // Empty records go before the map grows, so the limits of the facts also bound the map.
        let empty = V::default();
        records.retain(|_, record| *record != empty);
    }
    records.entry(key).or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::error::Refusal;

    fn member(number: usize) -> MemberId {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(number as u64).to_be_bytes());
        MemberId {
            peer: PeerId::from_bytes(bytes),
            boot: 1,
        }
    }

    #[test]
    fn fact_at_its_limit_leaves_room_for_updates_and_other_facts() {
        let mut roster = Roster::default();
        for number in 0..=MAX_REMEMBERED {
            roster.note_refusal(member(number).peer, PeerRefusal::Sent(Refusal::Key));
        }
        let late = member(MAX_REMEMBERED).peer;
        assert_eq!(roster.known(&late), None);
        roster.note_founding_message(late);
        assert!(roster.has_sent_founding_message(&late));

        let first = member(0).peer;
        let update = PeerRefusal::Received(Refusal::Options);
        roster.note_refusal(first, update.clone());
        assert_eq!(roster.known[&first].refusal, Some(Box::new(update)));
    }

    #[test]
    fn displaced_fact_frees_its_record_unless_another_fact_remains() {
        let mut roster = Roster::default();
        roster.note_death(member(0), Death::Departed);
        for number in 0..MAX_REMEMBERED + 10 {
            roster.note_left(member(number));
        }
        assert_eq!(roster.incarnations.len(), MAX_REMEMBERED + 1);
        assert!(!roster.incarnations[&member(0)].has_left);
        assert_eq!(roster.death(&member(0)), Some(Death::Departed));
    }

    #[test]
    fn writer_without_session_is_lost_until_its_goodbye() {
        let mut roster = Roster::default();
        let writer = member(0);
        roster.note_process(writer, None);
        assert_eq!(roster.take_attendance(&writer.peer), Attendance::Lost);
        roster.depart(writer);
        assert_eq!(roster.take_attendance(&writer.peer), Attendance::Away);
    }
}
