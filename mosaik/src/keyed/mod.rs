//! Sharding by key: one Raft group for each market or tenant, created while the system runs.
//!
//! A single [group](crate::groups) sends all commands through one leader, and keeps the whole state
//! on every member. If your state divides into independent parts, the option `per` gives each part
//! its own log and leader, and spreads the parts over the hosts. [`Keyed`] creates the keys and
//! returns a client for each.
//!
//! # Examples
//!
//! ```no_run
//! #[mosaik::group(name = "market", per = u32, founders = 3, join = tag("engine"))]
//! #[derive(Default)]
//! struct Market {
//!     orders: u64,
//! }
//!
//! #[mosaik::group]
//! impl Market {
//!     #[command]
//!     fn submit(&mut self) {
//!         self.orders += 1;
//!     }
//! }
//!
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! let markets = Market::keyed(&network);
//! markets.create(7).await?;
//! markets.get(7).submit().await?;
//! # Ok(())
//! # }
//! # fn main() {}
//! ```
//!
//! Each key is a durable group such as `market/7`, on `founders` hosts. The *key directory*, the group `keys:market`, lists the keys.
//!
//! - Under one key directory, at most one history of a key ever serves a call.
//! - Each key has all guarantees of a group. None holds across keys.
//! - A key whose hosts are gone is unavailable, and is never founded again empty.
//! - Existing keys work while the key directory is down.
//!
//! If you control a schema migration from code, with `Groups::upgrade`, hold the key directory before the
//! keys, and switch it after them.

mod access;
mod deletion;
mod error;
#[cfg(test)]
#[path = "../../harnesses/formats/lists/keyed.rs"]
mod formats;
mod handle;
mod host;
#[cfg(feature = "cli")]
pub(crate) mod kinds;
mod listing;
mod machine;
mod operator;
mod proto;

pub use deletion::{DeleteOptions, Deleted};
pub use error::KeyError;
pub use handle::Keyed;
pub(crate) use listing::listings;
pub use operator::{KeyInfo, Operator};
pub use proto::directory::KeyPhase;

pub use crate::key::{KeySource, KeyedGroup};
