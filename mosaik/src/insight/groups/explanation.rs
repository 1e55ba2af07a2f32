//! Selects the groups that the `explain()` of a node shows.

use mosaik_base::{
    compact::{Order as _, VecSet},
    id::PeerNames,
    status::KeyedNames,
};

use super::facts::AllGroups;
use super::facts::family_of;
use crate::groups::GroupExplanation;

/// The most keys of one keyed group that are explained.
const MAX_KEYS: usize = 5;

impl AllGroups {
    /// Describes every group, in a form that other nodes may read. Of the keys, only a few with problems appear.
    ///
    /// Also returns a summary of each keyed group.
    pub(crate) fn into_explanations(
        self,
        peers: &PeerNames,
    ) -> (Vec<GroupExplanation>, Vec<String>) {
        let mut report = self.report();
        let lines = self.keyed(&report.groups, &mut report.problems);
        report.problems.order();
        let names = KeyedNames::of(&lines).without_plain(report.groups.values());
        let mut shown = Vec::new();
        let mut summaries = Vec::new();
        for line in &lines {
            let problems = report
                .problems
                .iter()
                .filter(|problem| names.line(&problem.subject.name) == line.name);
            let (own, of_keys): (Vec<_>, Vec<_>) =
                problems.partition(|problem| problem.subject.name == line.name);
            let keys = line.keys.unwrap_or_default();
            let mut seen = VecSet::new();
            let troubled: Vec<_> = of_keys
                .iter()
                .map(|problem| &problem.subject.name)
                .filter(|name| seen.insert(*name))
                .collect();
            summaries.push(format!(
                "keyed group {}: hosts {keys}, leads {}; {} key(s) with problems",
                line.name,
                keys.led,
                troubled.len()
            ));
            summaries.extend(
                own.iter()
                    .map(|problem| format!("  {}; {}", problem.cause, problem.remedy)),
            );
            shown.extend(troubled.into_iter().take(MAX_KEYS));
        }
        // Online clients are left out, as they have nothing to report.
        let clients = self
            .node
            .clients
            .into_iter()
            .filter(|client| !client.status.online);
        let explained = self
            .node
            .joined
            .into_iter()
            .chain(clients)
            .filter(|group| family_of(group).is_none() || shown.contains(&&group.name))
            .map(|facts| facts.explain(peers.clone()).without_task_errors());
        (explained.collect(), summaries)
    }
}
