//! Admits peers to a group that requires tickets.
//!
//! Two members check each other's tickets and send `Admitted` if the tickets are valid. The peer
//! session opens only after both have done so. Otherwise, one side could send messages that the
//! other side ignores. Control messages are ordered and `Admitted` is sent first, so every later
//! message finds an open session. During a deployment, only one of the two may require tickets.

use std::time::SystemTime;

use super::{LocalMember, MemberState, Notice};
use crate::{
    groups::{
        common::{error::Refusal, status::PeerRefusal},
        member::peers::PeerConnection,
        message::peer::{Control, Presence},
    },
    id::{MemberId, PeerId},
    tickets::NotAdmitted,
    transport::CloseCode,
};

/// A peer that wants to take part.
#[derive(Debug)]
pub(crate) struct JoinRequest {
    pub(crate) conn: PeerConnection,
    presence: Presence,
    /// Whether the peer's tickets were found valid.
    admitted: bool,
    /// The last denial sent to the peer.
    denial: Option<Refusal>,
    /// The peer's last reason for refusing this member.
    refused: Option<Refusal>,
    /// The local incarnation that the peer has admitted.
    admits: Option<u64>,
}

impl LocalMember {
    /// Whether the group key alone is enough to join.
    pub(crate) fn is_open(&self) -> bool {
        self.tickets().is_empty()
    }

    /// Whether the peer requires tickets, and so waits for `Admitted`.
    pub(super) fn requires_tickets(&self, conn: &PeerConnection, presence: &Presence) -> bool {
        let theirs = self.declaration_in(&self.core(), conn, presence);
        theirs.is_some_and(|it| it.classes().next().is_some())
    }

    /// Judges all peers again, after the voters' declarations have changed.
    pub(super) fn review_classes(&self) {
        let core = self.core();
        for request in core.join_requests.values() {
            if !request.admitted {
                request.conn.admissions.schedule_review();
            } else if let Some(why) = self.omission(&core, request) {
                // As after an expiry, all streams end, and the next handshake refuses the peer.
                request
                    .conn
                    .connection
                    .close(CloseCode::TicketExpired, &why.to_string());
            }
        }
    }

    /// A class that all voters require, and that an admitted writer does not check.
    pub(crate) fn class_omitted_by(&self, writer: &MemberId) -> Option<String> {
        let core = self.core();
        core.declarations
            .omitted_class(core.declared.get(writer)?)
            .cloned()
    }

    /// The refusal of a peer that would serve nodes without a ticket which all voters require.
    fn omission(&self, core: &MemberState, request: &JoinRequest) -> Option<Refusal> {
        let theirs = self.declaration_in(core, &request.conn, &request.presence)?;
        let class = core.declarations.omitted_class(&theirs)?;
        // The group chooses its voters, so a deployment may reach a spare writer last. That writer gets no vote, and is reported.
        if self.is_spare_writer(core, &request.conn) {
            return None;
        }
        Some(Refusal::BadOptions(format!(
            "the options differ, as all voters require tickets of class `{class}`; require them too, or declare `withdraw_ticket = {class:?}`"
        )))
    }

    /// Whether the peer is a writer that holds the group's state already, and has no vote.
    fn is_spare_writer(&self, core: &MemberState, conn: &PeerConnection) -> bool {
        // A writer outside the membership names its charter only in its stance, which precedes its declaration.
        let stance = core.stances.get(&conn.connection.peer());
        let followed = stance
            .filter(|(on, _)| *on == conn.connection.stable_id())
            .and_then(|(_, it)| it.follows.or(it.stranded.map(|log| log.charter_id)))
            .map(|id| *id.as_bytes());
        let Some(held) = conn.admissions.written_charter(self.group()).or(followed) else {
            return false;
        };
        let own = core.claim.as_ref().map(|it| it.charter.charter_id);
        let mut voters = core.declarations.voters.keys();
        own.is_none_or(|id| *id.as_bytes() == held)
            && voters.all(|voter| voter.peer != conn.connection.peer())
    }

    /// Records the join request of a peer whose presence is compatible, and checks its tickets.
    pub(crate) fn request_join(&self, conn: &PeerConnection, presence: &Presence) {
        let mut core = self.core();
        let peer = conn.connection.peer();
        let before = core.join_requests.remove(&peer);
        let before = before.filter(|before| before.conn.is_on(&conn.connection));
        let join_request = JoinRequest {
            conn: conn.clone(),
            presence: presence.clone(),
            admitted: false,
            denial: None,
            refused: None,
            admits: before.and_then(|before| before.admits),
        };
        core.join_requests.insert(peer, join_request);
        // If the peer is still unknown or has no valid tickets, the next review checks it again.
        if self.examine(&mut core, peer).is_some() {
            conn.admissions.schedule_review();
        }
    }

    /// Rechecks all peers that are not admitted yet. Returns the time of the next scheduled check,
    /// if any.
    pub(crate) fn examine_all(&self) -> Option<SystemTime> {
        if self.is_open() {
            return None;
        }
        let mut core = self.core();
        let waiting = core.join_requests.iter().filter(|(_, a)| !a.admitted);
        let waiting: Vec<PeerId> = waiting.map(|(peer, _)| *peer).collect();
        if waiting.is_empty() {
            return None;
        }
        let again = waiting.into_iter();
        let again = again.filter_map(|peer| self.examine(&mut core, peer));
        let again = again.min();
        drop(core);
        self.news.notify_one();
        again
    }

    /// Checks a peer's tickets and sends it the result. Returns when to check again.
    fn examine(&self, core: &mut MemberState, peer: PeerId) -> Option<SystemTime> {
        let group = self.group();
        let omission = self.omission(core, core.join_requests.get(&peer)?);
        if let Some(why) = omission {
            // The tickets stay unchecked, because each new authorization would start the next review.
            self.deny(core, peer, why);
            return None;
        }
        let join_request = core.join_requests.get_mut(&peer)?;
        match join_request.conn.admissions.admit(group, self.tickets()) {
            Ok(()) => {
                join_request.admitted = true;
                join_request.denial = None;
                let to = join_request.presence.boot;
                join_request.conn.send(Control::Admitted { group, to });
                core.show_refusal(peer);
                self.welcome(core, peer);
                None
            }
            Err(NotAdmitted::Unknown) => None,
            Err(NotAdmitted::Denied(denial)) if denial.is_pending => denial.again,
            Err(NotAdmitted::Denied(denial)) => {
                let again = denial.again;
                self.deny(core, peer, denial.into());
                again
            }
        }
    }

    /// Sends a refusal to the peer, unless it repeats the last one.
    fn deny(&self, core: &mut MemberState, peer: PeerId, why: Refusal) {
        if let Some(join_request) = core.join_requests.get_mut(&peer)
            && join_request.denial.as_ref() != Some(&why)
        {
            let group = self.group();
            join_request.denial = Some(why.clone());
            join_request.conn.send(Control::Refused { group, why });
            core.show_refusal(peer);
            core.notices.push_back(Notice::PeersChanged);
        }
    }

    /// Opens the peer session if both sides have admitted each other and the session is not open
    /// yet.
    fn welcome(&self, core: &mut MemberState, peer: PeerId) {
        let me = core.me.boot;
        let join_request = core.join_requests.get(&peer);
        let join_request = join_request.filter(|a| a.admitted && a.admits == Some(me));
        let Some(JoinRequest { conn, presence, .. }) = join_request else {
            return;
        };
        let peer_session = core.peer_sessions.get(&peer);
        if peer_session.is_some_and(|peer_session| peer_session.is(conn, presence)) {
            return;
        }
        let (conn, presence) = (conn.clone(), presence.clone());
        self.open_session(core, &conn, &presence);
    }

    /// Records that a peer has admitted the local incarnation `to`.
    pub(crate) fn admitted(&self, conn: &PeerConnection, to: u64) {
        let mut core = self.core();
        let peer = conn.connection.peer();
        if let Some(join_request) = core.join_requests.get_mut(&peer)
            && join_request.conn.is_on(&conn.connection)
        {
            join_request.admits = Some(to);
            join_request.refused = None;
            core.show_refusal(peer);
            self.welcome(&mut core, peer);
        }
        drop(core);
        self.news.notify_one();
    }
}

impl MemberState {
    pub(crate) fn refused_by(&mut self, peer: PeerId, why: Refusal) {
        match self.join_requests.get_mut(&peer) {
            Some(join_request) => {
                join_request.refused = Some(why);
                self.show_refusal(peer);
            }
            None => self.remember_refusal(peer, PeerRefusal::Received(why)),
        }
    }

    /// Updates the refusal that the status shows for a peer. A local denial takes precedence over
    /// the peer's refusal.
    fn show_refusal(&mut self, peer: PeerId) {
        let join_request = self.join_requests.get(&peer);
        let own = join_request.and_then(|a| a.denial.clone());
        let received = join_request.and_then(|a| a.refused.clone().map(PeerRefusal::Received));
        match own.map(PeerRefusal::Sent).or(received) {
            Some(why) => self.remember_refusal(peer, why),
            None => drop(self.refusals.remove(&peer)),
        }
    }

    pub(crate) fn remove_join_request(&mut self, peer: PeerId, boot: u64) {
        let join_request = self.join_requests.get(&peer);
        let Some(join_request) = join_request.filter(|a| a.presence.boot == boot) else {
            return;
        };
        join_request
            .conn
            .admissions
            .forget(&join_request.presence.group);
        self.join_requests.remove(&peer);
    }
}
