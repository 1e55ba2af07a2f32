//! `mosaik outbox list`: joins the states of the groups with the statuses of their leaders.
//!
//! Only the states have the text of a panic, and only a leader knows of failing attempts. An outbox flows only if both say so.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::ensure;
use futures::{StreamExt as _, stream};
use mosaik_base::{
    compact::VecSet,
    rt,
    status::{Code, OutboxFlow, OutboxStatus, Problem, text::escaped},
};
use serde::Serialize;

use crate::{
    cli::{
        admission,
        operator::fields_of,
        output::{note, print},
        watcher,
    },
    network::Network,
    outbox::operator::{Condition, Operator, OutboxView, split_lane},
};

/// The number of groups that are asked at a time.
const MAX_ASKED: usize = 32;
/// If some lanes of an outbox are down, this age of its oldest message tells that a lane is among them.
const LATE: Duration = Duration::from_secs(10);
const UNKNOWN: &str = "unknown";

#[derive(Serialize)]
struct Row<'a> {
    group: &'a str,
    outbox: String,
    to: Option<String>,
    is_effect: bool,
    flow: String,
    cause: Option<String>,
    sent: u64,
    applied: Option<u64>,
    backlog: u64,
    oldest_millis: u64,
    /// The number of the message that has caused a panic.
    blocked: Option<u64>,
    is_restoring: bool,
}

pub(super) async fn run(
    network: &Network,
    operator: &Operator,
    only: Option<&str>,
    answer_time: Duration,
    json: bool,
) -> anyhow::Result<()> {
    let survey = watcher::survey(network, answer_time).await;
    ensure!(
        !survey.nodes.is_empty() && !admission::is_locked_out(network).await,
        "no node was found\n{}",
        network.explain()
    );
    let reports = survey.groups();
    let reported = |name: &str| reports.get(name).map_or(&[][..], |group| &group.outboxes);
    // A leader whose restart has changed its results runs no outbox, so only its health has the reason.
    let difference = |name: &str| {
        let leader = reports.get(name)?.leader?;
        let (_, status) = survey.statuses().find(|(node, _)| node.peer == leader)?;
        let mut problems = status.health.problems.iter();
        problems
            .find(|problem| problem.code == Code::ReplicasDiffer && problem.subject.name == name)
    };
    let offered = survey.nodes.iter().flat_map(|node| &node.offers.groups);
    let names: VecSet<&str> = match only {
        Some(name) => [name].into_iter().collect(),
        None => offered.map(String::as_str).collect(),
    };
    let asked = stream::iter(names).map(|name| async move {
        // A group without outboxes needs neither its key nor a quorum.
        let has_none = reported(name).is_empty()
            && fields_of(network, name)
                .await
                .is_some_and(|fields| !fields.sends && !fields.runs);
        (
            name,
            if has_none {
                Ok(Vec::new())
            } else {
                operator.list(name).await
            },
        )
    });
    let mut rows = Vec::new();
    let mut failed = 0;
    for (name, views) in asked.buffered(MAX_ASKED).collect::<Vec<_>>().await {
        match views {
            Ok(views) => rows.extend(
                views
                    .into_iter()
                    .map(|view| Row::new(name, view, reported(name), difference(name))),
            ),
            Err(error) => {
                note(escaped(&error.to_string()));
                failed += 1;
            }
        }
    }
    match json {
        true => print(
            rows.iter()
                .map(serde_json::to_string)
                .collect::<Result<Vec<_>, _>>()?,
        )?,
        false => print(rows.iter().flat_map(Row::lines))?,
    }
    ensure!(
        failed == 0,
        "the list lacks {failed} group(s); `mosaik status` needs no key and no quorum"
    );
    if rows.is_empty() {
        note("no outbox was found");
    }
    Ok(())
}

impl<'a> Row<'a> {
    fn new(
        group: &'a str,
        view: OutboxView,
        reported: &[OutboxStatus],
        difference: Option<&Problem>,
    ) -> Self {
        let (name, key) = split_lane(&view.name);
        let status = reported
            .iter()
            .filter(|status| status.name == name)
            .max_by_key(|status| status.sent);
        let now = UNIX_EPOCH + Duration::from_millis(rt::unix_millis());
        let age = view
            .oldest
            .and_then(|oldest| now.duration_since(oldest).ok());
        let lane = match status {
            // A status covers all keys of an outbox, but this row shows only one of them.
            Some(all) if key.is_some() => Some(of_lane(&view, age.unwrap_or_default(), all)),
            _ => None,
        };
        let status = lane.as_ref().or(status);
        let (flow, mut cause) = judge(&view.condition, status);
        if status.is_none()
            && let Some(cause) = &mut cause
            && let Some(problem) = difference
        {
            *cause = format!("{cause}; {}; {}", problem.cause, problem.remedy);
        }
        Self {
            group,
            to: status.and_then(|status| status.to.clone()).or(view.to),
            outbox: view.name,
            is_effect: view.is_effect,
            flow: flow.map_or_else(|| UNKNOWN.into(), |flow| flow.to_string()),
            cause,
            sent: view.sent,
            applied: view.applied,
            backlog: view.backlog,
            oldest_millis: age.map_or(0, |age| age.as_millis() as u64),
            blocked: match view.condition {
                Condition::Blocked { number, .. } => Some(number),
                _ => None,
            },
            is_restoring: view.is_restoring,
        }
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let Self {
            group,
            outbox,
            flow,
            sent,
            backlog,
            ..
        } = self;
        let to = self.to.as_deref().unwrap_or(if self.is_effect {
            "(effect)"
        } else {
            "(a group)"
        });
        let mut line = format!("{group} {outbox} → {to}: {flow}, {sent} sent, backlog {backlog}");
        if *backlog > 0 {
            line += &format!(", oldest {}s", self.oldest_millis / 1000);
        }
        let cause = self.cause.as_ref().map(|cause| format!("  it {cause}"));
        [line].into_iter().chain(cause).map(|line| escaped(&line))
    }
}

/// The status of a lane. The leader reports only on the whole outbox, with the cause of its worst lane.
fn of_lane(view: &OutboxView, age: Duration, all: &OutboxStatus) -> OutboxStatus {
    let named = all.cause_of_lane(&view.name);
    let is_late = age >= LATE && all.flow > OutboxFlow::Held;
    let (flow, cause) = match (named, &view.condition) {
        (Some(cause), _) => (all.flow, Some(cause.into())),
        (_, Condition::Unreachable(why)) if view.is_key_absent => {
            (OutboxFlow::Down, Some(format!("is down: {why}")))
        }
        (_, Condition::Open) if is_late => (
            OutboxFlow::Down,
            Some("is down or behind; see `mosaik status`, or the leader's log".into()),
        ),
        _ => (OutboxFlow::Flowing, None),
    };
    OutboxStatus {
        flow,
        cause,
        ..OutboxStatus::default()
    }
}

/// The flow if it is known, and the end of a sentence with its cause.
fn judge(
    condition: &Condition,
    status: Option<&OutboxStatus>,
) -> (Option<OutboxFlow>, Option<String>) {
    use OutboxFlow::{Blocked, Flowing, Held, Refused, Waiting};
    let (flow, cause) = match (condition, status) {
        (Condition::Blocked { number, panic }, _) => (
            Some(Blocked),
            format!("is blocked, because message {number} has caused a panic: {panic}"),
        ),
        (Condition::Waiting { why, .. }, _) => (Some(Waiting), format!("waits: {why}")),
        (Condition::HeldByRestore, _) => (Some(Held), "is held by a restore".into()),
        (_, Some(status)) if status.flow != Flowing => {
            return (Some(status.flow), status.cause.clone());
        }
        (Condition::HeldByBackup, _) => (Some(Held), "is held by a backup".into()),
        (Condition::Refused(groups), _) => (
            Some(Refused),
            format!(
                "is refused, because the outboxes of `{}` are full",
                groups.join("`, `")
            ),
        ),
        (Condition::Unreachable(why), _) => (
            None,
            format!("has a receiver that does not answer this command: {why}"),
        ),
        (Condition::Open, None) => (None, "has no leader that reports on it".into()),
        (Condition::Open, Some(status)) => return (Some(Flowing), status.cause.clone()),
    };
    (flow, Some(cause))
}
