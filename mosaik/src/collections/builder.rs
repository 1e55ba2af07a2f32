//! The builder that configures a store and opens its handles.

use std::fmt;

use super::{
    client::store::{Connectable, StoreClient},
    declared::{connect, enter, only_reader},
    replica::{Alone, Replica},
    store_layout::Stored,
};
use crate::groups::{Groups, Options, setters};

/// Joins, observes or connects to a store, and returns a handle.
type Enter<H> = fn(&Groups, String, Options) -> H;

/// Configures a store. Returned by the `builder` function of a collection or of a
/// `#[mosaik::replicated]` struct.
///
/// The options are the same as for a [group](crate::groups::Options).
#[must_use = "call `writer`, `reader` or `connect` to take part"]
pub struct Builder<W, R> {
    groups: Groups,
    name: String,
    options: Options,
    write: Enter<W>,
    read: Enter<R>,
    connect: Enter<StoreClient>,
}

impl<W, R> Builder<W, R> {
    /// Creates the builder for a store with a single collection.
    pub(super) fn alone<C: Stored<Writer = W, Reader = R>>(groups: &Groups, name: String) -> Self {
        fn open<C: Stored>(
            groups: &Groups,
            name: String,
            options: Options,
            writer: bool,
        ) -> C::Reader {
            let builder = groups.of::<Replica<Alone<C::State>>>(name);
            only_reader::<C>(enter(builder, options, writer))
        }
        Self::new(
            groups,
            name,
            |groups, name, options| C::writer(open::<C>(groups, name, options, true)),
            |groups, name, options| open::<C>(groups, name, options, false),
            |groups, name, options| connect(groups.of::<Replica<Alone<C::State>>>(name), options),
        )
    }

    pub(super) fn new(
        groups: &Groups,
        name: String,
        write: Enter<W>,
        read: Enter<R>,
        connect: Enter<StoreClient>,
    ) -> Self {
        Self {
            groups: groups.clone(),
            name,
            options: Options::default(),
            write,
            read,
            connect,
        }
    }

    setters!();

    /// Replaces the declared name. Two types with different declared names can thus be versions of one
    /// store, as a test of a deployment needs.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Joins the store as a member that may become a voter. Returns a read-write handle.
    pub fn writer(self) -> W {
        (self.write)(&self.groups, self.name, self.options)
    }

    /// Follows the store as an observer, which never votes. Returns a read-only handle.
    pub fn reader(self) -> R {
        (self.read)(&self.groups, self.name, self.options)
    }

    /// Connects to the store as a [client](super::CollectionClient), which holds no replica.
    ///
    /// The relevant options are `command_timeout`, `fail_fast`, `key`, `ticket` and `member_ticket`. The key and the
    /// tickets must match the members' settings.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # fn run(network: mosaik::Network, secret: String) {
    /// use mosaik::collections::Map;
    ///
    /// let limits = Map::<String, u64>::builder(&network, "limits").key(secret).connect();
    /// # }
    /// ```
    pub fn connect(self) -> W::Client
    where
        W: Connectable,
    {
        W::client(self.store_client())
    }

    pub(super) fn store_client(self) -> StoreClient {
        (self.connect)(&self.groups, self.name, self.options)
    }
}

impl<W, R> fmt::Debug for Builder<W, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.name)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
