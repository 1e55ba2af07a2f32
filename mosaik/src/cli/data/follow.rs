//! `mosaik follow`: prints the events of a group, and its state.

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;

use super::{
    args::Follow,
    printer::Printer,
    reach::{connect, with_node},
};
use crate::{
    cli::{
        output::{Reader, note, printable},
        signal::{End, Interrupt},
    },
    groups::GroupError,
    id::GroupId,
    network::Network,
    status::suggest,
};

/// The largest encoded state that is fetched, in bytes: 64 MiB.
const MAX_STATE: u64 = 64 * 1024 * 1024;

/// A charter, if it is known, and a version.
type Place = (Option<[u8; 16]>, u64);

pub(super) async fn run(args: &Follow, interrupt: &Interrupt) -> anyhow::Result<End> {
    let work = async |network: &Network| follow(network, args).await;
    with_node(&args.common, interrupt, work).await
}

async fn follow(network: &Network, args: &Follow) -> anyhow::Result<()> {
    let name = &args.group;
    let (client, schema) = connect(network, name, &args.common).await?;
    ensure!(
        !schema.is_store(),
        "`{name}` is a store, which has no events; use {}",
        suggest("get --watch {}", &[name])
    );
    let mut out = Printer::new(args.common.json);
    let (charter, mut last) = match args.after {
        Some(version) => (None, version),
        None if args.state => print_state(network, args, &mut out).await?,
        None => now(network, name).await?,
    };
    note(format_args!(
        "following `{}` after version {last}",
        printable(name)
    ));
    let mut follower = client.follow(charter, last);
    let mut left = args.count.unwrap_or(u64::MAX);
    while out.flush()? == Reader::There && left > 0 {
        let (version, events) = follower.next().await.map_err(|error| match error {
            GroupError::Unsupported(_) | GroupError::Refused(_) => {
                anyhow!("`{name}` declares no events")
            }
            error => error.into(),
        })?;
        let before = std::mem::replace(&mut last, version);
        let Some(events) = events else {
            note(format_args!("events up to version {version} are missing"));
            out.print(&json!({ "gap": { "after": before }, "version": version }))?;
            if args.state {
                let charter;
                (charter, last) = print_state(network, args, &mut out).await?;
                follower = client.follow(charter, last);
            }
            continue;
        };
        for (event, rest) in events.into_iter().zip((0..left).rev()) {
            out.print(&json!({ "event": event, "version": version }))?;
            left = rest;
        }
    }
    Ok(())
}

/// The place of the group's most authoritative member.
async fn now(network: &Network, name: &str) -> anyhow::Result<Place> {
    let report = network.groups().report(name).await?;
    let place = report.best().and_then(|it| Some((it.charter, it.version?)));
    place.with_context(|| format!("no member of `{name}` reports its version"))
}

/// Prints an export of the state, and returns its place.
async fn print_state(network: &Network, args: &Follow, out: &mut Printer) -> anyhow::Result<Place> {
    let (groups, id) = (network.groups(), GroupId::from_name(&args.group));
    let failed = || format!("cannot read the state of `{}`", args.group);
    let report = groups.report(&args.group).await?;
    let member = report.best().with_context(failed)?.peer;
    let types = async || groups.written_types(id, member).await.with_context(failed);
    let schema = types().await?;
    let exporting = groups.export(&args.group, Some(member), args.common.key.get());
    let exporting = exporting.await.with_context(failed)?;
    let length = exporting.header().length;
    ensure!(
        length <= MAX_STATE,
        "the state has {length} bytes, which is too large for JSON; use {}",
        suggest("group export {} FILE", &[&args.group])
    );
    let export = exporting.collect().await.with_context(failed)?;
    ensure!(
        types().await?.id() == schema.id(),
        "the group has just switched to new types; try again"
    );
    let state = schema.state().with_context(failed)?;
    let bytes = export
        .before_timers()
        .filter(|_| !schema.timers().is_empty());
    let state = state
        .schema
        .to_large_json(bytes.unwrap_or(&export.state))
        .with_context(failed)?;
    out.print(&json!({ "state": state, "version": export.header.version }))?;
    Ok((Some(export.header.charter), export.header.version))
}
