//! The methods by which a leader task or a lock task reaches the rest of its node.

use super::{Network, Topic};
use crate::{
    collections::Hold,
    groups::{Lead, Leadable},
    streams::Producer,
};

impl<M: Leadable> Lead<M> {
    /// Creates a producer that is [fenced](crate::streams::ProducerBuilder::fence) by this lead's token.
    pub fn producer<T: Topic>(&self) -> Producer<T> {
        self.hold.producer()
    }

    /// The node, for consumers, services and other groups. Their calls are not fenced. This handle does not keep
    /// the node running.
    pub fn network(&self) -> Network {
        self.hold.network()
    }
}

impl Hold {
    /// Creates a producer that is [fenced](crate::streams::ProducerBuilder::fence) by the lock's token.
    pub fn producer<T: Topic>(&self) -> Producer<T> {
        T::producer_builder(&self.network())
            .fence(self.token())
            .build()
    }

    /// The node, for consumers, services and groups. Their calls are not fenced. This handle does not keep the
    /// node running.
    pub fn network(&self) -> Network {
        Network::of_task(self.network.clone())
    }
}
