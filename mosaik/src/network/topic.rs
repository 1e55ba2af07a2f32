//! Producers and consumers from the type that declares a topic.

use mosaik_net::declare::Declared;
use mosaik_streams::{Consumer, ConsumerBuilder, Producer, ProducerBuilder};

use super::Network;

/// Constructors such as `Price::producer(&network)`, for types declared with `#[mosaik::stream]`.
///
/// This is the usual way to create producers and consumers. [`streams`](crate::streams#creating-handles) says when you need another.
pub trait Topic: Declared + Sized {
    /// Creates a producer of the topic on this node.
    ///
    /// This returns immediately, and consumers connect in the background. If the producer is
    /// rejected, for example because its type cannot be encoded, [`Producer::send`] fails with the
    /// reason.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<Price: mosaik::Topic>(network: mosaik::Network, price: Price) -> anyhow::Result<()> {
    /// use mosaik::Topic;
    ///
    /// let producer = Price::producer(&network);
    /// producer.send(price).await?;
    /// # Ok(()) }
    /// ```
    fn producer(network: &Network) -> Producer<Self> {
        Self::producer_builder(network).build()
    }

    /// Returns a builder for a producer with a [fencing token](ProducerBuilder::fence). Otherwise use
    /// [`producer`](Self::producer).
    fn producer_builder(network: &Network) -> ProducerBuilder<Self> {
        network.streams().declared_producer()
    }

    /// Creates a consumer that subscribes to all current and future producers of the topic.
    ///
    /// This returns immediately, and subscribes in the background. To receive messages from before
    /// the subscription, declare the topic with `history`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<Price: mosaik::Topic>(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::Topic;
    ///
    /// let mut prices = Price::consumer(&network);
    /// let price = prices.recv().await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "subscribe")]
    fn consumer(network: &Network) -> Consumer<Self> {
        Self::consumer_builder(network).build()
    }

    /// Returns a builder for a consumer with custom options, or for a worker. Otherwise use
    /// [`consumer`](Self::consumer).
    fn consumer_builder(network: &Network) -> ConsumerBuilder<Self> {
        network.streams().declared_consumer()
    }
}

impl<T: Declared + Sized> Topic for T {}
