//! Collections: the containers of the standard library, replicated.
//!
//! A *store* is a group whose state is a collection. Writers and readers can run on any node of the
//! network, and each has a full replica. Reads are local and lock-free, and never wait. A read sees
//! the state as of some entry of the store's log. Writes go through that log, so all replicas
//! change in the same order. Writes return the same results as their counterparts in std.
//!
//! | here | in std | |
//! |---|---|---|
//! | [`Map`] | `HashMap` | values by key |
//! | [`SortedMap`] | `BTreeMap` | values by key, in order, with ranges |
//! | [`Vec`] | `Vec`, `VecDeque` | a sequence of elements |
//! | [`Set`] | `HashSet` | unique elements |
//! | [`Cell`] | `Cell`, `AtomicU64`, … | one value |
//! | [`Once`] | `OnceLock` | one value, set once |
//! | [`PriorityQueue`] | `BinaryHeap` | items by priority, from both ends, and by key |
//! | [`Counter`] | `AtomicI64` | a number that is added to |
//! | [`Lock`] | `Mutex` | one holder at a time, for as long as its lease lasts |
//!
//! A node that should hold no replica can [`Connect`] as a client, whose reads ask a member.
//! A [`Lease`] ties keys of maps and sets to the life of a process.
//!
//! # Examples
//!
//! Nodes that open a collection under the same name share its contents. To change several
//! collections in one [transaction], declare them together with
//! [`#[mosaik::replicated]`](macro@crate::replicated).
//!
//! ```no_run
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! use mosaik::collections::Map;
//!
//! let limits = Map::<String, u64>::writer(&network, "limits");
//! limits.when().online().await;
//!
//! // A write waits for a majority, while a read uses the local replica.
//! limits.insert("alice".into(), 1_000).await?;
//! assert_eq!(limits.get(&"alice".into()), Some(1_000));
//! # Ok(()) }
//! ```
//!
//! # What is promised
//! An acknowledged write is never lost, undone or applied twice, within the guarantees of
//! [groups](crate::groups#what-is-promised). Every later read on the same node sees the write. A
//! read on another node may miss the write, unless it follows a [`refresh`](Store::refresh).
//!
//! A node's reads go back in time only if its group does. That happens when the group is founded
//! again after losing its quorum, or starts on this node without its log.
//!
//! Every write is a command of the store's group, so
//! [Errors and retries](crate::groups#errors-and-retries) applies to it. In particular, a write
//! that has timed out, or whose future you have dropped, may still be applied once.
//!
//! A write is encoded at once, but sent only when you poll its future. That future doesn't borrow the handle,
//! so you can spawn it. A value that couldn't be read back as written makes the write fail with
//! `GroupError::ArgumentEncoding`.

mod any_state;
mod builder;
mod cell;
mod changes;
mod client;
mod contention;
mod counter;
mod declared;
mod double_buffer;
mod feed;
#[cfg(test)]
#[path = "../../harnesses/formats/lists/collections.rs"]
mod formats;
mod handle;
pub(crate) mod lease;
mod local_time;
mod lock;
mod map;
mod once;
pub(crate) mod outline;
pub(crate) mod paging;
mod published;
mod queue;
pub(crate) mod reading;
mod replica;
mod set;
mod slots;
pub(crate) mod solo;
mod state;
mod store;
mod store_layout;
mod store_state;
#[cfg(test)]
mod tests;
pub mod transaction;
mod ttl_task;
mod vec;
pub(crate) mod watch;

pub use crate::groups::turns::Hold;
pub use builder::Builder;
pub use cell::{Cell, CellChange, CellReader, CellView, CellWriter};
pub use changes::Changes;
pub use client::{Client, CollectionClient, Connect, Items, StoreClient};
#[doc(hidden)]
pub use client::{Connectable, client_of_one, collection_client};
pub use counter::{Counter, CounterChange, CounterReader, CounterView, CounterWriter};
pub(crate) use declared::layout_of;
#[doc(hidden)]
pub use declared::{
    DeclaredCollections, DeclaredStore, Entered, ListedStore, Replicated, builder_of_one,
    listing_of, transaction_of, views_of,
};
pub use lease::Lease;
pub use lock::{Lock, LockChange, LockGuard, LockHolder, LockReader, LockView, LockWriter};
pub use map::{
    Map, MapChange, MapReader, MapView, MapWriter, SortedMap, SortedMapRange, SortedMapReader,
    SortedMapView, SortedMapWriter,
};
pub use once::{Once, OnceChange, OnceReader, OnceView, OnceWriter};
pub use queue::{
    Inserted, PriorityQueue, PriorityQueueChange, PriorityQueueReader, PriorityQueueView,
    PriorityQueueWriter,
};
pub use set::{Set, SetChange, SetReader, SetView, SetWriter};
pub(crate) use state::rows::{Row, Verb};
pub use store::Store;
#[doc(hidden)]
pub use store_layout::Stored;
pub use store_layout::{Collection, Reader, Transaction, View, Writer};
pub use vec::{Vec, VecChange, VecReader, VecView, VecWriter};
pub use watch::{Change, Watch, prefix};
pub use {
    queue::state::{End, Limit},
    state::{Key, Value, leased::LeaseId},
    vec::state::OutOfBounds,
};
