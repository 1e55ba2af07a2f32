//! The flow of data: programs, and the topics, services and groups between them.

use mosaik_base::{
    compact::{Order as _, VecMap, VecSet},
    id::PeerId,
    status::{Kind, Missing, Obstacle, OutboxFlow, OutboxStatus, Producer, Severity, line_name},
};
use serde::Serialize;

use super::tracker::{Reading, Readings, Tracker, Verb, hub_name};
use crate::insight::{Finding, Node, Survey};

/// A label leaves out a lag below this, or below one second of the edge's rate. Such a lag is in flight.
const SMALL_LAG: f64 = 10.0;

/// The boxes and edges of a network. Their order depends only on names, so equal networks give equal flows.
#[derive(Debug, Default, Serialize)]
pub(super) struct Flow {
    pub(super) boxes: Vec<Block>,
    pub(super) edges: Vec<Edge>,
}

/// A box: the replicas of a program, or a topic, a service or a group.
#[derive(Debug, Serialize)]
pub(super) struct Block {
    /// [`Kind::Node`] stands for a program.
    pub(super) kind: Kind,
    pub(super) name: String,
    /// One short line below the name.
    pub(super) detail: String,
    pub(super) state: State,
    /// The replicas of a program, the worst first.
    pub(super) nodes: Vec<Replica>,
}

#[derive(Debug, Serialize)]
pub(super) struct Replica {
    pub(super) name: String,
    pub(super) peer: String,
    pub(super) state: State,
}

/// The condition of a box, an edge or a node, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Ok,
    Risk,
    Fault,
    /// The node does not answer.
    Silent,
}

/// The handles of a program for one topic, service or group, or an outbox from one group to another.
#[derive(Debug, Serialize)]
pub(super) struct Edge {
    /// The index of the box that sends.
    pub(super) from: usize,
    /// The index of the box that receives.
    pub(super) to: usize,
    pub(super) verb: Verb,
    /// The name that the handles use. If the name is mistyped, the edge ends at the box with the similar name.
    pub(super) name: String,
    /// The sum of the replicas' rates, per second.
    pub(super) rate: Option<f64>,
    /// The greatest lag of a replica, or the backlog of an outbox.
    pub(super) lag: u64,
    /// The replicas that hold a producer back.
    pub(super) holding_back: Vec<String>,
    /// Why at least one replica lacks a connection.
    pub(super) missing: Option<Missing>,
    pub(super) state: State,
    /// The lines of the edge's label.
    pub(super) label: Vec<String>,
}

type Replicas<'a> = Vec<(&'a Node, Readings)>;

/// Builds a [`Flow`].
struct Folder<'a> {
    survey: &'a Survey,
    tracker: &'a Tracker,
    problems: &'a [Finding],
    /// The producers of each topic.
    producers: VecMap<&'a str, Vec<&'a Producer>>,
    /// The topics, services and groups that a node provides.
    provided: VecSet<(Kind, String)>,
    /// Those of `provided` that have a provider which answers.
    answering: VecSet<(Kind, String)>,
    /// The index of the box of each topic, service and group.
    hubs: VecMap<(Kind, String), usize>,
    flow: Flow,
}

impl Flow {
    /// Nodes fold into one box if they run the same executable and have handles for the same names.
    pub(super) fn new(survey: &Survey, tracker: &Tracker, problems: &[Finding]) -> Self {
        let keyed = survey.keyed_names();
        let mut problems = problems.to_vec();
        let subjects = problems
            .iter_mut()
            .map(|finding| &mut finding.problem.subject);
        for subject in subjects.filter(|subject| subject.kind == Kind::Group) {
            subject.name = hub_name(&keyed, &subject.name);
        }
        let mut folder = Folder {
            survey,
            tracker,
            problems: &problems,
            producers: VecMap::new(),
            provided: VecSet::new(),
            answering: VecSet::new(),
            hubs: VecMap::new(),
            flow: Self::default(),
        };
        for producer in survey.statuses().flat_map(|(_, status)| &status.producers) {
            let producers = folder.producers.entry(&producer.topic).or_default();
            producers.push(producer);
        }
        let mut programs: VecMap<_, Replicas<'_>> = VecMap::new();
        for node in &survey.nodes {
            let readings = tracker.readings(node);
            let handles: Vec<_> = readings.keys().cloned().collect();
            let provided = handles.iter().filter(|(verb, _)| verb.provides());
            let provided = provided.map(|(verb, name)| (verb.kind(), name.clone()));
            if node.is_alive() {
                folder.answering.extend(provided.clone());
            }
            folder.provided.extend(provided);
            let program = tracker.known(node.peer).map(|known| &known.program);
            let replicas = programs.entry((handles, program)).or_default();
            replicas.push((node, readings));
        }
        for ((handles, program), replicas) in &programs {
            folder.add_program(*program, handles, replicas);
        }
        folder.add_links();
        folder.describe_hubs();
        folder.flow
    }
}

impl Folder<'_> {
    fn add_program(
        &mut self,
        program: Option<&String>,
        handles: &[(Verb, String)],
        replicas: &Replicas<'_>,
    ) {
        let mut nodes: Vec<_> = (replicas.iter())
            .map(|(node, _)| Replica {
                name: node.name.clone(),
                peer: node.peer.to_string(),
                state: node_state(node, self.problems),
            })
            .collect();
        let is_silent = replicas.iter().all(|(node, _)| !node.is_alive());
        let mut edges = Vec::new();
        for handle in handles {
            let mut edge = Edge::new(handle);
            for ((node, readings), replica) in replicas.iter().zip(&mut nodes) {
                let state = self.add_replica(&mut edge, node, &readings[handle]);
                replica.state = replica.state.max(state);
                edge.state = edge.state.max(state);
            }
            edge.label = edge.label();
            if is_silent {
                edge.state = State::Fault;
                edge.label = vec!["silent".into()];
            }
            edges.push((self.hub(&edge), edge));
        }
        let index = self.flow.boxes.len();
        for (hub, mut edge) in edges {
            (edge.from, edge.to) = match edge.verb.sends() {
                true => (index, hub),
                false => (hub, index),
            };
            self.flow.edges.push(edge);
        }
        nodes.order_by_key(|replica| std::cmp::Reverse(replica.state));
        let known = (replicas.iter()).filter_map(|(node, _)| self.tracker.known(node.peer));
        let names: Vec<_> = known.map(|known| known.own_name.as_str()).collect();
        let name = match (&nodes[..], program) {
            ([only], _) => &only.name,
            (_, Some(program)) => {
                // Default names are `program@host`, and a part of a host's name would mislead.
                let stem = shared_stem(&names);
                stem.filter(|stem| !stem.starts_with(&format!("{program}@")))
                    .unwrap_or(program)
            }
            (_, None) => "unnamed nodes",
        };
        self.flow.boxes.push(Block {
            kind: Kind::Node,
            name: name.to_owned(),
            detail: census(&nodes),
            state: nodes[0].state.min(State::Fault),
            nodes,
        });
    }

    /// Adds a replica's reading to an edge, with the producers' view of that replica. Returns the state of its handles.
    fn add_replica(&self, edge: &mut Edge, node: &Node, reading: &Reading) -> State {
        let producers = match edge.verb {
            Verb::Consumes => self.producers.get(edge.name.as_str()),
            _ => None,
        };
        let mut lag = reading.lag;
        let mut holds_back = false;
        let mut missing = reading.missing.as_ref();
        let consumers = node.status.iter().flat_map(|status| &status.consumers);
        let shares: Vec<_> = consumers
            .filter(|consumer| consumer.topic == edge.name)
            .flat_map(|consumer| &consumer.share)
            .collect();
        for producer in producers.into_iter().flatten() {
            holds_back |= (producer.shares.iter())
                .any(|share| share.holds_back && shares.contains(&&share.name));
            for channel in producer
                .channels
                .iter()
                .filter(|channel| channel.peer == node.peer)
            {
                lag = lag.saturating_add(channel.lag);
                holds_back |= channel.holds_back;
                missing = missing.or(channel.missing.as_ref());
            }
        }
        if let Some(rate) = reading.rate {
            *edge.rate.get_or_insert(0.0) += rate;
        }
        edge.lag = edge.lag.max(lag);
        if holds_back {
            edge.holding_back.push(node.name.clone());
        }
        let Some(missing) = missing else {
            let consumers = node.status.iter().flat_map(|status| &status.consumers);
            let lags = edge.verb == Verb::Consumes
                && consumers
                    .filter(|consumer| consumer.topic == edge.name)
                    .any(|consumer| consumer.lags());
            return if holds_back || lags {
                State::Risk
            } else {
                State::Ok
            };
        };
        edge.missing.get_or_insert_with(|| Missing {
            cause: missing.sentence().render(&|id| self.tracker.label_of(id)),
            id_offsets: Default::default(),
            ..missing.clone()
        });
        let reported = worst(self.problems, edge.verb.kind(), |name, nodes| {
            name == edge.name && nodes.contains(&node.peer)
        });
        reported.max(State::Risk)
    }

    /// The box at the far end of a program's edge, which is added if it is new.
    fn hub(&mut self, edge: &Edge) -> usize {
        let kind = edge.verb.kind();
        let own = (kind, edge.name.clone());
        let similar = edge
            .missing
            .as_ref()
            .and_then(|missing| missing.similar.clone());
        let key = match similar.map(|name| (kind, name)) {
            Some(similar) if !self.provided.contains(&own) && self.provided.contains(&similar) => {
                similar
            }
            _ => own,
        };
        self.hub_of(&key)
    }

    fn hub_of(&mut self, key: &(Kind, String)) -> usize {
        let kind = key.0;
        let name = &key.1;
        *self.hubs.entry(key.clone()).or_insert_with(|| {
            self.flow.boxes.push(Block {
                kind,
                name: name.clone(),
                detail: String::new(),
                state: worst(self.problems, kind, |subject, _| subject == name),
                nodes: Vec::new(),
            });
            self.flow.boxes.len() - 1
        })
    }

    /// An effect, and a link from a group to itself, have no second box.
    fn add_links(&mut self) {
        let lines = self.survey.lines();
        // An outbox to a keyed group has the declared name.
        let target =
            |to: &String| match !lines.contains_key(to) && lines.contains_key(&line_name(to)) {
                true => line_name(to),
                false => to.clone(),
            };
        for (name, group) in &lines {
            for outbox in &group.outboxes {
                if let Some(to) = outbox.to.as_ref().map(target).filter(|to| to != name) {
                    let [from, to] =
                        [name, &to].map(|group| self.hub_of(&(Kind::Group, group.into())));
                    self.flow.edges.push(Edge {
                        from,
                        to,
                        ..Edge::of_link(outbox)
                    });
                }
            }
        }
    }

    fn describe_hubs(&mut self) {
        let groups = self.survey.lines();
        for (key @ (kind, name), &index) in &self.hubs {
            // No provider is left to report a problem.
            if self.provided.contains(key) && !self.answering.contains(key) {
                let block = &mut self.flow.boxes[index];
                block.state = State::Fault;
                block.detail = match kind {
                    Kind::Topic => "producers silent".into(),
                    Kind::Service => "servers silent".into(),
                    _ => "members silent".into(),
                };
                continue;
            }
            let group = match kind {
                Kind::Group => groups.get(name.as_str()),
                _ => None,
            };
            let voters = group.map_or(&[][..], |group| &group.voters);
            let working = group.map_or(0, |group| self.survey.working_voters(group));
            let keys =
                group.and_then(|group| group.keys.filter(|keys| group.is_online || keys.all > 0));
            self.flow.boxes[index].detail = match (kind, self.provided.contains(key)) {
                (_, true) if keys.is_some() => keys.unwrap_or_default().to_string(),
                _ if !voters.is_empty() => {
                    let is_topic = group.is_some_and(|group| group.topic.is_some());
                    let kind = if is_topic { Kind::Topic } else { Kind::Group };
                    format!("{kind}, {working}/{} voters", voters.len())
                }
                (_, true) => kind.to_string(),
                (Kind::Topic, false) => "topic, no producer".into(),
                (Kind::Service, false) => "service, no server".into(),
                (_, false) => "group, no member".into(),
            };
        }
    }
}

impl Edge {
    fn new((verb, name): &(Verb, String)) -> Self {
        Self {
            from: 0,
            to: 0,
            verb: *verb,
            name: name.clone(),
            rate: None,
            lag: 0,
            holding_back: Vec::new(),
            missing: None,
            state: State::Ok,
            label: Vec::new(),
        }
    }

    fn of_link(outbox: &OutboxStatus) -> Self {
        let mut label = vec![
            outbox.name.clone(),
            format!("backlog {}", rounded(outbox.backlog as f64)),
        ];
        if outbox.flow != OutboxFlow::Flowing {
            label.push(outbox.flow.to_string());
        }
        let is_stopped = !matches!(outbox.flow, OutboxFlow::Flowing | OutboxFlow::Held);
        Self {
            lag: outbox.backlog,
            missing: is_stopped.then(|| Missing {
                obstacle: Obstacle::Other,
                cause: outbox.to_string(),
                ..Missing::default()
            }),
            state: match outbox.severity {
                Some(Severity::Fault) => State::Fault,
                None if !is_stopped => State::Ok,
                _ => State::Risk,
            },
            label,
            ..Self::new(&(Verb::Sends, outbox.name.clone()))
        }
    }

    fn label(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let rate = self
            .rate
            .filter(|rate| *rate > 0.0 || self.missing.is_none());
        lines.extend(rate.map(|rate| format!("{}/s", rounded(rate))));
        let lag = self.lag as f64;
        let holds_back = !self.holding_back.is_empty();
        if holds_back || lag >= rate.unwrap_or(0.0).max(SMALL_LAG) {
            lines.push(format!("lag {}", rounded(lag)));
        }
        let note = match self.missing.as_ref().map(|missing| missing.obstacle) {
            Some(Obstacle::Name) => return vec!["similar name:".into(), self.name.clone()],
            Some(Obstacle::Type) => "types differ",
            Some(Obstacle::Ticket) => "not admitted",
            Some(Obstacle::Route) => "no route",
            Some(Obstacle::Absent) => match self.verb {
                Verb::Produces => "no consumer",
                Verb::Consumes => "no producer",
                Verb::Works => "no leader",
                Verb::Calls | Verb::Serves => "no server",
                Verb::Uses | Verb::Replicates | Verb::Sends => "no member",
            },
            Some(_) => "waits",
            None if holds_back => "holds back",
            None => return lines,
        };
        lines.push(note.into());
        lines
    }
}

/// The state of a node as a whole, apart from its topics, services and groups.
pub(super) fn node_state(node: &Node, problems: &[Finding]) -> State {
    match node.status {
        Some(_) => worst(problems, Kind::Node, |_, nodes| nodes.contains(&node.peer)),
        None => State::Silent,
    }
}

/// The state that follows from the problems of one kind whose subject and reporters match.
fn worst(problems: &[Finding], kind: Kind, matches: impl Fn(&str, &[PeerId]) -> bool) -> State {
    let states = problems.iter().filter_map(|Finding { problem, nodes }| {
        let state = match problem.severity {
            Severity::Fault => State::Fault,
            _ => State::Risk,
        };
        (problem.subject.kind == kind && matches(&problem.subject.name, nodes)).then_some(state)
    });
    states.max().unwrap_or(State::Ok)
}

/// Counts the replicas of a program.
fn census(nodes: &[Replica]) -> String {
    let silent = nodes.iter().filter(|node| node.state == State::Silent);
    match (nodes.len(), silent.count()) {
        (1, 0) => "1 node".into(),
        (all, 0) => format!("{all} nodes"),
        (1, _) => "silent".into(),
        (all, silent) => format!("{silent} of {all} nodes silent"),
    }
}

/// The whole words at the start of all names: `edge-proxy` for `edge-proxy-1` and `edge-proxy-12`.
fn shared_stem<'a>(names: &[&'a str]) -> Option<&'a str> {
    let first = names.first()?;
    let ends_word = |rest: &str| !rest.starts_with(char::is_alphabetic);
    let ends = first.char_indices().map(|(end, c)| end + c.len_utf8());
    let stems = ends.rev().map(|end| &first[..end]);
    let is_shared =
        |stem: &&str| (names.iter()).all(|name| name.strip_prefix(stem).is_some_and(ends_word));
    stems
        .filter(|stem| stem.ends_with(char::is_alphabetic) || names.iter().all(|name| name == stem))
        .find(is_shared)
}

/// A number with at most three digits and a suffix.
fn rounded(number: f64) -> String {
    let mut number = number;
    for suffix in ["", "k", "M", "G", "T", "P"] {
        if number < 999.5 {
            let text = format!("{number:.*}", usize::from(number < 9.95));
            return format!("{}{suffix}", text.trim_end_matches(".0"));
        }
        number /= 1000.0;
    }
    format!("{number:.0}E")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stem_consists_of_whole_words() {
        let check = |names: &[&str], stem| assert_eq!(shared_stem(names), stem, "{names:?}");
        check(&["edge-proxy-1", "edge-proxy-12"], Some("edge-proxy"));
        check(&["web1", "web2"], Some("web"));
        check(&["feed-east", "feed-europe"], Some("feed"));
        check(&["s3", "s3"], Some("s3"));
        check(&["bücher-1", "bücher-2"], Some("bücher"));
        check(&["anna", "anton"], None);
    }

    #[test]
    fn numbers_keep_three_digits() {
        let numbers = [0.0, 0.33, 9.96, 100.0, 999.6, 16_384.0, 2.5e6];
        let texts = ["0", "0.3", "10", "100", "1k", "16k", "2.5M"];
        assert_eq!(numbers.map(rounded), texts);
    }
}
