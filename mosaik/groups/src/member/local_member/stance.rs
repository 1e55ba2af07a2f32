//! The [stances](Stance) of a group's writers, which arrive in their profiles, and the facts that assent needs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{MemberId, PeerId},
    rt::Instant,
};
use mosaik_net::discovery::Catalog;

use super::{LocalMember, MemberState, Notice};
use crate::{
    message::peer::Stance,
    proto::founding::{
        assent::{Ballot, Candidacy, Tie, Writer},
        charter::{Charter, CharterId},
        message::Input,
    },
};

/// How long a writer stays known after its connection has broken without a goodbye.
const STAYS_KNOWN: Duration = Duration::from_secs(60);

impl LocalMember {
    /// This member's stance, as its peers know it.
    pub(crate) fn stance(&self) -> Arc<Stance> {
        self.core().stance.clone()
    }

    /// Returns whether the stance has changed. The caller must then send the profile to the peers.
    pub(crate) fn set_stance(&self, stance: Stance) -> bool {
        let mut core = self.core();
        let is_new = *core.stance != stance;
        let wakes_planner = core.stance.is_incomplete != stance.is_incomplete;
        if is_new {
            core.stance = Arc::new(stance);
        }
        drop(core);
        if wakes_planner {
            self.notify(Notice::PeersChanged);
        }
        is_new
    }

    /// Whether another member is known to have all files, if the group keeps files.
    pub fn is_complete(&self, member: &MemberId) -> bool {
        !self.shared().program().keeps_files
            || self
                .stance_of(member)
                .is_some_and(|stance| !stance.is_incomplete)
    }

    /// The stance of a connected writer.
    pub(crate) fn stance_of(&self, member: &MemberId) -> Option<Arc<Stance>> {
        let core = self.core();
        let session = core.roster.session_with(member)?;
        core.roster.stance_in(session).cloned()
    }

    /// The stances of all connected writers.
    pub(crate) fn stances(&self) -> Vec<(MemberId, Arc<Stance>)> {
        let core = self.core();
        let sessions = core.roster.sessions();
        sessions
            .filter_map(|session| Some((session.member, core.roster.stance_in(session)?.clone())))
            .collect()
    }

    /// This member's own part in assent, or `None` for an observer.
    pub(crate) fn candidacy(&self) -> Option<(Candidacy, Option<Tie>)> {
        self.core()
            .founding
            .as_ref()
            .map(|founding| (founding.candidacy(), founding.tie()))
    }

    /// The other writers that are connected, listed in the catalog, or were lost lately.
    pub(crate) fn known_writers(
        &self,
        catalog: &Catalog,
        is_ended: impl Fn(CharterId) -> bool,
    ) -> VecMap<PeerId, Writer> {
        let core = self.core();
        let mut writers = VecMap::new();
        let is_recent = |lost_at: Instant| lost_at.elapsed() < STAYS_KNOWN;
        for (member, record) in core.roster.incarnations() {
            // Without a process, the peer is an observer or has said goodbye.
            if record.lost_at.is_some_and(is_recent)
                && let Some(known) = core.roster.known(&member.peer)
                && known.process.is_some()
            {
                writers.insert(member.peer, Writer::default());
            }
        }
        for entry in catalog.iter() {
            if let Some(info) = entry.group(self.group()).filter(|info| info.writer) {
                let tie = info.charter.map(|id| Tie::Holds(CharterId::from_bytes(id)));
                writers.insert(
                    entry.peer(),
                    Writer {
                        boot: None,
                        ballot: Ballot {
                            tie,
                            ..Ballot::default()
                        },
                    },
                );
            }
        }
        // A durable charter exists also while its holder restarts.
        for (peer, _) in core.roster.known_peers() {
            let profile = core.roster.last_profile(peer);
            let Some(stance) = profile.and_then(|profile| profile.stance.as_ref()) else {
                continue;
            };
            let member = MemberId {
                peer: *peer,
                boot: stance.boot,
            };
            let lost_at = core
                .roster
                .incarnation(&member)
                .and_then(|record| record.lost_at);
            let has_disk = core
                .roster
                .declaration(&member)
                .is_some_and(|declared| declared.durable);
            if let Some(Tie::Holds(id)) = stance.ballot.tie
                && (has_disk || !id.began_in_memory())
                && !is_ended(id)
                && lost_at.is_some_and(is_recent)
            {
                writers.entry(*peer).or_default().ballot.tie = stance.ballot.tie;
            }
        }
        // A session is more current than the catalog, so it overrides the entries above.
        for session in core.roster.sessions() {
            let peer = &session.member.peer;
            let ballot = core
                .roster
                .stance_in(session)
                .map(|stance| stance.ballot)
                .unwrap_or_default();
            match session.writer {
                true => writers.insert(
                    *peer,
                    Writer {
                        boot: Some(session.member.boot),
                        ballot,
                    },
                ),
                false => writers.remove(peer),
            };
        }
        writers
    }

    /// Lets this member propose with these backers.
    pub(crate) fn set_backers(&self, mut backers: BTreeSet<MemberId>) {
        let mut core = self.core();
        backers.retain(|member| core.is_named(member));
        core.send(Input::Backed(backers));
        if !core.outputs.is_empty() {
            self.wake_driver();
        }
    }

    /// Whether a connected writer has sent a name that `founded_by` does not allow.
    pub(crate) fn is_unnamed(&self, peer: &PeerId) -> bool {
        let core = self.core();
        let session = core.roster.session(peer);
        let stance = session.and_then(|session| core.roster.stance_in(session));
        stance.is_some_and(|stance| !self.resolved.names.allows(Some(&stance.name)))
    }

    /// The number of writers that are this member or are connected, and that `founded_by` allows as founders.
    pub(crate) fn named_writers(&self) -> usize {
        let core = self.core();
        let members = core
            .roster
            .sessions()
            .map(|session| session.member)
            .chain([core.me]);
        members.filter(|member| core.is_named(member)).count()
    }
}

impl MemberState {
    /// Whether this member ignores a proposal, as if it were lost.
    pub(super) fn ignores(&self, charter: &Charter) -> bool {
        let founders = &charter.founders;
        let backed = self.stance.ballot.backs;
        let backs_other = backed.is_some_and(|(proposer, _)| !founders.contains(&proposer));
        let are_named = founders.iter().all(|founder| self.is_named(founder));
        let is_free = self
            .founding
            .as_ref()
            .is_some_and(|founding| founding.is_free());
        is_free && (backs_other || !are_named)
    }

    /// Whether `founded_by` allows a member as a founder.
    fn is_named(&self, member: &MemberId) -> bool {
        let stance = if *member == self.me {
            Some(&self.stance)
        } else {
            let session = self.roster.session(&member.peer);
            session.and_then(|session| self.roster.stance_in(session))
        };
        self.resolved
            .names
            .allows(stance.map(|stance| &*stance.name))
    }
}
