//! The accepted formats of a bootstrap peer.

use std::{net::SocketAddr, str::FromStr};

use mosaik_base::id::{ParseAddrError, PeerAddr, PeerId, Ticket, unquoted};

/// A bootstrap peer: an id, an address, a ticket, or any of these as a string. A string may also be
/// a host name and port, such as `node-0.mosaik:4000`.
///
/// An invalid string makes [`Builder::build`](super::Builder::build) fail.
#[derive(Clone, Debug)]
pub struct Bootstrap(pub(super) Result<Start, ParseAddrError>);

/// A parsed bootstrap argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Peer(PeerAddr),
    /// The peers at a host, given as `name:port`.
    Host(String),
}

impl FromStr for Start {
    type Err = ParseAddrError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let peer = text.parse().map(Self::Peer);
        let host = unquoted(text);
        peer.or_else(|error| match is_host(host) {
            true => Ok(Self::Host(host.into())),
            false => Err(error),
        })
    }
}

/// Whether the text is a host name, or an IP address, with a port.
fn is_host(text: &str) -> bool {
    let is_name = |name: &str| {
        let is_letter = |c: char| c.is_alphanumeric() || "-._".contains(c);
        !name.is_empty() && name.chars().all(is_letter)
    };
    match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
        (Ok(addr), _) => addr.port() != 0,
        (Err(_), Some((name, port))) => {
            is_name(name) && port.parse().is_ok_and(|port: u16| port != 0)
        }
        (Err(_), None) => false,
    }
}

impl From<&Start> for Bootstrap {
    fn from(start: &Start) -> Self {
        Self(Ok(start.clone()))
    }
}

impl From<PeerAddr> for Bootstrap {
    fn from(addr: PeerAddr) -> Self {
        Self(Ok(Start::Peer(addr)))
    }
}

impl From<&PeerAddr> for Bootstrap {
    fn from(addr: &PeerAddr) -> Self {
        addr.clone().into()
    }
}

impl From<PeerId> for Bootstrap {
    fn from(peer: PeerId) -> Self {
        PeerAddr::new(peer).into()
    }
}

impl From<Ticket> for Bootstrap {
    fn from(ticket: Ticket) -> Self {
        ticket.0.into()
    }
}

impl From<&str> for Bootstrap {
    fn from(text: &str) -> Self {
        Self(text.parse())
    }
}

impl From<String> for Bootstrap {
    fn from(text: String) -> Self {
        Self(text.parse())
    }
}

impl From<&String> for Bootstrap {
    fn from(text: &String) -> Self {
        Self(text.parse())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_need_a_port() {
        for host in [
            "node-0.mosaik:4000",
            "localhost:1",
            "mosaik1:4000",
            "10.0.0.7:4000",
            "[2001:db8::7]:4000",
        ] {
            assert_eq!(host.parse(), Ok(Start::Host(host.into())));
            assert_eq!(
                format!(" \"{host}\",").parse(),
                Ok(Start::Host(host.into()))
            );
        }
        for text in [
            "",
            "nonsense",
            "node-0.mosaik",
            "node-0.mosaik:0",
            "node-0.mosaik:70000",
            ":4000",
            "10.0.0.7:0",
            "https://node-0.mosaik:4000",
            "x@10.0.0.7:4000",
        ] {
            assert!(text.parse::<Start>().is_err(), "{text}");
        }
    }
}
