//! One-sentence reasons why a producer or consumer is waiting, for warnings and `explain()`.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
};

use futures::future::BoxFuture;
use mosaik_base::{
    id::Sentence,
    rt::Patience,
    status::{Missing, Obstacle},
};
use mosaik_net::discovery::{Role, is_similar};
use tokio::sync::futures::Notified;
use tracing::warn;

use super::{
    consumer::receive_queue::ReceiveQueue,
    info::{ChannelInfo, ChannelState},
    node::Node,
    producer::topic_producer::TopicProducer,
};

/// The producer or consumer that a condition watches.
#[derive(Clone, Debug)]
pub(super) enum WatchedHandle {
    Producer(Weak<TopicProducer>),
    Consumer(Weak<ReceiveQueue>),
}

impl Node {
    /// Why the producers of a topic wait for consumers; `None` if they do not.
    pub(super) fn why_producer_waits(&self, topic_producer: &TopicProducer) -> Option<Missing> {
        let name = &topic_producer.topic().name;
        // The producer publishes its status under its lock. Release the status borrow before taking
        // that lock.
        let is_online = topic_producer.status().borrow().online;
        if is_online || topic_producer.is_closing() {
            return None;
        }
        if let Some(reason) = topic_producer.refused() {
            return Some(Missing::new(Obstacle::Other, reason));
        }
        if let Some(reason) = self.unannounced() {
            return Some(unannounced(name, &reason));
        }
        if let Some(refused) = self
            .refusal_on(name)
            .filter(|r| self.mesh().is_live(&r.peer))
        {
            let subject = format!("the consumer of `{name}` on ");
            let fault = format!(" was refused: {}", refused.reason);
            let cause = Sentence::about(&subject, refused.peer, &fault);
            return Some(Missing::new(refused.obstacle, cause));
        }
        let have = topic_producer.status().borrow().subscribers.len();
        let need = topic_producer.topic().options.online_when;
        if have > 0 {
            let cause = format!("`{name}` has {have} of the {need} consumers that it needs");
            return Some(self.absent(cause));
        }
        let known = self
            .discovery()
            .find(|entry| entry.consumes(topic_producer.topic().id).map(drop));
        if known.is_some() {
            let cause = format!("the consumers of `{name}` are not connected yet");
            return Some(Missing::new(Obstacle::Route, cause));
        }
        let nobody = format!("no live peer consumes `{name}`");
        let other = self
            .similar(name, Role::Consumer, &nobody)
            .or_else(|| self.alone());
        other.or_else(|| Some(self.absent(nobody)))
    }

    /// Why a consumer waits for producers; `None` if it does not.
    pub(super) fn why_consumer_waits(&self, receive_queue: &ReceiveQueue) -> Option<Missing> {
        let name = &receive_queue.topic().name;
        if receive_queue.status().borrow().online {
            return None;
        }
        if let Some(reason) = receive_queue.refused() {
            return Some(Missing::new(Obstacle::Other, reason));
        }
        let channels = receive_queue.channels();
        let refused = channels
            .iter()
            .find_map(|ChannelInfo { peer, state, .. }| match state {
                ChannelState::Refused(reason) => Some((peer, reason)),
                _ => None,
            });
        if let Some((peer, reason)) = refused {
            let subject = format!("the subscription of `{name}` to ");
            let cause = Sentence::about(&subject, *peer, &format!(" was refused: {reason}"));
            return Some(Missing::new(receive_queue.obstacle(peer), cause));
        }
        // The channel of a dead producer stays until the program has read to its end.
        if channels
            .iter()
            .any(|channel| self.mesh().is_live(&channel.peer))
        {
            let cause = format!("the producers of `{name}` are not connected yet");
            return Some(Missing::new(Obstacle::Route, cause));
        }
        let nobody = format!("no live peer produces `{name}`");
        let other = self
            .similar(name, Role::Producer, &nobody)
            .or_else(|| self.alone());
        let other = other.or_else(|| Some(unannounced(name, &self.unannounced()?)));
        other.or_else(|| Some(self.absent(nobody)))
    }

    /// Suggests a similarly named topic for which a peer has the `wanted` role.
    fn similar(&self, name: &str, wanted: Role, nobody: &str) -> Option<Missing> {
        let (peer, other) = self.discovery().find(|entry| {
            let mut topics = entry.topics();
            let similar =
                topics.find(|(role, topic)| *role == wanted && is_similar(name, &topic.name));
            similar.map(|(_, topic)| topic.name.clone())
        })?;
        let does = if wanted == Role::Consumer {
            "consumes"
        } else {
            "produces"
        };
        let hint = format!(
            " {does} `{other}`; if the two are one topic, declare it on both sides with the same `name = \"…\"`"
        );
        let cause = Sentence::about(&format!("{nobody}, but "), peer, &hint);
        Some(Missing {
            similar: Some(other),
            ..Missing::new(Obstacle::Name, cause)
        })
    }

    /// The peers that this node knows lack the role, so the missing peer may run on another machine.
    fn absent(&self, cause: String) -> Missing {
        Missing::new(Obstacle::Absent, self.discovery().with_local_hint(cause))
    }

    fn alone(&self) -> Option<Missing> {
        let cause = Sentence::decode(&self.discovery().alone()?);
        Some(Missing::new(Obstacle::Absent, cause))
    }

    /// Logs one warning for each long period without a producer. Runs until dropped.
    pub(super) async fn warn_without_producer(&self, receive_queue: &Arc<ReceiveQueue>) {
        let mut status = receive_queue.status();
        loop {
            let online = status.wait_for(|status| status.online);
            let late = || {
                if let Some(why) = self.why_consumer_waits(receive_queue) {
                    warn!(topic = receive_queue.topic().name, why = %why.cause, "the consumer waits for a producer");
                }
            };
            let found = Patience::new(self.tasks()).wait(online, late).await.is_ok();
            if !found || status.wait_for(|status| !status.online).await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Waits for a change in a topic with too few consumers, and logs the cause of a long wait.
    /// Boxed so that the future is not compiled in every crate that sends messages.
    pub(super) fn await_consumers<'a>(
        &'a self,
        topic_producer: &'a TopicProducer,
        patience: &'a mut Patience<'_>,
        changed: Pin<&'a mut Notified<'_>>,
    ) -> BoxFuture<'a, ()> {
        let late = || self.report_producer(topic_producer);
        Box::pin(patience.wait(changed, late))
    }

    /// Logs why a producer waits for consumers.
    pub(super) fn report_producer(&self, topic_producer: &TopicProducer) {
        if let Some(why) = self.why_producer_waits(topic_producer) {
            warn!(topic = topic_producer.topic().name, why = %why.cause, "the producer waits for consumers");
        }
    }
}

impl WatchedHandle {
    /// Logs why the awaited condition does not hold.
    pub(super) fn report(&self, node: &Node) {
        let (topic, connected) = match self {
            Self::Producer(topic_producer) => {
                let Some(topic_producer) = topic_producer.upgrade() else {
                    return;
                };
                if !topic_producer.status().borrow().online {
                    return node.report_producer(&topic_producer);
                }
                (
                    topic_producer.topic().clone(),
                    topic_producer.status().borrow().subscribers.len(),
                )
            }
            Self::Consumer(receive_queue) => {
                let Some(receive_queue) = receive_queue.upgrade() else {
                    return;
                };
                let connected = receive_queue.status().borrow().subscribers.len();
                // `warn_without_producer` already covers this case.
                if connected == 0 {
                    return;
                }
                (receive_queue.topic().clone(), connected)
            }
        };
        let why = format!(
            "{connected} peer(s) are connected: too few for the condition, or without its tags"
        );
        warn!(topic = topic.name, %why, "still waiting for a topic condition");
    }
}

fn unannounced(name: &str, reason: &str) -> Missing {
    let cause = format!("`{name}` is possibly not announced, so peers may not find it: {reason}");
    Missing::new(Obstacle::Other, cause)
}
