//! The exchange of [declarations](Declaration) between the members of a group.
//!
//! Equal digests in a presence imply equal options. If the digests differ, the presence waits for its declaration. A member
//! sends its own declaration before it opens the session, so every later message finds an open session.

use std::sync::Arc;

use super::{LocalMember, MAX_REMEMBERED, MemberState, Notice, Received};
use crate::{
    groups::{
        common::{error::Refusal, status::PeerRefusal},
        member::peers::PeerConnection,
        message::peer::{Control, Presence},
        proto::{
            declaration::{Declaration, Declarations, Voters},
            founding::charter::Terms,
        },
    },
    id::{MemberId, PeerId},
    wire::Protocol,
};

impl LocalMember {
    /// The declarations of this member and of the voters.
    pub(crate) fn declarations(&self) -> Arc<Declarations> {
        self.core().declarations.clone()
    }

    /// Whether this writer or a voter keeps the log on disk.
    pub(crate) fn has_disk(&self) -> bool {
        (self.writer() && self.resolved.durable) || self.declarations().has_durable_voter()
    }

    pub(crate) fn set_voter_declarations(&self, voters: Voters) {
        Arc::make_mut(&mut self.core().declarations).voters = voters;
        self.review_classes();
    }

    /// The declaration of this member, or of the last session with another member.
    pub(crate) fn declaration_of(&self, member: &MemberId) -> Option<Arc<Declaration>> {
        let core = self.core();
        match *member == core.me {
            true => Some(core.declarations.own.clone()),
            false => core.declared.get(member).cloned(),
        }
    }

    /// Whether this member has met a writer that declares several founders, or is tied to a charter by assent.
    pub(crate) fn has_met_assent(&self) -> bool {
        let core = self.core();
        let sessions = core.peer_sessions.values();
        let mut stances = sessions.filter_map(|it| core.stance_in(it));
        core.declared.values().any(|it| it.founders > 1)
            || stances.any(|it| it.ballot.tie.is_some())
    }

    /// The free writers with which this member cannot found, because their options differ.
    pub(crate) fn unfit_founders(&self) -> Vec<(PeerId, PeerRefusal)> {
        let core = self.core();
        let is_free = core.founding.as_ref().is_some_and(|it| it.is_free());
        let free = core
            .peer_sessions
            .iter()
            .filter(|(_, it)| is_free && it.is_free);
        free.filter_map(|(peer, it)| {
            let why = self.resolved.founds_with(&it.terms).err()?;
            Some((*peer, PeerRefusal::Sent(why)))
        })
        .collect()
    }

    pub(super) fn send_declaration(&self, conn: &PeerConnection) {
        if conn.protocol() >= Protocol::V4 {
            conn.send(Control::Declared {
                group: self.group(),
                terms: self.resolved.terms,
                declaration: self.declarations().own.clone(),
            });
        }
    }

    /// Records a peer's declaration, and examines the peer's presence if it has waited for that.
    pub(crate) fn record_declaration(
        &self,
        conn: &PeerConnection,
        presence: &Presence,
        terms: Terms,
        declaration: Arc<Declaration>,
    ) {
        let has_waited = self.awaits_declaration(conn, presence);
        let mut core = self.core();
        let MemberState {
            received,
            peer_sessions,
            ..
        } = &mut *core;
        if received.len() >= MAX_REMEMBERED {
            received.retain(|it, _| peer_sessions.contains_key(it));
        }
        let peer = conn.connection.peer();
        if !declaration.withdrawn_tickets.is_empty() {
            // The peer may have been refused for an earlier declaration with the same digests.
            conn.admissions.schedule_review();
        }
        let connection = conn.connection.stable_id();
        received.insert(
            peer,
            Received {
                connection,
                terms,
                declaration,
            },
        );
        let has_session = peer_sessions
            .get(&peer)
            .is_some_and(|it| it.is(conn, presence));
        if has_session && !has_waited {
            self.note_declaration(&mut core, conn, presence);
        }
        drop(core);
        if has_waited {
            self.examine_presence(conn, presence);
        }
    }

    /// Whether a presence cannot be judged until its declaration arrives.
    pub(super) fn awaits_declaration(&self, conn: &PeerConnection, presence: &Presence) -> bool {
        conn.protocol() >= Protocol::V4
            && self.declaration_in(&self.core(), conn, presence).is_none()
    }

    /// Checks a peer's options. A version before 0.1.4 sends no declaration, and needs equal digests.
    pub(super) fn compare_options(
        &self,
        conn: &PeerConnection,
        presence: &Presence,
    ) -> Result<(), Refusal> {
        let core = self.core();
        match self.declaration_in(&core, conn, presence) {
            Some(theirs) if core.declarations.own.admits(&theirs) => Ok(()),
            Some(_) => Err(Refusal::Options),
            None => self.resolved.compare(&presence.terms),
        }
    }

    /// Keeps the declaration of an admitted peer.
    pub(super) fn note_declaration(
        &self,
        core: &mut MemberState,
        conn: &PeerConnection,
        presence: &Presence,
    ) {
        let declaration = self.declaration_in(core, conn, presence);
        let Some(declaration) = declaration.filter(|it| presence.writer && it.is_valid()) else {
            return;
        };
        let member = MemberId {
            peer: conn.connection.peer(),
            boot: presence.boot,
        };
        if core.declared.len() >= MAX_REMEMBERED {
            let sessions = &core.peer_sessions;
            core.declared.retain(|known, _| {
                sessions
                    .get(&known.peer)
                    .is_some_and(|it| it.member == *known)
            });
        }
        let before = core.declared.insert(member, declaration.clone());
        if before.is_some_and(|it| it != declaration) {
            core.notices.push_back(Notice::PeersChanged);
            self.wake_driver();
        }
    }

    /// The declaration that belongs to a presence, if it is known.
    pub(super) fn declaration_in(
        &self,
        core: &MemberState,
        conn: &PeerConnection,
        presence: &Presence,
    ) -> Option<Arc<Declaration>> {
        let terms = &presence.terms;
        // The peer may have opened the group again with other options, on the same connection.
        let received = core.received.get(&conn.connection.peer()).filter(|it| {
            it.connection == conn.connection.stable_id() && it.terms.has_options_of(terms)
        });
        let declaration = match received {
            Some(received) => &received.declaration,
            None if self.resolved.terms.has_options_of(terms) => &core.declarations.own,
            None => return None,
        };
        Some(declaration.with_durability(terms.durable))
    }
}
