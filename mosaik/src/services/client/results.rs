//! The futures and streams that a client returns.

use std::{
    fmt,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{FusedStream, FuturesUnordered},
};

use super::{
    attempts::{Answered, Request},
    routes::{Route, Target},
};
use crate::{
    id::PeerId,
    rt::{StreamEnded, next_method},
    services::{
        error::CallError,
        method::Message,
        proto::message::{Cause, Failure, Outcome},
    },
};

type Running = BoxFuture<'static, Result<Answered, CallError>>;

fn running(request: Result<Request, CallError>) -> Running {
    Box::pin(async move { request?.run().await })
}

fn decode<T: Message>(answered: &Answered, bytes: &[u8]) -> Result<T, CallError> {
    let decoded = answered.attempt.agreed.reading.decode(bytes, Outcome::Ran);
    decoded.map_err(|failure| answered.error(failure))
}

/// Decodes the single answer of a call.
fn answer<T: Message>(answered: Result<Answered, CallError>) -> Result<T, CallError> {
    let answered = answered?;
    match &answered.first {
        Some(bytes) => decode(&answered, bytes),
        None => Err(answered.error(Failure::new(
            Outcome::Ran,
            Cause::Undecodable,
            "the answer is missing",
        ))),
    }
}

/// The answer to a call. The call starts at the first poll, and dropping the future cancels it.
#[must_use = "a call is not sent unless awaited"]
pub struct Call<T> {
    running: Running,
    answer: PhantomData<fn() -> T>,
}

impl<T> Call<T> {
    pub(super) fn new(request: Result<Request, CallError>) -> Self {
        Self {
            running: running(request),
            answer: PhantomData,
        }
    }
}

impl<T: Message> Future for Call<T> {
    type Output = Result<T, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.running.poll_unpin(cx).map(answer)
    }
}

/// The items of an answer stream. The call starts at the first poll, and dropping the stream cancels it.
///
/// A stream that breaks yields one error and then ends. So a stream without an error is complete.
#[must_use = "a call is not sent unless its stream is read"]
pub struct Answers<T> {
    state: State,
    item: PhantomData<fn() -> T>,
}

enum State {
    Starting(Running),
    Open(Answered),
    Ended,
}

impl<T> Answers<T> {
    pub(super) fn new(request: Result<Request, CallError>) -> Self {
        Self {
            state: State::Starting(running(request)),
            item: PhantomData,
        }
    }
}

impl<T: Message> Answers<T> {
    next_method! {
        /// The next item, or `None` once the stream has ended. Cancel-safe.
    }

    /// The next item, or `Ok(None)` once the stream has ended. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the stream breaks.
    pub async fn recv(&mut self) -> Result<Option<T>, CallError> {
        self.next().await.transpose()
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<T>, CallError>> {
        if let State::Starting(running) = &mut self.state {
            let mut answered = ready!(running.poll_unpin(cx))?;
            let first = answered.first.take().map(|it| decode(&answered, &it));
            self.state = State::Open(answered);
            return Poll::Ready(first.transpose());
        }
        let State::Open(answered) = &self.state else {
            return Poll::Ready(Ok(None));
        };
        let bytes = ready!(answered.attempt.poll_next(cx)).map_err(|it| answered.error(it))?;
        Poll::Ready(bytes.map(|it| decode(answered, &it)).transpose())
    }
}

impl<T: Message> Stream for Answers<T> {
    type Item = Result<T, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.poll_item(cx));
        if !matches!(item, Ok(Some(_))) {
            self.state = State::Ended;
        }
        Poll::Ready(item.transpose())
    }
}

impl<T: Message> FusedStream for Answers<T> {
    fn is_terminated(&self) -> bool {
        matches!(self.state, State::Ended)
    }
}

type Reply = Option<(PeerId, Result<Answered, CallError>)>;

/// One result for each server that was known at the call, in the order of arrival.
///
/// The calls start at the first poll, and dropping the stream cancels them.
#[must_use = "the calls are not sent unless the stream is read"]
pub struct Replies<T> {
    calls: FuturesUnordered<BoxFuture<'static, Reply>>,
    answer: PhantomData<fn() -> T>,
}

impl<T> Replies<T> {
    pub(super) fn new(request: Result<Request, CallError>, peers: Vec<PeerId>) -> Self {
        let ask = |peer| ask_one(request.clone(), peer).boxed();
        Self {
            calls: peers.into_iter().map(ask).collect(),
            answer: PhantomData,
        }
    }
}

/// Returns `None` if the peer turns out not to meet the client's requirements.
async fn ask_one(request: Result<Request, CallError>, peer: PeerId) -> Reply {
    let request = match request {
        Ok(request) => Request {
            target: Target::Peer(peer),
            fail_fast: true,
            ..request
        },
        Err(error) => return Some((peer, Err(error))),
    };
    let lease = request.lease.clone();
    let result = request.run().await;
    let is_excluded = matches!(
        lease.0.by_peer.borrow().get(&peer),
        Some(Route::Excluded(_))
    );
    let was_asked = result.as_ref().err().is_none_or(|it| it.peer().is_some());
    (was_asked || !is_excluded).then_some((peer, result))
}

impl<T: Message> Replies<T> {
    next_method! {
        /// The next server with its result, or `None` after the last server. Cancel-safe.
    }

    /// The next server with its result. Cancel-safe.
    ///
    /// # Errors
    /// Fails after the last server.
    pub async fn recv(&mut self) -> Result<(PeerId, Result<T, CallError>), StreamEnded> {
        self.next().await.ok_or(StreamEnded)
    }
}

impl<T: Message> Stream for Replies<T> {
    type Item = (PeerId, Result<T, CallError>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(reply) = ready!(self.calls.poll_next_unpin(cx)) {
            if let Some((peer, answered)) = reply {
                return Poll::Ready(Some((peer, answer(answered))));
            }
        }
        Poll::Ready(None)
    }
}

impl<T: Message> FusedStream for Replies<T> {
    fn is_terminated(&self) -> bool {
        self.calls.is_terminated()
    }
}

macro_rules! opaque_debug {
    ($($Type:ident),*) => {$(
        impl<T> fmt::Debug for $Type<T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($Type)).finish_non_exhaustive()
            }
        }
    )*};
}

opaque_debug!(Call, Answers, Replies);
