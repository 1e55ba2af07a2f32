//! Handles a group's control messages and updates its peer sessions.

use tracing::warn;

use super::{Claimed, LocalMember, MAX_REMEMBERED, MemberState, Notice, PeerSession};
use crate::{
    groups::{
        common::{error::Refusal, status::PeerRefusal},
        member::peers::PeerConnection,
        message::peer::{Control, LastMembership, LeaveReason, Presence, Report},
        proto::{
            founding::{
                charter::CharterId,
                message::{Input, Message},
            },
            membership::Death,
            quiesce,
            rollback::Rollback,
        },
    },
    id::{MemberId, PeerId},
    rt,
    transport::Connection,
};

impl LocalMember {
    pub(crate) fn received(&self, conn: &PeerConnection, message: Control) {
        let peer = conn.connection.peer();
        match message {
            Control::Present(presence) => {
                // A replica that has started again reports only a health that is not the default.
                self.core().attendances.forget_health(&peer);
                self.present(conn, &presence);
            }
            Control::Absent {
                boot,
                leave_reason,
                last_membership,
                ..
            } => {
                // The peer may open the group again with other keys. A new incarnation keeps them.
                if leave_reason != Some(LeaveReason::Replaced) {
                    conn.admissions.forget_key_refusal(&self.group());
                }
                self.absent(peer, boot, leave_reason, last_membership);
            }
            Control::Refused { why, .. } => self.refused(conn, why),
            Control::Admitted { to, .. } => self.admitted(conn, to),
            Control::Founding {
                from, to, message, ..
            } => self.founding_message(conn, from, to, message),
            Control::Withdrawn { from, .. } => self.withdrawn(peer, from),
            Control::Leaving { boot, .. } => self.leaving(peer, boot),
            Control::Removed { from, to, .. } => self.removed(conn, from, to),
            Control::RolledBack { to, rollback, .. } => self.rolled_back(conn, to, rollback),
            Control::Survivor {
                from, to, report, ..
            } => self.reported(conn, from, to, report),
            Control::Quiesce {
                charter_id,
                from,
                to,
                message,
                ..
            } => self.quiesce(conn, charter_id, (from, to), message),
            Control::Health {
                charter_id,
                from: boot,
                health,
                ..
            } => {
                let from = MemberId { peer, boot };
                self.core().attendances.set_health(from, charter_id, health);
                self.news.notify_one();
            }
            Control::Standing { standing, .. } => self.record_standing(peer, standing),
            Control::Stance { stance, .. } => self.record_stance(conn, stance),
            Control::Build {
                build,
                started,
                end,
                ..
            } => self.record_run(conn, build, started, end),
            // The peer table holds the reason.
            Control::Sick { .. } | Control::HasValues { .. } => {
                self.core().notices.push_back(Notice::PeersChanged);
                self.news.notify_one();
            }
            // The peer table passes this message together with its presence.
            Control::Declared { .. } => {}
            // These messages do not belong to a group.
            Control::Beat | Control::Echo { .. } | Control::Echoed { .. } | Control::Clock(_) => {}
            // Only the first release sends this message. Each charter decides for itself.
            Control::Verdict { .. } => {}
        }
    }

    /// Handles a peer's announcement that it participates in the group.
    pub(crate) fn present(&self, conn: &PeerConnection, presence: &Presence) {
        self.core().strangers.remove(&conn.connection.peer());
        self.send_standing(conn);
        self.send_stance(conn);
        self.send_declaration(conn);
        self.examine_presence(conn, presence);
    }

    /// Admits or refuses a peer, once its options are known.
    pub(super) fn examine_presence(&self, conn: &PeerConnection, presence: &Presence) {
        let peer = conn.connection.peer();
        if self.awaits_declaration(conn, presence) {
            // A session with the peer's earlier options must not serve its new member.
            self.lost(&conn.connection);
        } else if let Err(why) = self.compare(conn, presence) {
            let has_fit_settings = self.compare_settings(conn, presence).is_ok();
            // A session exists if one side has changed its base schema.
            self.lost(&conn.connection);
            let mut core = self.core();
            core.remember_refusal(peer, PeerRefusal::Sent(why.clone()));
            if matches!(why, Refusal::Machine | Refusal::Signature { .. })
                && has_fit_settings
                && core.strangers.len() < MAX_REMEMBERED
            {
                core.announcements += 1;
                let stranger = (core.announcements, conn.connection.clone());
                core.strangers.insert(peer, stranger);
            }
            drop(core);
            conn.send(Control::Refused {
                group: self.group(),
                why,
            });
        } else if conn.admissions.refuses_key(&self.group()) {
            self.core().refused_by(peer, Refusal::Key);
        } else if self.doubts(conn) {
            self.lost(&conn.connection);
            let mut core = self.core();
            core.announcements += 1;
            let stranger = (core.announcements, conn.connection.clone());
            core.strangers.insert(peer, stranger);
            core.doubted.insert(peer, (conn.connection.clone(), false));
        } else if self.is_open() && !self.requires_tickets(conn, presence) {
            self.open_session(&mut self.core(), conn, presence);
        } else {
            self.request_join(conn, presence);
        }
        self.news.notify_one();
    }

    /// Opens a session with an admitted peer, unless the peer's disk was rolled back.
    pub(super) fn open_session(
        &self,
        core: &mut MemberState,
        conn: &PeerConnection,
        presence: &Presence,
    ) {
        let member = MemberId {
            peer: conn.connection.peer(),
            boot: presence.boot,
        };
        core.refusals.remove(&member.peer);
        if presence.rolled_back {
            // The peer already knows of its rollback.
            core.exclude_rolled_back(member, conn.clone());
            return;
        }
        let found = presence.found;
        if let Some(Err(rollback)) = found.map(|found| core.promises.found(member, found)) {
            core.exclude_rolled_back(member, conn.clone());
            warn!(%member, %rollback, "a member is not admitted");
            conn.send(Control::RolledBack {
                group: self.group(),
                to: member.boot,
                rollback,
            });
            return;
        }
        core.rolled_back_peers.remove(&member.peer);
        if presence.writer {
            let process = (member.boot, found.map(|found| found.process));
            core.attendances.arrived(member.peer, process);
        }
        let peer_session = PeerSession {
            member,
            writer: presence.writer,
            durable: presence.terms.durable,
            terms: presence.terms,
            is_free: false,
            preference: presence.preference,
            announced: presence.announced.clone(),
            serial: core.announcements,
            claim: None,
            report: None,
            conn: conn.clone(),
        };
        if let Some(before) = core.peer_sessions.insert(member.peer, peer_session)
            && before.member != member
        {
            core.send(Input::PeerDisconnected(before.member));
            core.died(before.member, Death::Superseded);
        }
        core.announcements += 1;
        self.note_declaration(core, conn, presence);
        core.lost.remove(&member);
        if core.latest.len() < MAX_REMEMBERED || core.latest.contains_key(&member.peer) {
            core.latest.insert(member.peer, member.boot);
        }
        core.connected(member, self.resolved.durable);
        core.notices.push_back(Notice::PeerConnected(member));
    }

    /// Checks the peer's terms, key proof and method signatures.
    fn compare(&self, conn: &PeerConnection, presence: &Presence) -> Result<(), Refusal> {
        let settings = self.compare_settings(conn, presence);
        if settings != Err(Refusal::Key) && presence.terms.fingerprint != self.terms().fingerprint {
            return Err(Refusal::Machine);
        }
        settings.and_then(|()| self.shared.program().compare(&presence.announced))
    }

    /// Whether the peer's base must be fetched although the digests match. Digests do not cover the order
    /// within a type that has aliases, or fixed lengths. For aliases, the member without values checks.
    fn doubts(&self, conn: &PeerConnection) -> bool {
        let schemas = self.shared.program().schemas();
        let has_values = schemas.upgrade().has_values;
        let is_known = |(on, is_equal): &(Connection, bool)| *is_equal && conn.is_on(on);
        let base = &schemas.get().base;
        // A member with another length may have founded its own charter, and must stay apart.
        (base.has_lengths() || (!has_values && base.has_aliases()))
            && !self
                .core()
                .doubted
                .get(&conn.connection.peer())
                .is_some_and(is_known)
    }

    /// Checks everything except the types.
    fn compare_settings(&self, conn: &PeerConnection, presence: &Presence) -> Result<(), Refusal> {
        conn.check_key(self.keys(), presence)?;
        self.compare_options(conn, presence)
    }

    /// Handles a peer's announcement that it no longer participates.
    fn absent(
        &self,
        peer: PeerId,
        boot: u64,
        leave_reason: Option<LeaveReason>,
        last_membership: Option<LastMembership>,
    ) {
        let member = MemberId { peer, boot };
        let mut core = self.core();
        core.strangers.remove(&peer);
        core.remove_join_request(peer, boot);
        core.other_runs.remove(&peer);
        core.attendances.departed(&peer);
        let disk_rollback = core.rolled_back_peers.get(&peer);
        if disk_rollback.is_some_and(|(known, _)| *known == member) {
            core.rolled_back_peers.remove(&peer);
            if leave_reason == Some(LeaveReason::Left) {
                core.note_left(member);
            }
        }
        if core
            .peer_sessions
            .get(&peer)
            .is_some_and(|peer_session| peer_session.member == member)
        {
            let durable = core
                .peer_sessions
                .remove(&peer)
                .is_some_and(|peer_session| peer_session.durable);
            core.lose(member);
            core.record_last_membership(member, last_membership);
            match leave_reason {
                None => {}
                // A durable member keeps its log and can return.
                Some(LeaveReason::Shutdown) if durable => {}
                Some(LeaveReason::Shutdown) => core.died(member, Death::Departed),
                Some(LeaveReason::Left) => {
                    core.note_left(member);
                    core.died(member, Death::Departed);
                }
                Some(LeaveReason::Replaced) => core.died(member, Death::Superseded),
            }
        }
        drop(core);
        self.news.notify_one();
    }

    /// Records that a peer refused this member.
    fn refused(&self, conn: &PeerConnection, why: Refusal) {
        if why == Refusal::Key {
            // With a second key, this member may have accepted the peer, which ignores that session.
            conn.admissions.record_key_refusal(self.group());
            self.lost(&conn.connection);
        }
        let mut core = self.core();
        // Types are compared on both sides alike. The local result covers the latest base schemas.
        if matches!(why, Refusal::Machine | Refusal::Signature { .. }) {
            return;
        }
        core.refused_by(conn.connection.peer(), why);
        core.notices.push_back(Notice::PeersChanged);
        drop(core);
        self.news.notify_one();
    }

    /// Removes all state that belongs to a closed connection.
    pub(crate) fn lost(&self, connection: &Connection) {
        let mut core = self.core();
        let peer = connection.peer();
        let on = |conn: &PeerConnection| conn.is_on(connection);
        core.strangers
            .retain(|_, (_, known)| known.stable_id() != connection.stable_id());
        core.other_runs
            .retain(|_, (known, _)| known.stable_id() != connection.stable_id());
        core.doubted
            .retain(|_, (known, _)| known.stable_id() != connection.stable_id());
        if core
            .rolled_back_peers
            .get(&peer)
            .is_some_and(|(_, conn)| on(conn))
        {
            core.rolled_back_peers.remove(&peer);
        }
        core.join_requests
            .retain(|_, join_request| !on(&join_request.conn));
        if core
            .peer_sessions
            .get(&peer)
            .is_some_and(|peer_session| on(&peer_session.conn))
            && let Some(peer_session) = core.peer_sessions.remove(&peer)
        {
            core.lose(peer_session.member);
            core.attendances.forget_health(&peer);
        }
        drop(core);
        self.news.notify_one();
    }

    fn founding_message(&self, conn: &PeerConnection, from: u64, to: u64, message: Message) {
        let mut core = self.core();
        let Some(from) = core.sender(conn, from, to) else {
            return;
        };
        if matches!(&message, Message::Accepted(charter) if self.ignores(&core, charter)) {
            return;
        }
        let peer = from.peer;
        if let (Message::Established(claim), Some(peer_session)) =
            (&message, core.peer_sessions.get_mut(&peer))
        {
            peer_session.claim = Some(Claimed::new(claim));
            if !core.writer {
                let charter = claim.charter.clone();
                core.notices.push_back(Notice::Announced(charter));
            }
        }
        let mut is_unfit_founder = false;
        if let Some(session) = core.peer_sessions.get_mut(&peer) {
            session.is_free = matches!(message, Message::Free { .. });
            is_unfit_founder =
                session.is_free && self.resolved.founds_with(&session.terms).is_err();
        }
        // All other messages pass, because a founder may have been edited after it has accepted a charter.
        if !is_unfit_founder {
            core.send(Input::Received { from, message });
        }
        if core.founding_senders.len() < MAX_REMEMBERED {
            core.founding_senders.insert(peer);
        }
        drop(core);
        self.news.notify_one();
    }

    /// A member no longer announces its charter.
    fn withdrawn(&self, peer: PeerId, boot: u64) {
        let member = MemberId { peer, boot };
        let mut core = self.core();
        if let Some(peer_session) = core.peer_sessions.get_mut(&peer)
            && peer_session.member == member
        {
            peer_session.claim = None;
        }
        core.send(Input::Withdrawn(member));
        core.notices.push_back(Notice::PeersChanged);
        drop(core);
        self.news.notify_one();
    }

    /// Records that a member wants to leave permanently.
    fn leaving(&self, peer: PeerId, boot: u64) {
        let mut core = self.core();
        let member = MemberId { peer, boot };
        if core
            .peer_sessions
            .get(&peer)
            .is_some_and(|peer_session| peer_session.member == member)
        {
            core.note_left(member);
            core.notices.push_back(Notice::PeersChanged);
        }
        drop(core);
        self.news.notify_one();
    }

    /// Handles a leader's notice that this member was removed.
    fn removed(&self, conn: &PeerConnection, from: u64, to: u64) {
        let mut core = self.core();
        if core.sender(conn, from, to).is_some() {
            core.notices.push_back(Notice::Removed { boot: to });
            drop(core);
            self.news.notify_one();
        }
    }

    /// Handles a peer's report that the local disk was rolled back.
    fn rolled_back(&self, conn: &PeerConnection, to: u64, rollback: Rollback) {
        let mut core = self.core();
        let from = conn.connection.peer();
        // Trust only a peer that has proved that it belongs to the group.
        if core.peer_sessions.contains_key(&from) && core.me.boot == to {
            let notice = Notice::RolledBack {
                boot: to,
                from,
                rollback,
            };
            core.notices.push_back(notice);
            drop(core);
            self.news.notify_one();
        }
    }

    /// A member reports that the quorum of its charter is lost.
    fn reported(&self, conn: &PeerConnection, from: u64, to: u64, report: Report) {
        let mut core = self.core();
        if let Some(from) = core.sender(conn, from, to)
            && let Some(peer_session) = core.peer_sessions.get_mut(&from.peer)
        {
            peer_session.report = Some((rt::now(), report));
        }
        drop(core);
        self.news.notify_one();
    }

    fn quiesce(
        &self,
        conn: &PeerConnection,
        charter_id: CharterId,
        (from, to): (u64, u64),
        message: quiesce::Message,
    ) {
        let mut core = self.core();
        if let Some(from) = core.sender(conn, from, to) {
            core.notices.push_back(Notice::Quiesce {
                charter_id,
                from,
                message,
            });
            drop(core);
            self.news.notify_one();
        }
    }

    /// Notifies the driver that a member's node heartbeats timed out while the group was quiesced.
    pub(crate) fn silent(&self) {
        self.core().notices.push_back(Notice::Silent);
        self.news.notify_one();
    }
}

impl MemberState {
    fn note_left(&mut self, member: MemberId) {
        if self.left.len() >= MAX_REMEMBERED {
            // Each restart of a volatile peer adds a member. The leader removes a forgotten member by its silence.
            self.left.pop_first();
        }
        self.left.insert(member);
    }
}
