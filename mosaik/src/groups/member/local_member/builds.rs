//! The exchange of [builds](Build) between the members of a group.

use std::time::Duration;

use super::{LocalMember, MAX_REMEMBERED};
use crate::{
    groups::{
        member::peers::PeerConnection,
        message::peer::Control,
        proto::panics::{Build, OtherBuild},
    },
    id::{MemberId, PeerId},
    rt::Instant,
};

/// The build of the local member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnBuild {
    pub(crate) id: Build,
    /// The start of the node. The members of a new key all start together, whatever their builds.
    pub(crate) since: Instant,
}

impl LocalMember {
    pub(crate) fn build(&self) -> Build {
        self.build.id
    }

    /// Notifies the other writers that this member answers calls, and with which build.
    pub(crate) fn send_build(&self) {
        for session in self.core().peer_sessions.values() {
            if session.conn.knows_panics() && session.writer {
                session.conn.send(Control::Build {
                    group: self.group(),
                    build: self.build.id,
                    age: self.build.since.elapsed(),
                });
            }
        }
    }

    /// The connected peers that answer calls with another build.
    pub(crate) fn other_builds(&self) -> Vec<(MemberId, OtherBuild)> {
        let core = self.core();
        let mut connected = Vec::new();
        for (connection, other) in core.other_builds.values() {
            if let Some(session) = core.peer_sessions.get(&other.peer)
                && session.conn.is_on(connection)
            {
                connected.push((session.member, *other));
            }
        }
        connected
    }

    /// Whether a writer's last session has ended in order.
    pub(crate) fn has_said_goodbye(&self, peer: &PeerId) -> bool {
        !self.core().attendances.is_expected(peer)
    }

    /// `age` is the time since the start of the peer's node. With tickets, the session may open only after this message.
    pub(super) fn record_build(&self, conn: &PeerConnection, build: Build, age: Duration) {
        let peer = conn.connection.peer();
        let mut core = self.core();
        core.other_builds.remove(&peer);
        if build != self.build.id && core.other_builds.len() < MAX_REMEMBERED {
            let other = OtherBuild {
                peer,
                build,
                is_durable: self.resolved.durable,
                is_needed: age < self.build.since.elapsed(),
                end: None,
            };
            core.other_builds
                .insert(peer, (conn.connection.clone(), other));
            self.news.notify_one();
        }
    }
}
