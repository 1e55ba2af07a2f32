//! Host-local rendezvous: processes of one user on one host find each other through directories.
//!
//! Each process holds one file that is named after its peer id and contains its signed entry. No
//! network traffic occurs until a discovered peer is dialed. A process keeps its file locked, so an
//! unlocked file is left from a crash and is removed. Unlike silence, that proves that the node has
//! [ended], which lets a group continue without it.
//!
//! The directory must be private to the user. Networks are distinguished by a digest of their id,
//! because the id is a capability and is never written to disk.
//!
//! This source needs no multicast, not even on loopback, so it works where the DHT and mDNS do not.

mod directory;
mod ended;
mod files;
mod places;
mod post;
#[cfg(test)]
mod tests;

use std::{path::PathBuf, sync::Arc, time::Duration};

use mosaik_base::{id::PeerId, rt};

use places::{RendezvousDirs, ScanResult};

use super::{Finder, introducers::Introducers};
use crate::discovery::{
    proto::entry::SignedEntry, shared::DiscoveryInner, status::RendezvousStatus,
};

/// Polling interval at startup, and while no peer is known.
const EAGER_POLL: Duration = Duration::from_millis(100);
/// How long eager polling lasts after startup, even if peers are known.
const EAGER_FOR: Duration = Duration::from_secs(3);
/// How long eager polling lasts while no peer is known.
const EAGER_ALONE: Duration = Duration::from_secs(60);
/// Polling interval of a process without peers after `EAGER_ALONE`.
const ALONE_POLL: Duration = Duration::from_secs(1);
const MAX_POLL: Duration = Duration::from_secs(2);

/// Posts our address and reports the addresses that other processes post, until dropped.
pub(crate) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, dir: Option<PathBuf>) {
    let network = data_encoding::HEXLOWER.encode(&shared.network[..16]);
    let mut places = RendezvousDirs::new(dir, &network);
    let _taken_down = places.take_down(shared.leaving.clone());
    let mut introducers = Introducers::default();
    let began = rt::now();
    let mut poll = EAGER_POLL;
    let mut met = rt::now();
    loop {
        let looking = shared.clone();
        let looked;
        (places, looked) = rt::blocking(move || {
            let looked = scan(&mut places, &looking);
            (places, looked)
        })
        .await;
        let alone = shared.snapshots.borrow().lacks_participants();
        finder.expect_more(!looked.found.is_empty());
        for addr in introducers.choose(looked.found, alone, rt::now()) {
            finder.found(addr);
        }
        match &looked.status {
            RendezvousStatus::Failed(error) | RendezvousStatus::Taken(error) => {
                finder.failed(error);
            }
            _ => finder.looked(),
        }
        shared.status().rendezvous = looked.status;
        *rt::lock(&shared.ended) = looked.ended;
        let now = rt::now();
        if !alone {
            met = now;
        }
        poll = if now < began + EAGER_FOR || (alone && now < met + EAGER_ALONE) {
            EAGER_POLL
        } else if alone {
            ALONE_POLL
        } else {
            (poll * 2).min(MAX_POLL)
        };
        rt::sleep(poll * shared.lag.patience()).await;
    }
}

/// Posts our entry and returns the unknown peers that are posted. The files of known peers are not
/// read.
fn scan(places: &mut RendezvousDirs, shared: &DiscoveryInner) -> ScanResult {
    let own = shared.own().record().clone();
    let known = shared.snapshots.borrow().clone();
    let me = shared.me();
    let skip = |peer: &PeerId| *peer == me || known.contains(peer);
    // A process with another protocol number must be dialed too, or this node would not notice it.
    let verify = |entry: SignedEntry| match entry.verified_addr(&shared.network) {
        Ok(addr) => Some(addr),
        Err(error) => {
            tracing::debug!(%error, "file in the rendezvous ignored");
            None
        }
    };
    places.scan(&own, skip, verify)
}
