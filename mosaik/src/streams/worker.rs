//! The public handles of a share: a worker, and the jobs that it acknowledges.

use std::{
    fmt,
    future::poll_fn,
    ops::{Deref, DerefMut},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::Stream;
use serde::de::DeserializeOwned;

use super::{
    condition::When,
    consumer::{Consumer, Event},
    error::RecvError,
    info::ChannelInfo,
    proto::{record::JobHeader, share::Receipt},
    receipts::Receipts,
};

/// A member of a [share](super::ConsumerBuilder::share). Each datum goes to one member.
///
/// Delivery is at least once while the producer lives. A job goes to a member again if it is
/// dropped without [`Job::ack`], or if its worker leaves or takes too long.
///
/// A worker is also a [`Stream`].
pub struct Worker<T>(pub(super) Consumer<T>);

impl<T: DeserializeOwned> Worker<T> {
    /// The next job; `None` once the network is shut down or the handle was refused. Cancel-safe.
    pub async fn next(&mut self) -> Option<Job<T>> {
        poll_fn(|cx| self.poll_job(cx)).await
    }

    /// The next job. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the network is shut down or the handle was refused.
    pub async fn recv(&mut self) -> Result<Job<T>, RecvError> {
        self.next().await.ok_or_else(|| self.0.closed())
    }

    /// The next job or other event, such as [`Event::Abandoned`]. Cancel-safe.
    pub async fn next_event(&mut self) -> Option<Event<Job<T>>> {
        poll_fn(|cx| self.poll_event(cx)).await
    }

    /// Returns conditions to await, such as `when().online()`.
    pub fn when(&self) -> When {
        self.0.when()
    }

    /// Returns the state and statistics of the channel from each producer.
    pub fn producers(&self) -> Vec<ChannelInfo> {
        self.0.producers()
    }

    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<Option<Job<T>>> {
        loop {
            match ready!(self.poll_event(cx)) {
                Some(Event::Datum(job)) => return Poll::Ready(Some(job)),
                Some(_) => {}
                None => return Poll::Ready(None),
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event<Job<T>>>> {
        while let Some(event) = ready!(self.0.poll_event(cx)) {
            if let Some(event) = self.convert(event) {
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(None)
    }

    fn convert(&mut self, event: Event<T>) -> Option<Event<Job<T>>> {
        let mut claim = Claim(self.0.job.take());
        let (failures, is_abandoned) = claim
            .0
            .as_ref()
            .map_or((0, false), |(job, _)| (job.failures, job.is_abandoned));
        if is_abandoned || matches!(event, Event::Fenced { .. }) {
            claim.settle(Receipt::Done);
        }
        Some(match event {
            Event::Datum(datum) if !is_abandoned => Event::Datum(Job {
                datum,
                failures,
                claim,
            }),
            Event::Datum(datum) | Event::Abandoned { datum, .. } => Event::Abandoned {
                producer: self.0.origin()?,
                datum: Job {
                    datum,
                    failures,
                    claim,
                },
            },
            // This worker cannot decode the job, and another worker may.
            Event::Lagged { .. } if claim.0.is_some() => return None,
            Event::Lagged { producer, missed } => Event::Lagged { producer, missed },
            Event::Fenced { producer, dropped } => Event::Fenced { producer, dropped },
            Event::Joined(peer) => Event::Joined(peer),
            Event::Left(peer) => Event::Left(peer),
            Event::Restarted(peer) => Event::Restarted(peer),
        })
    }
}

impl<T: DeserializeOwned> Stream for Worker<T> {
    type Item = Job<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Job<T>>> {
        self.poll_job(cx)
    }
}

impl<T> fmt::Debug for Worker<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Worker").field(&self.0).finish()
    }
}

/// A datum that its worker must acknowledge. Dereferences to the datum.
#[derive(Debug)]
#[must_use = "a job that is dropped without `ack` has failed, and is delivered again"]
pub struct Job<T> {
    datum: T,
    failures: u32,
    claim: Claim,
}

impl<T> Job<T> {
    /// Marks the job as done, and returns the datum.
    ///
    /// The acknowledgement is sent in the background. If the connection or the worker ends first, the
    /// job is delivered again.
    pub fn ack(mut self) -> T {
        self.claim.settle(Receipt::Done);
        self.datum
    }

    /// The number of tries that have failed. Even with 0, a worker that died may have seen the datum.
    pub fn failures(&self) -> u32 {
        self.failures
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.datum
    }
}

impl<T> DerefMut for Job<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.datum
    }
}

/// The duty to send one receipt.
#[derive(Debug)]
struct Claim(Option<(JobHeader, Arc<Receipts>)>);

impl Claim {
    fn settle(&mut self, receipt: fn(u64) -> Receipt) {
        if let Some((job, receipts)) = self.0.take() {
            receipts.add(receipt(job.seq));
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.settle(Receipt::Failed);
    }
}
