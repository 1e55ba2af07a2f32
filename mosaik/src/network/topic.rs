//! Producers and consumers from the type that declares a topic.

use super::Network;
use crate::{
    declare::Declared,
    streams::{Consumer, ConsumerBuilder, Producer, ProducerBuilder},
};

/// Constructors such as `Price::producer(&network)`, for types declared with `#[mosaik::stream]`.
///
/// This is the usual way to create producers and consumers. [`streams`](crate::streams#creating-handles) says when you need another.
pub trait Topic: Declared + Sized {
    /// Creates a producer of the topic on this node.
    fn producer(network: &Network) -> Producer<Self> {
        Self::producer_builder(network).build()
    }

    /// Returns a builder for a producer with a [fencing token](ProducerBuilder::fence). Otherwise use
    /// [`producer`](Self::producer).
    fn producer_builder(network: &Network) -> ProducerBuilder<Self> {
        network.streams().declared_producer()
    }

    /// Creates a consumer that subscribes to all producers of the topic.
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
