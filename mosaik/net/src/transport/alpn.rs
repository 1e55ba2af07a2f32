//! The ALPN names, with which a handshake selects the subsystem and compares the protocol numbers.
//!
//! A name such as `mosaik/groups/6` ends in the [protocol number](mosaik_base::wire::PROTOCOL). A dialer
//! offers the name of its subsystem and [`ANY_PROTOCOL`], and the acceptor prefers the former. So
//! both ends know without a further round trip whether their numbers are equal.

/// The name that nodes with different protocol numbers agree on. Every release accepts it, so it never changes.
///
/// Such a connection only carries [admission](super::admission), which tells both ends whether the
/// other node belongs to their network.
pub(super) const ANY_PROTOCOL: &[u8] = b"mosaik/discovery/1";

/// A subsystem that has its own connections. Each pair of peers has one connection per subsystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alpn {
    /// Gossip, catalog sync, probes.
    Discovery,
    /// Stream subscriptions.
    Streams,
    /// Consensus groups, all of them on one connection.
    Groups,
    /// Calls to services.
    Services,
    /// Requests for a node's status.
    Status,
}

impl Alpn {
    pub(crate) const ALL: [Self; 5] = [
        Self::Discovery,
        Self::Streams,
        Self::Groups,
        Self::Services,
        Self::Status,
    ];

    /// Returns the subsystem's name on a node with this protocol number.
    pub(super) fn name(self, protocol: u16) -> Vec<u8> {
        let subsystem = match self {
            Self::Discovery => "discovery",
            Self::Streams => "streams",
            Self::Groups => "groups",
            Self::Services => "services",
            Self::Status => "status",
        };
        format!("mosaik/{subsystem}/{protocol}").into()
    }

    /// Returns the names that a node accepts. TLS chooses the first of them that the dialer offers.
    pub(super) fn accepted_names(protocol: u16) -> Vec<Vec<u8>> {
        let own = Self::ALL.into_iter().map(|alpn| alpn.name(protocol));
        own.chain([ANY_PROTOCOL.to_vec()]).collect()
    }

    /// Returns the subsystem of a name that a node with this protocol number has accepted.
    pub(super) fn parse(name: &[u8], protocol: u16) -> Option<Self> {
        if name == ANY_PROTOCOL {
            return Some(Self::Discovery);
        }
        let mut subsystems = Self::ALL.into_iter();
        subsystems.find(|alpn| alpn.name(protocol) == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_names_end_with_the_name_of_every_release() {
        let names = Alpn::accepted_names(6).join(&b' ');
        let expected = "mosaik/discovery/6 mosaik/streams/6 mosaik/groups/6 mosaik/services/6 \
                        mosaik/status/6 mosaik/discovery/1";
        assert_eq!(String::from_utf8(names).unwrap(), expected);
        for alpn in Alpn::ALL {
            assert_eq!(Alpn::parse(&alpn.name(6), 6), Some(alpn));
        }
    }

    #[test]
    fn unknown_name_is_rejected() {
        for unknown in ["", "mosaik/groups/", "mosaik/groups/5", "mosaik/groups/66"] {
            assert_eq!(Alpn::parse(unknown.as_bytes(), 6), None);
        }
    }
}
