//! Compares replicated maps with plain groups and with std maps behind a lock.
//!
//! Unless a row says otherwise, three writers run in this process, over iroh on loopback, with
//! default options. Keys are numbers, and values have 100 bytes. After each row, all three replicas
//! are checked against the acknowledged writes.
//!
//! If a row cannot be measured, or loses or duplicates data, it is reported. The run then fails
//! after the other rows are measured. A missed target does not fail the run.

mod child;
mod gets;
mod inserts;
mod kind;
mod reader;
mod replica;
mod stores;
mod transactions;
mod wire;

use futures::FutureExt as _;

pub(crate) use self::child::child;
use crate::{
    plan::Plan,
    sections::{self, Section},
};

/// The subject's name on the command line.
pub(crate) const SUBJECT: &str = "collections";

const SECTIONS: [Section; 6] = [
    Section {
        name: "inserts",
        run: |plan| inserts::run(plan).boxed(),
    },
    Section {
        name: "wire",
        run: |plan| wire::run(plan).boxed(),
    },
    Section {
        name: "gets",
        run: |plan| gets::run(plan).boxed(),
    },
    Section {
        name: "transactions",
        run: |plan| transactions::run(plan).boxed(),
    },
    Section {
        name: "replica",
        run: |plan| replica::run(plan).boxed(),
    },
    Section {
        name: "reader",
        run: |plan| reader::run(plan).boxed(),
    },
];

/// Runs the sections that the plan selects.
pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    sections::run(plan, SUBJECT, &SECTIONS).await
}
