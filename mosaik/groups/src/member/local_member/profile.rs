//! The exchange of [profiles](Profile) between the members of a group.
//!
//! Each presence carries the sender's profile, and each later change sends the whole profile again. A member sends changes
//! only to the peers that it knows to be in the group, so it also answers each presence with its profile. That answer
//! precedes the member's side of the session, and so precedes its founding messages, which the peer judges by the stance.
//!
//! Only the driver changes the profile, and it sends each change before it makes the next. So a peer never receives an
//! older profile after a newer one.

use std::sync::Arc;

use mosaik_base::id::MemberId;

use super::{LocalMember, MemberState, Notice};
use crate::{
    member::peers::PeerConnection,
    message::peer::{Control, HealthReport, Profile},
    proto::{founding::charter::CharterId, health::Health},
};

impl LocalMember {
    /// This member's current profile.
    pub(crate) fn profile(&self) -> Profile {
        let core = self.core();
        Profile {
            standing: core.standing.clone(),
            stance: core.writer.then(|| core.stance.clone()),
            health: core.health.clone(),
        }
    }

    /// The message that carries this member's current profile.
    pub(crate) fn profile_message(&self) -> Control {
        Control::Profile {
            group: self.group(),
            profile: self.profile(),
        }
    }

    /// Returns whether the health has changed. The caller must then send the profile to the writers.
    pub(crate) fn set_health(&self, charter_id: CharterId, health: &Arc<Health>) -> bool {
        let mut core = self.core();
        let is_default = **health == Health::default();
        let report = (!is_default).then(|| HealthReport {
            boot: core.me.boot,
            charter_id,
            health: health.clone(),
        });
        let is_new = core.health.as_deref() != report.as_ref();
        if is_new {
            core.health = report.map(Arc::new);
        }
        is_new
    }

    /// Returns the health of a member, or `None` if it is not connected.
    pub(crate) fn health(&self, member: &MemberId, charter_id: CharterId) -> Option<Arc<Health>> {
        let core = self.core();
        let session = core.roster.session_with(member)?;
        Some(core.roster.health_in(session, charter_id))
    }
}

impl MemberState {
    /// Records a peer's profile. It needs no admitted sender, because it arrives before the session opens.
    pub(super) fn on_profile(&mut self, conn: &PeerConnection, mut profile: Profile) {
        profile.drop_invalid_parts();
        if !self.writer {
            // An observer would not hear of the next change.
            profile.health = None;
        }
        let peer = conn.connection.peer();
        let is_incomplete = |profile: &Profile| Some(profile.stance.as_ref()?.is_incomplete);
        let concerns_planner = self.roster.last_profile(&peer).is_none_or(|before| {
            before.standing != profile.standing || is_incomplete(before) != is_incomplete(&profile)
        });
        if concerns_planner {
            // Only a notice wakes a quiesced group.
            self.notices.push_back(Notice::PeersChanged);
        }
        let is_first = self.roster.profile_on(conn).is_none();
        self.roster.note_profile(conn, profile);
        if is_first {
            self.resume_admission(conn);
        }
    }
}
