//! `mosaik schema` and `mosaik group upgrade`: print, compare and switch schemas.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context as _, ensure};

use super::{
    args::{self, SchemaAction},
    node,
    output::{Output, Reader, note, printable},
    peers::settled,
    signal::{End, Interrupt},
};
use crate::{
    groups::{Upgrade, UpgradeError},
    id::TopicId,
    network::{Network, ProgramSchemas},
};

pub(super) async fn run(args: args::Schema, interrupt: &Interrupt) -> anyhow::Result<End> {
    if let Some(SchemaAction::Diff { deployed, next }) = &args.action {
        let diff = read(deployed)?.diff(&read(next)?);
        print(&diff.to_string())?;
        ensure!(diff.fits(), "the programs do not fit");
        return Ok(End::Done);
    }
    let name = args
        .subject
        .context("give the name of a topic or a group")?;
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let mut texts = of_topic(&network, &name).await;
        match network.groups().schema(&name).await {
            Ok(schema) => texts.push(format!("// group `{name}`, {schema}\n\n{}", schema.types)),
            Err(UpgradeError::Report(_)) => {}
            Err(error) => return Err(error.into()),
        }
        ensure!(
            !texts.is_empty(),
            "no live peer describes a topic or a group `{name}`"
        );
        print(&texts.join("\n\n"))?;
        Ok(End::Done)
    })
    .await
}

/// Describes each version of a topic's type, with its producers.
async fn of_topic(network: &Network, name: &str) -> Vec<String> {
    let mut versions = BTreeMap::<_, Vec<_>>::new();
    let catalog = network.discovery().catalog();
    for entry in catalog
        .iter()
        .filter(|entry| entry.produces(TopicId::from_name(name)).is_some())
    {
        let peer = entry.peer().short().to_string();
        match network.streams().describe(entry.peer(), name).await {
            Ok(described) => {
                let types = described
                    .schema
                    .map_or("// no schema".into(), |schema| schema.to_string());
                versions.entry(types).or_default().push(peer);
            }
            Err(error) => note(format_args!("{peer}: {error}")),
        }
    }
    versions
        .iter()
        .map(|(types, peers)| {
            format!(
                "// topic `{name}`, produced by {}\n{types}",
                peers.join(", ")
            )
        })
        .collect()
}

pub(super) async fn upgrade(args: args::Upgrade, interrupt: &Interrupt) -> anyhow::Result<End> {
    let (order, effect) = match (args.hold, args.release) {
        (true, _) => (Upgrade::Hold, ", and holds the next switch back"),
        (_, true) => (Upgrade::Release, ", and may switch by itself"),
        _ => (Upgrade::Now, ", and no member has newer types"),
    };
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let (number, early) = network
            .groups()
            .upgrade_and_list(&args.group, order, args.key.key.as_deref())
            .await?;
        for values in early {
            note(format_args!("{}", values.after_switch()));
        }
        note(format_args!(
            "`{}` writes schema {number}{effect}",
            args.group
        ));
        Ok(End::Done)
    })
    .await
}

fn read(path: &Path) -> anyhow::Result<ProgramSchemas> {
    let context = || format!("cannot read {}", path.display());
    ProgramSchemas::decode(&std::fs::read(path).with_context(context)?).with_context(context)
}

fn print(text: &str) -> anyhow::Result<()> {
    let mut out = Output::new();
    for line in text.lines() {
        if out.line(printable(line).as_bytes())? == Reader::Gone {
            return Ok(());
        }
    }
    // A closed pipe is not an error.
    out.flush().map(drop)
}
