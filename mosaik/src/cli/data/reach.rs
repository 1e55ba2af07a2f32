//! Finds groups and services by name, and fetches their types.

use std::sync::Arc;

use anyhow::{anyhow, ensure};
use futures::{StreamExt as _, stream};

use super::args::Common;
use crate::{
    cli::{
        keyed, node,
        output::printable,
        peers::settled,
        signal::{End, Interrupt},
    },
    compact::Order as _,
    groups::{DynamicClient, GroupError, GroupSchema, Options, Refusal, Unavailable},
    id::{GroupId, PeerId},
    network::Network,
    services::DynamicMethod,
};

/// The most servers that are asked for their methods at once.
const MAX_ASKED: usize = 4;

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

pub(super) fn is_group(network: &Network, name: &str) -> bool {
    let (catalog, id) = (network.discovery().catalog(), GroupId::from_name(name));
    catalog.iter().any(|entry| entry.group(id).is_some())
}

/// Connects to a group as a client, and returns the schema in which the group serves its clients.
pub(super) async fn connect(
    network: &Network,
    name: &str,
    common: &Common,
) -> anyhow::Result<(DynamicClient, Arc<GroupSchema>)> {
    keyed::check_name(network, name).await?;
    ensure!(
        is_group(network, name),
        "no live peer takes part in a group `{name}`"
    );
    let options = Options {
        key: common.key.get().map(str::to_owned),
        command_timeout: common.timeout,
        ..Options::default()
    };
    let connected = DynamicClient::connect(network.groups().clone(), name, options).await;
    connected.map_err(|error| match error {
        GroupError::Unavailable(Unavailable::Refused {
            why: Refusal::Machine,
            ..
        }) => anyhow!("the members of `{name}` serve no schema; mosaik 0.1.0 cannot do that"),
        error => anyhow!("cannot connect to `{name}`: {error}"),
    })
}

pub(in crate::cli) fn servers_of(network: &Network, service: &str) -> Vec<PeerId> {
    let catalog = network.discovery().catalog();
    let servers = catalog.iter().filter(|it| it.server(service).is_some());
    servers.map(|it| it.peer()).collect()
}

/// Returns the first server that describes the service, with its methods. During a deployment only
/// some servers may have the `wanted` method, and these are preferred.
pub(in crate::cli) async fn methods_of(
    network: &Network,
    service: &str,
    servers: &[PeerId],
    wanted: Option<&str>,
) -> anyhow::Result<(PeerId, Vec<DynamicMethod>)> {
    let services = network.services();
    let ask = async |server: &PeerId| (*server, services.methods(service, *server).await);
    let mut answers = stream::iter(servers).map(ask).buffer_unordered(MAX_ASKED);
    let mut best = Err(anyhow!("no live peer serves `{service}`"));
    while let Some((server, answer)) = answers.next().await {
        match answer {
            Ok(methods) => {
                let has = |name| methods.iter().any(|it| it.signature.name == name);
                if wanted.is_none_or(has) {
                    return Ok((server, methods));
                }
                best = Ok((server, methods));
            }
            Err(why) if best.is_err() => {
                let (server, why) = (server.short(), printable(&why));
                best = Err(anyhow!("{server} does not describe `{service}`: {why}"));
            }
            Err(_) => {}
        }
    }
    best
}

/// Lists names for an error, in order.
pub(super) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    names.order();
    match names.is_empty() {
        true => "none".into(),
        false => names.join(", "),
    }
}
