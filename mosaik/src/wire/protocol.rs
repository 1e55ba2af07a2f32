//! The protocol number, which says which messages a peer understands.
//!
//! Nodes of different releases share a network during each deployment, and postcard cannot skip a
//! message that it does not know. So before code sends anything that a release has added, it
//! compares the peer's number with the number of that release:
//!
//! ```text
//! if connection.protocol() >= Protocol::V4 {
//!     send(Control::HasValues { group });
//! }
//! ```
//!
//! Ask `Connection::protocol` if there is a connection, and the peer's catalog entry
//! (`Entry::protocol`) if there is none. Never conclude from a timeout or a dropped stream that a
//! peer is old, because a current peer that is busy or stopping behaves in the same way.
//!
//! To add a number, add its variant, list it in [`FIRST_RELEASES`] and in `from_number`, raise
//! [`Protocol::CURRENT`], and give each subsystem a new name in `transport/alpn.rs`.

/// A protocol number. A peer understands all messages of its own number and of the lower ones.
///
/// Releases before 0.1.5 do not state their number, so for them it is a lower bound. For example,
/// the catalog shows [`V0`](Self::V0) for version 0.1.1, which calls itself 0.1.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    /// Version 0.1.0.
    V0,
    /// Version 0.1.1 adds paced acknowledgements and TCP to streams, and schemas to groups.
    V1,
    /// Version 0.1.2 adds services, statuses, and the health and comparison of replicas.
    V2,
    /// Version 0.1.3 adds the leases of workers, and the stances with which writers agree on a founder.
    V3,
    /// Version 0.1.4 adds the settling of panics, declarations, and descriptions of types.
    V4,
    /// Version 0.1.5 states its number in the handshake of each connection.
    V5,
}

/// The first version that announces each number in the catalog, in ascending order.
const FIRST_RELEASES: [(Protocol, [u32; 3]); 5] = [
    (Protocol::V0, [0, 1, 0]),
    (Protocol::V2, [0, 1, 2]),
    (Protocol::V3, [0, 1, 3]),
    (Protocol::V4, [0, 1, 4]),
    (Protocol::V5, [0, 1, 5]),
];

impl Protocol {
    /// The number of this build. A simulated host may speak a lower one: see `rt::protocol`.
    pub(crate) const CURRENT: Self = Self::V5;

    /// Returns the number of a node that announces `software`, such as `mosaik/0.1.3`.
    pub(crate) fn of_software(software: &str) -> Self {
        // Each earlier release announces three plain numbers, so any other text is from a later one.
        let Some(version) = parse_version(software) else {
            return Self::CURRENT;
        };
        let release = FIRST_RELEASES.iter().rfind(|(_, first)| *first <= version);
        release.map_or(Self::V0, |(protocol, _)| *protocol)
    }

    /// Returns the text that a node with this number announces in the catalog.
    pub(crate) fn software(self) -> String {
        match self {
            Self::CURRENT => concat!("mosaik/", env!("CARGO_PKG_VERSION")).into(),
            earlier => format!("mosaik/{}", earlier.version()),
        }
    }

    /// Returns the first version that announces this number, such as `0.1.3`.
    pub(crate) fn version(self) -> String {
        let release = FIRST_RELEASES.iter().rfind(|(number, _)| *number <= self);
        let (_, [major, minor, patch]) = release.unwrap_or(&FIRST_RELEASES[0]);
        format!("{major}.{minor}.{patch}")
    }

    /// Returns the protocol with this number, if this build knows it.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        let all = [Self::V0, Self::V1, Self::V2, Self::V3, Self::V4, Self::V5];
        all.get(usize::from(number)).copied()
    }
}

fn parse_version(software: &str) -> Option<[u32; 3]> {
    let (major, rest) = software.strip_prefix("mosaik/")?.split_once('.')?;
    let (minor, patch) = rest.split_once('.')?;
    Some([
        major.parse().ok()?,
        minor.parse().ok()?,
        patch.parse().ok()?,
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_gives_the_number_of_its_release() {
        for (software, protocol) in [
            ("mosaik/0.1.0", Protocol::V0),
            ("mosaik/0.1.2", Protocol::V2),
            ("mosaik/0.1.3", Protocol::V3),
            ("mosaik/0.1.4", Protocol::V4),
            ("mosaik/0.1.5", Protocol::V5),
            ("mosaik/0.1.30", Protocol::CURRENT),
            ("mosaik/1.0.0", Protocol::CURRENT),
            ("mosaik/0.2.0-rc.1", Protocol::CURRENT),
            ("", Protocol::CURRENT),
        ] {
            assert_eq!(Protocol::of_software(software), protocol, "{software}");
        }
    }

    /// This fails if the number rises and the version of the package does not.
    #[test]
    fn announced_software_gives_the_number_back() {
        for (protocol, _) in FIRST_RELEASES {
            assert_eq!(Protocol::of_software(&protocol.software()), protocol);
        }
        assert_eq!(Protocol::V1.software(), "mosaik/0.1.0");
        let own = Protocol::CURRENT.software();
        assert_eq!(Protocol::of_software(&own), Protocol::CURRENT);
    }
}
