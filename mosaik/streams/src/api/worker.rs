//! The public handle of a share's member.

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Stream, stream::FusedStream};
use mosaik_base::rt::next_method;
use serde::de::DeserializeOwned;

use super::{
    condition::When,
    consumer::{Consumer, Event},
    job::Job,
};
use crate::{
    consumer::{job_tracker::JobTracker, receipts::Ticket},
    error::RecvError,
    explanation::StreamExplanation,
    info::ChannelInfo,
    proto::receipt::Outcome,
};

/// A member of a [share](crate::ConsumerBuilder::share). Each message goes to one member.
///
/// Delivery is at least once while the producer lives. A job goes to a member again if it is
/// dropped without [`Job::ack`], or if its worker leaves or takes too long.
///
/// A worker is also a [`Stream`]. To run several jobs at once and keep each key's order, use
/// [`WorkerBuilder::run`](crate::WorkerBuilder::run) instead.
pub struct Worker<T> {
    #[doc(hidden)]
    pub consumer: Consumer<T>,
    #[doc(hidden)]
    pub tracker: Arc<JobTracker>,
}

impl<T: DeserializeOwned> Worker<T> {
    next_method! {
        /// The next job; `None` once the worker drains, the network shuts down or the handle was refused.
        /// Cancel-safe.
    }

    /// Waits for the next job that the consumer group assigns to this worker.
    ///
    /// Call [`Job::ack`] when the work is done. A job that is dropped, or held for longer than the
    /// `ack_timeout` (30 seconds by default), is delivered again until its tries are used up, so
    /// the work must be safe to repeat.
    ///
    /// # Errors
    ///
    /// Fails for good once the worker drains, the network shuts down or the worker was rejected.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut worker: mosaik::streams::Worker<String>) -> anyhow::Result<()> {
    /// let job = worker.recv().await?;
    /// println!("mailing {}", *job);
    /// job.ack();
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<Job<T>, RecvError> {
        self.next().await.ok_or_else(|| self.consumer.closed())
    }

    /// The next job or other event, such as [`Event::Abandoned`]. Cancel-safe.
    pub async fn next_event(&mut self) -> Option<Event<Job<T>>> {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Leaves the consumer group without interrupting the jobs in progress.
    ///
    /// The worker takes no more jobs, and hands back those that the application has not seen. The
    /// call then waits until each other job is acknowledged, dropped or timed out, and until the
    /// producers know that. So don't hold a job in the task that drains.
    /// `Network::shutdown` drains all of a node's workers for you.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the worker still takes no more jobs.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut worker: mosaik::streams::Worker<String>) -> anyhow::Result<()> {
    /// worker.drain().await;
    /// assert!(worker.next().await.is_none());
    /// # Ok(()) }
    /// ```
    pub async fn drain(&mut self) {
        self.consumer.subscription().drain().await;
    }

    /// Returns conditions to await, such as `when().online()`.
    pub fn when(&self) -> When {
        self.consumer.when()
    }

    /// Whether a producer is connected.
    pub fn is_online(&self) -> bool {
        self.consumer.is_online()
    }

    /// Describes the worker's channels and, if it is not online, what it is waiting for.
    pub fn explain(&self) -> StreamExplanation {
        self.consumer.explain()
    }

    /// The topic's name on the wire.
    pub fn topic(&self) -> &str {
        self.consumer.topic()
    }

    /// Returns the state and statistics of the channel from each producer.
    pub fn producers(&self) -> Vec<ChannelInfo> {
        self.consumer.producers()
    }

    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Option<Job<T>>> {
        loop {
            match ready!(self.poll_event(cx)) {
                Some(Event::Datum(job)) => return Poll::Ready(Some(job)),
                Some(_) => {}
                None => break,
            }
        }
        self.consumer.has_ended = true;
        Poll::Ready(None)
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event<Job<T>>>> {
        // A drain that begins after the first check must still wake this task.
        self.consumer.subscription().receive_queue().register(cx);
        while self.tracker.ask(cx)
            && let Some(event) = ready!(self.consumer.poll_event(cx))
        {
            let ticket = self.consumer.job.take();
            if let Some(event) = self.convert(event, ticket) {
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(None)
    }

    /// Returns `None` if the application must not see the event.
    fn convert(&self, event: Event<T>, ticket: Option<Ticket>) -> Option<Event<Job<T>>> {
        if let Some(ticket) = ticket.as_ref().filter(|ticket| ticket.is_repeat()) {
            ticket.acknowledge();
            return None;
        }
        if let Some(ticket) = ticket.as_ref().filter(|ticket| ticket.is_out_of_order()) {
            ticket.give_back(Outcome::Unseen);
            return None;
        }
        Some(match (event, ticket) {
            (Event::Datum(datum), Some(ticket)) if !ticket.header.is_abandoned => {
                Event::Datum(Job::new(datum, ticket, self.tracker.clone()))
            }
            (Event::Datum(datum) | Event::Abandoned { datum, .. }, ticket) => {
                let mut job = Job::new(datum, ticket?, self.tracker.clone());
                job.acknowledge();
                Event::Abandoned {
                    producer: self.consumer.origin()?,
                    datum: job,
                }
            }
            // This worker cannot decode the job, and another worker may.
            (Event::Lagged { .. }, Some(ticket)) => {
                ticket.give_back(Outcome::Unreadable);
                return None;
            }
            (Event::Fenced { producer, dropped }, ticket) => {
                if let Some(ticket) = ticket {
                    ticket.give_back(Outcome::Fenced);
                }
                Event::Fenced { producer, dropped }
            }
            (Event::Lagged { producer, missed }, None) => Event::Lagged { producer, missed },
            (Event::Joined(peer), _) => Event::Joined(peer),
            (Event::Left(peer), _) => Event::Left(peer),
            (Event::Restarted(peer), _) => Event::Restarted(peer),
            (Event::HistoryEnd(peer), _) => Event::HistoryEnd(peer),
            (Event::HistoryIncomplete(peer), _) => Event::HistoryIncomplete(peer),
        })
    }
}

impl<T: DeserializeOwned> Stream for Worker<T> {
    type Item = Job<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Job<T>>> {
        self.poll_job(cx)
    }
}

impl<T: DeserializeOwned> FusedStream for Worker<T> {
    fn is_terminated(&self) -> bool {
        self.consumer.has_ended
    }
}

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.consumer).finish()
    }
}
