//! Measures how memory, restarts, joins and the disk grow with the state of a group, beside etcd. Linux only.
//!
//! Run `cargo run --release --no-default-features --features size --bin size` in `tests/compare`. Add names and
//! sizes in MB, such as `-- store etcd 30`, to select the rounds. `--turnover` adds a step that overwrites all rows
//! four times, as fast as possible.
//!
//! etcd is the server in the `PATH`, and is left out if it is missing. All processes run in namespaces of their own
//! (`unshare`), so they reach only each other, and none outlives the run.

#[path = "../common/isolation.rs"]
mod isolation;
mod machine;
mod member;
mod plan;
mod reference;
mod round;
mod rows;
#[expect(dead_code, reason = "this program samples only the memory")]
#[path = "../../../../bench/src/sampling.rs"]
mod sampling;
mod systems;
mod table;
#[path = "../common/usage.rs"]
mod usage;
mod writes;

use std::{env, path::Path};

use anyhow::Context as _;

use crate::{
    isolation::{ISOLATED, isolate},
    plan::Plan,
    table::Table,
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.as_slice() {
        [role, shape, dir, index] if role == member::ROLE => {
            Box::pin(member::serve(
                shape.parse()?,
                Path::new(dir),
                index.parse()?,
            ))
            .await
        }
        [role, shape, rows] if role == reference::ROLE => {
            reference::print_memory(shape.parse()?, rows.parse()?)
        }
        [role, args @ ..] if role == ISOLATED => compare(Plan::parse(args)?).await,
        args => isolate(args).await,
    }
}

async fn compare(plan: Plan) -> anyhow::Result<()> {
    let mut table = Table::default();
    let mut result = Ok(());
    for &setup in &plan.rounds {
        let measured = Box::pin(round::run(setup, plan.has_turnover, &mut table)).await;
        // A round takes minutes, so a failure does not discard the figures of the other rounds.
        if let Err(error) = &measured {
            eprintln!("{setup}: {error:#}");
        }
        result = result.and(measured.context(setup));
    }
    table.print(&plan.rounds);
    result
}
