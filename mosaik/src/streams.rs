//! Typed publish/subscribe, directly from node to node.
//!
//! Use a stream for live data such as prices. Any number of producers and consumers of a topic find
//! each other and connect, without a broker. The messages, which some names in the API call
//! *datums*, are held only in memory. If they must survive a crash, use a
//! [durable topic](crate::topics).
//!
//! # Examples
//!
//! ```no_run
//! use mosaik::Topic;
//!
//! #[mosaik::stream(name = "prices.spot")]
//! struct Price {
//!     cents: u64,
//! }
//!
//! # async fn produce(network: mosaik::Network) -> anyhow::Result<()> {
//! // On one node. `send` waits until a consumer is connected.
//! let producer = Price::producer(&network);
//! producer.send(Price { cents: 4_200 }).await?;
//! # Ok(()) }
//!
//! # async fn consume(network: mosaik::Network) {
//! // On any other node:
//! let mut prices = Price::consumer(&network);
//! while let Some(price) = prices.next().await {
//!     println!("{}", price.cents);
//! }
//! # }
//! # fn main() {}
//! ```
//!
//! # Model
//!
//! A *topic* has a name and a type. A [`Producer`] writes into a bounded ring shared by all
//! producers of the topic on its node. Each consumer, local or remote, is a cursor into that ring.
//! A message is encoded once and kept until every consumer has received it. A [`Consumer`] subscribes
//! to every discovered producer of its topic and merges their messages.
//!
//! # Creating handles
//!
//! Declare the topic with [`#[mosaik::stream]`](macro@crate::stream), and call [`Price::producer`](crate::Topic::producer)
//! or [`Price::consumer`](crate::Topic::consumer). Two cases need another way:
//!
//! - If the type cannot have the attribute, as with `String`, use [`Streams::produce`] and [`Streams::consume`].
//! - If the name or an option is known only at run time, use [`Streams::topic`].
//!
//! Each way also has a `producer_builder` and a `consumer_builder`, for the options of one handle.
//! [`ConsumerBuilder`] selects message keys, limits the history, resumes from a [`Position`], or joins a share
//! of [`Worker`]s. [`ProducerBuilder::fence`] shuts out a producer that has lost its lead.
//!
//! # Guarantees
//!
//! - A consumer sees each producer's messages in order and without duplicates. There is no ordering
//!   between producers.
//! - Under [`Lag::Block`], the default, a connected consumer misses no
//!   messages. When the slowest consumer is a full ring behind, `send` waits. A consumer is
//!   disconnected (*cut*) only if the topic declares `stall`, and the consumer reads nothing for that long. A
//!   consumer that reconnects within `stall` resumes at its position, even if the producer has
//!   closed meanwhile. Any gap is reported in place, with its size, by [`Event::Lagged`], or by an
//!   error of [`Consumer::recv`].
//! - The schemas of both sides are compared before any message is sent. If they differ, the consumer
//!   reads fields and variants by name. If it cannot, the subscription is refused with the reason.
//! - Memory is bounded on both sides: by `capacity`, `capacity_bytes` and `reserve_bytes` at a producer, by the
//!   window at a consumer.
//!
//! A producer starts a new sequence, its *epoch*, when its process restarts or it is recreated
//! after the last handle was dropped. Undelivered messages of an earlier process are lost. Within the
//! same process, an earlier epoch is still served for `stall`, after which only its length is
//! remembered.
//!
//! # Skipped variants and fields
//!
//! Because postcard writes no field names, a value that serde leaves out could make the consumer
//! misread the rest. In the types of a message's fields, serde's skipping attributes therefore work as
//! follows:
//!
//! - With `skip`, a field arrives with its default value. A skipped variant can't be sent, but the
//!   other variants can.
//! - `skip_serializing` or `skip_deserializing` alone keeps a variant from being sent. On a field, it
//!   makes mosaik reject the handle, so use `skip`.
//! - `skip_serializing_if` works if it skips only one value, and that value encodes as one byte:
//!   `None`, an empty string or collection, `false`, the integer 0, or an enum's first variant.
//!   Otherwise the message can't be sent.
//!
//! mosaik can't see the value of a skipped field, so it tests your predicate in advance with a few
//! values, such as `" "` and -1. That test can miss a predicate that skips other values too, and JSON
//! has no such test. So use simple predicates, such as `Option::is_none` and `is_empty`.

pub use mosaik_streams::{
    AbandonReason, ChannelInfo, ChannelState, Condition, Consumer, ConsumerBuilder, DEFAULT_WINDOW,
    DeadLetter, DeadLetters, DescribeError, Description, Event, Job, JobControl, Lag, NamedTopic,
    Position, Producer, ProducerBuilder, RecvError, RemoveShareError, SendError, ShareInfo,
    StreamEnded, StreamExplanation, Streams, TryRecvError, TrySendError, When, Worker,
    WorkerBuilder,
};
