//! The futures and streams that a client returns.

use std::{
    fmt,
    future::{poll_fn, ready},
    pin::Pin,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _, TryFutureExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse, FusedStream, FuturesUnordered},
};

use super::{
    attempts::{Answered, Request},
    hooked::Around,
    routes::{Route, Target},
};
use crate::{
    id::PeerId,
    rt::{next_method, wrapped_stream},
    services::{
        error::CallError,
        method::Message,
        proto::message::{Cause, Failure, Outcome},
    },
};

/// A future that encodes a call.
pub(super) trait Encoding:
    Future<Output = Result<Request, CallError>> + Send + 'static
{
}

impl<F: Future<Output = Result<Request, CallError>> + Send + 'static> Encoding for F {}

async fn answer<T: Message>(request: &mut Request) -> Result<T, CallError> {
    let around = Around::enter(request).await?;
    let mut call = Started::new(request.run().await, around)?;
    // The session accepts the end of a stream only for a stream, so the answer is there.
    let bytes = call.answered.first.take().unwrap_or_default();
    let answer = call.answered.decode(bytes).await;
    answer
        .map_err(|it| call.around.failed(it))
        .inspect(|_| call.complete())
}

/// A call whose answer or first item has arrived.
struct Started {
    answered: Answered,
    around: Around,
}

impl Started {
    fn new(answered: Result<Answered, CallError>, mut around: Around) -> Result<Self, CallError> {
        let answered = answered.map_err(|it| around.failed(it))?;
        around.answered_by(answered.attempt.session.peer);
        Ok(Self { answered, around })
    }

    async fn open(mut request: Request) -> Result<Self, CallError> {
        let around = Around::enter(&mut request).await?;
        Self::new(request.run().await, around)
    }

    async fn next<T: Message>(&mut self) -> Result<Option<T>, CallError> {
        let bytes = match self.answered.first.take() {
            None => poll_fn(|cx| self.answered.attempt.poll_next(cx)).await,
            first => Ok(first),
        };
        let Some(bytes) = bytes.map_err(|failure| self.fail(failure))? else {
            self.complete();
            return Ok(None);
        };
        let item = self.answered.decode(bytes).await;
        item.map(Some).map_err(|it| self.around.failed(it))
    }

    fn fail(&mut self, failure: Failure) -> CallError {
        self.around.failed(self.answered.error(failure))
    }

    fn complete(&mut self) {
        self.answered.complete();
        self.around.complete();
    }
}

/// The answer to a call. The call starts at the first poll, and dropping the future cancels it.
#[must_use = "a call is not sent unless awaited"]
pub struct Call<T>(BoxFuture<'static, Result<T, CallError>>);

impl<T: Message> Call<T> {
    pub(super) fn new(request: impl Encoding) -> Self {
        // With `and_then`, the two steps use the same memory.
        Self(Box::pin(
            request.and_then(|mut it| async move { answer(&mut it).await }),
        ))
    }
}

impl<T: Message, E: Message> Call<Result<Answers<T>, E>> {
    /// The server may also declare a stream of `Result`s. Its first item then decides.
    pub(super) fn of_fallible_stream(request: impl Encoding) -> Self {
        const LATE: &str = "an `Err` has followed the first item: declare a stream of `Result`s, as the server does";
        Self(Box::pin(async move {
            let mut request = request.await?;
            request.extras.awaits_opening = true;
            let mut call = Started::open(request).await?;
            let first = match call.answered.first.take_if(|it| it.is_empty()) {
                Some(_) => Ok(None),
                None => call.next::<Result<T, E>>().await?.transpose(),
            };
            Ok(first.inspect_err(|_| call.complete()).map(|first| {
                let rest = stream::try_unfold(call, |mut call| async move {
                    match call.next::<Result<T, E>>().await?.transpose() {
                        Ok(item) => Ok(item.map(|item| (item, call))),
                        Err(_) => {
                            Err(call.fail(Failure::new(Outcome::Ran, Cause::Undecodable, LATE)))
                        }
                    }
                });
                Answers(stream::iter(first.map(Ok)).chain(rest).boxed().fuse())
            }))
        }))
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(cx)
    }
}

/// The items of an answer stream. The call starts at the first poll, and dropping the stream cancels it.
///
/// A stream that breaks yields one error and then ends. So a stream without an error is complete.
#[must_use = "a call is not sent unless its stream is read"]
pub struct Answers<T>(Fuse<BoxStream<'static, Result<T, CallError>>>);

impl<T: Message> Answers<T> {
    pub(super) fn new(request: impl Encoding) -> Self {
        let opened = async move {
            let call = Started::open(request.await?).await?;
            Ok(stream::try_unfold(call, |mut call| async move {
                Ok(call.next().await?.map(|item| (item, call)))
            }))
        };
        Self(opened.try_flatten_stream().boxed().fuse())
    }
}

impl<T> Answers<T> {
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
}

impl<T> Stream for Answers<T> {
    type Item = Result<T, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> FusedStream for Answers<T> {
    fn is_terminated(&self) -> bool {
        self.0.is_done()
    }
}

type Reply<T> = (PeerId, Result<T, CallError>);

/// One result for each server that was known at the call, in the order of arrival. Then the stream ends.
///
/// The calls start at the first poll, and dropping the stream cancels them.
#[must_use = "the calls are not sent unless the stream is read"]
pub struct Replies<T> {
    inner: Fuse<BoxStream<'static, Reply<T>>>,
}

impl<T: Message> Replies<T> {
    pub(super) fn new(request: impl Encoding, peers: Vec<PeerId>) -> Self {
        let calls = request.map(|request| {
            let ask = |peer| ask_one(request.clone(), peer);
            peers.into_iter().map(ask).collect::<FuturesUnordered<_>>()
        });
        Self {
            inner: calls.flatten_stream().filter_map(ready).boxed().fuse(),
        }
    }
}

wrapped_stream!(Replies<T>, (PeerId, Result<T, CallError>));

/// Returns `None` if the peer turns out not to meet the client's requirements.
async fn ask_one<T: Message>(
    request: Result<Request, CallError>,
    peer: PeerId,
) -> Option<Reply<T>> {
    let mut request = match request {
        Ok(request) => Request {
            target: Target::Peer(peer),
            fail_fast: true,
            ..request
        },
        Err(error) => return Some((peer, Err(error))),
    };
    let result = answer(&mut request).await;
    let is_excluded = matches!(
        request.lease.0.by_peer.borrow().get(&peer),
        Some(Route::Excluded(_))
    );
    let was_asked = result.as_ref().err().is_none_or(|it| it.peer().is_some());
    (was_asked || !is_excluded).then_some((peer, result))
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
