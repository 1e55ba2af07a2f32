//! The settings that a child process receives from its parent.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::system::System;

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
        let addr = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let setup = Self {
            system,
            is_sender: true,
            receivers,
            addr,
            dir: dir.into(),
        };
        let identity = rcgen::generate_simple_self_signed([addr.ip().to_string()])?;
        fs::write(setup.certificate(), identity.cert.pem())?;
        fs::write(setup.key(), identity.signing_key.serialize_pem())?;
        Ok(setup)
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.dir.join("certificate.pem")
    }

    pub(crate) fn key(&self) -> PathBuf {
        self.dir.join("key.pem")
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
