//! The [standings](Standing) of a group's members, which arrive in their profiles.

use mosaik_base::id::PeerId;

use super::LocalMember;
use crate::{
    member::peers::PeerConnection,
    message::peer::{Control, Presence, Standing},
    proto::membership::Preference,
};

impl LocalMember {
    /// This member's standing, as its peers know it.
    pub fn standing(&self) -> Standing {
        self.core().standing.clone()
    }

    /// Returns the previous standing. The caller must send the profile to the peers after a change.
    pub(crate) fn replace_standing(&self, standing: Standing) -> Standing {
        std::mem::replace(&mut self.core().standing, standing)
    }

    /// The last standing of any member, also of an absent one.
    pub(crate) fn standing_of(&self, peer: &PeerId) -> Option<Standing> {
        let core = self.core();
        match *peer == core.me.peer {
            true => Some(core.standing.clone()),
            false => core.roster.standing(peer).cloned(),
        }
    }

    /// The highest preference among the connected members whose tasks keep failing.
    pub fn best_failing_preference(&self) -> Option<Preference> {
        let core = self.core();
        let peers = core.roster.sessions().map(|session| session.member.peer);
        let standings = peers.filter_map(|peer| core.roster.standing(&peer));
        let failing = standings.filter(|standing| standing.is_failing);
        failing.map(|standing| standing.preference).max()
    }

    /// Lets the connected members forget that this task was unfit. A member that is not told forgets it later.
    pub fn send_end_of_outage(&self, task: &str) {
        let group = self.group();
        for session in self.peer_sessions() {
            session.conn.send(Control::OutageEnded {
                group,
                task: task.to_owned(),
            });
        }
    }

    /// Whether any member has made an explicit transfer to this member, which leads in `term`.
    pub(crate) fn is_pinned(&self, term: u64) -> bool {
        let core = self.core();
        let others = core
            .roster
            .known_peers()
            .filter_map(|(peer, _)| core.roster.standing(peer));
        others
            .chain([&core.standing])
            .any(|standing| standing.pinned == Some((core.me.peer, term)))
    }

    /// Makes a peer examine this member's presence again, after that peer has excluded it for a rollback.
    pub(crate) fn renew_session(&self, conn: &PeerConnection, presence: Presence) {
        let profile = self.profile();
        let core = self.core();
        let group = self.group();
        let session = core.roster.session(&conn.connection.peer());
        // With tickets, the peer ignores a presence while it has a session.
        let admitted = session.filter(|_| !self.tickets().is_empty());
        if admitted.is_some() {
            conn.send(Control::Absent {
                group,
                boot: presence.boot,
                leave_reason: None,
                last_membership: None,
            });
        }
        conn.send(Control::Present(presence, profile));
        if let Some(to) = admitted.map(|session| session.member.boot) {
            conn.send(Control::Admitted { group, to });
        }
        if let Some(session) = session {
            core.announce(session);
        }
    }
}
