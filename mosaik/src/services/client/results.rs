//! The futures and streams that a client returns.

use std::{
    fmt,
    future::{poll_fn, ready},
    pin::Pin,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse, FusedStream, FuturesUnordered},
};

use super::{
    attempts::Request,
    routes::{Route, Target},
};
use crate::{
    id::PeerId,
    rt::{next_method, wrapped_stream},
    services::{error::CallError, method::Message},
};

/// A future that encodes a call.
pub(super) trait Encoding:
    Future<Output = Result<Request, CallError>> + Send + 'static
{
}

impl<F: Future<Output = Result<Request, CallError>> + Send + 'static> Encoding for F {}

async fn answer<T: Message>(request: Request) -> Result<T, CallError> {
    let mut answered = request.run().await?;
    // The session accepts the end of a stream only for a stream, so the answer is there.
    let bytes = answered.first.take().unwrap_or_default();
    answered
        .decode(bytes)
        .await
        .inspect(|_| answered.complete())
}

/// The answer to a call. The call starts at the first poll, and dropping the future cancels it.
#[must_use = "a call is not sent unless awaited"]
pub struct Call<T>(BoxFuture<'static, Result<T, CallError>>);

impl<T: Message> Call<T> {
    pub(super) fn new(request: impl Encoding) -> Self {
        Self(Box::pin(async move { answer(request.await?).await }))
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
            let items =
                stream::try_unfold(request.await?.run().await?, |mut answered| async move {
                    let bytes = match answered.first.take() {
                        None => poll_fn(|cx| answered.attempt.poll_next(cx)).await,
                        first => Ok(first),
                    };
                    match bytes.map_err(|failure| answered.error(failure))? {
                        Some(bytes) => Ok(Some((answered.decode(bytes).await?, answered))),
                        None => {
                            answered.complete();
                            Ok(None)
                        }
                    }
                });
            Ok(items)
        };
        Self(
            futures::TryFutureExt::try_flatten_stream(opened)
                .boxed()
                .fuse(),
        )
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
    let request = match request {
        Ok(request) => Request {
            target: Target::Peer(peer),
            fail_fast: true,
            ..request
        },
        Err(error) => return Some((peer, Err(error))),
    };
    let lease = request.lease.clone();
    let result = answer(request).await;
    let is_excluded = matches!(
        lease.0.by_peer.borrow().get(&peer),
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
