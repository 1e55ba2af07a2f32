//! Remembered peers: after a network-wide outage, the nodes find each other at their previous
//! addresses.
//!
//! The file `peers` in the data directory has one ticket per line. Tickets have checksums, so
//! corruption only loses the affected lines. A node without peers reports all peers in the file.
//! The file's content is not trusted.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mosaik_base::{
    compact::Order as _,
    id::{PeerAddr, Ticket},
    rt::{self, fs},
};

use super::Finder;
use crate::discovery::{Catalog, shared::DiscoveryInner};

/// The file's name inside the data directory.
pub const FILE: &str = "peers";
const MAX_REMEMBERED: usize = 32;
/// Shortest time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// How often the remembered peers are reported while the catalog is empty. Candidates expire unless
/// they are reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// Reports the peers of the file in `dir` while no peer is known, and keeps the file up to date, until dropped.
pub(in crate::discovery) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, dir: PathBuf) {
    let mut snapshots = shared.snapshots.clone();
    let reading = dir.clone();
    let mut remembered = match rt::retry_blocking(move || read(&reading)).await {
        Ok(remembered) => remembered,
        Err(error) => {
            tracing::warn!(%error, "the remembered peers cannot be read");
            Vec::new()
        }
    };
    loop {
        let catalog = snapshots.borrow_and_update().clone();
        if catalog.lacks_participants() {
            for addr in &remembered {
                finder.found(addr.clone());
            }
        }
        finder.looked();
        let latest = update(&remembered, &catalog);
        if latest != remembered {
            let writing = dir.clone();
            let peers = latest.clone();
            match rt::blocking(move || write(&writing, &peers)).await {
                Ok(()) => remembered = latest,
                Err(error) => {
                    finder.failed(format!("the peers are not remembered: {error}"));
                    if rt::is_transient(&error) {
                        // The next attempt must not wait for a change of the catalog.
                        snapshots.mark_changed();
                    }
                }
            }
            rt::sleep(WRITE_INTERVAL).await;
        } else if catalog.len() > MAX_REMEMBERED {
            // In a large network few changes affect the file, so they are looked at together.
            rt::sleep(WRITE_INTERVAL).await;
        }
        tokio::select! {
            biased;
            changed = snapshots.changed() => if changed.is_err() {
                return;
            },
            () = rt::sleep(REPORT_INTERVAL) => {}
        }
    }
}

/// Chooses the peers to remember: live peers, the longest-running first, then the previously
/// remembered peers.
fn update(remembered: &[PeerAddr], catalog: &Catalog) -> Vec<PeerAddr> {
    let mut live: Vec<_> = catalog.iter().filter(|entry| !entry.is_command()).collect();
    live.order_by_key(|entry| (entry.started(), entry.peer()));
    let live = live.iter().map(|entry| entry.addr());
    let live = live.filter(|addr| !addr.is_empty());
    let mut peers = BTreeSet::new();
    let mut latest: Vec<_> = live.chain(remembered).cloned().collect();
    latest.retain(|addr| peers.insert(addr.peer));
    latest.truncate(MAX_REMEMBERED);
    latest
}

/// Replaces the peers that the data directory remembers.
pub fn write(dir: &Path, peers: &[PeerAddr]) -> io::Result<()> {
    fs::store(dir, &dir.join(FILE), print(peers).as_bytes())
}

fn print(peers: &[PeerAddr]) -> String {
    let tickets = peers.iter().map(|addr| Ticket(addr.clone()));
    tickets.map(|ticket| format!("{ticket}\n")).collect()
}

/// Reads the peers that the data directory remembers.
pub fn read(dir: &Path) -> io::Result<Vec<PeerAddr>> {
    match fs::read(&dir.join(FILE)) {
        Ok(bytes) => Ok(parse(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Parses the file and skips corrupt lines.
fn parse(bytes: &[u8]) -> Vec<PeerAddr> {
    let lines = bytes
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty());
    let peers = lines.filter_map(|line| {
        let ticket = str::from_utf8(line).ok()?.parse::<Ticket>();
        let ticket = ticket.inspect_err(|_| {
            tracing::warn!("a line of the remembered peers is damaged, and left out");
        });
        Some(ticket.ok()?.0)
    });
    peers.take(MAX_REMEMBERED).collect()
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::SecretKey;
    use proptest::prelude::*;

    use super::*;

    fn peers(count: u8) -> Vec<PeerAddr> {
        let addr = |n| {
            let peer = SecretKey::from_bytes([n; 32]).peer();
            PeerAddr::new(peer).with_ip(([10, 0, 0, n], 4000).into())
        };
        (1..=count).map(addr).collect()
    }

    #[test]
    fn peer_file_round_trips() {
        let peers = peers(40);
        assert_eq!(parse(print(&peers).as_bytes()), peers[..MAX_REMEMBERED]);
        assert!(parse(b"").is_empty());
    }

    #[derive(Clone, Debug)]
    enum Damage {
        Replace(u8),
        Insert(Vec<u8>),
        Remove(usize),
        Truncate,
    }

    fn damage() -> impl Strategy<Value = Damage> {
        prop_oneof![
            any::<u8>().prop_map(Damage::Replace),
            any::<Vec<u8>>().prop_map(Damage::Insert),
            (1usize..300).prop_map(Damage::Remove),
            Just(Damage::Truncate),
        ]
    }

    proptest! {
        #[test]
        fn corruption_loses_only_affected_lines(
            at: prop::sample::Index,
            damage in damage(),
        ) {
            let written = peers(8);
            let mut bytes = print(&written).into_bytes();
            let at = at.index(bytes.len());
            let line = |at| bytes[..at].iter().filter(|byte| **byte == b'\n').count();
            let first = line(at);
            // All lines after the last damaged line are intact.
            let last = match damage {
                Damage::Truncate => written.len(),
                Damage::Remove(count) => line((at + count).min(bytes.len())),
                _ => first + usize::from(bytes[at] == b'\n'),
            };
            match damage {
                Damage::Replace(byte) => bytes[at] = byte,
                Damage::Insert(more) => drop(bytes.splice(at..at, more)),
                Damage::Remove(count) => {
                    let end = (at + count).min(bytes.len());
                    bytes.drain(at..end);
                }
                Damage::Truncate => bytes.truncate(at),
            }
            let read = parse(&bytes);
            prop_assert!(read.iter().all(|addr| written.contains(addr)));
            for addr in written.iter().take(first).chain(written.iter().skip(last + 1)) {
                prop_assert!(read.contains(addr));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            prop_assert!(parse(&bytes).is_empty());
        }
    }
}
