//! The settings that a child process receives from its parent.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{endpoint, system::System};

/// The role of a process, and the way to reach its peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) system: System,
    pub(crate) is_sender: bool,
    pub(crate) receivers: usize,
    /// The address of the sender or, for NATS, of the server.
    pub(crate) addr: SocketAddr,
    /// A temporary directory that all processes share.
    pub(crate) dir: PathBuf,
}

impl Setup {
    /// Picks a free port, writes a self-signed certificate, and returns the sender's settings.
    pub(crate) fn create(system: System, receivers: usize, dir: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            system,
            is_sender: true,
            receivers,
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

    /// The outgoing and the incoming topic of this process.
    pub(crate) fn topics(&self) -> (&'static str, &'static str) {
        if self.is_sender {
            ("data", "replies")
        } else {
            ("replies", "data")
        }
    }

    /// In the sender, notifies the parent that it can start the receivers.
    pub(crate) fn report_listening(&self) {
        if self.is_sender {
            println!("listening");
        }
    }
}
