//! `mosaik get`: prints the items of a collection, and its changes.

use std::time::Duration;

use anyhow::bail;
use mosaik_base::rt;
use serde_json::json;

use super::{
    args::Get,
    printer::Printer,
    reach::{self, with_node},
};
use crate::{
    cli::{
        output::{Reader, note},
        signal::{End, Interrupt},
    },
    dynamic::{ErrorKind, Input, JsonText, Reading, Watch, WatchOptions, Watched},
    network::Network,
};

/// The pause before a watcher asks an unavailable store again.
const RETRY: Duration = Duration::from_millis(100);

pub(super) async fn run(args: &Get, interrupt: &Interrupt) -> anyhow::Result<End> {
    let work = async |network: &Network| get(network, args).await;
    with_node(&args.common, interrupt, work).await
}

async fn get(network: &Network, args: &Get) -> anyhow::Result<()> {
    let (store, field) = reach::store(network, &args.store, &args.common).await?;
    let key = args.item.as_ref().map(Input::word);
    if args.watch {
        let options = WatchOptions {
            key,
            prefix: args.prefix.clone(),
            from: args.from.as_ref().map(Input::word),
            to: args.to.as_ref().map(Input::word),
            after: args.after.clone(),
        };
        return print_changes(args, store.watch_with(field, options).await?).await;
    }
    if field.is_some() || key.is_some() {
        return print(args, store.read(field, key), None).await;
    }
    let fields = store.fields().await?;
    for field in &fields {
        let label = (fields.len() > 1).then_some(field.as_str());
        print(args, store.read(Some(field), None), label).await?;
    }
    Ok(())
}

/// With a `label`, each line names its field.
async fn print(args: &Get, mut reading: Reading, label: Option<&str>) -> anyhow::Result<()> {
    let mut out = Printer::new(args.common.json);
    while out.flush()? == Reader::There
        && let Some(lines) = reading.page().await?
    {
        for line in lines {
            out.print(&match label {
                Some(field) => JsonText::object([("field", json!(field).into()), ("item", line)]),
                None => line,
            })?;
        }
    }
    Ok(())
}

/// Prints changes, and waits while the store is unavailable.
async fn print_changes(args: &Get, mut watch: Watch) -> anyhow::Result<()> {
    let mut out = Printer::new(args.common.json);
    let mut is_noted = false;
    while out.flush()? == Reader::There {
        let lines = match watch.page().await {
            Ok(lines) => lines,
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                if !std::mem::replace(&mut is_noted, true) {
                    note("the store is not available; waiting for it");
                }
                rt::sleep(RETRY).await;
                continue;
            }
            Err(error) if error.kind() == ErrorKind::Lagged => {
                bail!("{error}, or leave out `--watch`")
            }
            Err(error) => return Err(error.into()),
        };
        is_noted = false;
        for line in lines {
            out.print(&match args.after {
                Some(_) => with_cursor(&line),
                None => line.change,
            })?;
        }
    }
    Ok(())
}

fn with_cursor(line: &Watched) -> JsonText {
    let names = ["change", "index", "key", "priority", "value", "with"];
    let members = names
        .into_iter()
        .filter_map(|name| Some((name, line.change.get(name)?)));
    JsonText::object(members.chain([("cursor", json!(line.cursor).into())]))
}
