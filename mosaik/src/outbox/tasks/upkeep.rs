//! Publishes the report, lets holds lapse, and tells senders when the group is full.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    rt::{self, lock},
    status::{LayerStatus, OutboxStatus, Problem},
};
use tracing::{debug, warn};

use super::{report::Report, turn::Turn};
use crate::{
    groups::{Groups, layer::Reporter},
    outbox::{
        fields::Target,
        message::{Holding, LEASE, Order, owns_hold},
    },
};

/// The least time between two reports.
const PACE: Duration = Duration::from_millis(100);
/// The interval of the reports while time alone changes them.
const TICK: Duration = Duration::from_secs(1);
/// The catalog may lack a running command for this long before its holds lapse.
const GRACE: Duration = Duration::from_secs(5);

/// Returns only if the node has stopped.
pub(super) async fn run(turn: &Turn) {
    let Some(groups) = Groups::of_member(&turn.group) else {
        return;
    };
    let group = turn.group.name();
    let published = Arc::new(LatestReport::default());
    let reporter = Arc::downgrade(&published);
    turn.group.joined().shared.add_reporter(reporter);
    let receivers = Vec::from_iter(turn.fields.outboxes.iter().map(
        |outbox| match &outbox.target {
            Target::Group(receiver) => Some((receiver.locate)(&groups, &turn.resources, group).0),
            Target::Effect(_) => None,
        },
    ));
    let mut board = turn.board.subscribe();
    let mut leases = VecMap::new();
    loop {
        let applied = turn.next_entry();
        let troubles = board.borrow_and_update().clone();
        let reported = turn.group.joined().shared.progress().get();
        let report = turn
            .until(|state| Some(Report::of(turn, state, &receivers, &troubles)))
            .await;
        *lock(&published.0) = Published {
            outboxes: report.outboxes.clone(),
            problems: report.problems.clone(),
            reported,
        };
        // A lease runs from the time at which this leader has first seen it.
        leases.retain(|lease, _| report.leases.contains(lease));
        let mut orders = Vec::from_iter(report.new_refusal.clone().map(Order::Refuse));
        for lease in &report.leases {
            let end = leases.entry(*lease).or_insert_with(|| rt::now() + LEASE);
            if has_running_owner(&groups, lease.id) {
                *end = (rt::now() + GRACE).max(*end);
            }
            if *end <= rt::now() {
                warn!(group, "the hold of a backup lapses");
                orders.push(Order::Holds(Holding::Lapse(*lease)));
            }
        }
        for order in orders {
            if let Err(error) = turn.order(order).await {
                debug!(%error, "an order is repeated with the next report");
            }
        }
        rt::sleep(PACE).await;
        tokio::select! {
            biased;
            () = applied => {}
            _ = board.changed() => {}
            () = rt::sleep(TICK), if !report.is_at_rest() => {}
        }
    }
}

fn has_running_owner(groups: &Groups, hold: u64) -> bool {
    let catalog = groups.peer_table().catalog();
    let mut nodes = catalog.iter();
    nodes.any(|node| owns_hold(node.boot(), hold) && node.is_command())
}

/// The end of the turn drops it from the status.
#[derive(Default)]
struct LatestReport(Mutex<Published>);

#[derive(Clone, Default)]
struct Published {
    outboxes: Vec<OutboxStatus>,
    problems: Vec<Problem>,
    /// The report covers at least the entries through this index.
    reported: Option<u64>,
}

impl Reporter for LatestReport {
    fn report(&self, status: &mut LayerStatus) {
        let published = lock(&self.0).clone();
        status.outboxes = published.outboxes;
        status.reported = published.reported;
        status.problems.extend(published.problems);
    }
}
