//! The JSON document that the page draws. Its form is private to the page.

use std::collections::BTreeSet;

use indicatif::HumanBytes;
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
    cli::{
        backlogs, methods,
        roster::{Roster, tell_names_apart},
        stored,
    },
    insight::{Finding, Node, Survey},
};

/// The most rows in a table.
const MAX_ROWS: usize = 200;

/// Turns consecutive surveys into documents.
#[derive(Debug, Default)]
pub(super) struct Viewer {
    tracker: Tracker,
    layout: Layout,
    timeline: Timeline,
    roster: Roster,
    /// The time of the last survey that had a node.
    last_seen: Option<u64>,
}

type Groups = VecMap<String, Group>;

impl Viewer {
    /// `goodbyes` has the peers that have announced their departure since the last survey. `at` is the time of this
    /// survey, in milliseconds since 1970.
    pub(super) fn render(
        &mut self,
        mut survey: Survey,
        goodbyes: &[PeerId],
        at: u64,
    ) -> serde_json::Result<Vec<u8>> {
        let left = self.roster.update(&survey, goodbyes, at);
        let surveyed = survey.nodes.len();
        if surveyed > 0 {
            self.last_seen = Some(at);
        }

        // In the problems and the flow, a vanished node counts as a silent one.
        survey.nodes.extend(self.roster.vanished().cloned());
        self.tracker.update(&mut survey);
        tell_names_apart(&mut survey.nodes, surveyed);
        let findings = survey.problems_with(&|id| self.tracker.label_of(id));
        let flow = Flow::new(&survey, &self.tracker, &findings);
        let problems = findings
            .iter()
            .map(|finding| self.problem(finding, &survey));
        let outage = (surveyed == 0).then(|| self.outage());
        let problems: Vec<_> = outage.into_iter().chain(problems).collect();

        // The rest must agree with `mosaik status`, above all on whether a node may stop.
        let vanished = survey.nodes.split_off(surveyed);
        self.timeline
            .update(survey.clone(), &self.tracker, &left, at);
        let topics = stored::topics(&survey, &findings);
        let groups = survey.lines();
        let live =
            (survey.nodes.iter()).map(|node| self.live_row(node, &survey, &groups, &findings));
        let rows: Vec<_> = live
            .chain(self.gone_rows(&survey, &vanished, &groups))
            .collect();
        let columns = groups.values().map(|group| column(group, &survey));
        serde_json::to_vec(&json!({
            "at": at,
            // The network's name can be its only secret, so the page shows the short id.
            "network": survey.statuses().next().map(|(_, status)| &status.network),
            "problems": problems,
            "layout": self.layout.update(&flow),
            "flow": flow,
            "groups": columns.collect::<Vec<_>>(),
            "nodes": rows,
            "last_seen": self.last_seen,
            "methods": table(&methods::HEADERS, &methods::rows(&survey)),
            "stored": table(&stored::TOPICS, &topics),
            "readers": table(&stored::READERS, &stored::readers(&survey)),
            "outboxes": table(&backlogs::HEADERS, &backlogs::rows(&survey)),
            "events": self.timeline.events,
        }))
    }

    fn problem(&self, Finding { problem, nodes }: &Finding, survey: &Survey) -> Value {
        let silent = match problem.code {
            Code::NodeSilent => nodes.first().copied(),
            _ => None,
        };
        let cause = match silent {
            Some(peer) if self.roster.has_vanished(peer) => "it has vanished without a goodbye",
            _ => problem.cause.as_str(),
        };
        json!({
            "severity": problem.severity,
            "code": problem.code,
            "subject": problem.subject,
            "cause": cause,
            "answered_at": silent.and_then(|peer| self.roster.answered_at(peer)),
            "remedy": problem.remedy,
            "nodes": nodes.iter().map(|peer| survey.name_of(*peer)).collect::<Vec<_>>(),
        })
    }

    /// The problem that no node is left to report.
    fn outage(&self) -> Value {
        let (cause, remedy) = match self.last_seen.is_none() {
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

    fn live_row(
        &self,
        node: &Node,
        survey: &Survey,
        groups: &Groups,
        problems: &[Finding],
    ) -> Value {
        let cells = groups.values().map(|group| {
            let mut own = node.status.iter().flat_map(|status| status.lines());
            cell(node.peer, own.find(|own| own.name == group.name), group)
        });
        json!({
            "name": node.name,
            "peer": node.peer.to_string(),
            "about": self.about(node),
            "state": node_state(node, problems),
            "answered_at": self.roster.answered_at(node.peer),
            "cells": cells.collect::<Vec<_>>(),
            "needed_for": survey.needed_for(node.peer),
        })
    }

    /// The rows of the vanished nodes, and of all other voters that are no longer in the catalog.
    fn gone_rows(&self, survey: &Survey, vanished: &[Node], groups: &Groups) -> Vec<Value> {
        let voters = survey
            .groups()
            .into_values()
            .flat_map(|group| &group.voters);
        let mut gone: BTreeSet<_> = voters.map(|voter| voter.peer).collect();
        for node in &survey.nodes {
            gone.remove(&node.peer);
        }
        gone.extend(vanished.iter().map(|node| node.peer));
        let row = |peer: PeerId| {
            let node = vanished.iter().find(|node| node.peer == peer);
            json!({
                "name": node.map_or_else(|| self.tracker.name_of(peer), |node| node.name.clone()),
                "peer": peer.to_string(),
                "about": node.map(|node| self.about(node)),
                "state": "gone",
                "answered_at": self.roster.answered_at(peer),
                "cells": groups.values().map(|group| cell(peer, None, group)).collect::<Vec<_>>(),
                "needed_for": [],
            })
        };
        gone.into_iter().map(row).collect()
    }

    /// The facts that the page shows once a node is selected.
    fn about(&self, node: &Node) -> Value {
        let status = node.status.as_ref();
        let readings = self.tracker.readings(node);
        let handles = readings.iter().map(|((verb, name), reading)| {
            json!({ "verb": verb, "kind": verb.kind(), "name": name, "rate": reading.rate, "lag": reading.lag })
        });
        json!({
            "program": self.tracker.known(node.peer).map(|known| &known.program),
            "software": node.software,
            "zone": status.map(|status| &status.zone),
            "tags": status.map(|status| &status.tags),
            "uptime_ms": status.map(|status| status.uptime_ms),
            "handles": handles.collect::<Vec<_>>(),
        })
    }
}

/// A group as its best informed member sees it.
fn column(group: &Group, survey: &Survey) -> Value {
    let voters = group.voters.iter().map(|voter| voter.peer.to_string());
    json!({
        "name": group.name,
        "is_online": group.is_online,
        "spare": group.spare,
        "keys": group.keys,
        "leader": survey.leader_of(group).map(|peer| peer.to_string()),
        "term": group.term,
        "voters": voters.collect::<Vec<_>>(),
        "committed": group.committed,
        "is_durable": group.is_durable,
        "log": HumanBytes(group.log_bytes).to_string(),
        "snapshot": HumanBytes(group.snapshot_bytes).to_string(),
        "topic": group.topic.as_ref().map(|topic| &topic.name),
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
    use crate::{
        cli::roster::KEPT_MS,
        insight::{Missing, Offers, Silence, samples},
    };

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
        render_at(viewer, 0, nodes.into(), &[])
    }

    fn render_at(viewer: &mut Viewer, at: u64, nodes: Vec<Node>, goodbyes: &[PeerId]) -> Value {
        let document = viewer.render(Survey { nodes }, goodbyes, at).unwrap();
        serde_json::from_slice(&document).unwrap()
    }

    /// A node that provides nothing.
    fn beacon() -> Node {
        samples::node(9, |_| {})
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
    fn details_name_leader_voters_and_handles() {
        let member =
            |number| samples::node(number, |status| status.groups.push(samples::bank(number)));
        let view = render(&mut Viewer::default(), [member(1), member(2)]);
        let peers = [1, 2, 3].map(|number| samples::peer(number).to_string());
        assert_eq!(view["groups"][0]["leader"], peers[0]);
        assert_eq!(view["groups"][0]["voters"], json!(peers));
        let about = &view["nodes"][0]["about"];
        assert_eq!(about["program"], "sample");
        assert_eq!(about["handles"][0]["kind"], "group");
        assert_eq!(about["handles"][0]["name"], "bank");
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
        let back = render(viewer, [feed(1, 1, 0), feed(2, 1, 0)]);
        assert_eq!(back["problems"], json!([]));
    }

    #[test]
    fn vanished_node_stays_a_fault_for_ten_minutes() {
        let viewer = &mut Viewer::default();
        let before = render_at(viewer, 1000, vec![feed(1, 1, 0), beacon()], &[]);
        for at in [2000, 3000, KEPT_MS] {
            let view = render_at(viewer, at, vec![beacon()], &[]);
            let problem = &view["problems"][0];
            assert_eq!(problem["severity"], "fault");
            assert_eq!(problem["subject"]["name"], "feed-1");
            assert_eq!(problem["cause"], "it has vanished without a goodbye");
            assert_eq!(problem["answered_at"], 1000);
            assert_eq!(view["nodes"][1]["state"], "gone");
            assert_eq!(view["nodes"][1]["answered_at"], 1000);
            assert_eq!(view["events"][0]["text"], "`feed-1` is gone");
            assert_eq!(view["layout"], before["layout"]);
            assert_eq!(view["flow"]["edges"][0]["state"], "fault");
        }
        let later = render_at(viewer, 1000 + KEPT_MS, vec![beacon()], &[]);
        assert_eq!(later["problems"], json!([]));
        assert_eq!(later["nodes"][1], Value::Null);
    }

    #[test]
    fn goodbye_during_or_after_last_answer_is_no_problem() {
        let goodbye = &[samples::peer(1)][..];
        for (during, after) in [(goodbye, &[][..]), (&[][..], goodbye)] {
            let viewer = &mut Viewer::default();
            render_at(viewer, 1000, vec![feed(1, 1, 0), beacon()], during);
            let view = render_at(viewer, 2000, vec![beacon()], after);
            assert_eq!(view["problems"], json!([]));
            assert_eq!(view["nodes"][1], Value::Null);
            assert_eq!(view["events"][0]["text"], "`feed-1` left");
        }
    }

    #[test]
    fn matching_newcomer_replaces_one_vanished_node() {
        let twin = |number, topic| {
            samples::node(number, |status| {
                status.name = "twin".into();
                status.producers.push(samples::producer(topic, 0, 0));
            })
        };
        let [one, two, three, four] = [1, 2, 3, 4].map(|number| twin(number, "prices"));
        let viewer = &mut Viewer::default();
        for (at, nodes, missed) in [
            (1000, vec![one, two, three.clone()], 0),
            (2000, vec![three, twin(5, "trades")], 2),
            (3000, vec![twin(5, "trades"), four.clone()], 2),
            (4000, vec![twin(5, "trades"), four], 2),
        ] {
            let view = render_at(viewer, at, nodes, &[]);
            assert_eq!(view["problems"].as_array().unwrap().len(), missed, "{at}");
        }
    }

    #[test]
    fn hub_is_a_fault_once_all_providers_are_silent() {
        let provider = |number| {
            let mut node = silent(number, Silence::TimedOut);
            node.offers.services = vec!["quotes".into()];
            node.offers.groups = vec!["bank".into()];
            node
        };
        let view = render(&mut Viewer::default(), [provider(1), provider(2)]);
        let boxes = view["flow"]["boxes"].as_array().unwrap();
        for detail in ["producers silent", "servers silent", "members silent"] {
            let hub = boxes.iter().find(|block| block["detail"] == detail);
            assert_eq!(hub.expect(detail)["state"], "fault");
        }
        let view = render(&mut Viewer::default(), [provider(1), feed(2, 1, 0)]);
        assert_eq!(view["flow"]["boxes"][0]["name"], "prices");
        assert_eq!(view["flow"]["boxes"][0]["state"], "ok");
    }

    #[test]
    fn silent_node_has_edges_from_catalog() {
        let view = render(&mut Viewer::default(), [silent(1, Silence::TimedOut)]);
        assert_eq!(view["flow"]["edges"][0]["name"], "prices");
        assert_eq!(view["flow"]["boxes"][1]["detail"], "silent");
    }
}
