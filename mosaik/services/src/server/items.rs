//! Sends the items of an answer stream, as fast as the caller reads them.

use std::{marker::PhantomData, pin::pin, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use mosaik_base::{
    compact::Opaque,
    rt::{self, Instant},
    status::Verdict,
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::caller::Caller;
use crate::{
    error::CallRefusal,
    history::History,
    method::Declaration,
    pipe::Outbox,
    proto::{
        express::Pace,
        frame::LARGE,
        message::{Cause, Failure, Outcome, Part, STREAM_WINDOW, ToClient, item_cost},
    },
    value::Message,
};

/// Sends the items of an answer stream. Generated code uses it for streams that borrow from the service.
#[derive(Debug)]
pub struct Items<T> {
    pub(super) sender: Opaque<Sender>,
    item: PhantomData<fn(T)>,
}

impl<T: Message> Items<T> {
    pub(super) fn new(sender: Opaque<Sender>) -> Self {
        Self {
            sender,
            item: PhantomData,
        }
    }

    #[cfg(any(test, feature = "test-support"))]
    pub fn outbox(&self) -> Arc<Outbox> {
        self.sender.outbox.clone()
    }

    /// Sends all items of `stream`, as fast as the caller reads them. Drops `stream` if the caller goes away.
    pub async fn send_all(self, stream: impl Stream<Item = T>) -> Self {
        self.send_after(None, stream).await
    }

    /// Ends the call without a stream.
    #[must_use]
    pub fn refuse(mut self, refusal: CallRefusal) -> Self {
        self.sender.ending = Err(refusal.into_failure());
        self
    }

    async fn send_after(mut self, opening: Option<Bytes>, stream: impl Stream<Item = T>) -> Self {
        let sender = &mut *self.sender;
        sender.caller.begin_streaming();
        drop(sender.as_call.take());
        sender.ending = tokio::select! {
            biased;
            () = sender.caller.cancelled() => Err(broken_stream()),
            sent = sender.forward(opening, stream) => sent,
        };
        self
    }
}

impl<T: Message, E: Message> Items<Result<T, E>> {
    /// Sends the items of a stream as `Ok`, or else the error as the only item.
    pub async fn send_fallible(self, opened: Result<impl Stream<Item = T>, E>) -> Self {
        let opening = self.sender.caller.awaits_opening().then(Bytes::new);
        match opened {
            Ok(stream) => self.send_after(opening, stream.map(Ok)).await,
            Err(error) => self.send_all(stream::iter([Err(error)])).await,
        }
    }
}

/// The state of an answer stream, without the type of its items.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) id: u64,
    pub(super) caller: Caller,
    pub(super) outbox: Arc<Outbox>,
    pub(super) declaration: Arc<Declaration>,
    pub(super) history: Arc<History>,
    pub(super) began: Instant,
    pub(super) as_call: Option<TaskTrackerToken>,
    pub(super) ending: Result<(), Failure>,
}

impl Sender {
    async fn forward<T: Message>(
        &self,
        opening: Option<Bytes>,
        stream: impl Stream<Item = T>,
    ) -> Result<(), Failure> {
        let mut stream = pin!(stream);
        let id = self.id;
        let lane = &self.outbox.bulk;
        let mut pace = Pace::default();
        let mut next = match opening {
            None => self.encode(stream.next().await).await?,
            opening => opening,
        };
        self.history
            .record(Verdict::Ok.into(), self.began.elapsed(), rt::now());
        while let Some(payload) = next {
            let len = payload.len();
            self.push(payload, &mut pace).await;
            self.caller.spend(item_cost(len)).await;
            if len > LARGE {
                // The next message would overtake this item.
                lane.until(|frames| !frames.holds(id)).await;
            }
            tokio::task::consume_budget().await;
            // In `block_in_place` the budget is unlimited, so `send_all` may get no turn.
            if self.caller.is_cancelled() {
                return Err(broken_stream());
            }
            next = self.encode(stream.next().await).await?;
        }
        Ok(())
    }

    async fn push(&self, payload: Bytes, pace: &mut Pace) {
        let id = self.id;
        let outbox = &self.outbox;
        let cost = item_cost(payload.len());
        let is_light = pace.admits(cost, self.began.elapsed());
        let (lane, part) = if is_light && outbox.reserve_express(cost) {
            (&outbox.main, Part::Express)
        } else {
            // The items of a dropped stream stay queued, so credit alone does not limit the lane.
            outbox
                .bulk
                .until(|frames| frames.small_len() as u64 <= STREAM_WINDOW)
                .await;
            (&outbox.bulk, Part::Item)
        };
        let index = self.caller.next_index();
        lane.push(id, &ToClient::Part { id, index, part }, payload, true);
    }

    async fn encode<T: Message>(&self, item: Option<T>) -> Result<Option<Bytes>, Failure> {
        let Some(item) = item else {
            return Ok(None);
        };
        // A short item needs no box.
        if let Some(bytes) = self.declaration.encode_short(&item) {
            return Ok(Some(bytes));
        }
        let encoded = self.declaration.encode_large(Box::new(item), Outcome::Ran);
        encoded.await.map(Some)
    }
}

/// Queues the last part of a stream.
pub(super) fn finish(outbox: &Outbox, id: u64, caller: &Caller, part: Part, expects_more: bool) {
    // A failure does not wait for a large item. Only the last item can still be recalled.
    let index = caller
        .next_index()
        .saturating_sub(outbox.bulk.recall(id).into());
    let header = ToClient::Part { id, index, part };
    outbox.main.push(id, &header, Bytes::new(), expects_more);
}

/// Only the closing of its session cancels a stream whose caller still listens.
pub(super) fn broken_stream() -> Failure {
    Failure::new(Outcome::MayHaveRun, Cause::Closing, "the server is closing")
}
