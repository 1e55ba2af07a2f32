//! The part of a [report](super::report) that concerns keyed groups as a whole.
//!
//! Keys hold a host back only until it is ready for the first time. That protects the quorums during a deployment, and
//! no later event of one key takes the host's other keys out of service.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, Sentence, keyed},
    rt::lock,
    status::{
        Alert, Code, Group, KeyedNames, Kind, Missing, Obstacle, Problem, Role, Subject, line_name,
    },
};

use super::facts::family_of;
use super::facts::{AllGroups, HostFacts};
use crate::groups::{
    Unavailable,
    facts::{GroupFacts, Phase},
};

/// For this long after the node's start, the catalog may lack the other hosts of a key.
const DISCOVERY: Duration = Duration::from_secs(5);

impl AllGroups {
    pub(super) fn host_problems(&self, host: &HostFacts) -> Vec<Problem> {
        let subject = Subject::new(Kind::Group, &line_name(&host.family));
        let mut found = host.problems.clone();
        if !host.has_started {
            match host.waits.clone().or_else(|| self.awaited_member(host)) {
                Some(why) => {
                    let cause = format!("this host is starting: {why}");
                    found.push(
                        subject
                            .risk(Code::KeyPending, cause, "keep the other hosts running")
                            .blocking(),
                    );
                }
                None => _ = lock(&self.keys).started.insert(host.family.clone()),
            }
        }
        found.extend(self.small_keys(host, &subject));
        found
    }

    /// A key keeps the number of hosts with which it was created, so a raised `founders` does not protect it.
    fn small_keys(&self, host: &HostFacts, subject: &Subject) -> Option<Problem> {
        let directory = self
            .members_of(host)
            .find(|member| member.id == host.directory)?;
        let founders = directory.status.founders;
        let mut online = self.members_of(host).filter(|member| member.status.online);
        let small = online.find(|member| member.status.founders < founders)?;
        let cause = format!(
            "keys such as `{}` were created before `founders` rose to {founders}, and keep fewer copies",
            small.name
        );
        let remedy = "stop the calls of each such key, back it up, delete it, and restore it";
        Some(subject.risk(Code::TooFewVoters, cause, remedy))
    }

    /// The members of a host's directory and keys.
    pub(super) fn members_of<'a>(
        &'a self,
        host: &'a HostFacts,
    ) -> impl Iterator<Item = &'a GroupFacts> {
        let all = self
            .node
            .joined
            .iter()
            .chain(self.node.failed.iter().map(|(_, facts)| facts));
        all.filter(|member| member.id == host.directory || family_of(member) == Some(&host.family))
    }

    fn awaited_member(&self, host: &HostFacts) -> Option<String> {
        let is_early = lock(&self.keys).began.elapsed() < DISCOVERY;
        // `host.waits` may come from a directory that had not caught up yet.
        let works = |member: &GroupFacts| {
            if member.id == host.directory {
                host.is_current
            } else {
                member.status.works()
            }
        };
        let mut late = self
            .members_of(host)
            .filter(|member| !works(member) || member.status.problems.awaits_vote());
        if let Some(member) = late.find(|member| is_early || self.may_be_led(member)) {
            return Some(format!("its member of `{}` has not caught up", member.name));
        }
        // A host that is cut off takes all keys for dead.
        let serves = self.members_of(host).any(|member| member.status.online);
        (!serves).then(|| "neither the directory nor a key is online".into())
    }

    /// Whether enough members run for a quorum, even if this node is not connected to them.
    fn may_be_led(&self, member: &GroupFacts) -> bool {
        let status = &member.status;
        let holders = self.node.catalog.holders(member.id);
        let counts_itself = match (&status.unavailable, &status.phase) {
            (
                Some(Unavailable::NoQuorum {
                    have,
                    need,
                    missing,
                }),
                _,
            ) => {
                return have + holders.filter(|holder| missing.contains(holder)).count() >= *need;
            }
            (_, Phase::Voter) | (None, Phase::Opening) => true,
            _ => false,
        };
        holders.count() + usize::from(counts_itself) > status.founders / 2
    }

    /// One line for each keyed group that this node hosts or calls. Adds the problem of a keyed group without hosts.
    pub(crate) fn keyed(
        &self,
        groups: &VecMap<String, Group>,
        problems: &mut Vec<Problem>,
    ) -> Vec<Group> {
        let mut lines = lock(&self.keys).totals();
        for HostFacts { family, .. } in &self.hosts {
            lines
                .entry(family.clone())
                .or_insert_with(|| Group::line(family));
        }
        let names = KeyedNames::of(lines.values()).without_plain(groups.values());
        for (family, line) in &mut lines {
            let is_own = |name: &str| names.family(name) == Some(family);
            let keys = groups
                .values()
                .filter(|group| is_own(&group.name) && group.role != Role::Client);
            keys.for_each(|key| line.add_key(key));
            let directory = GroupId::from_name(&keyed::directory_name(family));
            line.role = match self.hosts.iter().any(|host| host.directory == directory) {
                true if line.keys.is_some_and(|keys| keys.led > 0) => Role::Leader,
                true => Role::Voter,
                false => Role::Client,
            };
            if line.role == Role::Client
                && self
                    .node
                    .catalog
                    .iter()
                    .all(|entry| entry.group(directory).is_none())
            {
                let fault = Subject::new(Kind::Group, &line.name).fault(
                    Code::GroupOffline,
                    "no host runs",
                    "start the hosts",
                );
                problems.push(fault.raising(Alert::GroupOffline));
            }
            let outage = problems.iter().find(|problem| {
                problem.alert == Alert::GroupOffline && is_own(&problem.subject.name)
            });
            line.waits = outage.map(|problem| {
                let key = Sentence::from(format!("`{}`: ", problem.subject.name));
                Missing::new(Obstacle::Other, key.then(problem.sentence()))
            });
            let has_no_disk = |member: &GroupFacts| {
                family_of(member) == Some(family)
                    && member.status.phase == Phase::Opening
                    && member.status.unavailable.is_some()
            };
            line.is_online = outage.is_none() && !self.node.joined.iter().any(has_no_disk);
        }
        lines.into_values().collect()
    }
}
