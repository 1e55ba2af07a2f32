//! The options that all handles share. The file of each handle adds the method that creates it.

use std::{fmt, time::Duration};

use super::error::{Error, ErrorKind};
use crate::{
    declare::{Described, Description},
    groups::Options,
    id::PeerId,
    network::Network,
};

/// Opens the groups, stores, services and topics of other nodes by their names.
///
/// A name that is not in the [catalog](crate::Catalog) yet gives [`NotFound`](super::ErrorKind::NotFound) at once.
/// A handle that writes keeps the types that it has fetched. Open another handle to use new methods or fields.
#[derive(Clone)]
pub struct Client {
    pub(super) network: Network,
    pub(super) key: Option<String>,
    pub(super) timeout: Duration,
    pub(super) is_readable: bool,
}

impl Client {
    /// Creates a client with the node's identity and tickets.
    pub fn new(network: &Network) -> Self {
        Self {
            network: network.clone(),
            key: None,
            timeout: Options::default().command_timeout,
            is_readable: false,
        }
    }

    /// The key of the groups, stores and durable topics. Default: `None`.
    #[must_use]
    pub fn key(mut self, key: Option<&str>) -> Self {
        self.key = key.map(str::to_owned);
        self
    }

    /// How long to wait for a connection, and for each answer. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Whether bytes, UUIDs, addresses and wide integers are returned as text. Default: `false`. Input may always use text.
    #[must_use]
    pub fn readable(mut self, is_readable: bool) -> Self {
        self.is_readable = is_readable;
        self
    }

    /// Asks `peer`, or else any node. A late answer is an error, because input could mean something else without it.
    pub(super) async fn description(
        &self,
        peer: Option<PeerId>,
        kind: Described,
        name: &str,
    ) -> Result<Description, Error> {
        match self
            .network
            .description(peer, kind, name, self.timeout)
            .await
        {
            Some(description) => Ok(description.readable(self.is_readable)),
            None => Err(ErrorKind::Unavailable.because(format!(
                "no node has described `{name}` in time: try again, or raise the timeout"
            ))),
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
