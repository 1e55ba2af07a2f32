//! The events of a network, found as the differences between consecutive surveys.

use std::collections::VecDeque;

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    status::{Group, Role},
};
use serde::Serialize;

use super::{flow::State, tracker::Tracker};
use crate::insight::{Node, Survey};

/// The number of events that the timeline keeps.
const MAX_EVENTS: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The latest event first.
    pub(super) events: VecDeque<Event>,
    before: Option<Survey>,
}

#[derive(Debug, Serialize)]
pub(super) struct Event {
    /// The time of the survey that showed the event, in milliseconds since 1970.
    at: u64,
    state: State,
    text: String,
}

type Changes = Vec<(State, String)>;

impl Timeline {
    /// `left` has the nodes that have said goodbye.
    pub(super) fn update(&mut self, survey: Survey, tracker: &Tracker, left: &[PeerId], at: u64) {
        let mut changes = Changes::new();
        match &self.before {
            Some(before) => {
                compare_nodes(before, &survey, left, &mut changes);
                let earlier = before.lines();
                for (name, group) in &survey.lines() {
                    compare_group(earlier.get(name), group, tracker, &mut changes);
                }
            }
            None => changes.push((State::Ok, "the page's server started to watch".into())),
        }
        for (state, text) in changes {
            self.events.push_front(Event { at, state, text });
        }
        self.events.truncate(MAX_EVENTS);
        self.before = Some(survey);
    }
}

fn compare_nodes(before: &Survey, now: &Survey, left: &[PeerId], changes: &mut Changes) {
    let mut earlier: VecMap<PeerId, &Node> =
        before.nodes.iter().map(|node| (node.peer, node)).collect();
    let uptime = |node: &Node| node.status.as_ref().map(|status| status.uptime_ms);
    for node in &now.nodes {
        let (state, what) = match earlier.remove(&node.peer) {
            None => (State::Ok, "joined"),
            Some(was) if was.is_alive() && !node.is_alive() => (State::Fault, "fell silent"),
            Some(was) if !was.is_alive() && node.is_alive() => (State::Ok, "answers again"),
            Some(was) if uptime(node).is_some() && uptime(node) < uptime(was) => {
                (State::Risk, "restarted")
            }
            Some(_) => continue,
        };
        changes.push((state, format!("`{}` {what}", node.name)));
    }
    changes.extend(
        earlier
            .values()
            .map(|node| match left.contains(&node.peer) {
                true => (State::Ok, format!("`{}` left", node.name)),
                false => (State::Fault, format!("`{}` is gone", node.name)),
            }),
    );
}

fn compare_group(before: Option<&Group>, now: &Group, tracker: &Tracker, changes: &mut Changes) {
    let name = &now.name;
    // Only the leader's own report counts, because followers name a dead leader until the next election.
    let lead = |group: &Group| match group.role {
        Role::Leader => group.leader.zip(group.term),
        _ => None,
    };
    match (before.and_then(lead), lead(now)) {
        (was, Some((leader, term))) if was != Some((leader, term)) => {
            let leader = tracker.name_of(leader);
            changes.push((
                State::Ok,
                format!("`{leader}` leads group `{name}` in term {term}"),
            ));
        }
        (Some(_), None) => {
            changes.push((State::Risk, format!("no leader of group `{name}` answers")))
        }
        _ => {}
    }
    let Some(before) = before else { return };
    match (before.is_online, now.is_online) {
        (true, false) if now.keys.is_some() => {
            changes.push((State::Fault, format!("keys of `{name}` went offline")))
        }
        (true, false) => changes.push((State::Fault, format!("group `{name}` went offline"))),
        (false, true) => changes.push((State::Ok, format!("group `{name}` came online"))),
        _ => {}
    }
    if now.keys.is_some() || before.voters.is_empty() || now.voters.is_empty() {
        return;
    }
    if now.switches > before.switches {
        changes.push((State::Ok, format!("group `{name}` switched to new types")));
    }
    for (these, others, what) in [
        (now, before, "became a voter"),
        (before, now, "is no longer a voter"),
    ] {
        let peers = these.voters.iter().map(|voter| voter.peer);
        for peer in peers.filter(|peer| others.voters.iter().all(|voter| voter.peer != *peer)) {
            changes.push((
                State::Ok,
                format!("`{}` {what} of group `{name}`", tracker.name_of(peer)),
            ));
        }
    }
}
