//! Renders the groups of a node's status from the [facts](super::facts), and collects their [`problems`].

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, MemberId, Sentence, keyed},
    status::{
        Alert, Code, Group, Kind, Missing, Obstacle, Problem, Role, Severity, Subject, Voter,
        suggest,
    },
};

use super::facts::family_of;
use super::{
    facts::{AllGroups, HostFacts},
    problems::{self, MEND_DISK, Weight},
};
use crate::groups::{
    Refusal, Unavailable,
    facts::{
        CloseReason, GroupFacts, GroupProblem, GroupStatus, NO_ROOM, NodeFacts, PeerRefusal, Phase,
        Side, SnapshotFailure, Unjoined, lag,
    },
    layer::Membership,
};

/// Maximum number of groups without members that a status lists from the disk.
const MAX_UNJOINED: usize = 64;
/// Maximum number of groups that the problem of a disk names.
const MAX_NAMED: usize = 8;
/// A new member or client of a key has this long to come online and to find its voters, before that is a problem.
const SETTLING: Duration = Duration::from_secs(3);

/// The groups of a node.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) groups: VecMap<String, Group>,
    pub(crate) problems: Vec<Problem>,
    /// The problems that describe past events, and would otherwise never end.
    pub(crate) incidents: Vec<Problem>,
    unlisted: Option<Unlisted>,
    /// The groups that wait for the node's disk, each with the failure.
    without_disk: VecMap<String, String>,
    /// The groups that work, but have no room for a snapshot.
    without_room: Vec<String>,
    /// The directories and keys whose storage has failed alone.
    spared: Vec<String>,
}

/// Why a node may have groups on disk that it cannot name.
#[derive(Debug)]
enum Unlisted {
    Opening,
    Failed(String),
    /// The marker that damaged logs have left behind.
    Lost(PathBuf),
}

impl AllGroups {
    /// The groups as the node's status shows them.
    pub(crate) fn report(&self) -> Report {
        let mut report = Report::default();
        for facts in &self.node.joined {
            report.problems.extend(problems::crowded_zone(facts));
            report.problems.extend(problems::optional_key(facts));
            report.add(facts, Side::Member, self.weight(facts));
        }
        for (side, facts) in &self.node.failed {
            report.add(facts, *side, self.weight(facts));
        }
        for facts in &self.node.clients {
            let risk = problems::optional_key(facts).filter(|risk| !report.problems.contains(risk));
            report.problems.extend(risk);
            // A key that no host announces may not exist. If it does, the directory's leader reports it.
            if family_of(facts).is_none() || self.node.catalog.has_holder(facts.id) {
                report.add(facts, Side::Client, self.weight(facts));
            }
        }
        for host in &self.hosts {
            report.problems.extend(self.host_problems(host));
            let names = self
                .members_of(host)
                .filter(|member| member.closed.is_none())
                .map(|member| &member.name);
            let (failed, working): (Vec<&String>, Vec<_>) =
                names.partition(|name| report.without_disk.contains_key(*name));
            if !working.is_empty() {
                report.spared.extend(failed.into_iter().cloned());
            }
        }
        report.add_unjoined(&self.node, &self.hosts);
        report
    }

    fn weight(&self, facts: &GroupFacts) -> Weight {
        match family_of(facts) {
            Some(_) => Weight::Slight,
            None if self.hosts.iter().any(|host| host.directory == facts.id) => Weight::Auxiliary,
            None => Weight::Full,
        }
    }

    /// The risk of a disk that has failed, and works again.
    pub(crate) fn disk_incident(&self, node: &Subject) -> Option<Problem> {
        let (count, latest) = &self.node.disk_failures;
        (*count > 0).then(|| {
            let cause = format!("the disk has failed {count} time(s): {latest}");
            node.risk(Code::DiskFailed, cause, "check the disk")
                .raising(Alert::Incident)
        })
    }
}

impl Report {
    /// The one problem of the storage that all groups of `node` share. `is_ignored` accepts the groups that readiness ignores.
    pub(crate) fn storage_problem(
        &self,
        node: &Subject,
        is_ignored: &dyn Fn(&str) -> bool,
    ) -> Option<Problem> {
        let Some((_, why)) = self.without_disk.first_key_value() else {
            return self.unlisted(node);
        };
        let count = self.without_disk.len();
        let names = listed(self.without_disk.keys());
        let cause = format!("{count} group(s) wait for its disk ({names}): {why}");
        Some(Problem {
            blocks_readiness: !self
                .without_disk
                .keys()
                .all(|name| is_ignored(name) || self.spared.contains(name)),
            ..node
                .fault(Code::DiskFailed, cause, MEND_DISK)
                .raising(Alert::DiskFailed)
        })
    }

    /// The one risk of all groups of `node` that have no room for a snapshot.
    pub(crate) fn lack_of_room(&self, node: &Subject) -> Option<Problem> {
        let count = self.without_room.len();
        let names = listed(self.without_room.iter());
        let cause =
            format!("the disk has {NO_ROOM} of {count} group(s) ({names}), so their logs grow");
        let risk = node.risk(
            Code::DiskNearlyFull,
            cause,
            "free some space, or enlarge the disk",
        );
        (count > 0).then(|| risk.raising(Alert::DiskNearlyFull))
    }

    /// The problem that the groups in the data directory of `node` are unknown.
    fn unlisted(&self, node: &Subject) -> Option<Problem> {
        Some(match self.unlisted.as_ref()? {
            Unlisted::Opening => node.risk(
                Code::NodeStarting,
                "the logs in the data directory are still being opened",
                "if this lasts, check the disk",
            ),
            Unlisted::Failed(why) => node.fault(
                Code::DiskFailed,
                format!("the logs in the data directory cannot be listed: {why}"),
                "check the disk; damaged logs heal once the program joins its groups and their other voters run",
            ).raising(Alert::DiskFailed),
            Unlisted::Lost(marker) => node.risk(
                Code::FileDamaged,
                "the list of its groups was lost with its damaged logs",
                &format!(
                    "once all its groups are online, remove {}",
                    marker.display()
                ),
            ).raising(Alert::Incident),
        })
    }

    /// Adds the groups that have a log on this node's disk, which no running member continues.
    fn add_unjoined(&mut self, node: &NodeFacts, hosts: &[HostFacts]) {
        let logs = match node.unjoined.clone() {
            Unjoined::Listed(logs) => logs,
            Unjoined::Unknown { failure, .. } => {
                self.unlisted = Some(failure.map_or(Unlisted::Opening, Unlisted::Failed));
                return;
            }
        };
        self.unlisted = node.marker.clone().map(Unlisted::Lost);
        let problems = logs.iter().filter_map(|(&id, log)| {
            // A node without a charter holds no state of the group.
            let running: BTreeSet<_> = (node.catalog.iter())
                .filter_map(|entry| entry.group(id)?.charter)
                .collect();
            let subject = Subject::new(Kind::Group, &log.name.clone().unwrap_or_else(|| id.short()));
            let name = log.name.as_deref().unwrap_or("NAME");
            // A key goes only with its keyed group.
            let name = match keyed::split(name) {
                Some((family, _)) if hosts.iter().any(|host| host.is_opening && host.family == family) => return None,
                Some((family, _)) if logs.contains_key(&GroupId::from_name(&keyed::directory_name(family))) => family,
                _ => name,
            };
            let remedy = format!("start a program that joins it as a durable group; to give the log up, let that program `leave`, or run {} once no node runs it", suggest("delete {}", &[name]));
            if running.is_empty() {
                let cause = "its log is in the data directory, but no member runs with that log";
                return Some(subject.fault(Code::LogUnjoined, cause, &remedy));
            }
            // A recovery also changes the charter, so the log may just be old.
            let cause =
                "its log is in the data directory, but the members run with another charter";
            let differs = log.charter.is_some_and(|charter| !running.contains(&charter));
            differs.then(|| subject.risk(Code::LogUnjoined, cause, &remedy))
        });
        let (faults, risks): (Vec<_>, _) =
            problems.partition(|problem| problem.severity == Severity::Fault);
        self.problems
            .extend(faults.into_iter().chain(risks).take(MAX_UNJOINED));
    }

    /// Adds a member or a client. Of several handles of one group, the first gives the role.
    fn add(&mut self, facts: &GroupFacts, side: Side, weight: Weight) {
        if facts.closed == Some(CloseReason::Closed) {
            return;
        }
        let status = &facts.status;
        let group = describe(facts, side);
        let subject = Subject::new(Kind::Group, &group.name);
        if let Some(why) = disk_failure(status) {
            self.without_disk.insert(group.name.clone(), why.clone());
            // The disk explains the member's other problems, but not why its group is open.
            let mut found = problems::of_status(&subject, status, &group, weight);
            found.retain(|problem| problem.code == Code::GroupOpen);
            self.problems.extend(found);
        } else if facts.closed.is_some() || facts.placed_for.is_none_or(|age| age >= SETTLING) {
            self.problems
                .extend(problems::of_status(&subject, status, &group, weight));
            if status.problems.iter().any(lacks_room) {
                self.without_room.push(group.name.clone());
            }
        }
        self.problems.extend(problems::of_program(&subject, facts));
        self.incidents.extend(problems::incidents(&subject, facts));
        match self.groups.get_mut(&group.name) {
            _ if side == Side::Client && family_of(facts).is_some() => {}
            Some(known) => {
                known.commands.add(&group.commands);
                known.queries.add(&group.queries);
                known.workers.extend(group.workers);
            }
            None => drop(self.groups.insert(group.name.clone(), group)),
        }
    }
}

fn listed<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let first: Vec<_> = names.by_ref().take(MAX_NAMED).cloned().collect();
    let more = names.next().map_or("", |_| ", …");
    format!("`{}`{more}", first.join("`, `"))
}

fn describe(facts: &GroupFacts, side: Side) -> Group {
    let status = &facts.status;
    let replica = facts.replica.as_ref();
    let position = facts.position();
    let applied = if side == Side::Member {
        facts.version
    } else {
        None
    };
    let committed = position.and_then(|position| position.committed);
    // Raft's positions may be some milliseconds old.
    let committed = committed
        .or(applied.map(|index| index + status.behind()))
        .max(applied);
    let behind = |held| committed.map_or(0, |index| lag(index, held));
    let role = role(status, side);
    let voter = |member: &MemberId| {
        let matched = match position {
            // Only the leader knows how much of the log the others hold.
            Some(position) if role == Role::Leader => {
                position.matched.get(member).copied().flatten()
            }
            _ => None,
        };
        Voter {
            peer: member.peer,
            missing: status.problems.why_missing(member.peer).cloned(),
            behind: matched.map(|held| behind(Some(held))),
            non_exhaustive: (),
        }
    };
    let membership = if position.is_some() {
        status.membership.as_ref()
    } else {
        None
    };
    let voters: BTreeSet<_> = membership
        .iter()
        .flat_map(|membership| membership.configs().flatten())
        .collect();
    let is_online = status.online && facts.closed.is_none();
    let leader =
        (status.leader).filter(|leader| Some(*leader) != status.me || role == Role::Leader);
    Group {
        name: facts.name.clone(),
        role,
        is_online,
        waits: (!is_online).then(|| waits(facts)),
        is_durable: status.durable,
        leader: leader.map(|leader| leader.peer),
        term: status.term,
        applied,
        committed,
        behind: behind(applied),
        is_catching_up: status
            .replica
            .is_some_and(|replica| replica.joining || replica.behind > 0),
        awaits_founders: awaits_founders(status),
        is_incomplete: status.problems.incomplete().is_some(),
        voters: voters.into_iter().map(voter).collect(),
        spare: match membership {
            Some(membership) if is_online => spare(membership, status),
            _ => None,
        },
        is_changing: membership
            .is_some_and(|membership| membership.leaving.is_some() || !membership.committed),
        differs: status.problems.open_difference().is_some(),
        switches: replica.map_or(0, |replica| replica.switches),
        log_bytes: replica.map_or(0, |replica| replica.log_bytes),
        timers: replica.map_or(0, |replica| replica.timers),
        sessions: replica.map_or(0, |replica| replica.sessions),
        timer_lateness: facts.timer_lateness.clone(),
        task_turns: facts.tasks.turns,
        task_failures: facts.tasks.failures,
        outboxes: facts.layers.outboxes.clone(),
        topic: facts.layers.topic.clone(),
        workers: facts.layers.workers.clone(),
        running_tasks: facts.tasks.running,
        snapshot_bytes: replica.map_or(0, |replica| replica.snapshot_bytes),
        commands: facts.commands.clone(),
        queries: facts.queries.clone(),
        keys: None,
        is_key: is_key(facts),
        non_exhaustive: (),
    }
}

fn awaits_founders(status: &GroupStatus) -> bool {
    matches!(status.phase, Phase::Founding(_))
        && status.unavailable == Some(Unavailable::NotFounded)
        && status.founding.held.is_none()
        && !status.founding.is_held_elsewhere
}

fn is_key(facts: &GroupFacts) -> Option<bool> {
    // Such a handle looks the same for a key and for a plain group.
    let is_unsure = facts.is_dynamic || matches!(facts.closed, Some(CloseReason::Refused(_)));
    match family_of(facts) {
        Some(_) => Some(true),
        None if is_unsure => None,
        None => Some(false),
    }
}

fn role(status: &GroupStatus, side: Side) -> Role {
    match status.phase {
        Phase::Ended(_) | Phase::Superseded => Role::Ended,
        _ if side == Side::Client => Role::Client,
        Phase::Voter if status.leads_quorum() => Role::Leader,
        Phase::Voter => Role::Voter,
        Phase::Learner => Role::Learner,
        Phase::Following { .. } => Role::Observer,
        Phase::Opening
        | Phase::Founding(_)
        | Phase::RolledBack
        | Phase::Connecting
        | Phase::Client(_) => Role::Joining,
    }
}

/// The number of further failures that every set of voters survives.
fn spare(membership: &Membership, status: &GroupStatus) -> Option<usize> {
    let works = |voter: &&MemberId| !status.problems.is_missing(voter.peer);
    let of = |voters: &BTreeSet<MemberId>| {
        voters
            .iter()
            .filter(works)
            .count()
            .checked_sub(voters.len() / 2 + 1)
    };
    membership.configs().map(of).min()?
}

fn lacks_room(problem: &GroupProblem) -> bool {
    matches!(
        problem,
        GroupProblem::SnapshotFailed(SnapshotFailure::NoRoom(_))
    )
}

/// The failure of the node's storage that keeps a member offline.
fn disk_failure(status: &GroupStatus) -> Option<&String> {
    match (&status.phase, &status.unavailable) {
        (Phase::Opening, Some(Unavailable::Storage { why, .. } | Unavailable::NoProgress(why))) => {
            Some(why)
        }
        // The storage has been opened again, but may fail at its next write.
        _ => status.problems.sickness(),
    }
}

/// Why a group is not online.
fn waits(facts: &GroupFacts) -> Missing {
    let status = &facts.status;
    match &facts.closed {
        Some(CloseReason::Refused(why)) => return Missing::new(refusal(why), why.to_string()),
        Some(closed) => return Missing::new(Obstacle::Other, closed.error().to_string()),
        None => {}
    }
    if let Some(progress) = facts
        .replica
        .as_ref()
        .and_then(|replica| replica.incoming_snapshot)
    {
        return Missing::new(Obstacle::Other, progress.to_string());
    }
    let Some(found) = &facts.obstacle else {
        return Missing::new(Obstacle::Other, "the node is catching up");
    };
    let mut cause = status.describe_fully(found);
    if matches!(found.reason, Unavailable::NoQuorum { .. }) {
        cause = Sentence::from("no quorum: ").then(cause);
    }
    let mut missing = Missing::new(Obstacle::Other, cause);
    missing.obstacle = match (&found.reason, status.refusals.first()) {
        (Unavailable::Ticket { .. } | Unavailable::NotAdmitted(_), _) => Obstacle::Ticket,
        (Unavailable::NoQuorum { .. } | Unavailable::NoLeader { .. }, _) => Obstacle::Route,
        (_, Some((_, PeerRefusal::Sent(why) | PeerRefusal::Received(why)))) => refusal(why),
        (Unavailable::NotFounded | Unavailable::NoMember, None) => {
            missing.similar.clone_from(&found.similar);
            missing
                .similar
                .as_ref()
                .map_or(Obstacle::Absent, |_| Obstacle::Name)
        }
        _ => Obstacle::Other,
    };
    missing
}

fn refusal(why: &Refusal) -> Obstacle {
    match why {
        Refusal::Machine | Refusal::Signature { .. } | Refusal::StoredTypes { .. } => {
            Obstacle::Type
        }
        Refusal::Key | Refusal::Ticket { .. } => Obstacle::Ticket,
        _ => Obstacle::Other,
    }
}
