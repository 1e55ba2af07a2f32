//! The outboxes that the leaders report, for `status`, `top` and the page.

use std::cmp::Reverse;

use mosaik_base::compact::Order as _;
use serde::Serialize;

use crate::insight::{Severity, Survey};

pub(super) const HEADERS: [&str; 7] =
    ["Outbox", "To", "State", "Flow", "Sent", "Backlog", "Oldest"];

#[derive(Debug, Serialize)]
pub(super) struct Row {
    /// One cell for each header, not escaped.
    pub(super) cells: [String; 7],
    pub(super) worst: Option<Severity>,
    #[serde(skip)]
    pub(super) sent: u64,
    #[serde(skip)]
    pub(super) backlog: u64,
}

pub(super) fn rows(survey: &Survey) -> Vec<Row> {
    let mut rows = Vec::new();
    for (name, group) in survey.lines() {
        for outbox in &group.outboxes {
            let cells = [
                format!("{name}.{}", outbox.name),
                outbox.to.clone().unwrap_or_else(|| "(effect)".into()),
                state(outbox.severity),
                outbox.flow.to_string(),
                outbox.sent.to_string(),
                outbox.backlog.to_string(),
                match outbox.backlog {
                    0 => "-".into(),
                    _ => format!("{}s", outbox.oldest_millis / 1000),
                },
            ];
            rows.push(Row {
                cells,
                worst: outbox.severity,
                sent: outbox.sent,
                backlog: outbox.backlog,
            });
        }
    }
    ranked(rows)
}

pub(super) fn state(worst: Option<Severity>) -> String {
    worst.map_or_else(|| "ok".into(), |severity| severity.to_string())
}

/// The rows with problems come first, then the greatest backlogs.
pub(super) fn ranked(mut rows: Vec<Row>) -> Vec<Row> {
    rows.order_by_key(|row| (row.worst.is_none(), row.worst, Reverse(row.backlog)));
    rows
}
