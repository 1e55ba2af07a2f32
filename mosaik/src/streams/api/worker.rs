//! The public handle of a share's member.

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Stream, stream::FusedStream};
use serde::de::DeserializeOwned;

use super::{
    condition::When,
    consumer::{Consumer, Event},
    job::Job,
};
use crate::{
    rt::next_method,
    streams::{
        consumer::{desk::Desk, receipts::Ticket},
        error::RecvError,
        explanation::StreamExplanation,
        info::ChannelInfo,
        proto::receipt::Outcome,
    },
};

/// A member of a [share](crate::streams::ConsumerBuilder::share). Each datum goes to one member.
///
/// Delivery is at least once while the producer lives. A job goes to a member again if it is
/// dropped without [`Job::ack`], or if its worker leaves or takes too long.
///
/// A worker is also a [`Stream`].
pub struct Worker<T> {
    pub(crate) consumer: Consumer<T>,
    pub(crate) desk: Arc<Desk>,
}

impl<T: DeserializeOwned> Worker<T> {
    next_method! {
        /// The next job; `None` once the worker drains, the network shuts down or the handle was refused.
        /// Cancel-safe.
    }

    /// The next job. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the worker drains, the network shuts down or the handle was refused.
    pub async fn recv(&mut self) -> Result<Job<T>, RecvError> {
        self.next().await.ok_or_else(|| self.consumer.closed())
    }

    /// The next job or other event, such as [`Event::Abandoned`]. Cancel-safe.
    pub async fn next_event(&mut self) -> Option<Event<Job<T>>> {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Leaves the share in good order.
    ///
    /// The worker takes no more jobs, and hands back those that the application has not seen. The call then
    /// waits until each other job is acknowledged, dropped or timed out, and until the producers know that.
    /// So do not hold a job in the task that drains. If the future is dropped early, the worker still takes no
    /// more jobs.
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
        while self.desk.ask()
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
        if let Some(ticket) = ticket.as_ref().filter(|it| it.is_repeat()) {
            ticket.acknowledge();
            return None;
        }
        if let Some(ticket) = ticket.as_ref().filter(|it| it.is_out_of_order()) {
            ticket.give_back(Outcome::Unseen);
            return None;
        }
        Some(match (event, ticket) {
            (Event::Datum(datum), Some(ticket)) if !ticket.header.is_abandoned => {
                Event::Datum(Job::new(datum, ticket, self.desk.clone()))
            }
            (Event::Datum(datum) | Event::Abandoned { datum, .. }, ticket) => {
                let mut job = Job::new(datum, ticket?, self.desk.clone());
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
                ticket.inspect(|ticket| ticket.give_back(Outcome::Fenced));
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
