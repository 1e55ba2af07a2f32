//! The compared systems, with their names and versions.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

/// One column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum System {
    Mosaik,
    /// mosaik with `tcp(false)`.
    MosaikQuic,
    ZenohQuic,
    ZenohTls,
    Nats,
    BareQuic,
    BareTls,
}

impl System {
    const ALL: [Self; 7] = [
        Self::Mosaik,
        Self::MosaikQuic,
        Self::ZenohQuic,
        Self::ZenohTls,
        Self::Nats,
        Self::BareQuic,
        Self::BareTls,
    ];

    /// Returns the named systems that are available, and prints their versions. No name means all.
    pub(crate) fn select(names: &[String]) -> anyhow::Result<Vec<Self>> {
        let known = Self::ALL.map(Self::name);
        for name in names {
            ensure!(
                known.contains(&name.as_str()),
                "unknown argument {name}; use --quick or any of {known:?}"
            );
        }
        let mut systems = Self::ALL.to_vec();
        systems.retain(|system| names.is_empty() || names.iter().any(|name| name == system.name()));
        systems.retain(|system| {
            let version = system.version();
            match &version {
                Ok(version) => println!("{}: {version}", system.name()),
                Err(missing) => println!("{}: left out: {missing:#}", system.name()),
            }
            version.is_ok()
        });
        ensure!(!systems.is_empty(), "no selected system is available");
        Ok(systems)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mosaik => "mosaik",
            Self::MosaikQuic => "mosaik-quic",
            Self::ZenohQuic => "zenoh-quic",
            Self::ZenohTls => "zenoh-tls",
            Self::Nats => "nats",
            Self::BareQuic => "bare-quic",
            Self::BareTls => "bare-tls",
        }
    }

    pub(crate) fn transport(self) -> &'static str {
        match self {
            Self::Mosaik => "QUIC and TLS",
            Self::MosaikQuic | Self::ZenohQuic | Self::BareQuic => "QUIC",
            Self::ZenohTls | Self::BareTls => "TLS",
            Self::Nats => "TLS, via a server",
        }
    }

    /// The documented behaviour when a receiver is slower than the sender.
    pub(crate) fn overload(self) -> &'static str {
        if self == Self::Nats {
            "drops (limits raised)"
        } else {
            "waits"
        }
    }

    fn version(self) -> anyhow::Result<String> {
        match self {
            Self::Mosaik | Self::MosaikQuic => locked("mosaik"),
            Self::ZenohQuic | Self::ZenohTls => locked("zenoh"),
            Self::BareQuic => locked("iroh"),
            Self::BareTls => locked("rustls"),
            Self::Nats => {
                let output = Command::new(crate::endpoint::NATS)
                    .arg("--version")
                    .output();
                let server = String::from_utf8(output.context("install nats-server")?.stdout)?;
                Ok(format!("{}, {}", server.trim(), locked("async-nats")?))
            }
        }
    }
}

/// The name and version of a package that this program was built with.
fn locked(package: &str) -> anyhow::Result<String> {
    let entry = format!("name = \"{package}\"\nversion = \"");
    let (version, _) = include_str!("../../../Cargo.lock")
        .split_once(&entry)
        .and_then(|(_, rest)| rest.split_once('"'))
        .with_context(|| format!("no {package} in Cargo.lock"))?;
    Ok(format!("{package} {version}"))
}
