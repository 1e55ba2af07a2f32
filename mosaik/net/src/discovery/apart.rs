//! Diagnoses two nodes that have discovered each other but cannot dial in either direction.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self, Instant},
};

use super::{
    local_entry::{PRIVATE, PUBLIC, reach},
    proto::entry::Version,
    rendezvous::Unreached,
};
use crate::transport::ConnectError;

/// Maximum number of peers that are remembered.
const MAX_PEERS: usize = 16;
/// How long a failed dial is reported.
const RECENT: Duration = Duration::from_secs(60);

/// The peers that this node has lately failed to dial for want of a relay, oldest first.
#[derive(Debug, Default)]
pub(super) struct Peers(VecDeque<Peer>);

#[derive(Debug)]
struct Peer {
    unreached: Unreached,
    failed: Instant,
    /// The version of the peer's entry at the first failure.
    version: Option<Version>,
    /// Whether the peer has signed another entry since. Otherwise it may have crashed.
    is_alive: bool,
}

impl Peers {
    /// Records a failed dial, at whose start the catalog had this `version` of the peer's entry.
    pub(super) fn on_failed(&mut self, unreached: Unreached, version: Option<Version>) {
        let earlier = self
            .remove(&unreached.peer)
            .filter(|known| known.failed.elapsed() < RECENT);
        let first = earlier.as_ref().and_then(|known| known.version).or(version);
        if self.0.len() == MAX_PEERS {
            self.0.pop_front();
        }
        self.0.push_back(Peer {
            unreached,
            failed: rt::now(),
            version: first,
            is_alive: version > first || earlier.is_some_and(|known| known.is_alive),
        });
    }

    pub(super) fn on_connected(&mut self, peer: &PeerId) {
        self.remove(peer);
    }

    /// The living peers that were dialed within the last minute, the latest first.
    pub(super) fn recent(&self) -> impl Iterator<Item = &Unreached> {
        let recent = self
            .0
            .iter()
            .rev()
            .filter(|known| known.is_alive && known.failed.elapsed() < RECENT);
        recent.map(|known| &known.unreached)
    }

    fn remove(&mut self, peer: &PeerId) -> Option<Peer> {
        let at = self
            .0
            .iter()
            .position(|known| known.unreached.peer == *peer)?;
        self.0.remove(at)
    }
}

/// Describes a failed dial from `me` to `peer`, if the dial had no answer and the two nodes can only
/// connect within a local network.
///
/// `shares_relay` says whether this node uses a relay of the peer.
pub(super) fn diagnose(
    me: &PeerAddr,
    peer: &PeerAddr,
    shares_relay: bool,
    error: &ConnectError,
) -> Option<String> {
    let is_silent = matches!(error, ConnectError::TimedOut | ConnectError::Transport(_));
    let is_open =
        shares_relay || is_public(peer, me) || !me.relays.is_empty() || is_public(me, peer);
    if !is_silent || peer.is_empty() || is_open {
        return None;
    }
    let peer = peer.peer.short();
    Some(format!(
        "{error}. Neither {peer} nor this node has a relay or a public address that the other can use, so the two only \
         connect inside one local network: give one of them a relay, or the external address of a port that is \
         forwarded to it"
    ))
}

/// Whether `peer` has a public address of an IP version that `from` uses, too.
fn is_public(peer: &PeerAddr, from: &PeerAddr) -> bool {
    let is_used = |addr: &SocketAddr| {
        let own = from.ips.iter();
        let mut own = own.filter(|own| own.is_ipv4() == addr.is_ipv4());
        from.ips.is_empty() || own.any(|own| reach(own.ip()) <= PRIVATE)
    };
    let mut public = peer.ips.iter().filter(|addr| reach(addr.ip()) == PUBLIC);
    public.any(is_used)
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::PeerId;

    use super::*;
    use crate::transport::CloseCode;

    fn addr(n: u8, ips: &[&str]) -> PeerAddr {
        let ips = ips.iter().map(|ip| ip.parse().unwrap());
        ips.fold(
            PeerAddr::new(PeerId::from_bytes([n; 32])),
            PeerAddr::with_ip,
        )
    }

    #[test]
    fn pair_without_relay_or_public_address_gets_hint() {
        let check = |me: &[&str], peer: &[&str], is_apart: bool| {
            let me = addr(1, me);
            let peer = addr(2, peer);
            let error = ConnectError::TimedOut;
            let name = peer.peer.short();
            let start = format!("{error}. Neither {name} nor this node");
            let is_named = diagnose(&me, &peer, false, &error).map(|text| text.starts_with(&start));
            assert_eq!(is_named, is_apart.then_some(true), "{me} {peer}");
        };
        let home = "192.168.1.5:1";
        let office = "10.0.0.7:1";
        check(&[home], &[office], true);
        check(&[home], &[office, "100.64.0.1:1", "[fe80::1]:1"], true);
        check(&[home], &[office, "203.0.113.7:1"], false);
        check(&["203.0.113.7:1"], &[office], false);
        // One node has no IPv6.
        check(&[home], &[office, "[2001:db8::1]:1"], true);
        check(&[home, "[2001:db8::2]:1"], &["[2001:db8::1]:1"], false);
        // The peer has no known address.
        check(&[home], &[], false);
    }

    #[test]
    fn peer_is_named_only_after_a_sign_of_life() {
        let mut peers = Peers::default();
        let peer = addr(1, &[]).peer;
        for (update, named) in [
            (Some(1), 0),
            (None, 0),
            (Some(1), 0),
            (Some(2), 1),
            (None, 1),
        ] {
            let version = update.map(|update| Version { started: 0, update });
            let error = String::new();
            peers.on_failed(Unreached { peer, error }, version);
            assert_eq!(peers.recent().count(), named);
        }
        peers.on_connected(&peer);
        assert_eq!(peers.recent().count(), 0);
    }

    #[test]
    fn pair_with_relay_or_answer_gets_no_hint() {
        let mut me = addr(1, &["10.0.0.1:1"]);
        let peer = addr(2, &["10.0.0.2:1"]);
        let silent = ConnectError::TimedOut;
        assert_ne!(diagnose(&me, &peer, false, &silent), None);
        assert_eq!(diagnose(&me, &peer, true, &silent), None);
        let refused = ConnectError::Refused {
            code: CloseCode::NetworkMismatch,
            reason: "another network".into(),
        };
        assert_eq!(diagnose(&me, &peer, false, &refused), None);
        me.relays.insert("https://relay.example/".into());
        assert_eq!(diagnose(&me, &peer, false, &silent), None);
    }
}
