//! The settings that a child process receives from its parent.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::endpoint;

/// One column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum System {
    Mosaik,
    /// mosaik with `tcp(false)`.
    MosaikQuic,
    Tonic,
    Nats,
    BareTls,
}

impl System {
    pub(crate) const ALL: [Self; 5] = [
        Self::Mosaik,
        Self::MosaikQuic,
        Self::Tonic,
        Self::Nats,
        Self::BareTls,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mosaik => "mosaik",
            Self::MosaikQuic => "mosaik-quic",
            Self::Tonic => "tonic",
            Self::Nats => "nats",
            Self::BareTls => "bare-tls",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) system: System,
    /// The address of the server or, for NATS, of the broker.
    pub(crate) addr: SocketAddr,
    /// A temporary directory that all processes share.
    pub(crate) dir: PathBuf,
}

impl Setup {
    /// Picks a free port, and writes a self-signed certificate.
    pub(crate) fn create(system: System, dir: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            system,
            addr: endpoint::prepare(dir)?,
            dir: dir.into(),
        })
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.dir.join(endpoint::CERTIFICATE)
    }

    pub(crate) fn key(&self) -> PathBuf {
        self.dir.join(endpoint::KEY)
    }
}
