//! `mosaik beacon`: a bootstrap peer for any application of a network.

use std::time::Duration;

use anyhow::Context as _;
use mosaik_base::{
    id::Ticket,
    rt::{self, join_all},
};

use super::{
    admission,
    args::Beacon,
    networks::Served,
    node,
    output::{network_label, note, print},
    signal::{End, Interrupt},
};
use crate::network::Network;

/// How often to check whether the node has an address yet.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the tickets wait for a relay.
const RELAY_WAIT: Duration = Duration::from_secs(5);
/// Instructions for using the output of [`invitation`].
const JOIN: &str = "paste these lines into a terminal on another machine, and `mosaik` commands there, such as `mosaik \
                    peers`, join this network; a program gives the id to `Network::builder`";

pub(super) async fn run(args: Beacon, interrupt: &Interrupt) -> anyhow::Result<End> {
    let mut networks = Vec::new();
    let served = tokio::select! {
        biased;
        () = interrupt.raised() => Ok(()),
        served = serve(&args, &mut networks) => served,
    };
    join_all(networks.iter().map(Network::shutdown)).await;
    served.map(|()| End::Done)
}

/// Serves all networks for ever.
async fn serve(args: &Beacon, networks: &mut Vec<Network>) -> anyhow::Result<()> {
    let names = args.served.names();
    let mut with_relays = Vec::new();
    let uses_relays = !args.node.offline || !args.node.reach.relays.is_empty();
    for (index, name) in names.iter().enumerate() {
        let index = u16::try_from(index).context("too many networks")?;
        let mut builder = node::builder(name, &args.node, index)?;
        builder.doubts.clone_from(&args.doubts);
        if args.one_machine {
            builder = builder.one_machine();
        }
        if let Some(dir) = &args.data_dir {
            builder = match names.len() {
                1 => builder.data_dir(dir),
                _ => builder.data_dir(dir.join(folder(name))),
            };
        }
        let is_local = builder.is_local();
        let network = builder.build().await;
        let network =
            network.with_context(|| format!("cannot serve network `{}`", network_label(name)))?;
        if uses_relays && !is_local {
            with_relays.push(network.clone());
        }
        networks.push(network);
    }
    wait_for_relays(&with_relays).await;
    let mut lines = Vec::new();
    for (name, network) in names.iter().zip(&*networks) {
        wait_for_address(network).await;
        let ticket = network.local().ticket();
        lines.push(match &args.served {
            Served::New => invitation(name, &ticket),
            Served::Named(_) if names.len() == 1 => ticket.to_string(),
            Served::Named(_) => format!("{name} {ticket}"),
        });
    }
    if args.served == Served::New {
        note(JOIN);
        note(match args.node.shared_secret.get() {
            Some(_) => "others need the shared secret too, in MOSAIK_SHARED_SECRET",
            None => "anyone who has the id can join: keep it like a password",
        });
    }
    // The beacon keeps serving if the reader closes the pipe.
    print(&lines)?;
    // Without bootstrap peers, the beacon's own secret is the right one.
    if args.node.bootstrap().next().is_some() {
        let has_secret = args.node.shared_secret.get().is_some();
        join_all(
            networks
                .iter()
                .map(|network| admission::warn_once(network, has_secret)),
        )
        .await;
    }
    std::future::pending().await
}

/// Returns the shell lines that make other `mosaik` commands join a new network.
fn invitation(id: &str, ticket: &Ticket) -> String {
    format!("export MOSAIK_NETWORK={id}\nexport MOSAIK_BOOTSTRAP={ticket}")
}

/// Returns the subdirectory for a network, because networks cannot share a data directory. The name
/// is neither the network id nor its public digest.
fn folder(name: &str) -> String {
    let digest = blake3::derive_key("mosaik/beacon/folder/1", name.as_bytes());
    data_encoding::HEXLOWER.encode(&digest[..16])
}

/// Waits at most `RELAY_WAIT` until each node has a relay.
async fn wait_for_relays(networks: &[Network]) {
    let known = async {
        while networks
            .iter()
            .any(|network| network.local().addr().relays.is_empty())
        {
            rt::sleep(POLL_INTERVAL).await;
        }
    };
    if rt::timeout(RELAY_WAIT, known).await.is_err() {
        note("no relay has answered yet, so the ticket names none");
    }
}

/// Waits until the node knows at least one of its own addresses.
async fn wait_for_address(network: &Network) {
    let known = async {
        while network.local().addr().is_empty() {
            rt::sleep(POLL_INTERVAL).await;
        }
    };
    node::wait(network, "an address of this node", known).await;
}
