//! The options that all handles share. The file of each handle adds the method that creates it.

use std::{fmt, time::Duration};

use mosaik_base::{id::PeerId, schema::Dialect};
use mosaik_net::declare::{Described, Description};

use super::error::{Error, ErrorKind};
use crate::{groups::Options, network::Network};

/// Opens the groups, stores, services and topics of other nodes by their names.
///
/// A name that is not in the [catalog](crate::Catalog) yet gives [`NotFound`](super::ErrorKind::NotFound) at once.
/// A handle that writes keeps the types that it has fetched. Once its `is_current` is `false`, open another handle to use new methods or fields.
#[derive(Clone)]
pub struct Client {
    pub(super) network: Network,
    pub(super) key: Option<String>,
    pub(super) timeout: Duration,
    pub(super) dialect: Dialect,
}

impl Client {
    /// Creates a client with the node's identity and tickets.
    pub fn new(network: &Network) -> Self {
        Self {
            network: network.clone(),
            key: None,
            timeout: Options::default().command_timeout,
            dialect: Dialect::Plain,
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

    /// Whether bytes, UUIDs, addresses, decimals and integers of 64 bits or more are returned as text. Default: `false`.
    /// Input may always use text.
    ///
    /// `Vec<u8>` and arrays below 16 bytes stay arrays of numbers. A wide integer in a newtype may or may not be signed, so
    /// its values that have the top bit set are returned in hexadecimal. A `serde_json::Value`, and an enum with `tag` or
    /// `untagged`, have no known types inside. There, a number that JavaScript would round is returned as
    /// `{"$number":"9007199254740993"}`, which is also valid input.
    #[must_use]
    pub fn readable(mut self, is_readable: bool) -> Self {
        self.dialect = match is_readable {
            true => Dialect::Readable,
            false => Dialect::Plain,
        };
        self
    }

    /// Uses JSON that other languages read without loss, and that [`JsonSchemas`](super::JsonSchemas) describes.
    ///
    /// - Output is [readable](Self::readable), so integers of 64 bits or more are strings.
    /// - Input must have the same forms. Such an integer may also be a number below 2^53.
    /// - The arguments of a method are one object with their names.
    /// - A durable topic is written and read in the type that its storing nodes declare. A group's events have the declared type too.
    #[must_use]
    pub fn portable(mut self) -> Self {
        self.dialect = Dialect::Portable;
        self
    }

    /// Removed. Call [`portable`](Self::portable) or [`readable`](Self::readable), which always quote wide integers.
    #[doc(hidden)]
    #[must_use]
    pub fn quote_wide_integers(self, _: impl AlwaysQuoted) -> Self {
        self
    }

    pub(super) fn is_portable(&self) -> bool {
        self.dialect == Dialect::Portable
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
            Some(description) if self.is_portable() && description.is_empty() => {
                Err(ErrorKind::Unavailable.because(format!(
                    "no node describes the types of `{name}`: its nodes are silent, refuse this node, or state its schema by hand"
                )))
            }
            Some(description) => Ok(description.in_dialect(self.dialect)),
            None => Err(ErrorKind::Unavailable.because(format!(
                "no node has described `{name}` in time: try again, or raise the timeout"
            ))),
        }
    }
}

/// No type has this trait, so a call of [`Client::quote_wide_integers`] fails to compile with this message.
#[diagnostic::on_unimplemented(
    message = "`quote_wide_integers` was removed: `portable()` and `readable(true)` always quote wide integers",
    label = "remove this call"
)]
pub trait AlwaysQuoted {}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
