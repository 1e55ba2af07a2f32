//! `mosaik peers`: lists or watches the peers of a network.

use std::{
    fmt::Write as _,
    time::{Duration, UNIX_EPOCH},
};

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt,
};
use mosaik_net::discovery::{Catalog, Entry, Role};
use serde_json::{Value, json};

use super::{
    args::Peers,
    node,
    output::{Output, Reader, note, print, printable},
    signal::{End, Interrupt},
};
use crate::network::Network;

/// The catalog counts as complete after this long without a change.
const QUIET: Duration = Duration::from_secs(1);
/// The maximum time to wait for discovery.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(super) async fn run(args: Peers, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        if args.watch {
            watch(&network, &args).await?;
        } else {
            list(&network, &args).await?;
        }
        Ok(End::Done)
    })
    .await
}

async fn list(network: &Network, args: &Peers) -> anyhow::Result<()> {
    match args.wait {
        Some(wait) => rt::sleep(wait).await,
        None => settled(network).await,
    }
    let catalog = network.discovery().catalog();
    if catalog.is_empty() {
        note(format_args!("no peer was found\n{}", network.explain()));
        return Ok(());
    }
    let mut texts = Vec::new();
    for (index, entry) in catalog.iter().enumerate() {
        let text = if args.json {
            as_json(network, &entry).to_string()
        } else {
            let gap = if index == 0 { "" } else { "\n" };
            format!("{gap}{}", as_text(network, &entry))
        };
        texts.push(text);
    }
    print(texts)
}

/// Waits until the catalog shows the network and is unchanged for `QUIET`, at most for `MAX_WAIT`.
pub(super) async fn settled(network: &Network) {
    // This call makes discovery sources start a deferred first lookup immediately.
    let _ = network.discovery().has_looked();
    let quiet = async {
        let mut snapshots = network.discovery().watch();
        loop {
            match rt::timeout(QUIET, snapshots.next()).await {
                Ok(None) => return,
                Err(_) if is_found(network) => return,
                Ok(Some(_)) | Err(_) => {}
            }
        }
    };
    // On timeout, the caller uses the peers found so far.
    let _ = rt::timeout(MAX_WAIT, quiet).await;
}

fn is_found(network: &Network) -> bool {
    let catalog = network.discovery().catalog();
    if catalog.iter().any(|entry| !entry.is_command()) {
        return true;
    }
    // A network may consist of `pub` and `sub` alone. They may also wait for the same slow node as this command.
    !catalog.lacks_participants() && network.discovery().unanswered().is_none()
}

async fn watch(network: &Network, args: &Peers) -> anyhow::Result<()> {
    let mut out = Output::new();
    let mut shown = VecMap::new();
    let mut snapshots = network.discovery().watch();
    while let Some(catalog) = snapshots.next().await {
        for (change, peer, entry) in changes(&mut shown, &catalog) {
            let line = match (args.json, entry) {
                (true, Some(entry)) => {
                    json!({ "change": change, "entry": as_json(network, &entry) }).to_string()
                }
                (true, None) => {
                    json!({ "change": change, "entry": { "peer": peer.to_string() } }).to_string()
                }
                (false, Some(entry)) => format!("{change} {}", as_text(network, &entry)),
                (false, None) => format!("{change} {peer}"),
            };
            if out.line(line.as_bytes())? == Reader::Gone {
                return Ok(());
            }
        }
        if out.flush()? == Reader::Gone {
            return Ok(());
        }
    }
    Ok(())
}

/// Updates `shown` to match `catalog` and returns the differences.
fn changes(
    shown: &mut VecMap<PeerId, Entry>,
    catalog: &Catalog,
) -> Vec<(&'static str, PeerId, Option<Entry>)> {
    let mut changes = Vec::new();
    shown.retain(|peer, _| {
        let stays = catalog.contains(peer);
        if !stays {
            changes.push(("departed", *peer, None));
        }
        stays
    });
    for entry in catalog.iter() {
        let peer = entry.peer();
        let change = match shown.insert(peer, entry.clone()) {
            None => "discovered",
            Some(before) if before != entry => "updated",
            Some(_) => continue,
        };
        changes.push((change, peer, Some(entry)));
    }
    changes
}

fn as_json(network: &Network, entry: &Entry) -> Value {
    json!({
        "peer": entry.peer().to_string(),
        "name": entry.name(),
        "addresses": addresses(entry),
        "tags": entry.tags().collect::<Vec<_>>(),
        "produces": topics(entry, Role::Producer),
        "consumes": topics(entry, Role::Consumer),
        "rtt_ms": entry.rtt().map(millis),
        "started_ms": started(entry).as_millis() as u64,
        "software": entry.software(),
        "found_by": found_by(network, entry),
    })
}

fn as_text(network: &Network, entry: &Entry) -> String {
    let words = |words: Vec<&str>| match words.is_empty() {
        true => "-".to_owned(),
        false => printable(&words.join(", ")).into_owned(),
    };
    let addresses = addresses(entry);
    let mut text = entry.peer().to_string();
    let rtt = entry.rtt().map(|rtt| format!("{:.1} ms", millis(rtt)));
    let lines = [
        (
            "addresses",
            words(addresses.iter().map(String::as_str).collect()),
        ),
        ("tags", words(entry.tags().collect())),
        ("produces", words(topics(entry, Role::Producer))),
        ("consumes", words(topics(entry, Role::Consumer))),
        ("rtt", rtt.unwrap_or_else(|| "-".into())),
        ("started", format!("{} ago", age(entry))),
        ("software", words(vec![entry.software()])),
        ("found by", found_by(network, entry)),
        ("name", words(entry.name().as_deref().into_iter().collect())),
    ];
    for (name, value) in lines {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {name:<10} {value}");
    }
    text
}

/// The discovery source that found the peer.
fn found_by(network: &Network, entry: &Entry) -> String {
    let source = network.discovery().source(&entry.peer());
    source.map_or_else(|| "another peer".into(), |source| source.to_string())
}

fn addresses(entry: &Entry) -> Vec<String> {
    address_strings(entry.addr())
}

/// The addresses of a peer, as text.
pub(super) fn address_strings(addr: &PeerAddr) -> Vec<String> {
    let ips = addr.ips.iter().map(ToString::to_string);
    ips.chain(addr.relays.iter().cloned()).collect()
}

fn topics(entry: &Entry, role: Role) -> Vec<&str> {
    let topics = entry.topics().filter(|(r, _)| *r == role);
    topics.map(|(_, topic)| topic.name.as_str()).collect()
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// When the peer started, by its own clock, since 1970.
fn started(entry: &Entry) -> Duration {
    entry
        .started()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Formats the time since the peer started.
fn age(entry: &Entry) -> String {
    let now = Duration::from_millis(rt::unix_millis());
    let seconds = now.saturating_sub(started(entry)).as_secs();
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{minutes} min {} s", seconds % 60),
        3600..86_400 => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}
