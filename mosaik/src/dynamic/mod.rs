//! Calls, reads, writes and follows programs whose types this program lacks. All values are JSON.
//!
//! A [`Client`] fetches the types from the other nodes. The `mosaik` command and `mosaik-gateway` are built on this module.
//!
//! ```no_run
//! use mosaik::dynamic::{Client, Error};
//! use serde_json::json;
//!
//! # async fn run(network: mosaik::Network) -> Result<(), Error> {
//! let client = Client::new(&network).readable(true);
//!
//! let bank = client.group("bank").await?;
//! println!("{}", bank.describe());
//! bank.command("deposit", &[json!({ "account": "ada", "cents": 5 }).into()]).await?;
//!
//! let shop = client.store("shop").await?;
//! shop.put(Some("stock"), &[json!("figs").into(), json!(3).into()]).await?;
//!
//! let orders = client.durable_publisher("orders").await?;
//! orders.send(&json!({ "size": 2 }).into()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Results are text
//! Each value comes back as [`JsonText`], which keeps the order of a map's entries and all digits of a wide number, and takes far
//! less memory than a `serde_json::Value`. Print it or pass it on as it is. To look inside, call [`JsonText::to_value`].
//!
//! # What is checked
//! JSON that does not fit the schema is not sent. A type may reject more values than its schema does, so a node
//! with that type decodes each value before it takes effect. That node is the leader, the server, a storing node or a consumer.
//! If it rejects the value, the error names the field and the type's own reason.
//! A [`Json`](crate::json::Json) accepts any JSON, and reports a misfit when it is read.
//!
//! Each [`Error`] has a [kind](ErrorKind), and says whether the operation [may have run](Error::outcome).

mod client;
mod declarer;
mod durable;
mod error;
mod follow;
mod formats;
mod group;
mod hosts;
mod leases;
mod paging;
mod reading;
mod service;
mod shape;
mod store;
mod types;
mod value;
mod version;
mod volatile;
mod watch;
mod writing;

pub use client::Client;
pub use durable::{DurablePublisher, DurableSubscriber, DurableTopic, StoredDatum};
pub use error::{Error, ErrorKind};
pub use follow::{Followed, Follower};
pub use group::{Group, GroupMethod};
pub use paging::{Page, PageOptions};
pub use reading::Reading;
pub use service::{Answers, Method};
pub use store::{Collection, Store};
pub use types::{JsonSchemas, Type};
pub use value::{Answer, Input};
pub use version::Version;
pub use volatile::{Publisher, Subscriber, VolatileTopic};
pub use watch::{Watch, WatchOptions, Watched};

pub use crate::collections::outline::Kind as CollectionKind;
pub use mosaik_base::schema::JsonText;

#[cfg(feature = "cli")]
pub(crate) use {
    formats::{Format, Formats},
    group::is_group,
    service::{methods_of, servers_of},
    value::Batch,
};
