//! Renders the groups of a node's status, and their problems, from the [facts](super::facts).

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use super::facts::{AllGroups, HostFacts};
use crate::{
    compact::VecMap,
    discovery::check_name,
    groups::{
        Refusal, Unavailable,
        facts::{
            AWAITS_FILES, AWAITS_VOTE, CloseReason, GroupFacts, GroupStatus, MAX_SESSIONS, NO_ROOM,
            NodeFacts, PeerRefusal, Phase, Side, SnapshotFailure, TAKES_RESTORE, Unjoined, YOUNGER,
            lag,
        },
        layer::Membership,
    },
    id::{GroupId, MemberId, PeerId, Sentence, keyed},
    status::{
        Alert, Code, Group, Kind, Missing, Obstacle, Problem, Role, Severity, Subject, Voter,
        suggest, text::escaped,
    },
};

/// Maximum number of groups without members that a status lists from the disk.
const MAX_UNJOINED: usize = 64;
/// Maximum number of groups that the problem of a disk names.
const MAX_NAMED: usize = 8;
/// A new member or client of a key has this long to come online and to find its voters, before that is a problem.
const SETTLING: Duration = Duration::from_secs(3);
const MEND_DISK: &str = "free or mend the disk, and the node rejoins by itself; replace the disk only if its groups work on other voters, or else keep its files, and recover from a surviving member or restore a backup";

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

/// How far a group's problems concern the node's readiness.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    Full,
    /// The node serves without the group, but must not act on a younger charter.
    Auxiliary,
    /// The group is one of many, and must not take the others out of service.
    Slight,
}

impl AllGroups {
    /// The groups as the node's status shows them.
    pub(crate) fn report(&self) -> Report {
        let mut report = Report::default();
        for facts in &self.node.joined {
            report.problems.extend(crowded_zone(facts));
            report.problems.extend(optional_key(facts));
            report.problems.extend(optional_tickets(facts));
            report.add(facts, Side::Member, self.weight(facts));
        }
        for (side, facts) in &self.node.failed {
            report.add(facts, *side, self.weight(facts));
        }
        for facts in &self.node.clients {
            let risk = optional_key(facts).filter(|risk| !report.problems.contains(risk));
            report.problems.extend(risk);
            // A key that no host announces may not exist. If it does, the directory's leader reports it.
            if facts.family().is_none() || self.node.catalog.has_holder(facts.id) {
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
        match facts.family() {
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

/// The directory of a keyed group reports this risk for all its keys.
fn optional_key(facts: &GroupFacts) -> Option<Problem> {
    (facts.has_optional_proof && facts.family().is_none()).then(|| {
        Subject::new(Kind::Group, &facts.name).risk(
            Code::GroupOpen,
            "the group is open to nodes without its key",
            "once all nodes have the final `key`, remove `also_accept_key`",
        )
    })
}

/// The directory of a keyed group reports these risks for all its keys.
fn optional_tickets(facts: &GroupFacts) -> Vec<Problem> {
    let mut found = Vec::new();
    if facts.family().is_some() {
        return found;
    }
    let subject = Subject::new(Kind::Group, &facts.name);
    for (peer, class) in &facts.status.lax_writers {
        let omission = format!(" requires no ticket of class `{class}`, and so gets no vote");
        let cause = Sentence::about("writer ", *peer, &omission);
        found.push(subject.risk(Code::GroupOpen, cause, "finish the deployment on that node"));
    }
    if let Some(class) = &facts.status.waived_class {
        let cause = format!("the group admits members that require no ticket of class `{class}`");
        let remedy = "once the deployment has ended, remove `withdraw_ticket`";
        found.push(subject.risk(Code::GroupOpen, cause, remedy));
    }
    found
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

    fn add_snapshot_failure(&mut self, group: &Subject, failure: &SnapshotFailure) {
        let remedy = match failure {
            SnapshotFailure::NoRoom(_) => return self.without_room.push(group.name.clone()),
            SnapshotFailure::Io(_) => {
                "check the disk and `ulimit -n`; the member tries again by itself"
            }
            SnapshotFailure::State(_) => "correct the program, or remove the value with a command",
        };
        self.problems
            .push(group.risk(Code::SnapshotFailed, failure.to_string(), remedy));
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
        } else if facts.closed.is_some() || facts.placed_for.is_none_or(|age| age >= SETTLING) {
            let found = offline(&subject, status, &group)
                .into_iter()
                .chain(reservations(&subject, status, weight));
            for mut problem in found {
                problem.blocks_readiness &= weight == Weight::Full;
                self.problems.push(problem);
            }
            if status.is_younger {
                let end = suggest("group end --charter ID {}", &[&subject.name]);
                // A topic has no export, and a backup refuses two charters.
                let save = if group.topic.is_some() {
                    "copy a data directory of"
                } else {
                    "export"
                };
                let remedy =
                    &format!("{save} the charter that shall not continue, and end it with {end}");
                let mut fault = subject.fault(Code::FoundedTwice, YOUNGER, remedy);
                fault.blocks_readiness = weight != Weight::Slight;
                self.problems.push(fault);
            }
            self.problems.extend(risks(&subject, status, &group));
            if let Some(failure) = &status.snapshot_failure {
                self.add_snapshot_failure(&subject, failure);
            }
        }
        self.problems
            .extend(facts.timer_loop.map(|method| timer_loop(&subject, method)));
        for failures in facts.tasks.failing.values() {
            self.problems.extend(failures.problem(&subject));
        }
        self.problems.extend(facts.layers.problems.iter().cloned());
        self.problems.extend(slow_followers(&subject, facts));
        self.problems.extend(rejected_calls(&subject, facts));
        self.incidents.extend(incidents(&subject, facts));
        let replica = facts.replica.as_ref();
        self.problems
            .extend(replica.and_then(|replica| slow_clone(&subject, replica.copy_time)));
        if replica.is_some_and(|replica| replica.has_retired_items) {
            let cause = "a retired collection has items, so this replica stops at its next start";
            let remedy = "roll back, and empty the collection or keep it";
            self.problems
                .push(subject.fault(Code::SwitchFailed, cause, remedy));
        } else if replica.is_some_and(|replica| replica.has_failed_switch) {
            // The failure's own text can hold the application's data.
            let cause = "the switch to the new types has failed";
            self.problems
                .push(subject.risk(Code::SwitchFailed, cause, &details(&subject)));
        }
        match self.groups.get_mut(&group.name) {
            _ if side == Side::Client && facts.family().is_some() => {}
            Some(known) => {
                known.commands.add(&group.commands);
                known.queries.add(&group.queries);
                known.workers.extend(group.workers);
            }
            None => drop(self.groups.insert(group.name.clone(), group)),
        }
    }
}

fn slow_clone(group: &Subject, time: Duration) -> Option<Problem> {
    /// A longer pause is about to take a member offline.
    const SLOW: Duration = Duration::from_millis(500);
    (time >= SLOW).then(|| {
        let cause = format!("a clone of its state takes {time:.1?}, and commands wait meanwhile");
        let remedy = "keep large collections in a store, or in the persistent types of `imbl`";
        group.risk(Code::CloneSlow, cause, remedy)
    })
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
        .or(applied.map(|index| index + status.behind))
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
        let missing = status.missing.iter().find(|(peer, _)| *peer == member.peer);
        Voter {
            peer: member.peer,
            missing: missing.map(|(_, why)| why.clone()),
            behind: matched.map(|held| behind(Some(held))),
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
        is_catching_up: status.joining || status.behind > 0,
        awaits_founders: awaits_founders(status),
        is_incomplete: status.incomplete.is_some(),
        voters: voters.into_iter().map(voter).collect(),
        spare: match membership {
            Some(membership) if is_online => spare(membership, &status.missing),
            _ => None,
        },
        is_changing: membership
            .is_some_and(|membership| membership.leaving.is_some() || !membership.committed),
        differs: status.open_difference.is_some(),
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
    }
}

fn awaits_founders(status: &GroupStatus) -> bool {
    matches!(status.phase, Phase::Founding(_))
        && status.unavailable == Some(Unavailable::NotFounded)
        && status.held.is_none()
        && !status.is_held_elsewhere
}

fn is_key(facts: &GroupFacts) -> Option<bool> {
    // Such a handle looks the same for a key and for a plain group.
    let is_unsure = facts.is_dynamic || matches!(facts.closed, Some(CloseReason::Refused(_)));
    match facts.family() {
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
fn spare(membership: &Membership, missing: &[(PeerId, String)]) -> Option<usize> {
    let works = |voter: &&MemberId| missing.iter().all(|(peer, _)| *peer != voter.peer);
    let of = |voters: &BTreeSet<MemberId>| {
        voters
            .iter()
            .filter(works)
            .count()
            .checked_sub(voters.len() / 2 + 1)
    };
    membership.configs().map(of).min()?
}

/// The failure of the node's storage that keeps a member offline.
fn disk_failure(status: &GroupStatus) -> Option<&String> {
    match (&status.phase, &status.unavailable) {
        (Phase::Opening, Some(Unavailable::Storage { why, .. } | Unavailable::NoProgress(why))) => {
            Some(why)
        }
        // The storage has been opened again, but may fail at its next write.
        _ => status.sickness.as_ref(),
    }
}

fn offline(subject: &Subject, status: &GroupStatus, group: &Group) -> Option<Problem> {
    let waits = group.waits.as_ref()?;
    let (code, alert) = match status.unavailable {
        Some(Unavailable::CommandsLost(_)) => (Code::CommandsLost, Alert::CommandsLost),
        Some(Unavailable::AwaitsRestore) => (Code::AwaitsRestore, Alert::GroupOffline),
        Some(Unavailable::NoQuorum { .. }) => (Code::NoQuorum, Alert::GroupOffline),
        None if group.is_catching_up && group.role != Role::Ended => {
            (Code::MemberLags, Alert::MemberLags)
        }
        _ => (Code::GroupOffline, Alert::GroupOffline),
    };
    let obstacle = check_name(&group.name).map_or(Obstacle::Name, |_| waits.obstacle);
    let fault = subject.fault(code, waits.sentence(), &remedy(status, group, obstacle));
    Some(fault.raising(alert).blocking())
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

fn details(group: &Subject) -> String {
    let show = suggest("group show {}", &[&group.name]);
    format!("{show} has the details")
}

fn remedy(status: &GroupStatus, group: &Group, obstacle: Obstacle) -> String {
    let show = suggest("group show {}", &[&group.name]);
    let recover = suggest("group recover --at PEER {}", &[&group.name]);
    let end = suggest("group end --charter ID {}", &[&group.name]);
    let remedy: &str = match (&status.unavailable, obstacle) {
        // Lifting the wait of the nodes opens no key.
        (Some(Unavailable::AwaitsRestore), _) if group.is_key == Some(true) => {
            let delete = suggest("keyed delete --force {}", &[&group.name]);
            return format!("finish `mosaik restore DIR`, or give the key up with {delete}");
        }
        (Some(Unavailable::AwaitsRestore), _) => TAKES_RESTORE,
        (Some(Unavailable::Storage { .. }), _) => MEND_DISK,
        (Some(Unavailable::UndeclaredLog(_)), _) => "declare the old name, or delete its log",
        (Some(Unavailable::NoQuorum { .. }), _) if !status.refusals.is_empty() => {
            "members refuse each other, so check their tickets, keys and types with `mosaik explain NODE`"
        }
        // A key can't declare `recover_after`.
        (Some(Unavailable::NoQuorum { .. }), _) if group.is_key == Some(true) => {
            &format!("bring the missing voters back, or see {recover} if they are lost")
        }
        (Some(Unavailable::NoQuorum { .. }), _) => &format!(
            "bring the missing voters back, which may hold later commands; if they are lost, see {recover} and `recover_after`"
        ),
        _ if status.awaits_other_protocol => {
            "stop or upgrade the node with the other protocol number"
        }
        _ if status.held.is_some() || status.abandoned.is_some() || status.is_held_elsewhere => {
            &format!("bring the voters back, or see {recover} and {end} if they are lost")
        }
        _ if status.awaits_named_founders && status.refusals.is_empty() => {
            "start the nodes that found the group, and give all nodes the same `founded_by`"
        }
        (_, Obstacle::Absent) => "start the other members",
        (_, Obstacle::Name) => "correct the name",
        (_, Obstacle::Type) => Obstacle::TYPE_REMEDY,
        (_, Obstacle::Ticket) => "give the node the group's key and a valid ticket",
        _ => &format!("if this lasts, ask the members with {show}"),
    };
    remedy.into()
}

/// The reasons not to rely on a member that is online.
fn reservations(subject: &Subject, status: &GroupStatus, weight: Weight) -> Vec<Problem> {
    let mut found = Vec::new();
    if status.awaits_vote && weight != Weight::Slight {
        let remove = suggest("group remove {} ID", &[&subject.name]);
        let remedy =
            &format!("wait for `evict_after`, bring the voter back, or retire it with {remove}");
        found.push(
            subject
                .risk(Code::AwaitsVote, AWAITS_VOTE, remedy)
                .blocking(),
        );
    }
    if status.awaits_files {
        let show = suggest("topic show {}", &[subject.topic()]);
        let remedy = &format!("keep the other members running; {show} shows the progress");
        found.push(
            subject
                .risk(Code::SegmentsMissing, AWAITS_FILES, remedy)
                .blocking(),
        );
    }
    if let Some(difference) = &status.open_difference {
        let cause = Sentence::from("replicas differ: ").then(Sentence::decode(difference));
        let verify = suggest("group verify {}", &[&subject.name]);
        let repair = suggest("group repair --from PEER {}", &[&subject.name]);
        let remedy = format!(
            "start the build or the member that is named here, and compare the members with {verify}; only if that is impossible, \
             {repair} chooses a state, and gives up all other results"
        );
        let fault = subject.fault(Code::ReplicasDiffer, cause, &remedy);
        found.push(fault.raising(Alert::ReplicasDiffer));
    }
    found
}

/// The problems that do not take the group offline. All members use the same words, so that a survey lists each once.
fn risks(subject: &Subject, status: &GroupStatus, group: &Group) -> Vec<Problem> {
    let mut found = Vec::new();
    let missing = group.voters.iter().filter(|voter| voter.missing.is_some());
    let missing: Vec<_> = missing.map(|voter| voter.peer).collect();
    let spare = match group.spare {
        Some(0) => "no voter is left to spare".into(),
        Some(spare) => format!("{spare} more may fail"),
        None => String::new(),
    };
    if group.spare.is_some() && !missing.is_empty() {
        let mut voters = Sentence::about("voter ", missing[0], "");
        for peer in &missing[1..] {
            voters = voters.then(Sentence::about(" and voter ", *peer, ""));
        }
        let cause = voters.then(format!(" is missing, and {spare}"));
        // A successor with the same name may have taken the vote by the time that the operator acts.
        let remove = suggest("group remove {} {}", &[&subject.name, &missing[0].short()]);
        let otherwise = match group.is_key {
            // The directory chooses the members of a key.
            Some(true) => "run a further host, which takes the key after `evict_after`",
            _ => &format!("retire it with {remove}"),
        };
        let remedy = &format!("bring it back, or {otherwise}; {}", details(subject));
        found.push(
            subject
                .risk(Code::VoterMissing, cause, remedy)
                .raising(match group.spare {
                    Some(0) => Alert::NoVoterToSpare,
                    _ => Alert::VoterMissing,
                }),
        );
    } else if group.spare == Some(0) && group.voters.len() < status.founders {
        let risk = subject.risk(
            Code::TooFewVoters,
            spare,
            "start further members, until three vote",
        );
        found.push(risk.raising(Alert::NoVoterToSpare));
    }
    if status.awaits_disks {
        let cause =
            "writers without a data directory vote, so an acknowledged command may be on no disk";
        let remedy = format!(
            "give further writers a data directory, until the votes move to them; {}",
            details(subject)
        );
        found.push(subject.risk(Code::VotersInMemory, cause, &remedy));
    }
    found.extend(filling_sessions(subject, group.sessions));
    for difference in &status.differing_options {
        let remedy =
            "finish the deployment or roll it back, and bring back or remove missing voters";
        found.push(subject.risk(Code::OptionsDiffer, difference.describe(), remedy));
    }
    if let Some(note) = &status.clock {
        found.push(subject.risk(Code::ClockWrong, note, "correct the machine's clock"));
    }
    if let Some((peer, why)) = &status.namesake {
        let rest = format!(" has another history of the group, and {why}");
        let cause = Sentence::about("node ", *peer, &rest);
        let remedy = "export the newer state, and replace its nodes with new nodes that run the program of the older state; \
                      give unrelated groups different names";
        found.push(subject.fault(Code::FoundedTwice, cause, remedy));
    }
    for other in &status.conflicts {
        let cause = Sentence::decode(&other.to_string());
        found.push(subject.fault(Code::FoundedTwice, cause, &details(subject)));
    }
    found
}

/// The members that cannot keep up with the writes of this leader.
fn slow_followers(subject: &Subject, facts: &GroupFacts) -> Vec<Problem> {
    const CAUSE: &str = " cannot keep up with the writes, and has needed a snapshot to catch up";
    const REMEDY: &str = "give that member a faster link or disk, or write less";
    let slow = facts
        .position()
        .into_iter()
        .flat_map(|position| &position.slow_followers);
    slow.map(|member| Sentence::about("member ", member.peer, CAUSE))
        .map(|cause| subject.risk(Code::MemberLags, cause, REMEDY))
        .collect()
}

/// This fault leaves the node ready, because finishing the deployment is one of the ways to end it.
fn rejected_calls(subject: &Subject, facts: &GroupFacts) -> Option<Problem> {
    let method = facts.unfit_method.as_ref()?;
    let cause = format!(
        "calls of `{method}` are rejected, because they do not fit the group's present schema"
    );
    let upgrade = suggest("group upgrade {}", &[&subject.name]);
    let remedy = format!(
        "finish the deployment and switch with {upgrade}, or roll back; a program can check `when().schema_in_force()` before it uses new fields"
    );
    Some(subject.fault(Code::CallsRejected, cause, &remedy))
}

/// The callers that have a session are still served, so a full table blocks no readiness.
fn filling_sessions(subject: &Subject, open: u64) -> Option<Problem> {
    const REMEDY: &str = "let each caller clone one client, and end their nodes with `shutdown`; an unused session expires after an hour";
    let limit = MAX_SESSIONS as u64;
    if open >= limit {
        let cause = format!("all {limit} sessions are open, so new callers get `Busy`");
        return Some(subject.fault(Code::SessionsFilling, cause, REMEDY));
    }
    (open >= limit / 4).then(|| {
        let cause = format!("at least a quarter of its {limit} sessions are open");
        subject.risk(Code::SessionsFilling, cause, REMEDY)
    })
}

fn timer_loop(subject: &Subject, method: &str) -> Problem {
    let cause = format!("the timer `{method}` keeps being set to a time that has passed");
    let timers = suggest("group timers {}", &[&subject.name]);
    let remedy =
        format!("find its key with {timers}, and let the program cancel it or set a later time");
    subject.risk(Code::TimerLoop, cause, &remedy)
}

/// The risk that the loss of one zone stops a group of several voters. A group within one zone is not meant to survive that.
fn crowded_zone(facts: &GroupFacts) -> Option<Problem> {
    let zones = &facts.zones;
    let all = facts.status.membership.as_ref()?.voters.len();
    let count = |zone| (zones.iter().filter(|other| *other == zone).count(), zone);
    let (held, zone) = zones.iter().map(count).max()?;
    (facts.spans_zones && all > 1 && held > all / 2).then(|| {
        Subject::new(Kind::Group, &facts.name).risk(
            Code::ZoneCrowded,
            format!(
                "zone `{}` holds {held} of {all} voters, so its loss stops the group",
                escaped(zone)
            ),
            "run equally many members in each of three zones, and give every member its zone",
        )
    })
}

/// A cause counts its events, so that a further event is a further problem.
fn incidents(subject: &Subject, facts: &GroupFacts) -> Vec<Problem> {
    let status = &facts.status;
    let mut found = Vec::new();
    if let (count @ 1.., latest) = &status.harmful_differences
        && status.open_difference.is_none()
    {
        let cause = Sentence::decode(&format!("replicas have differed {count} time(s): {latest}"));
        let verify = suggest("group verify {}", &[&subject.name]);
        let remedy = &format!(
            "finish any deployment or roll it back, or else make the commands deterministic; compare the members with {verify}"
        );
        found.push(
            subject
                .fault(Code::ReplicasDiffered, cause, remedy)
                .raising(Alert::ReplicasDiffer),
        );
    }
    if let (count @ 1.., latest) = &status.lost_commands {
        let cause = Sentence::decode(&format!("commands were lost {count} time(s): {latest}"));
        let fault = subject.fault(Code::CommandsLost, cause, "check the application's data");
        found.push(fault.raising(Alert::CommandsLost));
    }
    for (outbox, (first, last)) in &facts.early_sends {
        let cause = format!(
            "the outbox `{outbox}` has dropped the messages of versions {first} to {last}, because it opens only at the switch"
        );
        let upgrade = suggest("group upgrade {}", &[&subject.name]);
        let remedy = &format!(
            "finish the deployment, switch with {upgrade}, and make up for those messages; a command can ask `Outbox::is_open` first"
        );
        found.push(subject.fault(Code::MessagesDropped, cause, remedy));
    }
    let mut add = |code, cause: String, remedy| {
        found.push(subject.risk(code, cause, remedy).raising(Alert::Incident))
    };
    if let (count @ 1.., latest) = &status.timer_panics {
        let method = &latest.method;
        add(
            Code::TimerPanicked,
            format!("{count} timer(s) have panicked, and were dropped; the latest is `{method}`"),
            "find the keys and the panics in the node's log, and set those timers again",
        );
    }
    let rewritten = facts
        .replica
        .as_ref()
        .map_or(0, |replica| replica.damaged_snapshots);
    let count = status.damaged_snapshots.saturating_add(rewritten);
    if count > 0 && !matches!(status.unavailable, Some(Unavailable::Storage { .. })) {
        add(
            Code::FileDamaged,
            format!("a snapshot was found damaged {count} time(s)"),
            "check the disk",
        );
    }
    if !status.unfenced.is_empty() {
        let cause = format!(
            "recovery {} could not fence all former voters, which may still acknowledge commands",
            status.refounded
        );
        add(Code::VotersUnfenced, cause, "keep those nodes stopped");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_sessions_are_a_risk_and_then_a_fault() {
        let subject = Subject::new(Kind::Group, "shop");
        for (sessions, expected) in [
            (16_383, None),
            (16_384, Some(Severity::Risk)),
            (65_535, Some(Severity::Risk)),
            (65_536, Some(Severity::Fault)),
        ] {
            let group = Group {
                sessions,
                ..Group::default()
            };
            let found = risks(&subject, &GroupStatus::default(), &group).pop();
            assert_eq!(
                found.map(|problem| problem.severity),
                expected,
                "{sessions}"
            );
        }
    }
}
