//! The exchange of [runs](Run) and their builds between the members of a group.

use std::collections::BTreeSet;

use super::{LocalMember, MemberState, roster::MAX_REMEMBERED};
use crate::{
    groups::{
        member::peers::PeerConnection,
        message::peer::Control,
        proto::panics::{Announced, End, Run},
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

    /// Records the run of a peer that has not announced it yet, because it may still be catching up.
    pub(crate) fn note_run(&self, conn: &PeerConnection, run: Run) {
        let mut core = self.core();
        // The connection may have ended during the exchange.
        if core.roster.member_on(&conn.connection).is_some() {
            core.roster.note_run(conn, run);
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
    /// Records a peer's run. With tickets, the session may open only afterwards.
    pub(super) fn on_run(&mut self, conn: &PeerConnection, run: Run, end: End) {
        self.roster.connect(conn).run = None;
        if end == End::Open {
            self.roster.note_run(conn, run);
            return;
        }
        if self.stopped_runs.len() == MAX_REMEMBERED {
            self.stopped_runs.pop_front();
        }
        self.stopped_runs.push_back((run, end));
    }
}
