//! Clients of stores: typed handles on nodes that hold no replica.
//!
//! A client is a client of the store's group. It sends the same commands as a writer, and the group converts them
//! if the releases differ. It reads through the [pages](super::paging) of a member, whose rows have that member's
//! types, so the client [converts](conversion) their values itself.
//!
//! All logic is in [`remote`], which knows no types. The file `client.rs` of each collection only encodes and decodes.

pub(super) mod collection;
mod connect;
mod conversion;
pub(super) mod remote;
pub(super) mod skipped;
pub(super) mod store;

pub use collection::{CollectionClient, Items, collection_client};
pub use connect::{Client, Connect, client_of_one};
pub use store::{Connectable, StoreClient};
