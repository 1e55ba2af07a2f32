//! The ALPN names, with which a handshake selects the subsystem and the protocol number.
//!
//! A name such as `mosaik/groups/5` ends in the [`Protocol`] number. The dialer offers all its names
//! of one subsystem, and the acceptor chooses the highest that it knows too, so both ends learn
//! the number that they share without a further round trip.
//!
//! Releases before 0.1.5 counted the names of each subsystem separately, and added one only now and
//! then. Such a name stands for the number of the first release that had it.

use crate::wire::Protocol;

/// A subsystem that has its own connections. Each pair of peers has one connection per subsystem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Alpn {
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

    /// Returns the names that a node with the number `own` knows, the highest first.
    pub(super) fn names(self, own: Protocol) -> impl Iterator<Item = (&'static str, Protocol)> {
        let all: &[(&str, Protocol)] = match self {
            Self::Discovery => &[
                ("mosaik/discovery/5", Protocol::V5),
                ("mosaik/discovery/1", Protocol::V0),
            ],
            Self::Streams => &[
                ("mosaik/streams/5", Protocol::V5),
                ("mosaik/streams/4", Protocol::V3),
                ("mosaik/streams/3", Protocol::V2),
                ("mosaik/streams/2", Protocol::V1),
                ("mosaik/streams/1", Protocol::V0),
            ],
            Self::Groups => &[
                ("mosaik/groups/5", Protocol::V5),
                ("mosaik/groups/2", Protocol::V2),
                ("mosaik/groups/1", Protocol::V0),
            ],
            Self::Services => &[
                ("mosaik/services/5", Protocol::V5),
                ("mosaik/services/1", Protocol::V2),
            ],
            Self::Status => &[
                ("mosaik/status/5", Protocol::V5),
                ("mosaik/status/1", Protocol::V2),
            ],
        };
        all.iter().copied().filter(move |(_, since)| *since <= own)
    }

    /// Returns the subsystem and the number of a negotiated name.
    pub(super) fn parse(name: &[u8]) -> Option<(Self, Protocol)> {
        Self::ALL.into_iter().find_map(|alpn| {
            let mut names = alpn.names(Protocol::CURRENT);
            let (_, protocol) = names.find(|(known, _)| known.as_bytes() == name)?;
            Some((alpn, protocol))
        })
    }

    /// Returns the number that TLS would negotiate, or `None` if the nodes share no name.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn negotiate(self, dialer: Protocol, acceptor: Protocol) -> Option<Protocol> {
        let (_, protocol) = self.names(dialer.min(acceptor)).next()?;
        Some(protocol)
    }

    /// The number from which on the subsystem's busy streams can move to TCP.
    pub(super) fn tcp_since(self) -> Protocol {
        match self {
            Self::Streams => Protocol::V1,
            Self::Groups | Self::Services => Protocol::V2,
            Self::Discovery | Self::Status => Protocol::V0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lists are those of the released binaries, so they never change.
    #[test]
    fn releases_keep_their_names() {
        let added = [
            (Protocol::V0, "discovery/1 streams/1 groups/1"),
            (Protocol::V1, "streams/2"),
            (Protocol::V2, "streams/3 groups/2 services/1 status/1"),
            (Protocol::V3, "streams/4"),
            (Protocol::V4, ""),
            (
                Protocol::V5,
                "discovery/5 streams/5 groups/5 services/5 status/5",
            ),
        ];
        for (protocol, expected) in added {
            let names: Vec<_> = Alpn::ALL
                .into_iter()
                .flat_map(|alpn| alpn.names(protocol))
                .filter(|(_, since)| *since == protocol)
                .map(|(name, _)| name.trim_start_matches("mosaik/"))
                .collect();
            assert_eq!(names.join(" "), expected, "{protocol:?}");
        }
    }

    #[test]
    fn each_subsystem_prefers_the_current_number() {
        for alpn in Alpn::ALL {
            let names: Vec<_> = alpn.names(Protocol::CURRENT).collect();
            assert_eq!(names[0].1, Protocol::CURRENT, "{alpn:?}");
            assert!(names.is_sorted_by(|high, low| high.1 > low.1), "{alpn:?}");
            for (name, protocol) in names {
                assert_eq!(Alpn::parse(name.as_bytes()), Some((alpn, protocol)));
            }
        }
    }

    #[test]
    fn unknown_name_is_rejected() {
        for unknown in ["", "mosaik/groups/", "mosaik/groups/3", "mosaik/groups/11"] {
            assert_eq!(Alpn::parse(unknown.as_bytes()), None);
        }
    }
}
