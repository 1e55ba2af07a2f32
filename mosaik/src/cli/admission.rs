//! Reports that the network refuses a command's node. To such a node, every group, service and peer seems absent.

use std::time::Duration;

use anyhow::anyhow;
use mosaik_base::rt;
use tracing::warn;

use super::{output::printable, signal::End};
use crate::network::Network;

/// The time between two checks. A command that gives up after its search for peers ends before the first check.
const INTERVAL: Duration = Duration::from_secs(6);
/// A command that fails sooner has not failed for lack of peers.
const SEARCH: Duration = Duration::from_secs(4);
/// How often a failed command checks for a late refusal.
const POLL: Duration = Duration::from_millis(50);

/// The DHT and the LAN show no node that has another secret, so no refusal arrives.
const NOBODY: &str = "no other node answered, apart from any commands; if one should, check `--network`, `--bootstrap` and the shared secret";
/// How a command whose network has only a name reaches nodes elsewhere.
pub(super) const OTHER_MACHINES: &str = "a network with only a name stays on one machine; to reach other machines, give \
    the nodes' secret in MOSAIK_SHARED_SECRET, their random id in MOSAIK_NETWORK, or `--public` if they are public";
const NO_SECRET: &str =
    "this command has no secret: set MOSAIK_SHARED_SECRET, or give `--shared-secret-file`";

/// Does the work, and adds a refusal to its outcome.
pub(super) async fn explained(
    network: &Network,
    has_secret: bool,
    work: impl Future<Output = anyhow::Result<End>>,
) -> anyhow::Result<End> {
    let began = rt::now();
    let mut has_met = false;
    let meeting = async {
        let mut catalogs = network.discovery().watch();
        while catalogs
            .next()
            .await
            .is_some_and(|catalog| catalog.iter().all(|entry| entry.is_command()))
        {}
        has_met = true;
    };
    let watching = async {
        tokio::join!(meeting, warn_once(network, has_secret));
        std::future::pending().await
    };
    let end = tokio::select! {
        biased;
        end = work => end,
        never = watching => never,
    };
    if end.is_err() {
        await_late_refusal(network, began + INTERVAL).await;
    }
    // A `pub` or `sub` ends the search early.
    let has_searched =
        began.elapsed() >= SEARCH || !network.discovery().catalog().lacks_participants();
    match (end, advice(network, has_secret)) {
        (Err(error), Some(why)) => Err(anyhow!("{why}; the result: {error:#}")),
        (Err(error), None) if !has_met && has_searched => {
            let mut text = format!("{}; {NOBODY}", format!("{error:#}").trim_end());
            if network.discovery().local_hint().is_some() {
                text = format!("{text}; {OTHER_MACHINES}");
            }
            Err(anyhow!(text))
        }
        (end, Some(why)) => {
            warn!("{why}");
            end
        }
        (end, None) => end,
    }
}

/// Whether the node is refused, and has met only other commands. Those say nothing about the network.
pub(super) async fn is_locked_out(network: &Network) -> bool {
    await_late_refusal(network, rt::now() + SEARCH).await;
    refusal(network).is_some()
        && network
            .discovery()
            .catalog()
            .iter()
            .all(|entry| entry.is_command())
}

async fn await_late_refusal(network: &Network, deadline: rt::Instant) {
    while rt::now() < deadline && may_be_refused_soon(network) {
        rt::sleep(POLL).await;
    }
}

/// Waits until the node is refused, and logs the reason.
pub(super) async fn warn_once(network: &Network, has_secret: bool) {
    loop {
        rt::sleep(INTERVAL).await;
        if let Some(why) = advice(network, has_secret) {
            return warn!("{why}");
        }
    }
}

fn advice(network: &Network, has_secret: bool) -> Option<String> {
    let rejection = network.discovery().rejection()?;
    let why = printable(&rejection.text).into_owned();
    Some(match !has_secret && rejection.suspects_secret {
        true => format!("{why}; {NO_SECRET}"),
        false => why,
    })
}

/// Why the network refuses this node.
pub(super) fn refusal(network: &Network) -> Option<String> {
    let why = network.discovery().rejection()?;
    Some(printable(&why.text).into())
}

/// A node that has met a `pub` or `sub` first dials the remaining nodes of its machine only after some seconds.
fn may_be_refused_soon(network: &Network) -> bool {
    let catalog = network.discovery().catalog();
    let is_unproven = !catalog.is_empty() && catalog.iter().all(|entry| entry.is_command());
    is_unproven && network.discovery().unanswered().is_some() && refusal(network).is_none()
}
