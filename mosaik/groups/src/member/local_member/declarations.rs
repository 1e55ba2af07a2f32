//! The [declarations](Declaration) of a group's members, which arrive in their presences.

use std::sync::Arc;

use mosaik_base::id::{MemberId, PeerId};

use super::LocalMember;
use crate::{
    common::status::PeerRefusal,
    proto::declaration::{Declaration, Declarations, Voters},
};

impl LocalMember {
    /// The declarations of this member and of the voters.
    pub fn declarations(&self) -> Arc<Declarations> {
        self.core().declarations.clone()
    }

    /// Whether this writer or a voter keeps the log on disk.
    pub(crate) fn has_disk(&self) -> bool {
        (self.writer() && self.resolved.durable) || self.declarations().has_durable_voter()
    }

    pub(crate) fn set_voter_declarations(&self, voters: Voters) {
        Arc::make_mut(&mut self.core().declarations).voters = voters;
        self.core().review_classes();
    }

    /// The declaration of this member, or of the last session with another member.
    pub(crate) fn declaration_of(&self, member: &MemberId) -> Option<Arc<Declaration>> {
        let core = self.core();
        match *member == core.me {
            true => Some(core.declarations.own.clone()),
            false => core.roster.declaration(member).cloned(),
        }
    }

    /// Whether this member has met a writer that declares several founders, or is tied to a charter by assent.
    pub(crate) fn has_met_assent(&self) -> bool {
        let core = self.core();
        let roster = &core.roster;
        let mut declarations = roster
            .incarnations()
            .filter_map(|(_, record)| record.declaration.as_ref());
        let mut stances = roster
            .sessions()
            .filter_map(|session| roster.stance_in(session));
        declarations.any(|declared| declared.founders > 1)
            || stances.any(|stance| stance.ballot.tie.is_some())
    }

    /// The free writers with which this member cannot found, because their options differ.
    pub(crate) fn unfit_founders(&self) -> Vec<(PeerId, PeerRefusal)> {
        let core = self.core();
        let is_free = core
            .founding
            .as_ref()
            .is_some_and(|founding| founding.is_free());
        let free = core
            .roster
            .sessions()
            .filter(|session| is_free && session.is_free);
        free.filter_map(|session| {
            let why = self.resolved.founds_with(&session.terms).err()?;
            Some((session.member.peer, PeerRefusal::Sent(why)))
        })
        .collect()
    }
}
