//! The text that `explain()` shows for one group.

use std::fmt;

use mosaik_base::{
    id::{GroupId, PeerNames, Sentence},
    status::LayerStatus,
};

use super::{
    status::{GroupStatus, Obstacle, Phase, TAKES_RESTORE},
    task_failures::TaskFailures,
};
use crate::proto::timing::Timing;

/// A human-readable description of a group's status, returned by `explain()`.
///
/// The `Display` format may change.
#[derive(Clone, Debug)]
pub struct GroupExplanation {
    #[doc(hidden)]
    pub name: String,
    #[doc(hidden)]
    pub id: GroupId,
    #[doc(hidden)]
    pub version: Option<u64>,
    /// Why the group cannot answer. `None` if the group is online or has ended.
    #[doc(hidden)]
    pub obstacle: Option<Obstacle>,
    #[doc(hidden)]
    pub status: GroupStatus,
    #[doc(hidden)]
    pub tasks: Vec<TaskFailures>,
    #[doc(hidden)]
    pub layers: LayerStatus,
    /// A line from the handle of a higher layer.
    #[doc(hidden)]
    pub note: Option<&'static str>,
    #[doc(hidden)]
    pub names: PeerNames,
}

impl fmt::Display for GroupExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = &self.names;
        let status = &self.status;
        let state = if status.online {
            "online"
        } else {
            "not online"
        };
        write!(f, "group {} ({}): {state}", self.name, self.id.short())?;
        if let Some(version) = self.version {
            write!(f, ", version {version}")?;
        }
        writeln!(f)?;
        status.phase(f, names)?;
        if let Some(note) = self.note {
            writeln!(f, "  {note}")?;
        }
        if let Some(obstacle) = &self.obstacle {
            let why = names.apply(&status.describe_fully(obstacle));
            writeln!(f, "  not available: {why}")?;
        }
        status.led(f, names)?;
        status.membership(f, names)?;
        status.replica(f)?;
        for failures in &self.tasks {
            writeln!(f, "  {failures}")?;
        }
        self.layers.explain(f)?;
        if status.awaits_restore() {
            writeln!(f, "  {TAKES_RESTORE}")?;
        }
        for note in status.notes(names) {
            writeln!(f, "  {note}")?;
        }
        status.mode(f)
    }
}

impl GroupExplanation {
    /// Removes the errors of the program's tasks, for a text that other nodes may read.
    #[doc(hidden)]
    pub fn without_task_errors(mut self) -> Self {
        self.tasks.iter_mut().for_each(|task| task.error = None);
        self
    }

    /// Why the group is not available. If the underlying cause is known, returns only that cause.
    #[doc(hidden)]
    pub fn cause(&self) -> Option<String> {
        let Obstacle { reason, cause, .. } = self.obstacle.as_ref()?;
        let reason = self.status.describe(reason);
        Some(self.names.apply(cause.as_ref().unwrap_or(&reason)))
    }
}

impl GroupStatus {
    fn replica(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(replica) = self.replica else {
            return Ok(());
        };
        if replica.behind > 0 {
            writeln!(f, "  catching up: {} entries behind", replica.behind)?;
        } else if replica.joining && self.unavailable.is_none() {
            writeln!(f, "  catching up: waiting for the leader's commit index")?;
        }
        if replica.resting {
            writeln!(f, "  rests: nothing to do")?;
        }
        if replica.timing != Timing::default() {
            writeln!(f, "  timing: {}", replica.timing)?;
        }
        Ok(())
    }

    fn mode(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.founders == 1 {
            writeln!(
                f,
                "  development mode: one founder is enough; set `founders = 3` for production"
            )?;
        }
        // A refused member has no log.
        if !self.durable && (self.me.is_some() || !matches!(self.phase, Phase::Ended(_))) {
            writeln!(f, "  volatile: the log is in memory")?;
        }
        Ok(())
    }

    fn membership(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        let Some(membership) = &self.membership else {
            return Ok(());
        };
        write!(f, "  voters:")?;
        for voter in &membership.voters {
            write!(f, " {}", names.label(voter.peer))?;
        }
        for learner in &membership.learners {
            write!(f, " ({})", names.label(learner.peer))?;
        }
        writeln!(f)
    }

    fn led(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        let Some(leader) = self.leader else {
            return Ok(());
        };
        write!(f, "  leader: {}", names.label(leader.peer))?;
        match self.term {
            Some(term) => writeln!(f, ", term {term}"),
            None => writeln!(f),
        }
    }

    fn phase(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        match &self.phase {
            Phase::Opening if self.unavailable.is_some() => writeln!(f, "  waits for its storage")?,
            Phase::Opening => writeln!(f, "  opening its log")?,
            Phase::Founding(waits) => {
                writeln!(f, "  founding: {}", names.apply(&Sentence::decode(waits)))?
            }
            Phase::Following { source: None } => {
                writeln!(
                    f,
                    "  joining: no member that holds the state can be reached yet"
                )?;
            }
            Phase::Following {
                source: Some(source),
            } => {
                let source = names.label(source.peer);
                writeln!(f, "  follows {source}, outside the membership")?;
            }
            Phase::Voter => writeln!(f, "  this member votes")?,
            Phase::Learner => writeln!(f, "  this member is a learner, and does not vote")?,
            Phase::Connecting => writeln!(
                f,
                "  a client: no member that holds the state can be reached yet"
            )?,
            Phase::Client(member) => {
                writeln!(f, "  a client, served by {}", names.label(member.peer))?
            }
            Phase::RolledBack => writeln!(f, "  rolled back: waiting to be readmitted")?,
            Phase::Superseded => writeln!(
                f,
                "  superseded: another charter of the group continues; the state here can be read"
            )?,
            Phase::Ended(why) => writeln!(f, "  ended: {why}")?,
        }
        Ok(())
    }
}
