//! Judges the outboxes and tables of a state.

use std::{any::Any, cmp::Reverse, collections::BTreeSet};

use mosaik_base::{
    id::keyed::group_name,
    rt,
    status::{Alert, Code, Kind, OutboxFlow, OutboxStatus, Problem, STALL_AFTER, Subject, suggest},
};

use super::turn::{Trouble, Troubles, Turn};
use crate::outbox::state::{lanes::lane_name, ledger::Lease, queue::Queue};

/// A failure that may pass is a fault once the oldest message has this age, in milliseconds. An election takes less.
const FAILING: u64 = 10_000;
/// Any other outbox is a problem once its oldest message has this age, in milliseconds.
const SLOW: u64 = STALL_AFTER.as_millis() as u64;
/// The most lanes of an outbox that get a problem of their own.
const MAX_NAMED: usize = 5;

/// A lane with its key and its trouble.
type Lane<'a> = (&'a str, &'a dyn Queue, Option<&'a Trouble>);

#[derive(Default)]
pub(super) struct Report {
    pub(super) outboxes: Vec<OutboxStatus>,
    pub(super) problems: Vec<Problem>,
    pub(super) leases: BTreeSet<Lease>,
    /// The refusal that the inbox should have, if it has another.
    pub(super) new_refusal: Option<Vec<String>>,
}

impl Report {
    /// `receivers` has one element for each outbox.
    pub(super) fn of(
        turn: &Turn,
        state: &dyn Any,
        receivers: &[Option<String>],
        troubles: &Troubles,
    ) -> Self {
        let fields = turn.fields;
        let now = rt::unix_millis();
        let mut report = Self::default();
        let subject = Subject::new(Kind::Group, turn.group.name());
        let is_full = fields.is_full(state);
        let is_paused = turn
            .group
            .joined()
            .shared
            .status()
            .borrow()
            .problems
            .is_paused();
        let paused = is_paused.then_some(Trouble::Paused);
        let mut refusal = BTreeSet::new();
        for (at, outbox) in fields.outboxes.iter().enumerate() {
            let queue = outbox.field.of(state);
            let head = &queue.ledger().head;
            let blocked = head.block.as_ref().map(|block| {
                // A panic in `then` leaves the effect's output.
                match queue.ledger().has_output(block.number) {
                    true => Trouble::Blocked(block.number),
                    false => Trouble::CannotGiveUp(block.number),
                }
            });
            let overdue = turn.attempts.is_overdue(at).then(blocking_effect);
            // Only a backlog gets this report renewed in time, if the group's status learns late that the pause is over.
            let held = match queue.ledger().marks.is_empty() {
                true => None,
                false => paused.as_ref(),
            };
            let trouble = blocked
                .as_ref()
                .or(overdue.as_ref())
                .or(held)
                .or(troubles.get(&(at, None)));
            let mut status = status(queue, trouble, now);
            status.name = outbox.name(state).into();
            status.to = receivers[at].clone();
            let problem = problem(&subject, &status, trouble, head.is_restoring);
            status.severity = problem.as_ref().map(|problem| problem.severity);
            report.problems.extend(problem);
            let lanes = outbox.busy_lanes(state).map(|(key, lane)| {
                let posted = troubles.get(&(at, Some(key.into())));
                (key, lane, paused.as_ref().or(posted))
            });
            let lanes = Vec::from_iter(lanes);
            let all = [lanes.clone(), waiting_at_rest(troubles, at, &lanes, queue)].concat();
            report.fold(&subject, &mut status, &all, now);
            // The hold of a backup ends by itself.
            if is_full && status.backlog > 0 {
                refusal.extend(head.is_restoring.then(|| subject.name.clone()));
                for trouble in lanes
                    .iter()
                    .filter_map(|(_, _, trouble)| *trouble)
                    .chain(trouble)
                {
                    refusal.insert(subject.name.clone());
                    if let Trouble::Refused(groups) = trouble {
                        refusal.extend(groups.iter().cloned());
                    }
                }
            }
            report.outboxes.push(status);
            report.leases.extend(&head.holds);
        }
        if is_full {
            let list = suggest("outbox list {}", &[&subject.name]);
            let cause = "its outboxes are full, so it refuses commands as `Busy`";
            report.problems.push(
                subject
                    .fault(
                        Code::OutboxFull,
                        cause,
                        &format!("{list} shows the backlogs"),
                    )
                    .raising(Alert::OutboxFull),
            );
        }
        report.judge_room(turn, state, &subject, refusal);
        report
    }

    /// Adds the crowded tables, and the refusal if the inbox has another.
    fn judge_room(
        &mut self,
        turn: &Turn,
        state: &dyn Any,
        subject: &Subject,
        refusal: BTreeSet<String>,
    ) {
        let fields = turn.fields;
        let now = rt::unix_millis();
        let program = turn.group.joined().shared.program();
        let settings = program.schemas().get().settings.clone();
        for table in &fields.tables {
            if let Some(window) = table.window(settings.as_deref(), now) {
                self.problems.extend(crowded(
                    subject,
                    table.label.name,
                    table.of(state).room(window),
                    window.keys,
                ));
            }
        }
        let inbox = fields
            .inbox
            .as_ref()
            .filter(|inbox| settings.is_some_and(|all| all.get(inbox.label.setting).is_some()));
        let refusal = Vec::from_iter(refusal);
        let has_changed = inbox.is_some_and(|inbox| inbox.of(state).refusal != refusal);
        self.new_refusal = has_changed.then_some(refusal);
    }

    /// Adds the lanes to the status of their outbox, and names those with the worst problems.
    fn fold(&mut self, subject: &Subject, all: &mut OutboxStatus, lanes: &[Lane<'_>], now: u64) {
        let mut late = Vec::new();
        for &(key, queue, trouble) in lanes {
            let mut lane = status(queue, trouble, now);
            all.backlog += lane.backlog;
            all.backlog_bytes += lane.backlog_bytes;
            all.oldest_millis = all.oldest_millis.max(lane.oldest_millis);
            // The outbox itself reports the hold of a restore.
            if (trouble.is_some() || lane.oldest_millis >= SLOW)
                && !queue.ledger().head.is_restoring
            {
                lane.name = lane_name(&all.name, key);
                lane.to = all.to.as_ref().map(|to| group_name(to, key));
                late.push((problem(subject, &lane, trouble, false), lane));
            }
        }
        late.sort_by_key(|(problem, lane)| {
            let rank = problem.as_ref().map(|problem| {
                (
                    Reverse(problem.severity),
                    problem.alert == Alert::OutboxStuck,
                )
            });
            Reverse((rank, lane.oldest_millis))
        });
        if let Some((problem, worst)) = late.first() {
            let count = late.len();
            let cause = worst.cause.as_deref().unwrap_or_default();
            all.blame_lane(count, &worst.name, cause);
            all.flow = worst.flow;
            all.severity = problem.as_ref().map(|problem| problem.severity);
        }
        let mut problems = late.into_iter().filter_map(|(problem, _)| problem);
        self.problems.extend(problems.by_ref().take(MAX_NAMED));
        if let Some(next) = problems.next() {
            let name = &all.name;
            let count = problems.count() + 1;
            let cause = format!("its outbox `{name}` has {count} more lane(s) with a problem");
            let list = suggest("outbox list {}", &[&subject.name]);
            let mut more = subject.risk(next.code, cause, &format!("{list} shows all lanes"));
            more.severity = next.severity;
            self.problems.push(more.raising(next.alert));
        }
    }

    /// Whether only a command or a task can change the report.
    pub(super) fn is_at_rest(&self) -> bool {
        self.problems.is_empty()
            && self.leases.is_empty()
            && self.new_refusal.is_none()
            && self.outboxes.iter().all(|outbox| outbox.backlog == 0)
    }
}

/// The lanes that wait without a message. The state may lack such a lane, so the empty `trunk` stands for each.
fn waiting_at_rest<'a>(
    troubles: &'a Troubles,
    at: usize,
    busy: &[Lane<'_>],
    trunk: &'a dyn Queue,
) -> Vec<Lane<'a>> {
    let mut lanes = Vec::new();
    for ((outbox, key), trouble) in troubles {
        if let (Some(key), Trouble::Waiting(_)) = (key, trouble)
            && *outbox == at
            && busy.iter().all(|(other, ..)| other != key)
        {
            lanes.push((key.as_str(), trunk, Some(trouble)));
        }
    }
    lanes
}

fn blocking_effect() -> Trouble {
    Trouble::Stuck {
        why: "an effect blocks its thread beyond its `timeout`".into(),
        remedy: "restart this node if that lasts, and move blocking calls to `spawn_blocking`",
    }
}

/// The status without its names.
fn status(queue: &dyn Queue, trouble: Option<&Trouble>, now: u64) -> OutboxStatus {
    let head = &queue.ledger().head;
    let marks = &queue.ledger().marks;
    let age = marks
        .front()
        .map_or(0, |mark| now.saturating_sub(mark.sent));
    let (flow, cause) = match trouble {
        _ if head.is_restoring => (OutboxFlow::Held, Some("is held by a restore".into())),
        Some(trouble) => (trouble.flow(), Some(trouble.text())),
        None if head.is_held() => (OutboxFlow::Held, Some("is held by a backup".into())),
        None => (
            OutboxFlow::Flowing,
            (age >= SLOW).then(|| "is behind".into()),
        ),
    };
    OutboxStatus {
        flow,
        cause,
        sent: head.last.number,
        backlog: marks.len() as u64,
        backlog_bytes: queue.bytes() as u64,
        oldest_millis: age,
        ..OutboxStatus::default()
    }
}

fn problem(
    subject: &Subject,
    outbox: &OutboxStatus,
    trouble: Option<&Trouble>,
    is_restoring: bool,
) -> Option<Problem> {
    let age = outbox.oldest_millis;
    if !is_restoring && trouble.is_none() && age < SLOW {
        return None;
    }
    let names = [subject.name.as_str(), &outbox.name];
    let show = suggest("outbox show {} {}", &names);
    let retry = suggest("outbox retry {} {}", &names);
    let resume = suggest("outbox resume {} {}", &names);
    let skip = suggest("outbox skip {} {} NUMBER", &names);
    let skip_all = suggest("outbox skip --through {} {} NUMBER", &names);
    let (code, remedy) = match trouble {
        _ if is_restoring => (
            Code::OutboxHeld,
            format!("finish `mosaik restore DIR`, or run {resume}"),
        ),
        None if outbox.flow == OutboxFlow::Held => (
            Code::OutboxHeld,
            "wait for the backup, or interrupt it".into(),
        ),
        None => (
            Code::OutboxLags,
            "send less, or speed up the receiver or the effect".into(),
        ),
        // The group reports its pause once, for all its outboxes.
        Some(Trouble::Paused) => return None,
        Some(Trouble::Waiting(_)) => (
            Code::OutboxWaits,
            format!("restore both groups from one backup, or run {resume}"),
        ),
        Some(Trouble::Blocked(_)) => (
            Code::OutboxBlocked,
            format!(
                "{show} prints the message; correct the program on all nodes and run {retry}, or run {skip}"
            ),
        ),
        Some(Trouble::CannotGiveUp(_)) => (
            Code::OutboxBlocked,
            format!("{show} prints the message; correct `otherwise` on all nodes, and run {retry}"),
        ),
        Some(Trouble::Stuck { remedy, .. }) => (
            Code::OutboxStuck,
            format!("{remedy}; {show} has the message's number, and {skip} gives it up"),
        ),
        _ if outbox.backlog == 0 => return None,
        Some(Trouble::Down(_)) if (1..FAILING).contains(&age) => return None,
        Some(Trouble::Declined(_)) => (
            Code::OutboxDown,
            "mend or update the receiver; the delivery then continues by itself".into(),
        ),
        Some(Trouble::Absent) => (
            Code::OutboxDown,
            format!(
                "create the key (forget a deleted key first), or start its hosts; {skip_all} gives the messages up"
            ),
        ),
        Some(Trouble::Refused(_)) => (Code::OutboxDown, "mend the outboxes of those groups".into()),
        Some(Trouble::Down(_)) if outbox.to.is_some() => (
            Code::OutboxDown,
            "start or update the receiver; the delivery then continues by itself".into(),
        ),
        Some(Trouble::Down(_)) => (
            Code::OutboxDown,
            format!(
                "the leader's log has the error; the effect is retried, and {skip} gives a message up"
            ),
        ),
    };
    let alert = match code {
        Code::OutboxHeld if is_restoring => Alert::OutboxDown,
        Code::OutboxHeld | Code::OutboxLags => Alert::OutboxLags,
        Code::OutboxDown => Alert::OutboxDown,
        _ => Alert::OutboxStuck,
    };
    // A receiver's error may hold a user's text, so this cause is not searched for ids.
    let cause = format!("its {outbox}");
    let problem = match alert {
        Alert::OutboxLags => subject.risk(code, cause, &remedy),
        _ => subject.fault(code, cause, &remedy),
    };
    Some(problem.raising(alert))
}

fn crowded(subject: &Subject, table: &str, room: u64, keys: u64) -> Option<Problem> {
    let remedy = "deploy a greater `limit` or a shorter window in `#[remember]`";
    match room {
        0 => Some(subject.fault(
            Code::TableFilling,
            format!("its table `{table}` has {keys} keys, so it refuses new keys as `Busy`"),
            remedy,
        )),
        _ => (room < keys / 10).then(|| {
            subject.risk(
                Code::TableFilling,
                format!("its table `{table}` has over 90 % of its {keys} keys"),
                remedy,
            )
        }),
    }
}
