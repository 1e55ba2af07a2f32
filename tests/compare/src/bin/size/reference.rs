//! The memory of the rows in a map of std, in a process without a node.

use std::{
    collections::{BTreeMap, HashMap},
    env, hint, process,
    sync::Arc,
};

use anyhow::ensure;
use tokio::process::Command;

use crate::{plan::Shape, rows::value, sampling};

/// The first argument of the process that holds the map.
pub(crate) const ROLE: &str = "--reference";

/// Returns the resident bytes of the state alone. A new process has no freed memory that the map could reuse.
pub(crate) async fn memory(shape: Shape, rows: u64) -> anyhow::Result<u64> {
    let output = Command::new(env::current_exe()?)
        .args([ROLE, shape.name(), &rows.to_string()])
        .output()
        .await?;
    ensure!(output.status.success(), "the reference has failed");
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

pub(crate) fn print_memory(shape: Shape, rows: u64) -> anyhow::Result<()> {
    let resident = || sampling::memory(process::id(), "RssAnon:");
    let before = resident()?;
    let mut tree = BTreeMap::new();
    let mut table = HashMap::new();
    match shape {
        // Unlike `collect`, `extend` inserts one row after another, as commands and serde do.
        Shape::Group => tree.extend((0..rows).map(|id| (id, value(id, 0)))),
        // A `Map` cannot exist without a log. Its table also points to shared values, each with a stamp.
        Shape::Store => table.extend((0..rows).map(|id| (id, Arc::new((id, value(id, 0)))))),
    }
    hint::black_box((&tree, &table));
    println!("{}", resident()? - before);
    Ok(())
}
