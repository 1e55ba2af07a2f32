//! The exchange of [runs](Run) and their builds between the members of a group.

use std::collections::BTreeSet;

use super::{LocalMember, MemberState, roster::MAX_REMEMBERED};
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
        for session in self.core().roster.sessions() {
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
        runs.extend(core.roster.runs(members).map(|run| (run, End::Open)));
        let has_unaware = core.roster.sessions().any(|session| {
            session.conn.protocol() < Protocol::V4 && members.contains(&session.member)
        });
        Announced { runs, has_unaware }
    }
}

impl MemberState {
    /// Records a peer's run, and returns whether the driver needs it. With tickets, the session may open only afterwards.
    pub(super) fn on_run(
        &mut self,
        conn: &PeerConnection,
        run: Run,
        end: End,
        own_build: Build,
    ) -> bool {
        self.roster.connect(conn).run = None;
        // Only the next build on this disk can need a run of this build.
        if run.build == own_build && !self.resolved.durable {
            return false;
        }
        if end == End::Open {
            self.roster.note_run(conn, run);
        } else {
            if self.stopped_runs.len() == MAX_REMEMBERED {
                self.stopped_runs.pop_front();
            }
            self.stopped_runs.push_back((run, end));
        }
        true
    }
}
