//! The latency and the failures of each method at each server, for `status`, `top` and the page.
//!
//! A hung server finishes no call, and a client may be gone or give no status. So a row combines both sides.

use std::cmp::Reverse;

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::PeerId,
    status::Verdict,
};
use serde::Serialize;

use crate::insight::{Calls, Latency, Recent, Severity, Survey};

pub(super) const HEADERS: [&str; 9] = [
    "Method",
    "Server",
    "State",
    "Period",
    "Calls",
    "Mean",
    "P99",
    "At caller",
    "Failures",
];

#[derive(Debug, Serialize)]
pub(super) struct Row {
    /// One cell for each of [`HEADERS`], not escaped.
    pub(super) cells: [String; 9],
    pub(super) worst: Option<Severity>,
    /// The calls of the last minute.
    #[serde(skip)]
    pub(super) calls: u64,
    /// The greater mean latency of the two sides in the last minute, in microseconds.
    #[serde(skip)]
    pub(super) micros: u64,
}

#[derive(Default)]
struct Sides {
    served: Calls,
    called: Calls,
    hung: usize,
    worst: Option<Severity>,
    /// Whether `served` counts from the server's start.
    is_total: bool,
}

/// The rows with problems come first, then the slowest.
pub(super) fn rows(survey: &Survey) -> Vec<Row> {
    let mut all = VecMap::<(&str, &str, PeerId), Sides>::new();
    for (_, status) in survey.statuses() {
        let served = status
            .servers
            .iter()
            .map(|server| (&server.service, &server.recent, true));
        let called = status
            .clients
            .iter()
            .map(|client| (&client.service, &client.recent, false));
        for (service, recent, is_server) in served.chain(called) {
            for method in recent {
                all.entry((service, &method.calls.method, method.server))
                    .or_default()
                    .add(method, is_server);
            }
        }
    }
    // Rare calls have only totals.
    for (node, status) in survey.statuses() {
        for server in &status.servers {
            for calls in server
                .methods
                .iter()
                .filter(|calls| calls.latency.count() > 0)
            {
                let sides = all
                    .entry((&server.service, &calls.method, node.peer))
                    .or_default();
                if sides.calls() == 0 {
                    sides.served = calls.clone();
                    sides.is_total = true;
                }
            }
        }
    }
    let rows = all.iter().map(|((service, method, server), sides)| {
        sides.row(format!("{service}.{method}"), survey.name_of(*server))
    });
    let mut rows: Vec<_> = rows.collect();
    let rank = |row: &Row| (row.worst.is_none(), row.worst, Reverse(row.micros));
    rows.order_by(|a, b| rank(a).cmp(&rank(b)));
    rows
}

impl Sides {
    fn add(&mut self, recent: &Recent, is_server: bool) {
        match is_server {
            true => self.served.add(&recent.calls),
            false => self.called.add(&recent.calls),
        }
        self.hung = self.hung.saturating_add(recent.hung);
        self.worst = self.worst.into_iter().chain(recent.severity).min();
    }

    fn calls(&self) -> u64 {
        self.served.latency.count().max(self.called.latency.count())
    }

    fn row(&self, method: String, server: String) -> Row {
        let [served, called] = [&self.served.latency, &self.called.latency]
            .map(|latency| latency.micros.checked_div(latency.count()));
        let cells = [
            Some(method),
            Some(server),
            Some(
                self.worst
                    .map_or_else(|| "ok".into(), |severity| severity.to_string()),
            ),
            Some(if self.is_total { "all" } else { "1m" }.into()),
            Some(self.calls().to_string()),
            served.map(duration),
            served.map(|_| p99(&self.served.latency)),
            called.map(duration),
            self.failures(),
        ];
        let (calls, micros) = match self.is_total {
            true => (0, 0),
            false => (self.calls(), served.max(called).unwrap_or(0)),
        };
        Row {
            cells: cells.map(|cell| cell.unwrap_or_else(|| "-".into())),
            worst: self.worst,
            calls,
            micros,
        }
    }

    /// Both sides see most failures, so the greater count of each outcome holds.
    fn failures(&self) -> Option<String> {
        let mut counts = VecMap::from([("hung", self.hung as u64)]);
        for (outcome, count) in self.served.outcomes.iter().chain(&self.called.outcomes) {
            let known = counts.entry(outcome.as_str()).or_default();
            *known = (*known).max(*count);
        }
        counts.retain(|outcome, count| *count > 0 && *outcome != Verdict::Ok.name());
        let parts = counts
            .iter()
            .map(|(outcome, count)| format!("{count} {}", outcome.replace('_', " ")));
        (!counts.is_empty()).then(|| parts.collect::<Vec<_>>().join(", "))
    }
}

/// The bound of the bucket that holds the 99th percentile.
fn p99(latency: &Latency) -> String {
    let mut left = latency.count() - latency.count() / 100;
    for (count, bound) in latency.counts.into_iter().zip(Latency::BOUNDS) {
        left = left.saturating_sub(count);
        if left == 0 {
            return format!("≤{}", duration(bound));
        }
    }
    let [.., longest] = Latency::BOUNDS;
    format!(">{}", duration(longest))
}

fn duration(micros: u64) -> String {
    match micros {
        0..1000 => format!("{micros}µs"),
        1000..10_000 => format!("{:.1}ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{}ms", micros / 1000),
        _ => format!("{:.1}s", micros as f64 / 1e6),
    }
}
