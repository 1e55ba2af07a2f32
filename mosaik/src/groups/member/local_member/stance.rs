//! The exchange of [stances](Stance) between the writers of a group, and the facts that assent needs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{LocalMember, MAX_REMEMBERED, MemberState, Notice, PeerSession};
use crate::{
    compact::VecMap,
    discovery::Catalog,
    groups::{
        member::peers::PeerConnection,
        message::peer::{Control, Stance},
        proto::founding::{
            assent::{Ballot, Candidacy, Tie, Writer},
            charter::{Charter, CharterId},
            message::Input,
        },
    },
    id::{MemberId, PeerId},
    wire::Protocol,
};

/// How long a writer stays known after its connection has broken without a goodbye.
const STAYS_KNOWN: Duration = Duration::from_secs(60);

impl LocalMember {
    /// This member's stance, as its peers know it.
    pub(crate) fn stance(&self) -> Arc<Stance> {
        self.core().stance.clone()
    }

    /// Returns whether the stance has changed. The caller must then send it to the peers.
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

    pub(crate) fn send_stance(&self, conn: &PeerConnection) {
        let core = self.core();
        if conn.protocol() >= Protocol::V3 && core.writer {
            conn.send(Control::Stance {
                group: self.group(),
                stance: core.stance.clone(),
            });
        }
    }

    /// Records a peer's stance, which can arrive before the session opens.
    pub(super) fn record_stance(&self, conn: &PeerConnection, stance: Arc<Stance>) {
        let mut core = self.core();
        let MemberState {
            stances,
            peer_sessions,
            ..
        } = &mut *core;
        if stances.len() >= MAX_REMEMBERED {
            stances.retain(|it, _| peer_sessions.contains_key(it));
        }
        let is_incomplete = stance.is_incomplete;
        let before = stances.insert(
            conn.connection.peer(),
            (conn.connection.stable_id(), stance),
        );
        drop(core);
        match before.is_some_and(|(_, it)| it.is_incomplete != is_incomplete) {
            // The notice also wakes a quiesced group.
            true => self.notify(Notice::PeersChanged),
            false => self.wake_driver(),
        }
    }

    /// Whether another member is known to have all files, if the group keeps files.
    pub(crate) fn is_complete(&self, member: &MemberId) -> bool {
        !self.shared().program().keeps_files
            || self.stance_of(member).is_some_and(|it| !it.is_incomplete)
    }

    /// The stance of a connected writer. A version before 0.1.3 has none.
    pub(crate) fn stance_of(&self, member: &MemberId) -> Option<Arc<Stance>> {
        let core = self.core();
        core.stance_in(
            core.peer_sessions
                .get(&member.peer)
                .filter(|it| it.member == *member)?,
        )
        .cloned()
    }

    /// The stances of all connected writers.
    pub(crate) fn stances(&self) -> Vec<(MemberId, Arc<Stance>)> {
        let core = self.core();
        let sessions = core.peer_sessions.values();
        sessions
            .filter_map(|it| Some((it.member, core.stance_in(it)?.clone())))
            .collect()
    }

    /// Whether a writer is known to run version 0.1.3 or later, or did when it was last connected.
    pub(crate) fn knows_stance(&self, peer: &PeerId) -> bool {
        let core = self.core();
        let session = core.peer_sessions.get(peer);
        *peer == core.me.peer
            || session.map_or(core.stances.contains_key(peer), |session| {
                session.conn.protocol() >= Protocol::V3
            })
    }

    /// Whether all members and all connected observers are known to run version 0.1.3 or later.
    pub(crate) fn all_know_stance(&self) -> bool {
        let membership = self.shared().status().borrow().membership.clone();
        let connected = self.peer_sessions().into_iter().map(|it| it.member);
        membership.is_some_and(|it| {
            connected
                .chain(it.members())
                .all(|it| self.knows_stance(&it.peer))
        })
    }

    /// The ended charters that connected writers report, with their epochs.
    pub(crate) fn ended_charters(&self) -> Vec<(CharterId, u64)> {
        let core = self.core();
        let reported = core
            .stances
            .iter()
            .filter(|(_, (_, it))| it.ended.is_some());
        reported
            .filter_map(|(peer, _)| core.stance_in(core.peer_sessions.get(peer)?)?.ended)
            .collect()
    }

    /// This member's own part in assent, or `None` for an observer.
    pub(crate) fn candidacy(&self) -> Option<(Candidacy, Option<Tie>)> {
        self.core()
            .founding
            .as_ref()
            .map(|it| (it.candidacy(), it.tie()))
    }

    /// The other writers that are connected, listed in the catalog, or were lost lately. Leaves out the connected
    /// writers of versions before 0.1.3.
    pub(crate) fn known_writers(
        &self,
        catalog: &Catalog,
        is_ended: impl Fn(CharterId) -> bool,
    ) -> VecMap<PeerId, Writer> {
        let (core, mut writers) = (self.core(), VecMap::new());
        for (member, at) in &core.lost {
            if at.elapsed() < STAYS_KNOWN && core.attendances.is_expected(&member.peer) {
                writers.insert(member.peer, Writer::default());
            }
        }
        for entry in catalog.iter() {
            if let Some(info) = entry.group(self.group()).filter(|it| it.writer) {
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
        for (peer, (_, stance)) in &core.stances {
            let member = MemberId {
                peer: *peer,
                boot: stance.boot,
            };
            let lost = core.lost.get(&member);
            let has_disk = core.declared.get(&member).is_some_and(|it| it.durable);
            if let Some(Tie::Holds(id)) = stance.ballot.tie
                && (has_disk || !id.began_in_memory())
                && !is_ended(id)
                && lost.is_some_and(|at| at.elapsed() < STAYS_KNOWN)
            {
                writers.entry(*peer).or_default().ballot.tie = stance.ballot.tie;
            }
        }
        for (peer, session) in &core.peer_sessions {
            let ballot = core
                .stance_in(session)
                .map(|it| it.ballot)
                .unwrap_or_default();
            match session.writer && session.conn.protocol() >= Protocol::V3 {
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

    /// Lets this member propose with these backers. Writers of earlier versions can be founders without assent.
    pub(crate) fn set_backers(&self, mut backers: BTreeSet<MemberId>) {
        let mut core = self.core();
        backers.extend(
            core.peer_sessions
                .values()
                .filter(|session| session.conn.protocol() < Protocol::V3)
                .map(|it| it.member),
        );
        backers.retain(|it| self.is_named(&core, it));
        core.send(Input::Backed(backers));
        if !core.outputs.is_empty() {
            self.wake_driver();
        }
    }

    /// Whether a connected writer has sent a name that `founded_by` does not allow.
    pub(crate) fn is_unnamed(&self, peer: &PeerId) -> bool {
        let core = self.core();
        let session = core.peer_sessions.get(peer);
        let stance = session.and_then(|it| core.stance_in(it));
        stance.is_some_and(|it| !self.resolved.names.allows(Some(&it.name)))
    }

    /// The number of writers that are this member or are connected, and that `founded_by` allows as founders.
    pub(crate) fn named_writers(&self) -> usize {
        let core = self.core();
        let members = core
            .peer_sessions
            .values()
            .map(|it| it.member)
            .chain([core.me]);
        members.filter(|it| self.is_named(&core, it)).count()
    }

    /// Whether this member ignores a proposal, as if it were lost.
    pub(super) fn ignores(&self, core: &MemberState, charter: &Charter) -> bool {
        let founders = &charter.founders;
        let is_earlier = |it: &MemberId| {
            core.peer_sessions
                .get(&it.peer)
                .is_some_and(|session| session.conn.protocol() < Protocol::V3)
        };
        let backs_other = core
            .stance
            .ballot
            .backs
            .is_some_and(|(it, _)| !founders.contains(&it));
        let objects = (backs_other && !founders.iter().any(is_earlier))
            || !founders.iter().all(|it| self.is_named(core, it));
        objects && core.founding.as_ref().is_some_and(|it| it.is_free())
    }

    fn is_named(&self, core: &MemberState, member: &MemberId) -> bool {
        let stance = match *member == core.me {
            true => Some(&core.stance),
            false => core
                .peer_sessions
                .get(&member.peer)
                .and_then(|it| core.stance_in(it)),
        };
        self.resolved.names.allows(stance.map(|it| &*it.name))
    }
}

impl MemberState {
    pub(super) fn stance_in(&self, session: &PeerSession) -> Option<&Arc<Stance>> {
        let (connection, stance) = self.stances.get(&session.member.peer)?;
        let is_current = *connection == session.conn.connection.stable_id()
            && stance.boot == session.member.boot;
        (is_current && session.writer).then_some(stance)
    }
}
