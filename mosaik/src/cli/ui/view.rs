//! The JSON document that the page draws. Its form is private to the page.

use std::collections::BTreeSet;

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    status::{Code, Group, Obstacle, Role, Severity},
};
use serde_json::{Value, json};

use super::{
    flow::{Flow, node_state},
    layout::Layout,
    timeline::Timeline,
    tracker::Tracker,
};
use crate::{
    cli::{backlogs, methods, stored},
    insight::{Finding, Node, Survey},
};

/// The most rows in a table.
const MAX_ROWS: usize = 200;
/// Dead nodes leave the catalog one by one. An outage lists the nodes of its last minute, in milliseconds.
const LAST_SEEN_MS: u64 = 60_000;

/// Turns consecutive surveys into documents.
#[derive(Debug, Default)]
pub(super) struct Viewer {
    tracker: Tracker,
    layout: Layout,
    timeline: Timeline,
    /// The latest nodes, each with its name and the time of its last survey.
    seen: VecMap<PeerId, (String, u64)>,
}

type Groups = VecMap<String, Group>;

impl Viewer {
    /// `at` is the time of the survey, in milliseconds since 1970.
    pub(super) fn render(&mut self, mut survey: Survey, at: u64) -> serde_json::Result<Vec<u8>> {
        self.tracker.update(&mut survey);
        self.timeline.update(survey.clone(), &self.tracker, at);
        if !survey.nodes.is_empty() {
            self.seen
                .retain(|_, (_, seen_at)| at.saturating_sub(*seen_at) < LAST_SEEN_MS);
            self.seen.extend(
                survey
                    .nodes
                    .iter()
                    .map(|node| (node.peer, (node.name.clone(), at))),
            );
        }

        let problems = survey.problems_with(&|id| self.tracker.label_of(id));
        let topics = stored::topics(&survey, &problems);
        let flow = Flow::new(&survey, &self.tracker, &problems);
        let groups = survey.lines();
        let live = (survey.nodes.iter()).map(|node| live_row(node, &survey, &groups, &problems));
        let rows: Vec<_> = live.chain(self.gone_rows(&survey, &groups)).collect();
        let problems: Vec<_> = problems
            .iter()
            .map(|finding| Self::problem(finding, &survey))
            .chain(survey.nodes.is_empty().then(|| self.outage()))
            .collect();
        let columns = groups.iter().map(|(name, group)| {
            json!({ "name": name, "is_online": group.is_online, "spare": group.spare, "keys": group.keys })
        });
        serde_json::to_vec(&json!({
            "at": at,
            // The network's name can be its only secret, so the page shows the short id.
            "network": survey.statuses().next().map(|(_, status)| &status.network),
            "problems": problems,
            "layout": self.layout.update(&flow),
            "flow": flow,
            "groups": columns.collect::<Vec<_>>(),
            "nodes": rows,
            "last_seen": self.seen.values().map(|(_, seen_at)| *seen_at).max(),
            "methods": table(&methods::HEADERS, &methods::rows(&survey)),
            "stored": table(&stored::TOPICS, &topics),
            "readers": table(&stored::READERS, &stored::readers(&survey)),
            "outboxes": table(&backlogs::HEADERS, &backlogs::rows(&survey)),
            "events": self.timeline.events,
        }))
    }

    fn problem(Finding { problem, nodes }: &Finding, survey: &Survey) -> Value {
        json!({
            "severity": problem.severity,
            "code": problem.code,
            "subject": problem.subject,
            "cause": problem.cause,
            "remedy": problem.remedy,
            "nodes": nodes.iter().map(|peer| survey.name_of(*peer)).collect::<Vec<_>>(),
        })
    }

    /// The problem that no node is left to report.
    fn outage(&self) -> Value {
        let (cause, remedy) = match self.seen.is_empty() {
            true => (
                "no node answers",
                "start the nodes, or check `--network`, the secret and `--bootstrap`",
            ),
            false => (
                "all nodes are gone",
                "start the nodes, or check this machine's connection to them",
            ),
        };
        json!({ "severity": Severity::Fault, "code": Code::NodeSilent, "subject": { "kind": "network", "name": "" }, "cause": cause, "remedy": remedy, "nodes": [] })
    }

    /// The rows of voters that are no longer in the catalog, or of the last nodes before an outage.
    fn gone_rows(&self, survey: &Survey, groups: &Groups) -> Vec<Value> {
        let voters = survey
            .groups()
            .into_values()
            .flat_map(|group| &group.voters);
        let mut gone: BTreeSet<_> = voters.map(|voter| voter.peer).collect();
        for node in &survey.nodes {
            gone.remove(&node.peer);
        }
        if survey.nodes.is_empty() {
            // In a total outage nobody reports any voters, so show the nodes that were seen last.
            gone.extend(self.seen.keys().copied());
        }
        let row = |peer: PeerId| {
            json!({
                "name": self.seen.get(&peer).map_or_else(|| self.tracker.name_of(peer), |(name, _)| name.clone()),
                "peer": peer.to_string(),
                "state": "gone",
                "cells": groups.values().map(|group| cell(peer, None, group)).collect::<Vec<_>>(),
                "needed_for": [],
            })
        };
        gone.into_iter().map(row).collect()
    }
}

fn live_row(node: &Node, survey: &Survey, groups: &Groups, problems: &[Finding]) -> Value {
    let cells = groups.values().map(|group| {
        let mut own = node.status.iter().flat_map(|status| status.lines());
        cell(node.peer, own.find(|own| own.name == group.name), group)
    });
    json!({
        "name": node.name,
        "peer": node.peer.to_string(),
        "software": node.software,
        "state": node_state(node, problems),
        "cells": cells.collect::<Vec<_>>(),
        "needed_for": survey.needed_for(node.peer),
    })
}

/// A node's part in a group, from the node's `own` view and from the `best` view of all members.
fn cell(peer: PeerId, own: Option<&Group>, best: &Group) -> Value {
    let voter = best.voters.iter().find(|voter| voter.peer == peer);
    let behind = voter.and_then(|voter| voter.behind).unwrap_or(0);
    let missing = voter.and_then(|voter| voter.missing.as_ref());
    match own {
        Some(Group {
            keys: Some(keys),
            waits,
            behind,
            role,
            ..
        }) if *role != Role::Client => json!({
            "role": format!("{keys}, {} led", keys.led),
            "behind": behind,
            "trouble": waits.as_ref().map(|waits| &waits.cause),
        }),
        Some(own) => json!({
            "role": role(own, voter.is_some(), best),
            "is_down": voter.is_some() && matches!(own.role, Role::Joining | Role::Ended),
            "behind": behind.max(own.behind),
            "trouble": own.waits.as_ref().map(|waits| &waits.cause).or(missing),
        }),
        None if voter.is_some() => {
            let leads = best.is_online && best.leader == Some(peer);
            let role = if leads { "leader" } else { "voter" };
            json!({ "role": role, "is_down": missing.is_some(), "behind": behind, "trouble": missing })
        }
        None => Value::Null,
    }
}

/// A member without a running replica calls itself joining, also if its disk has failed.
fn role(own: &Group, is_voter: bool, best: &Group) -> Value {
    let lacks_members = own
        .waits
        .as_ref()
        .is_some_and(|missing| missing.obstacle == Obstacle::Absent);
    match own.role {
        Role::Joining if is_voter => json!(Role::Voter),
        // No member knows the voters.
        Role::Joining if best.voters.is_empty() && !lacks_members => json!("offline"),
        role => json!(role),
    }
}

fn table(headers: &[&str], rows: &[impl serde::Serialize]) -> Value {
    let (shown, hidden) = rows.split_at(rows.len().min(MAX_ROWS));
    json!({ "headers": headers, "rows": shown, "hidden": hidden.len() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insight::{Missing, Offers, Silence, samples};

    /// A node that has produced `datums` in `seconds`.
    fn feed(number: u8, seconds: u64, datums: u64) -> Node {
        let peer = PeerId::from_bytes([number; 32]);
        let name = format!("feed-{number}");
        let status = json!({
            "peer": peer.to_string(), "name": name, "program": "app", "version": "", "network": "", "tags": [],
            "uptime_ms": 1000 * seconds, "health": {}, "peers": 0, "consumers": [], "servers": [], "clients": [],
            "groups": [], "links": [], "producers": [{ "topic": "prices", "datums": datums }],
        });
        Node {
            peer,
            name,
            software: String::new(),
            offers: Offers {
                produces: vec!["prices".into()],
                ..Offers::default()
            },
            status: Some(serde_json::from_value(status).unwrap()),
            silence: None,
        }
    }

    fn silent(number: u8, silence: Silence) -> Node {
        let node = feed(number, 0, 0);
        Node {
            name: node.peer.short(),
            status: None,
            silence: Some(silence),
            ..node
        }
    }

    fn render<const N: usize>(viewer: &mut Viewer, nodes: [Node; N]) -> Value {
        let nodes = nodes.into();
        serde_json::from_slice(&viewer.render(Survey { nodes }, 0).unwrap()).unwrap()
    }

    #[test]
    fn rate_sums_replicas_and_skips_restart() {
        let viewer = &mut Viewer::default();
        let first = render(viewer, [feed(1, 10, 500), feed(2, 10, 0)]);
        assert_eq!(first["flow"]["edges"][0]["rate"], Value::Null);
        let second = render(viewer, [feed(1, 12, 700), feed(2, 12, 40)]);
        assert_eq!(second["flow"]["edges"][0]["rate"], 120.0);
        let third = render(viewer, [feed(1, 14, 900), feed(2, 1, 9000)]);
        assert_eq!(third["flow"]["edges"][0]["rate"], 100.0);
        assert_eq!(third["events"][0]["text"], "`feed-2` restarted");
    }

    #[test]
    fn silent_node_keeps_name_and_place() {
        let viewer = &mut Viewer::default();
        let before = render(viewer, [feed(1, 1, 0), feed(2, 1, 0)]);
        let after = render(viewer, [silent(2, Silence::TimedOut), feed(1, 2, 0)]);
        assert_eq!(after["layout"], before["layout"]);
        assert_eq!(after["flow"]["boxes"][1]["detail"], "1 of 2 nodes silent");
        assert_eq!(after["problems"][0]["subject"]["name"], "feed-2");
        let gone = render(viewer, [feed(1, 3, 0)]);
        assert_eq!(gone["events"][1]["text"], "`feed-2` fell silent");
        assert_eq!(gone["events"][0]["text"], "`feed-2` is gone");
    }

    #[test]
    fn sick_voter_stays_a_voter() {
        let sick = |number| {
            samples::node(number, |status| {
                status.groups.push(Group {
                    name: "bank".into(),
                    waits: Some(Missing::new(Obstacle::Other, "the disk is full")),
                    ..Group::default()
                })
            })
        };
        let leader = samples::node(1, |status| status.groups.push(samples::bank(1)));
        let view = render(&mut Viewer::default(), [leader, sick(2), sick(4)]);
        assert_eq!(
            view["nodes"][1]["cells"][0],
            json!({ "role": "voter", "is_down": true, "behind": 0, "trouble": "the disk is full" })
        );
        assert_eq!(view["nodes"][2]["cells"][0]["role"], "joining");
        let view = render(&mut Viewer::default(), [sick(2)]);
        assert_eq!(view["nodes"][0]["cells"][0]["role"], "offline");
    }

    #[test]
    fn voter_that_waits_for_others_is_not_down() {
        let own = Group {
            role: Role::Voter,
            waits: Some(Missing::new(Obstacle::Other, "no quorum")),
            ..samples::bank(1)
        };
        assert_eq!(cell(own.voters[0].peer, Some(&own), &own)["is_down"], false);
    }

    #[test]
    fn outage_is_a_fault_and_lists_the_last_nodes() {
        let viewer = &mut Viewer::default();
        assert_eq!(
            render(viewer, [])["problems"][0]["cause"],
            "no node answers"
        );
        render(viewer, [feed(1, 1, 0), feed(2, 1, 0)]);
        render(viewer, [feed(1, 2, 0)]);
        for _ in 0..3 {
            let view = render(viewer, []);
            assert_eq!(view["problems"][0]["cause"], "all nodes are gone");
            assert_eq!(view["nodes"][1]["name"], "feed-2");
        }
        assert_eq!(render(viewer, [feed(1, 1, 0)])["problems"], json!([]));
    }

    #[test]
    fn silent_node_has_edges_from_catalog() {
        let view = render(&mut Viewer::default(), [silent(1, Silence::TimedOut)]);
        assert_eq!(view["flow"]["edges"][0]["name"], "prices");
        assert_eq!(view["flow"]["boxes"][1]["detail"], "silent");
    }
}
