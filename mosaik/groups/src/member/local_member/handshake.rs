//! Decides whether a peer that presents itself gets a session.
//!
//! The peer must prove the group's key, and have compatible options and types. If either side requires tickets,
//! [those](super::ticket_admission) are checked next. Last, the peer's disk must still hold all that it has acknowledged.
//! A peer can present itself again on the same connection, for example as a new incarnation, and is then checked again.

use mosaik_base::id::MemberId;
use tracing::warn;

use super::{
    LocalMember, MemberState, Notice, PeerSession,
    records::{Admission, BaseCheck},
};
use crate::{
    common::{error::Refusal, status::PeerRefusal},
    member::peers::PeerConnection,
    message::peer::{Control, Presence},
    proto::{founding::message::Input, membership::Death},
};

/// The examination of one presence.
///
/// It takes the member's lock for each step, because other tasks call the member while they hold the schemas' lock.
/// The peer table handles one message at a time, so two handshakes never interleave.
pub(super) struct Handshake<'a> {
    member: &'a LocalMember,
    conn: &'a PeerConnection,
    presence: &'a Presence,
}

impl<'a> Handshake<'a> {
    pub(super) fn new(
        member: &'a LocalMember,
        conn: &'a PeerConnection,
        presence: &'a Presence,
    ) -> Self {
        Self {
            member,
            conn,
            presence,
        }
    }

    /// Admits or refuses the peer.
    pub(super) fn examine(&self) {
        let Self {
            member,
            conn,
            presence,
        } = *self;
        if self.has_new_options() {
            // An admission with the peer's earlier options must not serve its new member.
            member.lost(&conn.connection);
        }
        if let Err(why) = self.compare() {
            self.refuse(why);
        } else if conn.admissions.refuses_key(&member.group()) {
            // The peer has rejected this member's key, so it would ignore the session.
            member
                .core()
                .refused_by(conn.connection.peer(), Refusal::Key);
        } else if self.doubts_base() {
            // The driver fetches the peer's base, and repeats the handshake if that base is equal.
            member.lost(&conn.connection);
            let mut core = member.core();
            core.roster.note_stranger(conn);
            core.roster.connect(conn).base_check = Some(BaseCheck::Pending);
        } else {
            let mut core = member.core();
            if core.requires_tickets(presence) {
                core.request_join(conn, presence);
            } else {
                core.open_session(conn, presence);
            }
        }
        member.wake_driver();
    }

    /// Whether the peer has opened the group again with other options, on the same connection and without a goodbye.
    fn has_new_options(&self) -> bool {
        let core = self.member.core();
        let peer = self.conn.connection.peer();
        let earlier = match core.roster.join_request(&peer) {
            Some(request) => Some(&request.presence.declaration),
            None => core
                .roster
                .session(&peer)
                .map(|session| &session.declaration),
        };
        earlier.is_some_and(|earlier| *earlier != self.presence.declaration)
    }

    /// Checks the peer's terms, key proof and method signatures.
    fn compare(&self) -> Result<(), Refusal> {
        let settings = self.compare_settings();
        // A peer without the key learns nothing about the types.
        if settings != Err(Refusal::Key)
            && self.presence.terms.fingerprint != self.member.terms().fingerprint
        {
            return Err(Refusal::Machine);
        }
        settings?;
        self.member
            .shared
            .program()
            .compare(&self.presence.announced)
    }

    /// Checks everything except the types.
    fn compare_settings(&self) -> Result<(), Refusal> {
        self.conn.check_key(self.member.keys(), self.presence)?;
        let own = &self.member.declarations().own;
        match own.admits(&self.presence.declaration) {
            true => Ok(()),
            false => Err(Refusal::Options),
        }
    }

    fn refuse(&self, why: Refusal) {
        let Self { member, conn, .. } = *self;
        let only_types_differ = self.compare_settings().is_ok()
            && matches!(why, Refusal::Machine | Refusal::Signature { .. });
        // A session exists if one side has changed its base schema.
        member.lost(&conn.connection);
        let mut core = member.core();
        core.roster
            .note_refusal(conn.connection.peer(), PeerRefusal::Sent(why.clone()));
        if only_types_differ && core.roster.has_room_for_stranger() {
            // This refusal is not final, because the driver may adopt the peer's base.
            core.roster.note_stranger(conn);
        }
        drop(core);
        conn.send(Control::Refused {
            group: member.group(),
            why,
        });
    }

    /// Whether the peer's base must be fetched although the digests match. Digests do not cover the order
    /// within a type that has aliases, or fixed lengths. For aliases, the member without values checks.
    fn doubts_base(&self) -> bool {
        let schemas = self.member.shared.program().schemas();
        let has_values = schemas.upgrade().has_values;
        let base = &schemas.get().base;
        // A member with another length may have founded its own charter, and must stay apart.
        let needs_check = base.has_lengths() || (!has_values && base.has_aliases());
        needs_check
            && self.member.core().roster.connect(self.conn).base_check != Some(BaseCheck::Equal)
    }
}

impl MemberState {
    /// Opens a session with an admitted peer, unless the peer's disk was rolled back. The caller must wake the driver.
    pub(super) fn open_session(&mut self, conn: &PeerConnection, presence: &Presence) {
        let member = MemberId {
            peer: conn.connection.peer(),
            boot: presence.boot,
        };
        self.roster.forget_refusal(&member.peer);
        if presence.rolled_back {
            // The peer already knows of its rollback.
            self.exclude_rolled_back(member, conn);
            return;
        }
        if let Some(found) = presence.found
            && let Err(rollback) = self.promises.found(member, found)
        {
            self.exclude_rolled_back(member, conn);
            warn!(%member, %rollback, "a member is not admitted");
            conn.send(Control::RolledBack {
                group: self.group,
                to: member.boot,
                rollback,
            });
            return;
        }
        if presence.writer {
            let process = presence.found.map(|found| found.process);
            self.roster.note_process(member, process);
            // A durable member keeps its log, and can return in another process.
            if !presence.terms.durable {
                self.roster.note_node_boot(member, conn.connection.boot());
            }
        }
        let session = PeerSession {
            member,
            writer: presence.writer,
            durable: presence.terms.durable,
            terms: presence.terms,
            is_free: false,
            declaration: presence.declaration.clone(),
            announced: presence.announced.clone(),
            serial: self.roster.announcements(),
            claim: None,
            report: None,
            conn: conn.clone(),
        };
        if let Some(before) = self.roster.open_session(session)
            && before != member
        {
            // A peer runs one incarnation at a time, so the earlier one is dead.
            self.send(Input::PeerDisconnected(before));
            self.died(before, Death::Superseded);
        }
        if presence.writer {
            self.roster
                .note_declaration(member, presence.declaration.clone());
        }
        self.connected(member);
        self.notices.push_back(Notice::PeerConnected(member));
    }

    fn exclude_rolled_back(&mut self, member: MemberId, conn: &PeerConnection) {
        let record = self.roster.connect(conn);
        let had_session = record.session().is_some();
        record.admission = Some(Admission::RolledBack(member, Box::new(conn.clone())));
        if had_session {
            self.lose(member);
        }
        self.notices.push_back(Notice::PeersChanged);
    }
}
