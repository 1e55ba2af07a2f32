//! Keeps a node on its own machine if anybody could guess its way into the network.
//!
//! A name such as `my-app` is no credential. A node that has nothing else is *local*: it binds
//! loopback, and uses no service beyond the machine. An option that needs another machine would
//! then silently do nothing, so it stops the start.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use mosaik_base::{id::PeerAddr, rt};
use mosaik_net::discovery::remembered;

use super::{BuildError, Builder, bootstrap::Start, datadir};

impl Builder {
    /// Whether nothing lets other machines in: neither a credential, nor [`public`](Self::public).
    pub(crate) fn is_local(&self) -> bool {
        self.network.is_named() && !self.has_secret() && !self.is_public
    }

    /// Turns off all that reaches beyond the machine, and binds loopback.
    ///
    /// # Errors
    /// Fails if an option needs another machine.
    pub(super) fn confine(&mut self) -> Result<(), BuildError> {
        if let Some(cause) = self.remote_option() {
            return Err(BuildError::LocalNetwork { cause });
        }
        self.offline = true;
        #[cfg(feature = "dht")]
        self.dht_bootstrap.take();
        if self.bind.is_empty() {
            // The kernel lets no packet of this socket leave the machine, whatever a peer advertises.
            self.bind.push((Ipv4Addr::LOCALHOST, 0).into());
            if self.starts().any(needs_ipv6) {
                self.bind.push((Ipv6Addr::LOCALHOST, 0).into());
            }
        }
        Ok(())
    }

    /// Describes the first option that is of use only with another machine.
    fn remote_option(&self) -> Option<String> {
        if self.relays.iter().flatten().next().is_some() {
            return Some("a relay is given".into());
        }
        #[cfg(feature = "dht")]
        if self
            .dht
            .unwrap_or(self.dht_bootstrap.iter().flatten().next().is_some())
        {
            return Some("the DHT is turned on".into());
        }
        #[cfg(feature = "lan")]
        if self.lan == Some(true) {
            return Some("discovery on the LAN is turned on".into());
        }
        if let Some(addr) = self.bind.iter().find(|addr| !is_loopback(addr)) {
            return Some(format!("the address {addr} to bind is not on loopback"));
        }
        if let Some(addr) = self.external.iter().find(|addr| !is_loopback(addr)) {
            return Some(format!("the external address {addr} is not on loopback"));
        }
        let peer = match self.starts().find(|start| !is_on_loopback(start))? {
            Start::Peer(addr) => addr.peer.short(),
            Start::Host(host) => format!("`{host}`"),
        };
        Some(format!("the bootstrap peer {peer} is not on loopback"))
    }

    fn starts(&self) -> impl Iterator<Item = &Start> {
        self.bootstrap.iter().flat_map(|bootstrap| &bootstrap.0)
    }
}

fn is_loopback(addr: &SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}

fn is_on_loopback(start: &Start) -> bool {
    match start {
        // A bare id is the way to name a peer on another machine, whose address the DNS has.
        Start::Peer(addr) => addr.ips.iter().any(is_loopback),
        // Even to resolve another name would send a packet.
        Start::Host(host) => match host.parse() {
            Ok(addr) => is_loopback(&addr),
            Err(_) => host.to_ascii_lowercase().starts_with("localhost:"),
        },
    }
}

fn needs_ipv6(start: &Start) -> bool {
    match start {
        Start::Peer(addr) => {
            let mut loopback = addr.ips.iter().filter(|addr| is_loopback(addr));
            loopback.all(SocketAddr::is_ipv6)
        }
        Start::Host(host) => host.parse().is_ok_and(|addr: SocketAddr| addr.is_ipv6()),
    }
}

/// Moves the peers that the data directory remembers to loopback, where they listen if they are local nodes too.
///
/// # Errors
/// Fails for the directory of a cluster that spans machines, whose node would otherwise run apart from that cluster.
pub(super) async fn confine_remembered(dir: &Path) -> Result<(), BuildError> {
    let dir = dir.to_path_buf();
    rt::blocking(move || {
        let file = dir.join(remembered::FILE);
        let unusable = |error| datadir::unusable(&file, &error);
        let peers = remembered::read(&dir).map_err(unusable)?;
        let moved = peers.iter().map(|peer| on_loopback(peer, is_own));
        let Some(moved) = moved.collect::<Option<Vec<_>>>() else {
            let cause = format!(
                "the data directory remembers peers on other machines (delete {} if all nodes run on this one)",
                file.display()
            );
            return Err(BuildError::LocalNetwork { cause });
        };
        if moved != peers {
            remembered::write(&dir, &moved).map_err(unusable)?;
        }
        Ok(())
    })
    .await
}

/// Returns the peer with its ports on loopback, or `None` if it may run on another machine.
///
/// One address of this machine proves nothing, because containers have the same addresses on every machine.
fn on_loopback(peer: &PeerAddr, is_own: impl Fn(IpAddr) -> bool) -> Option<PeerAddr> {
    if !peer.relays.is_empty() || !peer.ips.iter().all(|addr| is_own(addr.ip())) {
        return None;
    }
    let moved = peer.ips.iter().map(|addr| match addr {
        _ if is_loopback(addr) => *addr,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, addr.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, addr.port()).into(),
    });
    Some(moved.fold(PeerAddr::new(peer.peer), PeerAddr::with_ip))
}

/// Whether an interface of this machine has the address. Connecting a UDP socket selects a route, and sends nothing.
fn is_own(ip: IpAddr) -> bool {
    let any: IpAddr = match ip {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((ip, 1))?;
        socket.local_addr()
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::{NetworkId, SecretKey};

    use super::*;

    fn named() -> Builder {
        Builder::new("n".into())
    }

    fn peer_at(addrs: &str) -> PeerAddr {
        let peer = PeerAddr::new(SecretKey::generate().peer());
        let addrs = addrs.split_whitespace().map(|addr| addr.parse().unwrap());
        addrs.fold(peer, PeerAddr::with_ip)
    }

    #[test]
    fn only_a_credential_or_public_opens_a_network() {
        let printed_name = NetworkId::from_name("n").to_string();
        for local in [
            named(),
            named().offline(),
            named().one_machine(),
            named().also_accept_secret("s"),
            named().operator_secret("s"),
            Builder::new(printed_name.parse().unwrap()),
            Builder::new(NetworkId::from_bytes([7; 32])),
        ] {
            assert!(local.is_local(), "{local:?}");
        }
        for open in [
            named().public(),
            named().shared_secret("s"),
            Builder::new(NetworkId::random()),
            Builder::new(NetworkId::random().to_string().into()),
        ] {
            assert!(!open.is_local(), "{open:?}");
        }
    }

    #[test]
    fn option_for_another_machine_is_refused() {
        let check = |mut builder: Builder, cause: &str| {
            let error = builder.confine().unwrap_err().to_string();
            for part in [cause, "MOSAIK_SHARED_SECRET", "MOSAIK_PUBLIC", "random"] {
                assert!(error.contains(part), "{error}");
            }
        };
        let addr = |text: &str| text.parse().unwrap();
        check(named().relays(["http://127.0.0.1:1"]), "relay");
        check(named().bind(addr("0.0.0.0:0")), "0.0.0.0:0");
        check(named().offline().bind(addr("[::]:1")), "[::]:1");
        check(named().external_addr(addr("192.0.2.1:1")), "192.0.2.1:1");
        for addrs in ["", "192.0.2.1:1"] {
            check(named().bootstrap([peer_at(addrs)]), "bootstrap");
        }
        for host in ["192.0.2.1:1", "node-0.example:1", "localhost.example:1"] {
            check(named().bootstrap([host]), host);
        }
        #[cfg(feature = "dht")]
        for builder in [named().dht(true), named().dht_bootstrap(["a:1"])] {
            check(builder, "DHT");
        }
        #[cfg(feature = "lan")]
        check(named().lan(true), "LAN");
    }

    #[test]
    fn local_node_binds_only_loopback() {
        let check = |mut builder: Builder, expected: &str| {
            builder.confine().unwrap();
            let bound: Vec<_> = builder.bind.iter().map(ToString::to_string).collect();
            assert_eq!(bound.join(" "), expected);
            assert!(builder.offline);
        };
        check(named(), "127.0.0.1:0");
        check(named().relays([""; 0]), "127.0.0.1:0");
        #[cfg(feature = "dht")]
        check(named().dht_bootstrap([""; 0]), "127.0.0.1:0");
        check(named().bind("[::1]:7".parse().unwrap()), "[::1]:7");
        check(named().bootstrap(["localhost:1"]), "127.0.0.1:0");
        for addrs in ["127.0.0.2:1", "192.0.2.1:1 127.0.0.1:1 [::1]:1"] {
            check(named().bootstrap([peer_at(addrs)]), "127.0.0.1:0");
        }
        let both = "127.0.0.1:0 [::1]:0";
        check(named().bootstrap([peer_at("[::1]:1")]), both);
        check(named().bootstrap(["[::1]:1"]), both);
    }

    #[test]
    fn remembered_peer_is_remote_unless_proven_local() {
        let own: [IpAddr; 3] =
            ["127.0.0.1", "192.168.1.5", "172.17.0.1"].map(|ip| ip.parse().unwrap());
        let moved = |peer: &PeerAddr| on_loopback(peer, |ip| own.contains(&ip));
        for (addrs, expected) in [
            ("127.0.0.1:1", Some("127.0.0.1:1")),
            ("192.168.1.5:7 172.17.0.1:7", Some("127.0.0.1:7")),
            ("192.168.1.6:1 172.17.0.1:1", None),
            ("203.0.113.9:1 192.168.1.5:1", None),
        ] {
            let found = moved(&peer_at(addrs)).map(|peer| peer.ips);
            assert_eq!(found, expected.map(|addrs| peer_at(addrs).ips), "{addrs}");
        }
        let mut relayed = peer_at("172.17.0.1:1");
        relayed.relays.insert("https://relay.example/".into());
        assert_eq!(moved(&relayed), None);
    }
}
