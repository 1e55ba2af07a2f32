//! Compares groups with their building blocks: the raw transport, the disk and plain openraft.
//!
//! Unless a row says otherwise, three nodes run in this process, over iroh on loopback, with
//! default options. After each row, the replicas are checked against the acknowledged commands.
//!
//! If a row cannot be measured or loses data, it is reported. The run then fails after the other
//! rows are measured. A missed target does not fail the run.

mod active;
mod catch_up;
mod child;
mod commands;
mod durable;
mod fail_over;
mod idle;
mod keyed;
mod leave;
mod memory;
mod openraft;
mod outboxes;
mod reads;
mod recording;
mod restart;
mod start;
mod timers;

use futures::FutureExt as _;

pub(crate) use self::child::child;
use crate::{
    plan::Plan,
    sections::{self, Section},
};

/// The subject's name on the command line.
pub(crate) const SUBJECT: &str = "groups";

const SECTIONS: [Section; 15] = [
    Section {
        name: "start",
        run: |plan| start::run(plan).boxed(),
    },
    Section {
        name: "commands",
        run: |plan| commands::run(plan).boxed(),
    },
    Section {
        name: "reads",
        run: |plan| reads::run(plan).boxed(),
    },
    Section {
        name: "durable",
        run: |plan| durable::run(plan).boxed(),
    },
    Section {
        name: "fail-over",
        run: |plan| fail_over::run(plan).boxed(),
    },
    Section {
        name: "leave",
        run: |plan| leave::run(plan).boxed(),
    },
    Section {
        name: "newcomer",
        run: |plan| catch_up::run(plan).boxed(),
    },
    Section {
        name: "restart",
        run: |plan| restart::run(plan).boxed(),
    },
    Section {
        name: "recording",
        run: |plan| recording::run(plan).boxed(),
    },
    Section {
        name: "memory",
        run: |plan| memory::run(plan).boxed(),
    },
    Section {
        name: "idle",
        run: |plan| idle::run(plan).boxed(),
    },
    Section {
        name: "active",
        run: |plan| active::run(plan).boxed(),
    },
    Section {
        name: "timers",
        run: |plan| timers::run(plan).boxed(),
    },
    Section {
        name: "outboxes",
        run: |plan| outboxes::run(plan).boxed(),
    },
    Section {
        name: "keyed",
        run: |plan| keyed::run(plan).boxed(),
    },
];

/// Runs the sections that the plan selects.
pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    sections::run(plan, SUBJECT, &SECTIONS).await
}
