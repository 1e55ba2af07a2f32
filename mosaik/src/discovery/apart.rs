//! Diagnoses two nodes that have discovered each other but cannot dial in either direction.

use std::net::SocketAddr;

use super::local_entry::{PRIVATE, PUBLIC, reach};
use crate::{id::PeerAddr, transport::ConnectError};

/// Describes a failed dial from `me` to `peer`. Adds a hint if the nodes can only connect within a
/// local network.
///
/// `shares_relay` says whether this node uses a relay of the peer.
pub(super) fn explain(
    me: &PeerAddr,
    peer: &PeerAddr,
    shares_relay: bool,
    error: &ConnectError,
) -> String {
    let is_silent = matches!(error, ConnectError::TimedOut | ConnectError::Transport(_));
    let is_open =
        shares_relay || is_public(peer, me) || !me.relays.is_empty() || is_public(me, peer);
    if !is_silent || peer.is_empty() || is_open {
        return error.to_string();
    }
    let peer = peer.peer.short();
    format!(
        "{error}. Neither {peer} nor this node has a relay or a public address that the other can use, so the two only \
         connect inside one local network: give one of them a relay, or the external address of a port that is \
         forwarded to it"
    )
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
    use super::*;
    use crate::{id::PeerId, transport::CloseCode};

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
            let (me, peer) = (addr(1, me), addr(2, peer));
            let text = explain(&me, &peer, false, &ConnectError::TimedOut);
            assert!(
                text.starts_with(&ConnectError::TimedOut.to_string()),
                "{text}"
            );
            let named = format!("Neither {} nor this node", peer.peer.short());
            assert_eq!(text.contains(&named), is_apart, "{me} {peer}: {text}");
        };
        let (home, office) = ("192.168.1.5:1", "10.0.0.7:1");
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
    fn pair_with_relay_or_answer_gets_no_hint() {
        let (mut me, peer) = (addr(1, &["10.0.0.1:1"]), addr(2, &["10.0.0.2:1"]));
        let silent = ConnectError::TimedOut;
        assert_ne!(explain(&me, &peer, false, &silent), silent.to_string());
        assert_eq!(explain(&me, &peer, true, &silent), silent.to_string());
        let refused = ConnectError::Refused {
            code: CloseCode::NetworkMismatch,
            reason: "another network".into(),
        };
        assert_eq!(explain(&me, &peer, false, &refused), refused.to_string());
        me.relays.insert("https://relay.example/".into());
        assert_eq!(explain(&me, &peer, false, &silent), silent.to_string());
    }
}
