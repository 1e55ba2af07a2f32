//! The connection that all clients of one store's collections share.

use std::{
    fmt,
    ops::Deref,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::compact::{Opaque, VecMap};

use super::{conversion::Conversion, skipped::Skipped};
use crate::{
    collections::{
        contention::Contention,
        lease::{Lease, Leasing},
    },
    groups::{GroupClient, GroupError, Groups, layer::Caller, turns::Node},
};

/// A client of a store as a whole. The client of a collection, or of a struct of collections, dereferences to this
/// type. Clones share the connection.
///
/// It dereferences further to a [`GroupClient`], which has `when`, `is_online`, `leader` and `explain`.
pub struct StoreClient(Opaque<Arc<Shared>>);

pub(super) struct Shared {
    group: GroupClient<()>,
    pub(super) leasing: Leasing,
    /// Supervises the tasks that hold a lock.
    pub(super) node: Weak<Node>,
    /// The name of each collection's write command.
    pub(super) writes: &'static [&'static str],
    /// The conversion for each collection that has been read, by the collection's index.
    pub(super) conversions: Mutex<VecMap<usize, Arc<Conversion>>>,
    /// By the index of the collection.
    pub(super) skipped: Box<[Arc<Skipped>]>,
    pub(super) contention: Contention,
}

/// Names the client that corresponds to a read-write handle.
pub trait Connectable {
    /// The client.
    type Client;

    /// Creates the client of a connected store.
    fn client(store: StoreClient) -> Self::Client;
}

impl StoreClient {
    pub(in crate::collections) fn new(
        groups: &Groups,
        caller: Caller,
        writes: &'static [&'static str],
    ) -> Self {
        Self(Opaque::new(Arc::new(Shared {
            group: GroupClient::new(caller.clone()),
            leasing: Leasing::remote(caller),
            node: groups.node(),
            writes,
            conversions: Mutex::default(),
            skipped: writes.iter().map(|_| Arc::default()).collect(),
            contention: Contention::default(),
        })))
    }

    /// Takes a [`Lease`] that renews itself. Errors and cancellation are as for
    /// [`Store::lease`](crate::collections::Store::lease).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use mosaik::collections::{CollectionClient, Map};
    /// # async fn run(nodes: CollectionClient<Map<String, u16>>) -> anyhow::Result<()> {
    /// let lease = nodes.lease(std::time::Duration::from_secs(5)).await?;
    /// nodes.insert_with(&lease, "web1".into(), 8080).await?;
    /// # Ok(()) }
    /// ```
    pub fn lease(&self, duration: Duration) -> BoxFuture<'static, Result<Lease, GroupError>> {
        self.0.leasing.lease(duration)
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.0
    }
}

impl Deref for StoreClient {
    type Target = GroupClient<()>;

    fn deref(&self) -> &GroupClient<()> {
        &self.0.group
    }
}

impl Clone for StoreClient {
    fn clone(&self) -> Self {
        Self(Opaque::new(Arc::clone(&self.0)))
    }
}

impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StoreClient").field(&self.name()).finish()
    }
}
