//! Handles a group's control messages and updates its peer sessions.

use mosaik_base::{
    id::{MemberId, PeerId},
    rt,
};
use mosaik_net::transport::Connection;

use super::{
    LocalMember, MemberState, Notice,
    handshake::Handshake,
    records::{Admission, Claimed},
};
use crate::{
    common::error::Refusal,
    member::peers::PeerConnection,
    message::peer::{Control, LastMembership, LeaveReason, Presence, Report},
    proto::{
        founding::message::{Input, Message},
        membership::Death,
        rollback::Rollback,
    },
};

impl LocalMember {
    /// Handles a message that has arrived on a peer's current connection.
    pub(crate) fn received(&self, conn: &PeerConnection, message: Control) {
        if let Control::Present(presence, profile) = message {
            self.core().on_profile(conn, profile);
            self.present(conn, &presence);
            return;
        }
        match &message {
            // The peer may open the group again with other keys. A new incarnation keeps them.
            Control::Absent { leave_reason, .. }
                if *leave_reason != Some(LeaveReason::Replaced) =>
            {
                conn.admissions.forget_key_refusal(&self.group());
            }
            // With a second key, this member may have accepted the peer, which ignores that session.
            Control::Refused {
                why: Refusal::Key, ..
            } => {
                conn.admissions.record_key_refusal(self.group());
                self.lost(&conn.connection);
            }
            Control::OutageEnded { task, .. } => {
                let is_admitted = self.core().roster.member_on(&conn.connection).is_some();
                if is_admitted {
                    self.shared()
                        .task_state
                        .outage_ends
                        .send_modify(|tasks| _ = tasks.insert(task.clone()));
                }
            }
            _ => {}
        }
        let has_news = self.core().handle(conn, message);
        if has_news {
            self.wake_driver();
        }
    }

    /// Handles a peer's announcement that it participates in the group.
    pub(crate) fn present(&self, conn: &PeerConnection, presence: &Presence) {
        // The peer may have taken another base schema, so the handshake decides anew.
        self.core().roster.connect(conn).stranger = None;
        conn.send(self.profile_message());
        Handshake::new(self, conn, presence).examine();
    }

    /// Removes all state that belongs to a connection, because it has closed or its peer is no longer admitted.
    pub fn lost(&self, connection: &Connection) {
        let mut core = self.core();
        if let Some(member) = core.roster.disconnect(connection) {
            core.lose(member);
        }
        drop(core);
        self.wake_driver();
    }
}

impl MemberState {
    /// Returns whether the driver needs a turn, as do the handlers below that can ignore their message.
    fn handle(&mut self, conn: &PeerConnection, message: Control) -> bool {
        let peer = conn.connection.peer();
        match message {
            Control::Absent {
                boot,
                leave_reason,
                last_membership,
                ..
            } => self.on_absent(MemberId { peer, boot }, leave_reason, last_membership),
            Control::Refused { why, .. } => return self.on_refused(peer, why),
            Control::Admitted { to, .. } => self.on_admitted(conn, to),
            Control::Founding {
                from, to, message, ..
            } => {
                let sender = self.sender(conn, from, to);
                return sender.is_some_and(|from| self.on_founding(from, message));
            }
            Control::Withdrawn { from: boot, .. } => self.on_withdrawn(MemberId { peer, boot }),
            Control::Leaving { boot, .. } => self.on_leaving(MemberId { peer, boot }),
            Control::Removed { from, to, .. } => match self.sender(conn, from, to) {
                Some(_) => self.notices.push_back(Notice::Removed { boot: to }),
                None => return false,
            },
            Control::RolledBack { to, rollback, .. } => {
                return self.on_rollback(peer, to, rollback);
            }
            Control::Survivor {
                from, to, report, ..
            } => self.on_report(conn, from, to, report),
            Control::Quiesce {
                charter_id,
                from,
                to,
                message,
                ..
            } => match self.sender(conn, from, to) {
                Some(from) => self.notices.push_back(Notice::Quiesce {
                    charter_id,
                    from,
                    message,
                }),
                None => return false,
            },
            // The next two messages can arrive before the session opens, so they need no admitted sender.
            Control::Profile { profile, .. } => self.on_profile(conn, profile),
            // The peer table holds the reason.
            Control::Sick { .. } => self.notices.push_back(Notice::PeersChanged),
            // This message goes to the handshake, which runs outside the lock.
            Control::Present(..) => return false,
            // Only the supervisors of the leader tasks act on this message.
            Control::OutageEnded { .. } => return false,
            // These messages do not belong to a group.
            Control::Beat | Control::Echo { .. } | Control::Echoed { .. } | Control::Clock(_) => {
                return false;
            }
        }
        true
    }

    /// Handles a peer's announcement that it no longer participates.
    fn on_absent(
        &mut self,
        member: MemberId,
        leave_reason: Option<LeaveReason>,
        last_membership: Option<LastMembership>,
    ) {
        // Only an admitted member is believed, because its death can permit a recovery.
        let Some(admission) = self.roster.depart(member) else {
            return;
        };
        if leave_reason == Some(LeaveReason::Left) {
            self.roster.note_left(member);
        }
        // A member with a rolled-back disk has no session to end.
        let Admission::Session(session) = admission else {
            return;
        };
        self.lose(member);
        if let Some(last) = last_membership {
            self.roster.note_last_membership(member, last);
        }
        match leave_reason {
            None => {}
            // A durable member keeps its log and can return.
            Some(LeaveReason::Shutdown) if session.durable => {}
            Some(LeaveReason::Shutdown | LeaveReason::Left) => self.died(member, Death::Departed),
            Some(LeaveReason::Replaced) => self.died(member, Death::Superseded),
        }
    }

    /// Records that a peer refused this member.
    fn on_refused(&mut self, peer: PeerId, why: Refusal) -> bool {
        // Types are compared on both sides alike. The local result covers the latest base schemas.
        if matches!(why, Refusal::Machine | Refusal::Signature { .. }) {
            return false;
        }
        self.refused_by(peer, why);
        self.notices.push_back(Notice::PeersChanged);
        true
    }

    fn on_founding(&mut self, from: MemberId, message: Message) -> bool {
        if matches!(&message, Message::Accepted(charter) if self.ignores(charter)) {
            return false;
        }
        let Some(session) = self.roster.session_mut(&from) else {
            return false;
        };
        if let Message::Established(claim) = &message {
            session.claim = Some(Claimed::new(claim));
            if !self.writer {
                // An observer runs no founding protocol that would tell its driver.
                self.notices
                    .push_back(Notice::Announced(claim.charter.clone()));
            }
        }
        session.is_free = matches!(message, Message::Free { .. });
        let is_unfit_founder =
            session.is_free && self.resolved.founds_with(&session.terms).is_err();
        // All other messages pass, because a founder may have been edited after it has accepted a charter.
        if !is_unfit_founder {
            self.send(Input::Received { from, message });
        }
        self.roster.note_founding_message(from.peer);
        true
    }

    /// Records that a member no longer announces its charter.
    fn on_withdrawn(&mut self, member: MemberId) {
        if let Some(session) = self.roster.session_mut(&member) {
            session.claim = None;
        }
        self.send(Input::Withdrawn(member));
        self.notices.push_back(Notice::PeersChanged);
    }

    /// Records that a member wants to leave permanently.
    fn on_leaving(&mut self, member: MemberId) {
        if self.roster.session_with(&member).is_some() {
            self.roster.note_left(member);
            self.notices.push_back(Notice::PeersChanged);
        }
    }

    /// Handles a peer's report that the disk of the local incarnation `boot` was rolled back.
    fn on_rollback(&mut self, from: PeerId, boot: u64, rollback: Rollback) -> bool {
        // Trust only a peer that has proved that it belongs to the group.
        if self.roster.session(&from).is_none() || self.me.boot != boot {
            return false;
        }
        self.notices.push_back(Notice::RolledBack {
            boot,
            from,
            rollback,
        });
        true
    }

    /// Records a member's report that the quorum of its charter is lost.
    fn on_report(&mut self, conn: &PeerConnection, from: u64, to: u64, report: Report) {
        if let Some(from) = self.sender(conn, from, to)
            && let Some(session) = self.roster.session_mut(&from)
        {
            session.report = Some((rt::now(), report));
        }
    }

    /// Returns the sender of a message, if incarnation `from` has a session on this connection and
    /// `to` is the local incarnation.
    fn sender(&self, conn: &PeerConnection, from: u64, to: u64) -> Option<MemberId> {
        let member = self.roster.member_on(&conn.connection)?;
        (member.boot == from && self.me.boot == to).then_some(member)
    }
}
