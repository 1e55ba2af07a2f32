//! The methods by which a leader task or a lock task reaches the rest of its node.

use mosaik_streams::Producer;

use super::{Network, Topic};
use crate::{
    collections::Hold,
    groups::{Lead, Leadable},
};

impl<M: Leadable> Lead<M> {
    /// Creates a producer that is [fenced](crate::streams::ProducerBuilder::fence) by this lead's token.
    ///
    /// The tokens of different groups can't be compared. So while a task of another group or lock produces the topic, this
    /// producer's sends fail with [`SendError::Refused`](crate::streams::SendError::Refused).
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
    ///
    /// Like [`Lead::producer`], it is refused while a task of another group or store produces the topic.
    pub fn producer<T: Topic>(&self) -> Producer<T> {
        T::producer_builder(&self.network())
            .fence(self.token())
            .issued_by(self.issuer)
            .build()
    }

    /// The node, for consumers, services and groups. Their calls are not fenced. This handle does not keep the
    /// node running.
    pub fn network(&self) -> Network {
        Network::of_task(self.network.clone())
    }
}
