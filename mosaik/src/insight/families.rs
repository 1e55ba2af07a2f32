//! The labelled metrics of a status. The Prometheus text and the `metrics` facade both publish them.

use mosaik_base::{
    compact::{VecMap, VecSet},
    status::{
        Alert, Calls, Channel, Group, KeyedNames, Kind, Latency, OutboxFlow, Role, Route, Severity,
        Status, TopicReader,
    },
};

/// The number of values that each of the labels `topic`, `share`, `consumer`, `group` and `service` can have at a time.
pub(super) const MAX_NAMES: usize = 200;
/// The label value for all further names.
const OTHER: &str = "other";

pub(super) type Labels = Vec<(&'static str, String)>;

/// All series of one metric.
#[derive(Debug)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) series: VecMap<Labels, Value>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Counter(u64),
    /// A gauge that is summed over folded names.
    Sum(u64),
    /// A gauge that keeps the least value of folded names, so that alerts still fire.
    Least(u64),
    /// A gauge that keeps the greatest value of folded names.
    Greatest(u64),
    Histogram(Latency),
}

use Value::{Counter, Greatest, Histogram, Least, Sum};

/// The names that have their own label value. A name keeps its value for as long as its handle exists.
#[derive(Debug, Default)]
pub(super) struct Names(VecMap<&'static str, VecSet<String>>);

impl Names {
    fn update<'a>(&mut self, label: &'static str, present: impl Iterator<Item = &'a String>) {
        let present: VecSet<_> = present.collect();
        let own = self.0.entry(label).or_default();
        own.retain(|name| present.contains(name));
        for name in present {
            if own.len() < MAX_NAMES {
                own.insert(name.clone());
            }
        }
    }
}

pub(super) fn of(status: &Status, names: &mut Names) -> Vec<Family> {
    let producers = status.producers.iter();
    let consumers = status.consumers.iter();
    let shares = producers
        .clone()
        .flat_map(|producer| &producer.shares)
        .map(|share| &share.name);
    let stored = status.groups.iter().flat_map(|group| &group.topic);
    let readers = |is_share| {
        let readers = stored.clone().flat_map(|topic| &topic.readers);
        readers
            .filter(move |reader| reader.is_share == is_share)
            .map(|reader| &reader.name)
    };
    names.update("consumer", readers(false));
    names.update(
        "share",
        shares.chain(readers(true)).chain(
            consumers
                .clone()
                .filter_map(|consumer| consumer.share.as_ref()),
        ),
    );
    names.update(
        "topic",
        producers
            .map(|producer| &producer.topic)
            .chain(consumers.map(|consumer| &consumer.topic)),
    );
    let served = status.servers.iter().map(|server| &server.service);
    names.update(
        "service",
        served.chain(status.clients.iter().map(|client| &client.service)),
    );
    let subjects = status
        .health
        .problems
        .iter()
        .map(|problem| &problem.subject);
    let troubled = subjects.filter(|subject| subject.kind == Kind::Group);
    let keyed = status.keyed_names();
    let troubled = troubled
        .map(|subject| &subject.name)
        .filter(|name| keyed.family(name).is_none());
    names.update(
        "group",
        status.lines().map(|group| &group.name).chain(troubled),
    );
    let mut all = Families {
        network: &status.network,
        names,
        families: VecMap::new(),
        labels: Vec::new(),
    };
    all.node(status);
    all.problems(status);
    all.alerts(status, &keyed);
    all.producers(status);
    all.consumers(status);
    all.services(status);
    status.lines().for_each(|group| all.group(group));
    status.lines().for_each(|group| all.outboxes(group));
    status.groups.iter().for_each(|group| all.topic(group));
    all.families.into_values().collect()
}

struct Families<'a> {
    network: &'a str,
    names: &'a Names,
    families: VecMap<&'static str, Family>,
    /// The labels of the next values.
    labels: Labels,
}

impl Families<'_> {
    fn node(&mut self, status: &Status) {
        self.at(&[
            ("name", &status.name),
            ("program", &status.program),
            ("version", &status.version),
        ]);
        self.add(
            "mosaik_build_info",
            "Always 1. The labels describe the node.",
            Sum(1),
        );
        self.at(&[]);
        self.add(
            "mosaik_node_ready",
            "1 if the node is ready.",
            Sum(status.health.is_ready.into()),
        );
        self.add(
            "mosaik_node_uptime_seconds",
            "Time since the node started.",
            Sum(status.uptime_ms / 1000),
        );
        self.add(
            "mosaik_node_peers",
            "Other live peers in the catalog.",
            Sum(status.peers as u64),
        );
        if let Some(disk) = &status.disk {
            self.add(
                "mosaik_disk_used_bytes",
                "Size of the files in the data directory.",
                Sum(disk.used_bytes),
            );
            self.add(
                "mosaik_disk_free_bytes",
                "Free space of the data directory's file system.",
                Sum(disk.free_bytes),
            );
            self.add(
                "mosaik_disk_size_bytes",
                "Size of the data directory's file system.",
                Sum(disk.total_bytes),
            );
            self.add(
                "mosaik_disk_sync_seconds",
                "Duration of a commit to disk.",
                Histogram(disk.syncs.clone()),
            );
        }
        for (route, name) in [
            (Route::Direct, "direct"),
            (Route::Tcp, "tcp"),
            (Route::Relayed, "relayed"),
        ] {
            let links = status.links.iter().filter(|link| link.route == route);
            self.at(&[("route", name)]);
            self.add(
                "mosaik_node_links",
                "Connected peers.",
                Sum(links.count() as u64),
            );
        }
    }

    fn problems(&mut self, status: &Status) {
        for kind in [Kind::Node, Kind::Group, Kind::Topic, Kind::Service] {
            for severity in [Severity::Fault, Severity::Risk] {
                let problems = status.health.problems.iter();
                let problems = problems
                    .filter(|problem| (problem.subject.kind, problem.severity) == (kind, severity));
                self.at(&[
                    ("kind", &kind.to_string()),
                    ("severity", &severity.to_string()),
                ]);
                self.add(
                    "mosaik_node_problems",
                    "Problems that the node's health lists.",
                    Sum(problems.count() as u64),
                );
            }
        }
    }

    fn alerts(&mut self, status: &Status, keyed: &KeyedNames) {
        let problems = status.health.problems.iter();
        for problem in problems.filter(|problem| problem.alert != Alert::General) {
            let name = |kind| match problem.subject.kind == kind {
                true => problem.subject.name.as_str(),
                false => "",
            };
            self.at(&[
                ("alert", &format!("{:?}", problem.alert)),
                ("kind", &problem.subject.kind.to_string()),
                ("severity", &problem.severity.to_string()),
                ("group", &keyed.line(name(Kind::Group))),
                ("topic", name(Kind::Topic)),
            ]);
            self.add(
                "mosaik_node_alerts",
                "Problems that have an alert rule of their own.",
                Sum(1),
            );
        }
    }

    fn producers(&mut self, status: &Status) {
        for producer in &status.producers {
            let lag = producer
                .channels
                .iter()
                .map(|channel| channel.lag)
                .max()
                .unwrap_or(0);
            let is_held = producer.channels.iter().any(|channel| channel.holds_back)
                || producer.shares.iter().any(|share| share.holds_back);
            self.at(&[("topic", &producer.topic)]);
            self.add(
                "mosaik_producer_datums_total",
                "Messages that the program has sent.",
                Counter(producer.datums),
            );
            self.add(
                "mosaik_producer_bytes_total",
                "Size of the messages that the program has sent.",
                Counter(producer.bytes),
            );
            self.add(
                "mosaik_producer_consumers",
                "Connected consumers.",
                Least(connected(&producer.channels)),
            );
            self.add(
                "mosaik_producer_lag_datums",
                "Messages that the slowest consumer has not acknowledged.",
                Greatest(lag),
            );
            self.add(
                "mosaik_producer_held_back",
                "1 if a consumer or a share keeps the producer waiting.",
                Greatest(is_held.into()),
            );
            for share in &producer.shares {
                self.at(&[("topic", &producer.topic), ("share", &share.name)]);
                self.add(
                    "mosaik_share_workers",
                    "Connected workers.",
                    Least(share.workers as u64),
                );
                self.add(
                    "mosaik_share_open_jobs",
                    "Jobs that are neither acknowledged nor abandoned.",
                    Sum(share.open),
                );
                self.add(
                    "mosaik_share_blocked_jobs",
                    "Jobs that wait behind a failing job of their key.",
                    Sum(share.blocked),
                );
                self.add(
                    "mosaik_share_abandoned_jobs_total",
                    "Jobs that were abandoned.",
                    Counter(share.abandoned),
                );
            }
        }
    }

    fn consumers(&mut self, status: &Status) {
        for consumer in &status.consumers {
            let unread = consumer.channels.iter().map(|channel| channel.lag).sum();
            let behind = consumer
                .channels
                .iter()
                .map(|channel| channel.behind_ms / 1000)
                .max()
                .unwrap_or(0);
            self.at(&[
                ("topic", &consumer.topic),
                ("share", consumer.share.as_deref().unwrap_or("")),
            ]);
            self.add(
                "mosaik_consumer_datums_total",
                "Messages received.",
                Counter(consumer.datums),
            );
            self.add(
                "mosaik_consumer_bytes_total",
                "Size of the messages received, with framing.",
                Counter(consumer.bytes),
            );
            self.add(
                "mosaik_consumer_missed_datums_total",
                "Messages that producers have skipped.",
                Counter(consumer.missed),
            );
            self.add(
                "mosaik_consumer_producers",
                "Connected producers.",
                Least(connected(&consumer.channels)),
            );
            self.add(
                "mosaik_consumer_lag_bytes",
                "Size of the messages that the program has not read.",
                Sum(unread),
            );
            self.add(
                "mosaik_consumer_lag_seconds",
                "Time since the program last had read all messages.",
                Greatest(behind),
            );
        }
    }

    fn services(&mut self, status: &Status) {
        for server in &status.servers {
            self.at(&[("service", &server.service)]);
            self.add(
                "mosaik_server_running_calls",
                "Calls whose handlers run.",
                Sum(server.running as u64),
            );
            self.add(
                "mosaik_server_queued_calls",
                "Calls that wait for a handler.",
                Sum(server.queued as u64),
            );
            for calls in &server.methods {
                self.calls(
                    ("service", &server.service),
                    calls,
                    ["mosaik_server_calls_total", "mosaik_server_call_seconds"],
                );
            }
        }
        for client in &status.clients {
            self.at(&[("service", &client.service)]);
            self.add(
                "mosaik_client_servers",
                "Connected servers.",
                Least(client.servers.len() as u64),
            );
            for calls in &client.methods {
                self.calls(
                    ("service", &client.service),
                    calls,
                    ["mosaik_client_calls_total", "mosaik_client_call_seconds"],
                );
            }
        }
    }

    /// The families of a group that only a node with a replica has.
    fn replica(&mut self, group: &Group) {
        self.add(
            "mosaik_group_is_leader",
            "1 if this node leads the group, and has a quorum.",
            Sum((group.role == Role::Leader).into()),
        );
        self.add(
            "mosaik_group_term",
            "The Raft term, which rises with each election.",
            Sum(group.term.unwrap_or(0)),
        );
        self.add(
            "mosaik_group_applied_index",
            "Index of the last applied entry.",
            Sum(group.applied.unwrap_or(0)),
        );
        self.add(
            "mosaik_group_committed_index",
            "Index of the last committed entry.",
            Sum(group.committed.unwrap_or(0)),
        );
        self.add(
            "mosaik_group_log_bytes",
            "Size of the entries in the log.",
            Sum(group.log_bytes),
        );
        self.add(
            "mosaik_group_snapshot_bytes",
            "Size of the snapshot on disk.",
            Sum(group.snapshot_bytes),
        );
        self.add(
            "mosaik_group_sessions",
            "Open sessions.",
            Sum(group.sessions),
        );
        self.add(
            "mosaik_group_pending_timers",
            "Timers that have not fired yet.",
            Sum(group.timers),
        );
        self.add(
            "mosaik_group_timer_lateness_seconds",
            "Time from the earliest due time of a firing until its leader applied it.",
            Histogram(group.timer_lateness.clone()),
        );
        self.add(
            "mosaik_group_task_turns_total",
            "Turns of leader tasks and lock tasks.",
            Counter(group.task_turns),
        );
        self.add(
            "mosaik_group_task_failures_total",
            "Failures of leader tasks and lock tasks.",
            Counter(group.task_failures),
        );
        self.add(
            "mosaik_group_running_tasks",
            "Leader tasks and lock tasks that run now.",
            Sum(group.running_tasks),
        );
    }

    fn group(&mut self, group: &Group) {
        self.at(&[("group", &group.name)]);
        self.add(
            "mosaik_group_is_online",
            "1 if the group accepts commands from this node.",
            Least(group.is_online.into()),
        );
        if group.role != Role::Client {
            self.replica(group);
            if let Some(keys) = group.keys {
                self.add(
                    "mosaik_keyed_hosted_keys",
                    "Keys that this node hosts.",
                    Sum(keys.all),
                );
                self.add(
                    "mosaik_keyed_led_keys",
                    "Keys that this node leads.",
                    Sum(keys.led),
                );
                self.add(
                    "mosaik_keyed_offline_keys",
                    "Hosted keys that are not online.",
                    Sum(keys.offline),
                );
            }
        }
        // Observers and clients do not know the voters, and a zero would raise their alarm.
        if !matches!(group.role, Role::Client | Role::Observer) {
            let reachable = group
                .voters
                .iter()
                .filter(|voter| voter.missing.is_none())
                .count();
            self.add(
                "mosaik_group_voters",
                "Voters in the membership.",
                Least(group.voters.len() as u64),
            );
            self.add(
                "mosaik_group_reachable_voters",
                "Voters that are connected and work.",
                Least(reachable as u64),
            );
            self.add(
                "mosaik_group_spare_voters",
                "Further failures that the quorum survives.",
                Least(group.spare.unwrap_or(0) as u64),
            );
        }
        for calls in [&group.commands, &group.queries] {
            self.calls(
                ("group", &group.name),
                calls,
                ["mosaik_group_calls_total", "mosaik_group_call_seconds"],
            );
        }
    }

    /// Only the leader has these families. A counter would jump with each election, so all are gauges.
    fn outboxes(&mut self, group: &Group) {
        for outbox in &group.outboxes {
            self.at(&[("group", &group.name), ("outbox", &outbox.name)]);
            self.add(
                "mosaik_outbox_is_flowing",
                "1 if the messages move, or there are none.",
                Least((outbox.flow == OutboxFlow::Flowing).into()),
            );
            self.add(
                "mosaik_outbox_sent_messages",
                "Messages that were ever queued.",
                Sum(outbox.sent),
            );
            self.add(
                "mosaik_outbox_backlog_messages",
                "Messages that the outbox still holds.",
                Sum(outbox.backlog),
            );
            self.add(
                "mosaik_outbox_backlog_bytes",
                "Size of the messages that the outbox still holds.",
                Sum(outbox.backlog_bytes),
            );
            self.add(
                "mosaik_outbox_oldest_seconds",
                "Age of the oldest message that the outbox still holds.",
                Greatest(outbox.oldest_millis / 1000),
            );
        }
    }

    /// Each member reports its files, and only the leader reports the state.
    fn topic(&mut self, group: &Group) {
        let Some(topic) = &group.topic else { return };
        self.at(&[("group", &group.name)]);
        self.add(
            "mosaik_topic_missing_segments",
            "Segments that this member lacks.",
            Sum(topic.files.missing),
        );
        self.add(
            "mosaik_topic_damaged_segments_total",
            "Segment files that this member has found damaged or gone.",
            Counter(topic.files.damaged),
        );
        if group.role != Role::Leader {
            return;
        }
        self.add(
            "mosaik_topic_first_offset",
            "Offset of the oldest message.",
            Sum(topic.first),
        );
        self.add(
            "mosaik_topic_last_offset",
            "Offset of the latest message.",
            Sum(topic.last),
        );
        self.add(
            "mosaik_topic_segments",
            "Segments of the topic.",
            Sum(topic.segments),
        );
        self.add(
            "mosaik_topic_size_bytes",
            "Size of the retained messages.",
            Sum(topic.bytes),
        );
        self.add(
            "mosaik_topic_needed_bytes",
            "Size of the messages that the slowest named consumer or share still needs.",
            Sum(topic.needed_bytes),
        );
        self.add(
            "mosaik_topic_limit_bytes",
            "The topic's retain_bytes.",
            Sum(topic.retain_bytes),
        );
        self.add(
            "mosaik_topic_delayed_datums",
            "Delayed messages that wait for their time.",
            Sum(topic.delayed),
        );
        topic
            .readers
            .iter()
            .for_each(|reader| self.reader(&group.name, reader));
    }

    fn reader(&mut self, group: &str, reader: &TopicReader) {
        if !reader.is_share {
            self.at(&[("group", group), ("consumer", &reader.name)]);
            self.add(
                "mosaik_topic_consumer_is_stalled",
                "Whether a connected consumer has due messages, but makes no progress.",
                Greatest(reader.is_stalled.into()),
            );
            return self.add(
                "mosaik_topic_lag_datums",
                "Messages that a named consumer has not committed.",
                Greatest(reader.backlog),
            );
        }
        self.at(&[("group", group), ("share", &reader.name)]);
        self.add(
            "mosaik_topic_share_is_stalled",
            "Whether a share has workers and due jobs, but makes no progress.",
            Greatest(reader.is_stalled.into()),
        );
        self.add(
            "mosaik_topic_share_is_paused",
            "Whether an operator, or too many dead letters, have paused a share.",
            Greatest((reader.is_paused || reader.is_paused_by_operator).into()),
        );
        self.add(
            "mosaik_topic_workers",
            "Connected workers.",
            Least(reader.workers.unwrap_or(0) as u64),
        );
        self.add(
            "mosaik_topic_open_jobs",
            "Jobs that are neither acknowledged nor dead letters.",
            Sum(reader.backlog),
        );
        self.add(
            "mosaik_topic_dead_letters",
            "Stored dead letters.",
            Sum(reader.dead_letters),
        );
        self.add(
            "mosaik_topic_missed_jobs",
            "Jobs that were dropped or lost while they were open.",
            Sum(reader.missed),
        );
    }

    fn calls(
        &mut self,
        owner: (&'static str, &str),
        calls: &Calls,
        [total, seconds]: [&'static str; 2],
    ) {
        let method = (
            "method",
            if self.value(owner) == owner.1 {
                &*calls.method
            } else {
                OTHER
            },
        );
        self.at(&[owner, method]);
        self.add(
            seconds,
            "Duration of a call, whatever its outcome.",
            Histogram(calls.latency.clone()),
        );
        for (outcome, count) in &calls.outcomes {
            self.at(&[owner, method, ("outcome", outcome)]);
            self.add(total, "Finished calls.", Counter(*count));
        }
    }

    /// Sets the labels of the next values.
    fn at(&mut self, labels: &[(&'static str, &str)]) {
        let labels = labels
            .iter()
            .map(|label| (label.0, self.value(*label).to_owned()));
        self.labels = [("network", self.network.to_owned())]
            .into_iter()
            .chain(labels)
            .collect();
    }

    /// The value that stands for a name.
    fn value<'v>(&self, (label, name): (&str, &'v str)) -> &'v str {
        let is_folded = self
            .names
            .0
            .get(label)
            .is_some_and(|own| !own.contains(name));
        if is_folded && !name.is_empty() {
            OTHER
        } else {
            name
        }
    }

    fn add(&mut self, name: &'static str, help: &'static str, value: Value) {
        let series = VecMap::new();
        let family = self
            .families
            .entry(name)
            .or_insert(Family { name, help, series });
        match (family.series.get_mut(&self.labels), value) {
            (Some(Counter(known) | Sum(known)), Counter(more) | Sum(more)) => {
                *known = known.saturating_add(more)
            }
            (Some(Least(known)), Least(other)) => *known = other.min(*known),
            (Some(Greatest(known)), Greatest(other)) => *known = other.max(*known),
            (Some(Histogram(known)), Histogram(more)) => known.add(&more),
            (_, value) => drop(family.series.insert(self.labels.clone(), value)),
        }
    }
}

fn connected(channels: &[Channel]) -> u64 {
    channels
        .iter()
        .filter(|channel| channel.is_connected)
        .count() as u64
}

/// The upper bound of each bucket in seconds, with the number of durations up to it. The last bound is infinite.
pub(super) fn cumulative(latency: &Latency) -> impl Iterator<Item = (f64, u64)> {
    let bounds = Latency::BOUNDS
        .into_iter()
        .map(seconds)
        .chain([f64::INFINITY]);
    bounds.zip(latency.counts).scan(0, |sum, (bound, count)| {
        *sum += count;
        Some((bound, *sum))
    })
}

pub(super) fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}
