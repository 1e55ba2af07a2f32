//! Durable topics: replicated logs that consumers can replay, and job queues that survive restarts.
//!
//! An in-memory [stream](crate::streams) loses its messages with the producer's process. With the
//! option `retain`, [`#[mosaik::stream]`](macro@crate::stream) instead stores them on disk, on the
//! nodes that `join` names. Those nodes need a [data directory](crate::Builder::data_dir), while
//! producers and consumers can run anywhere.
//!
//! There are two ways to read. A [`DurableConsumer`] reads every message in order, and if it has a
//! name, it can commit its position and resume there. The [`DurableWorker`]s of a consumer group,
//! which the API calls a *share*, divide the messages among themselves and acknowledge each one.
//!
//! # Examples
//!
//! ```no_run
//! #[mosaik::stream(name = "trades", retain = "7d", retain_bytes = "50GiB", join = tag("storage"))]
//! struct Trade {
//!     #[key]
//!     account: String,
//!     cents: u64,
//! }
//!
//! # async fn run(network: mosaik::Network, trade: Trade) -> anyhow::Result<()> {
//! Trade::producer(&network).send(trade).await?;
//!
//! let mut audit = Trade::consumer_builder(&network).name("audit").build();
//! let (trade, position) = audit.recv().await?;
//! audit.commit(position).await?;
//!
//! let settlers = Trade::consumer_builder(&network).share("settlers");
//! settlers.run(16, |trade, _job| async move {
//!     println!("settling {} cents", trade.cents);
//!     anyhow::Ok(())
//! }).await?;
//! # Ok(())
//! # }
//! # fn main() {}
//! ```
//!
//! # What is promised
//! - An acknowledged message survives the death of all processes, and the loss of a minority of the disks.
//! - All consumers see one order, with each producer's messages in sequence and once.
//! - Retention drops nothing that a named consumer or a share still needs, unless the topic has `lag = drop_oldest`.
//! - Stored positions never expire. Only the latest holder of a name can commit.
//! - A consumer gets the next message, or an error that says why not.
//! - Each job is acknowledged by a worker or becomes a stored dead letter, unless an operator removes it.
//! - A delayed message is appended once, and not before its time.

// A topic is a durable group. Its `state` holds the newest messages, and lists the older ones, which are in files (`segment`).
// Each `member` keeps those files, and answers the requests in `message`. The `leader` drops messages from the state once a
// majority has their file, and hands out jobs as `proto` decides.
// `client` appends and reads bytes, and `api` adds the user's type.

mod api;
#[cfg(feature = "cli")]
pub(crate) mod backup;
mod client;
mod error;
mod leader;
mod machine;
mod member;
mod message;
pub mod operator;
mod proto;
mod queue_options;
mod segment;
mod sent;
mod state;
mod summary;

#[cfg(feature = "services")]
pub(crate) use api::builder::listing;
#[doc(hidden)]
pub use api::{builder::topic_group, outbox::publish_outbox};
pub use api::{
    builder::{DurableTopic, TopicBuilder, TopicMember},
    condition::TopicWhen,
    consumer::{DurableConsumer, DurableConsumerBuilder},
    producer::DurableProducer,
    worker::{DurableWorker, DurableWorkerBuilder},
};
pub use error::{AppendError, CommitError, DrainError, ReadError};
pub use sent::Sent;
pub use state::{
    block::MAX_DATUM,
    delayed::{DelayedId, ParseDelayedIdError},
    position::{ParsePositionError, TopicPosition},
};
