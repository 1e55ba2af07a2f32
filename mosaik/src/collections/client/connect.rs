//! The functions that connect a client to a store.

use super::{
    collection::{CollectionClient, collection_client},
    store::{Connectable, StoreClient},
};
use crate::{
    collections::{
        Cell, CellWriter, Counter, CounterWriter, DeclaredStore, Key, Lock, LockWriter, Map,
        MapWriter, Once, OnceWriter, PriorityQueue, PriorityQueueWriter, Set, SetWriter, SortedMap,
        SortedMapWriter, Stored, Value, Vec, VecWriter, builder_of_one,
    },
    groups::Groups,
};

/// Connects to the store that a [`#[mosaik::replicated]`](macro@crate::replicated) struct declares, without a replica.
///
/// A client suits a process that needs a few items of a store, or that comes and goes. It holds no data and never
/// votes. In return, each read is a request to a member. [`CollectionClient`] lists what a client can do.
///
/// The attribute implements this trait, and the compiler infers its parameter.
///
/// # Examples
///
/// ```no_run
/// use mosaik::collections::{Client, Connect, Map};
///
/// #[mosaik::replicated(name = "config", founders = 3)]
/// struct Config {
///     flags: Map<String, bool>,
/// }
///
/// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
/// let config: Client<Config> = Config::connect(&network);
/// config.flags.insert("dark mode".into(), true).await?;
/// assert_eq!(config.flags.get(&"dark mode".into()).await?, Some(true));
/// # Ok(()) }
/// ```
pub trait Connect<Only = ()> {
    /// A struct with a [`CollectionClient`] for each field, which dereferences to [`StoreClient`]. The client of a
    /// tuple struct is that of its only collection.
    type Client;

    /// Returns a client with the declared options. `network` is a [`Network`](crate::Network).
    ///
    /// This returns immediately, and each call waits for the connection. For other options, such as a group secret,
    /// end the store's builder with [`connect`](crate::collections::Builder::connect).
    fn connect(network: &impl AsRef<Groups>) -> Self::Client;
}

/// The client of the store that the struct `S` declares with named fields. See [`Connect`].
pub type Client<S> = <S as Connect>::Client;

/// Connects to the store that `D` declares with the single collection `C`.
pub fn client_of_one<D: DeclaredStore, C: Stored>(groups: &Groups) -> CollectionClient<C> {
    collection_client(&builder_of_one::<D, C>(groups).store_client(), 0)
}

/// Lets each collection be the only one of a connected store.
macro_rules! connectable {
    ($($Type:ident $(<$($T:ident: $Bound:ident),+>)?, $Writer:ident;)+) => {$(
        impl<$($($T: $Bound),+)?> $Type<$($($T),+)?> {
            /// Connects to the store of this name as a client, which holds no replica. The store must consist of
            /// this one collection. `network` is a [`Network`](crate::Network).
            pub fn connect(
                network: &impl AsRef<Groups>,
                name: impl Into<String>,
            ) -> CollectionClient<Self> {
                Self::builder(network, name).connect()
            }
        }

        impl<$($($T),+)?> Connectable for $Writer<$($($T),+)?> {
            type Client = CollectionClient<$Type<$($($T),+)?>>;

            fn client(store: StoreClient) -> Self::Client {
                collection_client(&store, 0)
            }
        }
    )+};
}

connectable! {
    Map<K: Key, V: Value>, MapWriter;
    SortedMap<K: Key, V: Value>, SortedMapWriter;
    Set<T: Key>, SetWriter;
    Vec<T: Value>, VecWriter;
    Cell<T: Value>, CellWriter;
    Once<T: Value>, OnceWriter;
    PriorityQueue<P: Key, K: Key, V: Value>, PriorityQueueWriter;
    Counter, CounterWriter;
    Lock, LockWriter;
}
