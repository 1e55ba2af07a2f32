//! The exchange of [runs](Run) and their builds between the members of a group.

use std::collections::BTreeSet;

use super::{LocalMember, MAX_REMEMBERED};
use crate::{
    groups::{
        member::peers::PeerConnection,
        message::peer::Control,
        proto::panics::{Announced, Build, End, Run},
    },
    id::MemberId,
    wire::Protocol,
};

impl LocalMember {
    pub(crate) fn run(&self) -> Run {
        self.run
    }

    /// Notifies the other writers that this member answers calls with its build, or has stopped.
    pub(crate) fn send_run(&self, end: End) {
        for session in self.core().peer_sessions.values() {
            if session.conn.protocol() >= Protocol::V4 && session.writer {
                session.conn.send(Control::Build {
                    group: self.group(),
                    build: self.run.build,
                    started: self.run.started,
                    end,
                });
            }
        }
    }

    /// Returns the runs of the connected members, and the runs that have stopped since the last call.
    pub(crate) fn take_other_runs(&self, members: &BTreeSet<MemberId>) -> Announced {
        let mut core = self.core();
        let mut runs = Vec::from(std::mem::take(&mut core.stopped_runs));
        for (connection, run) in core.other_runs.values() {
            if let Some(session) = core.peer_sessions.get(&run.peer)
                && session.conn.is_on(connection)
                && members.contains(&session.member)
            {
                runs.push((*run, End::Open));
            }
        }
        let has_unaware = core.peer_sessions.values().any(|session| {
            session.conn.protocol() < Protocol::V4 && members.contains(&session.member)
        });
        Announced { runs, has_unaware }
    }

    /// With tickets, the session may open only after this message.
    pub(super) fn record_run(&self, conn: &PeerConnection, build: Build, started: u64, end: End) {
        let connection = conn.connection.clone();
        let peer = connection.peer();
        let run = Run {
            peer,
            build,
            started,
        };
        let mut core = self.core();
        core.other_runs.remove(&peer);
        // Only the next build on this disk can need a run of this build.
        if build == self.run.build && !self.resolved.durable {
            return;
        }
        if end != End::Open {
            if core.stopped_runs.len() == MAX_REMEMBERED {
                core.stopped_runs.pop_front();
            }
            core.stopped_runs.push_back((run, end));
        } else if core.other_runs.len() < MAX_REMEMBERED {
            core.other_runs.insert(peer, (connection, run));
        }
        self.news.notify_one();
    }
}
