//! The list of compared systems.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// A system that keeps a balance on three members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum System {
    /// A durable group, the baseline for all other systems.
    Mosaik,
    /// etcd, with its client for Rust.
    Etcd,
    /// hiqlite, which syncs before it acknowledges.
    Hiqlite,
    /// Three servers that only move and sync the bytes of a write.
    Bare,
    /// A group that keeps its log in memory.
    InMemory,
}

impl System {
    /// All systems, in the order in which they are measured and printed.
    pub(crate) const ALL: [Self; 5] = [
        Self::Mosaik,
        Self::Etcd,
        Self::Hiqlite,
        Self::Bare,
        Self::InMemory,
    ];

    /// The name used on the command line and in the table.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mosaik => "mosaik",
            Self::Etcd => "etcd",
            Self::Hiqlite => "hiqlite",
            Self::Bare => "bare",
            Self::InMemory => "in-memory",
        }
    }

    /// The table footnote that explains how this system differs from the others.
    pub(crate) fn note(self) -> &'static str {
        match self {
            Self::Mosaik => {
                "a durable group; encrypts; its client talks to the leader, and has to reconnect after the kill"
            }
            Self::Etcd => {
                "puts one key and reads its version; does not encrypt; the callers of all rows are clients, \
                 whose memory is not counted; the client of a follower writes after the kill"
            }
            Self::Hiqlite => {
                "updates one row of SQLite, in the callers' processes, `wal_sync` is `Immediate`; does not \
                 encrypt; reads are answered by the leader"
            }
            Self::Bare => {
                "only moves 100 bytes over TLS and syncs them; has no elections and no readers"
            }
            Self::InMemory => {
                "mosaik without a disk: nothing is synced, so compare it with none of the others"
            }
        }
    }

    /// Returns the version. If the system is unavailable, the error says how to get it.
    pub(crate) fn version(self) -> anyhow::Result<String> {
        match self {
            Self::Mosaik | Self::InMemory => locked("mosaik"),
            #[cfg(feature = "bare")]
            Self::Bare => Ok(format!("with rustls {}", locked("rustls")?)),
            #[cfg(feature = "etcd")]
            Self::Etcd => super::etcd::version(),
            #[cfg(feature = "hiqlite")]
            Self::Hiqlite => locked("hiqlite"),
            #[cfg(not(all(feature = "bare", feature = "etcd", feature = "hiqlite")))]
            other => anyhow::bail!("not built in; build with `--features {}`", other.name()),
        }
    }
}

/// The version of a package that this program was built with.
fn locked(package: &str) -> anyhow::Result<String> {
    let lock = include_str!("../../Cargo.lock");
    let entry = format!("name = \"{package}\"\nversion = \"");
    let version = lock
        .split_once(&entry)
        .and_then(|(_, rest)| rest.split_once('"'));
    let (version, _) = version.with_context(|| format!("no {package} in Cargo.lock"))?;
    Ok(version.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_system_has_version() -> anyhow::Result<()> {
        let version = System::Mosaik.version()?;
        assert!(
            version.starts_with(|c: char| c.is_ascii_digit()),
            "{version}"
        );
        assert!(locked("no such package").is_err());
        Ok(())
    }
}
