//! Judges the outboxes and tables of a state.

use std::{any::Any, collections::BTreeSet};

use super::turn::{Trouble, Turn};
use crate::{
    outbox::state::ledger::Lease,
    rt,
    status::{Kind, OutboxFlow, OutboxStatus, Problem, Subject},
};

/// A failing outbox is a fault once its oldest message has this age, in milliseconds. An election takes less.
const FAILING: u64 = 10_000;
/// Any other outbox is a problem once its oldest message has this age, in milliseconds.
const SLOW: u64 = 60_000;

#[derive(Default)]
pub(super) struct Report {
    pub(super) outboxes: Vec<OutboxStatus>,
    pub(super) problems: Vec<Problem>,
    pub(super) leases: BTreeSet<Lease>,
    /// The refusal that the inbox should have, if it has another.
    pub(super) new_refusal: Option<Vec<String>>,
}

impl Report {
    /// `receivers` and `troubles` have one element for each outbox.
    pub(super) fn of(
        turn: &Turn,
        state: &dyn Any,
        receivers: &[Option<String>],
        troubles: &[Option<Trouble>],
    ) -> Self {
        let (fields, now, mut report) = (turn.fields, rt::unix_millis(), Self::default());
        let (subject, is_full) = (
            Subject::new(Kind::Group, turn.group.name()),
            fields.is_full(state),
        );
        let mut refusal = BTreeSet::new();
        for (at, outbox) in fields.outboxes.iter().enumerate() {
            let queue = outbox.field.of(state);
            let (head, marks) = (&queue.ledger().head, &queue.ledger().marks);
            let blocked = head.block.as_ref().map(|it| Trouble::Blocked(it.number));
            let trouble = blocked.as_ref().or(troubles[at].as_ref());
            let calm = if head.is_held() {
                OutboxFlow::Held
            } else {
                OutboxFlow::Flowing
            };
            let status = OutboxStatus {
                name: outbox.name(state).into(),
                to: receivers[at].clone(),
                flow: trouble.map_or(calm, Trouble::flow),
                sent: head.last.number,
                backlog: marks.len() as u64,
                backlog_bytes: queue.bytes() as u64,
                oldest_millis: marks.front().map_or(0, |it| now.saturating_sub(it.sent)),
            };
            if is_full && status.flow != OutboxFlow::Flowing && status.backlog > 0 {
                refusal.insert(subject.name.clone());
                if let Some(Trouble::Refused(groups)) = trouble {
                    refusal.extend(groups.iter().cloned());
                }
            }
            report
                .problems
                .extend(problem(&subject, &status, trouble, head.is_restoring));
            report.outboxes.push(status);
            report.leases.extend(&head.holds);
        }
        if is_full {
            let cause = "its outboxes are full, so it refuses commands as `Busy`";
            report
                .problems
                .push(subject.fault(cause, "`mosaik outbox list` shows the backlogs"));
        }
        let settings = turn
            .group
            .joined()
            .shared
            .program()
            .schemas()
            .get()
            .settings
            .clone();
        for table in &fields.tables {
            if let Some(window) = table.window(settings.as_deref(), now) {
                report.problems.extend(crowded(
                    &subject,
                    table.label.name,
                    table.of(state).room(window),
                    window.keys,
                ));
            }
        }
        let inbox = fields
            .inbox
            .as_ref()
            .filter(|it| settings.is_some_and(|all| all.get(it.label.setting).is_some()));
        report.new_refusal = Some(Vec::from_iter(refusal))
            .filter(|new| inbox.is_some_and(|it| it.of(state).refusal != *new));
        report
    }

    /// Whether only a command or a task can change the report.
    pub(super) fn is_at_rest(&self) -> bool {
        self.problems.is_empty()
            && self.leases.is_empty()
            && self.new_refusal.is_none()
            && self.outboxes.iter().all(|it| it.backlog == 0)
    }
}

fn problem(
    subject: &Subject,
    outbox: &OutboxStatus,
    trouble: Option<&Trouble>,
    is_restoring: bool,
) -> Option<Problem> {
    let OutboxStatus {
        name,
        to,
        backlog,
        oldest_millis: age,
        ..
    } = outbox;
    let cause = |what: &str| {
        let to = to
            .as_ref()
            .map_or(String::new(), |to| format!(" to `{to}`"));
        let mut cause = format!("its outbox `{name}`{to} {what}");
        cause.extend((*backlog > 0).then(|| {
            format!(
                "; the oldest of {backlog} message(s) is {} s old",
                age / 1000
            )
        }));
        cause
    };
    let Some(trouble) = trouble else {
        return match outbox.flow {
            _ if is_restoring => Some(subject.fault(
                cause("is held by a restore"),
                "finish `mosaik restore`, or run `mosaik outbox resume`",
            )),
            _ if *age < SLOW => None,
            OutboxFlow::Held => Some(subject.risk(
                cause("is held by a backup"),
                "wait for the backup, or interrupt it",
            )),
            _ => Some(subject.risk(
                cause("is behind"),
                "send less, or speed up the receiver or the effect",
            )),
        };
    };
    let remedy = match trouble {
        Trouble::Waiting(_) => "restore both groups from one backup, or run `mosaik outbox resume`",
        Trouble::Blocked(_) => {
            "`mosaik outbox show` prints the message; correct the program on all nodes and `retry`, or `skip`"
        }
        _ if *age < FAILING && *age > 0 || *backlog == 0 => return None,
        Trouble::Refused(_) => "mend the outboxes of those groups",
        Trouble::Down(_) if to.is_some() => {
            "start or update the receiver; the delivery then continues by itself"
        }
        Trouble::Down(_) => {
            "the leader's log has the error; the effect is retried, and `mosaik outbox skip` gives a message up"
        }
    };
    Some(subject.fault(cause(&trouble.text()), remedy))
}

fn crowded(subject: &Subject, table: &str, room: u64, keys: u64) -> Option<Problem> {
    let remedy = "deploy a greater `limit` or a shorter window in `#[remember]`";
    match room {
        0 => Some(subject.fault(
            format!("its table `{table}` has {keys} keys, so it refuses new keys as `Busy`"),
            remedy,
        )),
        _ => (room < keys / 10).then(|| {
            subject.risk(
                format!("its table `{table}` has over 90 % of its {keys} keys"),
                remedy,
            )
        }),
    }
}
