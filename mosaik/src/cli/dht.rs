//! `mosaik dht`: prints the DHT records through which a network's nodes find each other.

use mosaik_base::{id::NetworkId, rt};
use mosaik_net::discovery::dht::{Config, Keys, published};
use serde_json::json;

use super::{
    admission::OTHER_MACHINES,
    args::Dht,
    output::{note, print},
    peers::address_strings,
    signal::{End, Interrupt},
};

pub(super) async fn run(args: Dht, interrupt: &Interrupt) -> anyhow::Result<End> {
    let network = args.network.name.as_str();
    let nodes = args.nodes.given();
    if (args.offline || args.no_dht) && nodes.is_none() {
        anyhow::bail!(
            "the public DHT is turned off by `--offline`, `--no-dht` or their variables: name a DHT of your own by \
             `--dht-bootstrap`"
        );
    }
    let is_local =
        NetworkId::from(network).is_named() && args.shared_secret.get().is_none() && !args.public;
    anyhow::ensure!(!is_local, "the DHT was not asked: {OTHER_MACHINES}");
    let config = Config {
        keys: Keys::new(network.into(), args.shared_secret.get()),
        also_read: Vec::new(),
        bootstrap: nodes,
    };
    let published = tokio::select! {
        biased;
        () = interrupt.raised() => return Ok(End::Interrupted),
        published = published(&config) => published?,
    };
    if published.unreadable > 0 {
        let count = published.unreadable;
        note(format_args!(
            "{count} published version(s) cannot be read: they are damaged, or of another version of mosaik"
        ));
    }
    if published.records.is_empty() {
        note(format_args!(
            "nothing is published for `{network}`: no node of it uses the DHT, or it has another secret"
        ));
    }
    let mut texts = Vec::new();
    let minute = rt::unix_millis() / 60_000;
    for record in published.records.values() {
        let peer = record.addr.peer;
        let age = minute.saturating_sub(record.renewed);
        let addresses = address_strings(&record.addr);
        let expired = !record.is_fresh(minute);
        let text = if args.json {
            let peer = peer.to_string();
            json!({ "peer": peer, "addresses": addresses, "age_min": age, "expired": expired })
                .to_string()
        } else {
            let addresses = addresses.join(", ");
            let expired = if expired { ", expired" } else { "" };
            format!("{peer}\n  addresses  {addresses}\n  renewed    {age} min ago{expired}")
        };
        texts.push(text);
    }
    print(texts)?;
    Ok(End::Done)
}
