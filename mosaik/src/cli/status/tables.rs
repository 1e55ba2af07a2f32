//! The tables of nodes, topics, services, groups, outboxes and methods that `status` prints and `top` draws. All cells are escaped.

use indicatif::HumanBytes;
use mosaik_base::{
    compact::{Order as _, VecMap, VecSet},
    id::PeerId,
    status::{KeyedNames, text::escaped},
};
use ratatui::text::Span;

use crate::{
    cli::{backlogs, methods, stored},
    insight::{Calls, Finding, Kind, Node, Offers, Role, Severity, Status, Survey},
};

/// The number of nodes that a problem names.
const MAX_NAMED: usize = 3;

#[derive(Debug)]
pub(super) struct Table {
    pub(super) title: &'static str,
    pub(super) headers: Vec<String>,
    pub(super) rows: Vec<Row>,
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) cells: Vec<String>,
    /// The most urgent problem of the row's subject.
    pub(super) worst: Option<Severity>,
    /// The row's place among equally urgent rows, ahead of its name.
    rank: usize,
    rate: f64,
    lag: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    /// Faults, then risks, then by name.
    #[default]
    Urgency,
    Rate,
    Lag,
}

impl Table {
    pub(super) fn sort(&mut self, order: Order) {
        self.rows.order_by(|a, b| match order {
            Order::Urgency => (a.worst.is_none(), a.worst, a.rank, &a.cells).cmp(&(
                b.worst.is_none(),
                b.worst,
                b.rank,
                &b.cells,
            )),
            Order::Rate => b.rate.total_cmp(&a.rate),
            Order::Lag => b.lag.cmp(&a.lag),
        });
    }

    /// The width of each column in the terminal.
    pub(super) fn widths(&self) -> Vec<usize> {
        let widest = |(index, header): (usize, &String)| {
            self.rows
                .iter()
                .map(|row| width(&row.cells[index]))
                .fold(width(header), usize::max)
        };
        self.headers.iter().enumerate().map(widest).collect()
    }
}

pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

pub(super) fn headline(survey: &Survey) -> String {
    let ready = survey
        .statuses()
        .filter(|(_, status)| status.health.is_ready)
        .count();
    let problems = match survey.problems().len() {
        0 => "no problems".into(),
        1 => "1 problem".into(),
        count => format!("{count} problems"),
    };
    format!("{} node(s), {ready} ready, {problems}", survey.nodes.len())
}

/// The cause of a problem, and its nodes with the remedy.
pub(super) fn problem_lines(
    survey: &Survey,
    Finding { problem, nodes, .. }: &Finding,
) -> [String; 2] {
    let mut names: Vec<_> = nodes
        .iter()
        .take(MAX_NAMED)
        .map(|peer| survey.name_of(*peer))
        .collect();
    if nodes.len() > MAX_NAMED {
        names.push(format!("{} more", nodes.len() - MAX_NAMED));
    }
    [
        escaped(&format!(
            "{:5}  {}: {}",
            problem.severity, problem.subject, problem.cause
        )),
        escaped(&format!(
            "       on {}: {} [{}]",
            names.join(", "),
            problem.remedy,
            problem.code
        )),
    ]
}

/// With an earlier survey the tables show rates, and without one totals.
pub(super) fn all(now: &Survey, before: Option<&Survey>) -> Vec<Table> {
    let before = before.map(|survey| {
        survey
            .statuses()
            .map(|(node, status)| (node.peer, status))
            .collect()
    });
    let view = View {
        now,
        before,
        problems: now.problems(),
        keyed: now.keyed_names(),
    };
    let mut tables = vec![view.nodes(), view.topics(), view.services(), view.groups()];
    tables.extend(
        [
            of_backlogs(
                "Durable",
                stored::TOPICS,
                stored::topics(now, &view.problems),
            ),
            of_backlogs("Readers", stored::READERS, stored::readers(now)),
            of_backlogs("Outboxes", backlogs::HEADERS, backlogs::rows(now)),
            of_methods(now),
        ]
        .into_iter()
        .filter(|table| !table.rows.is_empty()),
    );
    tables
}

fn of_backlogs(title: &'static str, headers: [&str; 7], rows: Vec<backlogs::Row>) -> Table {
    let row = |(rank, row): (usize, backlogs::Row)| Row {
        cells: row.cells.map(|cell| escaped(&cell)).into(),
        worst: row.worst,
        rank,
        rate: row.sent as f64,
        lag: row.backlog,
    };
    Table {
        title,
        headers: headers.map(str::to_uppercase).into(),
        rows: rows.into_iter().enumerate().map(row).collect(),
    }
}

fn of_methods(survey: &Survey) -> Table {
    let row = |(rank, row): (usize, methods::Row)| Row {
        cells: row.cells.map(|cell| escaped(&cell)).into(),
        worst: row.worst,
        rank,
        rate: row.calls as f64,
        lag: row.micros,
    };
    Table {
        title: "Methods",
        headers: methods::HEADERS.map(str::to_uppercase).into(),
        rows: methods::rows(survey)
            .into_iter()
            .enumerate()
            .map(row)
            .collect(),
    }
}

struct View<'a> {
    now: &'a Survey,
    before: Option<VecMap<PeerId, &'a Status>>,
    problems: Vec<Finding>,
    keyed: KeyedNames,
}

impl View<'_> {
    fn nodes(&self) -> Table {
        let needs = self.now.needs(|_| true);
        let row = |node: &Node| {
            let state = match &node.status {
                Some(status) if status.health.is_ready => "ready",
                Some(_) => "not ready",
                None => "silent",
            };
            let status = node.status.as_ref();
            let groups = status.iter().flat_map(|status| &status.groups);
            let rate = status.map_or(0.0, |status| self.count(status, &work));
            let cells = [
                node.name.clone(),
                node.peer.short(),
                state.into(),
                node.software.trim_start_matches("mosaik/").into(),
                known(status.map(|status| uptime(status.uptime_ms / 1000))),
                groups
                    .clone()
                    .filter(|group| group.role == Role::Leader)
                    .count()
                    .to_string(),
                number(rate),
                if needs[&node.peer].is_empty() {
                    "yes"
                } else {
                    "no"
                }
                .into(),
            ];
            let own = self
                .problems
                .iter()
                .find(|finding| finding.nodes.contains(&node.peer));
            let lag = groups.map(|group| group.behind).max().unwrap_or(0);
            Row {
                cells: cells.map(|cell| escaped(&cell)).into(),
                worst: own.map(|finding| finding.problem.severity),
                rank: 0,
                rate,
                lag,
            }
        };
        let headers = [
            "NODE",
            "ID",
            "STATE",
            "VERSION",
            "UP",
            "LEADS",
            "MESSAGES*",
            "MAY STOP",
        ];
        self.table("Nodes", &headers, self.now.nodes.iter().map(row).collect())
    }

    fn topics(&self) -> Table {
        let row = |name: &str| {
            let producers = || {
                self.statuses()
                    .flat_map(|status| named(&status.producers, |producer| &producer.topic, name))
            };
            let consumers = self
                .statuses()
                .flat_map(|status| named(&status.consumers, |consumer| &consumer.topic, name));
            let sent = |status: &Status| {
                sum(named(&status.producers, |producer| &producer.topic, name)
                    .map(|producer| producer.datums))
            };
            let lag = producers()
                .flat_map(|producer| &producer.channels)
                .map(|channel| channel.lag)
                .max()
                .unwrap_or(0);
            let unread = consumers
                .flat_map(|consumer| &consumer.channels)
                .map(|channel| channel.lag)
                .max()
                .unwrap_or(0);
            let jobs = sum(producers()
                .flat_map(|producer| &producer.shares)
                .map(|share| share.open));
            let rate = self.total(&sent);
            let cells = [
                self.offering(name, |offers| &offers.produces),
                self.offering(name, |offers| &offers.consumes),
                number(rate),
                lag.to_string(),
                HumanBytes(unread).to_string(),
                jobs.to_string(),
            ];
            self.row(Kind::Topic, name, cells, (rate, sum([lag, unread, jobs])))
        };
        let names = self
            .offered(|offers| &offers.produces)
            .chain(self.offered(|offers| &offers.consumes));
        let headers = [
            "TOPIC",
            "STATE",
            "PRODUCERS",
            "CONSUMERS",
            "DATUMS*",
            "IN FLIGHT",
            "UNREAD",
            "OPEN JOBS",
        ];
        self.table(
            "Topics",
            &headers,
            VecSet::from_iter(names).into_iter().map(row).collect(),
        )
    }

    fn services(&self) -> Table {
        let row = |name: &str| {
            let count = |status: &Status, counts: fn(&Calls) -> u64| {
                let servers = status
                    .servers
                    .iter()
                    .filter(|server| server.service == name);
                sum(servers.flat_map(|server| &server.methods).map(counts))
            };
            let rate = self.total(&|status| count(status, |calls| calls.latency.count()));
            let failed = self.total(&|status| count(status, failures));
            let servers = self
                .each(|status| &status.servers)
                .filter(|server| server.service == name);
            let queued = sum(servers.map(|server| server.queued as u64));
            let clients = self
                .each(|status| &status.clients)
                .filter(|client| client.service == name)
                .count();
            let cells = [
                self.offering(name, |offers| &offers.services),
                clients.to_string(),
                number(rate),
                number(failed),
                queued.to_string(),
            ];
            self.row(Kind::Service, name, cells, (rate, queued))
        };
        let names = self.offered(|offers| &offers.services).chain(
            self.each(|status| &status.clients)
                .map(|client| &*client.service),
        );
        let headers = [
            "SERVICE", "STATE", "SERVERS", "CLIENTS", "CALLS*", "FAILED*", "QUEUED",
        ];
        self.table(
            "Services",
            &headers,
            VecSet::from_iter(names).into_iter().map(row).collect(),
        )
    }

    fn groups(&self) -> Table {
        let best = self.now.lines();
        let row = |name: &str| {
            let sent = |status: &Status| {
                let keyed = status.keyed.iter().filter(|line| line.name == name);
                sum(named(&status.groups, |group| &group.name, name)
                    .chain(keyed)
                    .map(|group| group.commands.latency.count()))
            };
            let rate = self.total(&sent);
            let best = best.get(name);
            let own = self
                .now
                .nodes
                .iter()
                .filter_map(|node| node.group(name))
                .map(|group| group.behind);
            let voters = best.iter().flat_map(|group| &group.voters);
            let lag = own
                .chain(best.map(|group| group.behind))
                .chain(voters.clone().filter_map(|voter| voter.behind))
                .max()
                .unwrap_or(0);
            let reachable = best.map_or(0, |group| self.now.working_voters(group));
            let spare = reachable.checked_sub(voters.clone().count() / 2 + 1);
            let cells = [
                known(best.and_then(|group| match group.keys {
                    Some(keys) => (group.is_online || keys.all > 0).then(|| keys.to_string()),
                    None => Some(self.now.name_of(self.now.leader_of(group)?)),
                })),
                known(match voters.count() {
                    0 => None,
                    all => Some(format!("{reachable} of {all}")),
                }),
                known(best.and_then(|group| group.spare).min(spare)),
                known(best.and_then(|group| group.applied)),
                number(rate),
                lag.to_string(),
            ];
            self.row(Kind::Group, name, cells, (rate, lag))
        };
        let names = self
            .offered(|offers| &offers.groups)
            .filter(|name| self.keyed.family(name).is_none())
            .chain(best.keys().map(String::as_str));
        let headers = [
            "GROUP",
            "STATE",
            "LEADER",
            "VOTERS",
            "SPARE",
            "APPLIED",
            "COMMANDS*",
            "BEHIND",
        ];
        self.table(
            "Groups",
            &headers,
            VecSet::from_iter(names).into_iter().map(row).collect(),
        )
    }

    /// A star in a header marks a counter, which a live view shows as a rate.
    fn table(&self, title: &'static str, headers: &[&str], rows: Vec<Row>) -> Table {
        let unit = if self.before.is_some() { "/S" } else { "" };
        Table {
            title,
            headers: headers
                .iter()
                .map(|header| header.replace('*', unit))
                .collect(),
            rows,
        }
    }

    /// Begins a row with its name and its state. Without any status, the state is unknown.
    fn row<const N: usize>(
        &self,
        kind: Kind,
        name: &str,
        cells: [String; N],
        (rate, lag): (f64, u64),
    ) -> Row {
        let mut problems = self.problems.iter().map(|finding| &finding.problem);
        let family = match kind {
            Kind::Group => self.keyed.family(name),
            _ => None,
        };
        let covers = |subject: &str| {
            subject == name || (family.is_some() && self.keyed.family(subject) == family)
        };
        let worst = problems
            .find(|problem| problem.subject.kind == kind && covers(&problem.subject.name))
            .map(|problem| problem.severity);
        let is_reported = self.now.statuses().any(|(node, status)| {
            let Offers {
                produces,
                consumes,
                services,
                groups,
                ..
            } = &node.offers;
            [produces, consumes, services, groups]
                .into_iter()
                .any(|list| has(list, name))
                || status
                    .keyed
                    .iter()
                    .any(|line| line.name == name && line.role != Role::Client)
        });
        let state = worst.map_or_else(
            || if is_reported { "ok" } else { "unknown" }.into(),
            |severity| severity.to_string(),
        );
        let cells = [name.to_owned(), state].into_iter().chain(cells);
        Row {
            cells: cells.map(|cell| escaped(&cell)).collect(),
            worst,
            rank: 0,
            rate,
            lag,
        }
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.now.statuses().map(|(_, status)| status)
    }

    fn each<'s, T: 's>(&'s self, list: fn(&Status) -> &Vec<T>) -> impl Iterator<Item = &'s T> {
        self.now
            .statuses()
            .flat_map(move |(_, status)| list(status))
    }

    fn offered(&self, list: fn(&Offers) -> &Vec<String>) -> impl Iterator<Item = &str> {
        self.now
            .nodes
            .iter()
            .flat_map(move |node| list(&node.offers))
            .map(String::as_str)
    }

    /// The number of nodes that offer a name.
    fn offering(&self, name: &str, list: fn(&Offers) -> &Vec<String>) -> String {
        let nodes = self.now.nodes.iter();
        nodes
            .filter(|node| has(list(&node.offers), name))
            .count()
            .to_string()
    }

    fn total(&self, counter: &dyn Fn(&Status) -> u64) -> f64 {
        self.now
            .statuses()
            .map(|(_, status)| self.count(status, counter))
            .sum()
    }

    /// The counter's growth a second, by the node's own clock, or its total if there is no earlier survey.
    fn count(&self, now: &Status, counter: &dyn Fn(&Status) -> u64) -> f64 {
        let Some(before) = &self.before else {
            return counter(now) as f64;
        };
        let before = before
            .get(&now.peer)
            .filter(|before| before.uptime_ms < now.uptime_ms);
        before.map_or(0.0, |before| {
            counter(now).saturating_sub(counter(before)) as f64 * 1e3
                / (now.uptime_ms - before.uptime_ms) as f64
        })
    }
}

/// The messages, calls and commands that a node has sent or served.
fn work(status: &Status) -> u64 {
    let workers = status.groups.iter().flat_map(|group| &group.workers);
    let messages = status
        .producers
        .iter()
        .map(|producer| producer.datums)
        .chain(
            status
                .consumers
                .iter()
                .chain(workers)
                .map(|consumer| consumer.datums),
        );
    let served = status.servers.iter().flat_map(|server| &server.methods);
    let called = status.clients.iter().flat_map(|client| &client.methods);
    let asked = status
        .lines()
        .flat_map(|group| [&group.commands, &group.queries]);
    sum(messages.chain(
        served
            .chain(called)
            .chain(asked)
            .map(|calls| calls.latency.count()),
    ))
}

fn has(sorted: &[String], name: &str) -> bool {
    sorted
        .binary_search_by(|item| item.as_str().cmp(name))
        .is_ok()
}

/// The items with this name, in a list that is sorted by name.
fn named<'a, T>(sorted: &'a [T], key: fn(&T) -> &String, name: &str) -> std::slice::Iter<'a, T> {
    let rest = &sorted[sorted.partition_point(|item| key(item).as_str() < name)..];
    rest[..rest.iter().take_while(|item| key(item) == name).count()].iter()
}

fn failures(calls: &Calls) -> u64 {
    sum(calls
        .outcomes
        .iter()
        .filter(|(outcome, _)| *outcome != "ok")
        .map(|(_, count)| *count))
}

/// Saturates, because the numbers come from peers.
fn sum(numbers: impl IntoIterator<Item = u64>) -> u64 {
    numbers.into_iter().fold(0, u64::saturating_add)
}

fn known(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

fn number(value: f64) -> String {
    match value {
        1e9.. => format!("{:.1}G", value / 1e9),
        1e6.. => format!("{:.1}M", value / 1e6),
        1e4.. => format!("{:.1}k", value / 1e3),
        // An empty sum is a negative zero.
        _ => format!("{:.0}", value.abs()),
    }
}

fn uptime(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}
