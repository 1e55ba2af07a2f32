//! The public handle for creating producers and consumers.

use std::{pin::pin, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::{PeerId, TopicId},
    rt::{self, Instant, join_all},
};
use mosaik_net::{
    declare::{Draft, Predicates},
    mesh::Mesh,
    transport::{Connection, tcp::TcpCarrier},
};
use tokio::sync::mpsc;
use tracing::{debug, warn};

use crate::{
    driver,
    explanation::StreamsExplanation,
    facts::Facts,
    node::Node,
    producer::channels::Recipients,
    proto::share::AbandonReason,
    session::{
        describe::{self, DescribeError, Description},
        subscribe::LEAVE_TIMEOUT,
    },
    shift::{Shift, Shifts},
    status::Report,
};

/// How long a stopping node waits for a consumer that makes no progress.
const STOP_PATIENCE: Duration = Duration::from_secs(5);
/// How long after the start of its stop a node waits for consumers that do make progress.
const MAX_DELIVERY: Duration = Duration::from_secs(30);
/// How often a stopping node checks whether its consumers make progress.
const PROGRESS_CHECK: Duration = Duration::from_millis(250);

/// Creates producers and consumers. Returned by `Network::streams`.
///
/// A type with `#[mosaik::stream]` has shorter constructors in `Topic`.
#[derive(Clone, Debug)]
pub struct Streams {
    pub(super) node: Node,
    shifts: Shifts,
}

impl Streams {
    /// Starts serving the connections of `mesh`.
    #[doc(hidden)]
    pub fn start(mesh: Mesh, connections: mpsc::Receiver<Connection>, tcp: TcpCarrier) -> Self {
        let node = Node::new(mesh, tcp);
        driver::start(&node, connections);
        Self {
            node,
            shifts: Shifts::default(),
        }
    }

    #[doc(hidden)]
    pub fn explain(&self) -> StreamsExplanation {
        StreamsExplanation::new(&self.node, Facts::of_node(&self.node))
    }

    /// The producers and consumers as a node's status shows them.
    #[doc(hidden)]
    pub fn status(&self) -> Report {
        Report::new(Facts::of_node(&self.node))
    }

    /// Requests the schema of a topic from a peer that produces it.
    ///
    /// # Errors
    /// Fails if the peer is unknown, is unreachable, or does not produce the topic.
    pub async fn describe(&self, peer: PeerId, topic: &str) -> Result<Description, DescribeError> {
        describe::ask(&self.node, peer, TopicId::from_name(topic)).await
    }

    /// Begins the description of a topic that this node produces, or else consumes.
    /// An `asker` needs the topic's tickets.
    #[doc(hidden)]
    pub async fn draft(&self, name: &str, asker: Option<&Connection>) -> Result<Draft, ErrorText> {
        let mut topics = self.node.produced();
        topics.extend(self.node.consumed());
        for topic in topics {
            if topic.name != name {
                continue;
            }
            // A publisher of JSON has only borrowed its schema.
            let own = (topic.schema.as_ref())
                .filter(|schema| schema.has_origin() || schema.is_json() && topic.origin.is_some());
            let Some(schema) = own else {
                continue;
            };
            if let Some(asker) = asker {
                let anyone = Predicates::NONE;
                let admitted = self
                    .node
                    .mesh()
                    .admit(asker, &topic.options.tickets, &anyone)
                    .await;
                admitted.map_err(|(_, why)| why)?;
            }
            return Ok(Draft::of_topic(schema.clone(), &topic.options));
        }
        Ok(Draft::default())
    }

    /// Rejects further sends, but keeps delivering buffered messages to connected consumers.
    #[doc(hidden)]
    pub fn close_producers(&self) {
        self.node.close_producers();
    }

    /// Closes the producers, and ends the local consumers after the messages that they have already received.
    #[doc(hidden)]
    pub fn close(&self) {
        self.node.close();
    }

    /// Makes this node's producers wait for `mosaik sub` as for any other consumer.
    #[doc(hidden)]
    pub fn await_all_consumers(&self) {
        self.node.await_all_consumers();
    }

    /// Makes a shutdown wait for a worker of a durable queue.
    #[doc(hidden)]
    pub fn begin_shift(&self) -> Shift {
        self.shifts.begin()
    }

    /// Gives the workers `grace` for their jobs, and then a fifth of `limit` to hand the unfinished jobs back.
    /// Workers that make progress with this node's own jobs get longer, because those jobs end with the node.
    #[doc(hidden)]
    pub async fn end_jobs(&self, began: Instant, grace: Duration, limit: Duration) {
        // A volatile job may end with this node, so a short grace must not cut its time.
        let volatile_grace = grace.max(limit * 4 / 5);
        let volatile = self.drain_workers(began, limit * 3 / 5);
        let mut drained = pin!(futures::future::join(volatile, self.shifts.end()));
        if rt::timeout(grace, &mut drained).await.is_ok() {
            return;
        }
        self.shifts.set_overdue();
        let rest = volatile_grace - grace;
        if self
            .deliver(Recipients::OwnWorkers, began, rest, &mut drained)
            .await
        {
            return;
        }
        for (queue, _) in self.node.consumers() {
            if let Some(tracker) = queue.tracker() {
                tracker.give_up(&queue.topic().name);
            }
        }
        if rt::timeout(limit / 5, drained).await.is_err() {
            warn!(
                "the node stops before its workers have reported all jobs, which may be delivered again"
            );
        }
    }

    /// Drains the volatile workers. Each first gets at least `for_own_jobs` for the open jobs of its own node.
    async fn drain_workers(&self, began: Instant, for_own_jobs: Duration) {
        let producers = self.node.producers();
        let consumers = self.node.consumers();
        let workers = consumers
            .iter()
            .filter_map(|(queue, tasks)| Some((queue, tasks, queue.share()?)));
        let drains = workers.map(async |(queue, tasks, name)| {
            let own = producers
                .iter()
                .filter(|producer| producer.topic().id == queue.topic().id);
            let done = join_all(own.map(async |producer| {
                let next = producer.next();
                let is_done = || producer.state().shares.is_settled_in(name, next);
                producer.until(is_done).await;
            }));
            if !self
                .deliver(Recipients::OwnWorkers, began, for_own_jobs, done)
                .await
            {
                debug!(
                    share = name,
                    "timed out waiting for this node's jobs before draining a worker"
                );
            }
            queue.drain(tasks).await;
        });
        join_all(drains).await;
    }

    /// Waits at most `limit` until the dropped producers with a fencing token have delivered their messages.
    #[doc(hidden)]
    pub async fn drain_fenced(&self, limit: Duration) {
        let mut producers = self.node.producers();
        producers.retain(|producer| producer.is_closing() && producer.topic().fence.is_some());
        let drained = join_all(producers.iter().map(|producer| producer.drained()));
        if rt::timeout(limit, drained).await.is_err() {
            debug!("a slow consumer may drop the last messages of a leader as fenced");
        }
    }

    /// Closes the producers and waits for connected consumers to catch up: for `limit`, and longer while they make
    /// progress. Local consumers then send their final acknowledgements and unsubscribe.
    #[doc(hidden)]
    pub async fn drain(&self, began: Instant, limit: Duration) {
        self.close_producers();
        let topic_producers = self.node.producers();
        let each = topic_producers.iter().map(|producer| producer.drained());
        if !self
            .deliver(Recipients::All, began, limit, join_all(each))
            .await
        {
            debug!("timed out waiting for consumers to leave");
        }
        self.log_losses();
        self.node.cancel_consumers();
        if rt::timeout(LEAVE_TIMEOUT.min(limit), self.node.sessions().wait())
            .await
            .is_err()
        {
            debug!("timed out sending final acknowledgements");
        }
        self.close();
        for topic_producer in &topic_producers {
            topic_producer.abandon_jobs(&AbandonReason::ShutDown);
        }
    }

    /// Awaits `done` for `limit`, and longer while the stop that `began` should wait for the recipients.
    /// Returns whether `done` has completed.
    async fn deliver(
        &self,
        to: Recipients,
        began: Instant,
        limit: Duration,
        done: impl Future,
    ) -> bool {
        let mut done = pin!(done);
        let mut wait = limit;
        while rt::timeout(wait, &mut done).await.is_err() {
            if !self.waits_for(to, began) {
                return false;
            }
            wait = PROGRESS_CHECK;
        }
        true
    }

    /// Whether the stop that `began` should still wait for any consumer.
    #[doc(hidden)]
    pub fn is_delivering(&self, began: Instant) -> bool {
        self.waits_for(Recipients::All, began)
    }

    /// Whether the recipients lack messages, and have neither stalled nor used up the time of the stop that `began`.
    fn waits_for(&self, recipients: Recipients, began: Instant) -> bool {
        let producers = self.node.producers();
        let progress = producers
            .iter()
            .filter_map(|producer| producer.state().last_progress(recipients))
            .max();
        progress.is_some_and(|at| at.max(began).elapsed() < STOP_PATIENCE)
            && began.elapsed() < MAX_DELIVERY
    }

    /// Logs the messages that are lost if the node stops now. Only the first call has an effect.
    #[doc(hidden)]
    pub fn log_losses(&self) {
        self.node.log_losses();
    }
}
