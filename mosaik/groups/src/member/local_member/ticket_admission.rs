//! Admits peers to a group that requires tickets.
//!
//! Two members check each other's tickets and send `Admitted` if the tickets are valid. The peer
//! session opens only after both have done so. Otherwise, one side could send messages that the
//! other side ignores. Control messages are ordered and `Admitted` is sent first, so every later
//! message finds an open session. During a deployment, only one of the two may require tickets.

use std::time::SystemTime;

use mosaik_base::id::{MemberId, PeerId};
use mosaik_net::{tickets::NotAdmitted, transport::CloseCode};

use super::{LocalMember, MemberState, Notice, records::JoinRequest};
use crate::{
    common::{error::Refusal, status::PeerRefusal},
    member::peers::PeerConnection,
    message::peer::{Control, Presence},
};

impl LocalMember {
    /// A class that all voters require, and that an admitted writer does not check.
    pub(crate) fn class_omitted_by(&self, writer: &MemberId) -> Option<String> {
        let core = self.core();
        core.declarations
            .omitted_class(core.roster.declaration(writer)?)
            .cloned()
    }

    /// Rechecks all peers that are not admitted yet. Returns the time of the next scheduled check,
    /// if any.
    pub(crate) fn examine_all(&self) -> Option<SystemTime> {
        if self.tickets().is_empty() {
            return None;
        }
        let mut core = self.core();
        let waiting = core
            .roster
            .join_requests()
            .filter(|request| !request.admitted);
        let waiting: Vec<PeerId> = waiting
            .map(|request| request.conn.connection.peer())
            .collect();
        if waiting.is_empty() {
            return None;
        }
        let again = waiting.into_iter();
        let again = again.filter_map(|peer| core.examine(peer));
        let again = again.min();
        drop(core);
        self.news.notify_one();
        again
    }
}

impl MemberState {
    /// Whether this member or the peer requires tickets, so that both wait for `Admitted`.
    pub(super) fn requires_tickets(&self, presence: &Presence) -> bool {
        !self.resolved.member_tickets.is_empty() || presence.declaration.classes().next().is_some()
    }

    /// Records the join request of a peer whose presence is compatible, and checks its tickets.
    pub(super) fn request_join(&mut self, conn: &PeerConnection, presence: &Presence) {
        let record = self.roster.connect(conn);
        let before = record.join_request.take();
        let join_request = JoinRequest {
            conn: conn.clone(),
            presence: presence.clone(),
            admitted: false,
            denial: None,
            refused: None,
            // The peer's verdict on this member does not depend on the peer's own presence.
            admits: before.and_then(|before| before.admits),
        };
        record.join_request = Some(Box::new(join_request));
        self.resume_admission(conn);
    }

    /// Checks the tickets of a peer that waits for its admission.
    pub(super) fn resume_admission(&mut self, conn: &PeerConnection) {
        let peer = conn.connection.peer();
        let request = self.roster.join_request(&peer);
        let waits = request.is_some_and(|request| !request.admitted);
        // If the peer is still unknown or has no valid tickets, the next review checks it again.
        if waits && self.examine(peer).is_some() {
            conn.admissions.schedule_review();
        }
    }

    /// Checks a peer's tickets and sends it the result. Returns when to check again.
    fn examine(&mut self, peer: PeerId) -> Option<SystemTime> {
        let group = self.group;
        let request = self.roster.join_request(&peer)?;
        if let Some(why) = self.omission(request) {
            // The peer may have presented itself before this member existed. The answer to this member's presence then
            // brings the profile, which shows whether the peer is a spare writer.
            self.roster.profile_on(&request.conn)?;
            // The tickets stay unchecked, because each new authorization would start the next review.
            self.deny(peer, why);
            return None;
        }
        let join_request = self.roster.join_request_mut(&peer)?;
        match join_request
            .conn
            .admissions
            .admit(group, &self.resolved.member_tickets)
        {
            Ok(()) => {
                join_request.admitted = true;
                join_request.denial = None;
                let to = join_request.presence.boot;
                join_request.conn.send(Control::Admitted { group, to });
                self.show_refusal(peer);
                self.welcome(peer);
                None
            }
            Err(NotAdmitted::Unknown) => None,
            Err(NotAdmitted::Denied(denial)) if denial.is_pending => denial.again,
            Err(NotAdmitted::Denied(denial)) => {
                let again = denial.again;
                self.deny(peer, denial.into());
                again
            }
        }
    }

    /// Sends a refusal to the peer, unless it repeats the last one.
    fn deny(&mut self, peer: PeerId, why: Refusal) {
        if let Some(join_request) = self.roster.join_request_mut(&peer)
            && join_request.denial.as_ref() != Some(&why)
        {
            let group = self.group;
            join_request.denial = Some(why.clone());
            join_request.conn.send(Control::Refused { group, why });
            self.show_refusal(peer);
            self.notices.push_back(Notice::PeersChanged);
        }
    }

    /// Opens the peer session if both sides have admitted each other and the session is not open
    /// yet.
    fn welcome(&mut self, peer: PeerId) {
        let me = self.me.boot;
        let join_request = self.roster.join_request(&peer);
        let join_request =
            join_request.filter(|request| request.admitted && request.admits == Some(me));
        let Some(JoinRequest { conn, presence, .. }) = join_request else {
            return;
        };
        let peer_session = self.roster.session(&peer);
        if peer_session.is_some_and(|peer_session| peer_session.is(conn, presence)) {
            return;
        }
        let conn = conn.clone();
        let presence = presence.clone();
        self.open_session(&conn, &presence);
    }

    /// Records that a peer has admitted the local incarnation `to`.
    pub(super) fn on_admitted(&mut self, conn: &PeerConnection, to: u64) {
        let peer = conn.connection.peer();
        if let Some(join_request) = self.roster.join_request_mut(&peer)
            && join_request.conn.is_on(&conn.connection)
        {
            join_request.admits = Some(to);
            join_request.refused = None;
            self.show_refusal(peer);
            self.welcome(peer);
        }
    }

    /// Judges all peers again, after the voters' declarations have changed.
    pub(super) fn review_classes(&self) {
        for request in self.roster.join_requests() {
            if !request.admitted {
                request.conn.admissions.schedule_review();
            } else if let Some(why) = self.omission(request) {
                // As after an expiry, all streams end, and the next handshake refuses the peer.
                request
                    .conn
                    .connection
                    .close(CloseCode::TicketExpired, &why.to_string());
            }
        }
    }

    /// The refusal of a peer that would serve nodes without a ticket which all voters require.
    fn omission(&self, request: &JoinRequest) -> Option<Refusal> {
        let theirs = &request.presence.declaration;
        let class = self.declarations.omitted_class(theirs)?;
        // The group chooses its voters, so a deployment may reach a spare writer last. That writer gets no vote, and is reported.
        if self.is_spare_writer(&request.conn) {
            return None;
        }
        Some(Refusal::BadOptions(format!(
            "the options differ, as all voters require tickets of class `{class}`; require them too, or declare `withdraw_ticket = {class:?}`"
        )))
    }

    /// Whether the peer is a writer that holds the group's state already, and has no vote.
    fn is_spare_writer(&self, conn: &PeerConnection) -> bool {
        // A writer outside the membership names its charter only in its stance.
        let followed = self
            .roster
            .stance_on(conn)
            .and_then(|stance| stance.follows.or(stance.stranded.map(|log| log.charter_id)))
            .map(|id| *id.as_bytes());
        let Some(held) = conn.admissions.written_charter(self.group).or(followed) else {
            return false;
        };
        let own = self.claim.as_ref().map(|claim| claim.charter.charter_id);
        let mut voters = self.declarations.voters.keys();
        own.is_none_or(|id| *id.as_bytes() == held)
            && voters.all(|voter| voter.peer != conn.connection.peer())
    }

    pub(super) fn refused_by(&mut self, peer: PeerId, why: Refusal) {
        match self.roster.join_request_mut(&peer) {
            Some(join_request) => {
                join_request.refused = Some(why);
                self.show_refusal(peer);
            }
            None => self.roster.note_refusal(peer, PeerRefusal::Received(why)),
        }
    }

    /// Updates the refusal that the status shows for a peer. A local denial takes precedence over
    /// the peer's refusal.
    fn show_refusal(&mut self, peer: PeerId) {
        let join_request = self.roster.join_request(&peer);
        let own = join_request.and_then(|request| request.denial.clone());
        let received =
            join_request.and_then(|request| request.refused.clone().map(PeerRefusal::Received));
        match own.map(PeerRefusal::Sent).or(received) {
            Some(why) => self.roster.note_refusal(peer, why),
            None => self.roster.forget_refusal(&peer),
        }
    }
}
