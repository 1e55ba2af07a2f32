//! Starts the command's node, and opens groups and stores by name.

use std::{cell::Cell, iter};

use anyhow::{Context as _, anyhow};
use mosaik_services::Outcome;

use super::args::Common;
use crate::{
    cli::{
        keyed, node,
        output::note,
        peers::settled,
        signal::{End, Interrupt},
        waiting::{self, announced},
    },
    dynamic::{Client, Error, Group, Store, is_group},
    network::Network,
};

const UNKNOWN: &str = "the outcome is unknown, so check before you repeat the call";

/// Starts the command's node, and does the work once discovery has settled.
pub(super) async fn with_node(
    common: &Common,
    interrupt: &Interrupt,
    work: impl AsyncFnOnce(&Network) -> anyhow::Result<()>,
) -> anyhow::Result<End> {
    let builder = common.watcher.builder()?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        work(&network).await.map(|()| End::Done)
    })
    .await
}

pub(super) fn client(network: &Network, common: &Common) -> Client {
    Client::new(network)
        .key(common.key.get())
        .timeout(common.timeout())
        .readable(true)
}

pub(super) async fn group(network: &Network, name: &str, common: &Common) -> anyhow::Result<Group> {
    keyed::check_name(network, name)?;
    let client = client(network, common);
    Ok(waiting::for_group(network, name, client.group(name)).await??)
}

/// Also returns the field that the name selects.
pub(super) async fn store<'a>(
    network: &Network,
    name: &'a str,
    common: &Common,
) -> anyhow::Result<(Store, Option<&'a str>)> {
    let (store, field) = split(network, name)?;
    let client = client(network, common);
    let store = waiting::for_group(network, store, client.store(store)).await??;
    Ok((store, field))
}

/// Splits a name into a store and a field. Both may contain dots, and the longest store wins.
fn split<'a>(network: &Network, name: &'a str) -> anyhow::Result<(&'a str, Option<&'a str>)> {
    let dots = name.rmatch_indices('.');
    let splits = dots.map(|(at, _)| (&name[..at], Some(&name[at + 1..])));
    let mut splits = iter::once((name, None)).chain(splits);
    let found = splits.find(|(store, _)| is_group(network, store));
    found.with_context(|| format!("no live peer takes part in a store `{name}`"))
}

/// Whether a call that may have effects has no answer yet.
#[derive(Default)]
pub(super) struct InFlight(Cell<bool>);

impl InFlight {
    pub(super) async fn during<T>(
        &self,
        has_effects: bool,
        call: impl Future<Output = Result<T, Error>>,
    ) -> anyhow::Result<T> {
        self.0.set(has_effects);
        let result = announced("the response", call).await;
        self.0.set(false);
        result.map_err(|error| match error.outcome() {
            Outcome::MayHaveRun => anyhow!("{error}; {UNKNOWN}"),
            Outcome::DidNotRun | Outcome::Ran => error.into(),
        })
    }

    pub(super) fn conclude(&self, end: End) -> End {
        if end == End::Interrupted && self.0.get() {
            note(format_args!("interrupted; {UNKNOWN}"));
        }
        end
    }
}
