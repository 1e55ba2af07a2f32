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
use mosaik_base::{
    id::PeerId,
    rt::{next_method, wrapped_stream},
};

use super::{
    attempts::{Answered, Request},
    hooked::Around,
    routes::{Route, Target},
};
use crate::{
    error::CallError,
    proto::message::{Cause, Failure, Outcome},
    value::{Incoming, Message},
};

/// A future that encodes a call.
pub(super) trait Encoding:
    Future<Output = Result<Request, CallError>> + Send + 'static
{
}

impl<F: Future<Output = Result<Request, CallError>> + Send + 'static> Encoding for F {}

pub(super) type ErasedCall = BoxFuture<'static, Result<Incoming, CallError>>;
pub(super) type ErasedAnswers = BoxStream<'static, Result<Incoming, CallError>>;
pub(super) type ErasedReplies = BoxStream<'static, Reply<Incoming>>;

/// The answer of a fallible stream: its `Ok` items, or its only `Err` item.
type Opened = Result<ErasedAnswers, Incoming>;

pub(super) fn call(request: impl Encoding) -> ErasedCall {
    // With `and_then`, the two steps use the same memory.
    Box::pin(request.and_then(|mut request| async move { answer(&mut request).await }))
}

pub(super) fn answers(request: impl Encoding) -> ErasedAnswers {
    let opened = async move {
        let call = Started::open(request.await?).await?;
        Ok(stream::try_unfold(call, |mut call| async move {
            Ok(call.next().await?.map(|item| (item, call)))
        }))
    };
    opened.try_flatten_stream().boxed()
}

/// Answers with [`Opened`]. The server may also declare a stream of `Result`s. Its first item then decides.
pub(super) fn fallible_stream(request: impl Encoding, is_err: fn(&Incoming) -> bool) -> ErasedCall {
    const LATE: &str =
        "an `Err` has followed the first item: declare a stream of `Result`s, as the server does";
    Box::pin(async move {
        let mut request = request.await?;
        request.extras.awaits_opening = true;
        let mut call = Started::open(request).await?;
        let mut first = match call.answered.first.take_if(|payload| payload.is_empty()) {
            Some(_) => None,
            None => call.next().await?,
        };
        if let Some(error) = first.take_if(|item| is_err(item)) {
            call.complete();
            return Ok(Incoming::new(Opened::Err(error)));
        }
        let rest = stream::try_unfold(call, move |mut call| async move {
            match call.next().await? {
                Some(item) if is_err(&item) => {
                    Err(call.fail(Failure::new(Outcome::Ran, Cause::Undecodable, LATE)))
                }
                item => Ok(item.map(|item| (item, call))),
            }
        });
        let items = stream::iter(first.map(Ok)).chain(rest).boxed();
        Ok(Incoming::new(Opened::Ok(items)))
    })
}

/// Yields at least one result. An error that concerns no server comes with the id `fallback`.
pub(super) fn replies(request: impl Encoding, fallback: PeerId) -> ErasedReplies {
    let replies = async move {
        let asked = request.and_then(ask_all).await;
        asked.unwrap_or_else(|error| stream::iter([(fallback, Err(error))]).boxed())
    };
    replies.flatten_stream().boxed()
}

async fn ask_all(request: Request) -> Result<ErasedReplies, CallError> {
    let peers = request.all_servers().await?;
    let ask = |peer| ask_one(request.clone(), peer);
    let calls: FuturesUnordered<_> = peers.into_iter().map(ask).collect();
    let mut replies = calls.filter_map(ready).boxed();
    let first = replies.next().await;
    let first = first.ok_or_else(|| request.failed(request.no_server()))?;
    Ok(stream::iter([first]).chain(replies).boxed())
}

/// Returns `None` if the peer turns out not to meet the client's requirements.
async fn ask_one(mut request: Request, peer: PeerId) -> Option<Reply<Incoming>> {
    request.target = Target::Peer(peer);
    request.fail_fast = true;
    let result = answer(&mut request).await;
    let is_excluded = matches!(
        request.lease.0.by_peer.borrow().get(&peer),
        Some(Route::Excluded(_))
    );
    let was_asked = result
        .as_ref()
        .err()
        .is_none_or(|error| error.peer().is_some());
    (was_asked || !is_excluded).then_some((peer, result))
}

async fn answer(request: &mut Request) -> Result<Incoming, CallError> {
    let around = Around::enter(request).await?;
    let mut call = Started::new(request.run().await, around)?;
    // The session accepts the end of a stream only for a stream, so the answer is there.
    let bytes = call.answered.first.take().unwrap_or_default();
    let answer = call.answered.decode(bytes).await;
    let answer = answer.map_err(|error| call.around.failed(error))?;
    call.complete();
    Ok(answer)
}

/// A call whose answer or first item has arrived.
struct Started {
    answered: Answered,
    around: Around,
}

impl Started {
    fn new(answered: Result<Answered, CallError>, mut around: Around) -> Result<Self, CallError> {
        let answered = answered.map_err(|error| around.failed(error))?;
        around.answered_by(answered.attempt.session.peer);
        Ok(Self { answered, around })
    }

    async fn open(mut request: Request) -> Result<Self, CallError> {
        let around = Around::enter(&mut request).await?;
        Self::new(request.run().await, around)
    }

    async fn next(&mut self) -> Result<Option<Incoming>, CallError> {
        let bytes = match self.answered.first.take() {
            None => poll_fn(|cx| self.answered.attempt.poll_next(cx)).await,
            first => Ok(first),
        };
        let Some(bytes) = bytes.map_err(|failure| self.fail(failure))? else {
            self.complete();
            return Ok(None);
        };
        let item = self.answered.decode(bytes).await;
        item.map(Some).map_err(|error| self.around.failed(error))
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
pub struct Call<T> {
    erased: ErasedCall,
    take: fn(Incoming) -> T,
}

impl<T: Message> Call<T> {
    pub(super) fn new(erased: ErasedCall) -> Self {
        Self {
            erased,
            take: Incoming::take,
        }
    }
}

impl<T: Message, E: Message> Call<Result<Answers<T>, E>> {
    pub(super) fn of_fallible_stream(erased: ErasedCall) -> Self {
        const SORTED: &str = "`fallible_stream` separates the items from the error";
        let take = |opened: Incoming| match opened.take::<Opened>() {
            Ok(items) => Ok(Answers::new(items, |item| {
                item.take::<Result<T, E>>().ok().expect(SORTED)
            })),
            Err(error) => Err(error.take::<Result<T, E>>().err().expect(SORTED)),
        };
        Self { erased, take }
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, CallError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let call = self.get_mut();
        match call.erased.poll_unpin(cx) {
            Poll::Ready(Ok(answer)) => Poll::Ready(Ok((call.take)(answer))),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// The items of an answer stream. The call starts at the first poll, and dropping the stream cancels it.
///
/// A stream that breaks yields one error and then ends. So a stream without an error is complete.
#[must_use = "a call is not sent unless its stream is read"]
pub struct Answers<T> {
    erased: Fuse<ErasedAnswers>,
    take: fn(Incoming) -> T,
}

impl<T> Answers<T> {
    pub(super) fn new(erased: ErasedAnswers, take: fn(Incoming) -> T) -> Self {
        Self {
            erased: erased.fuse(),
            take,
        }
    }

    next_method! {
        /// The next item, or `None` once the stream has ended. Cancel-safe.
    }

    /// Waits for the next item of a streaming response. `Ok(None)` means that the stream has ended,
    /// and it was complete unless an error came first.
    ///
    /// # Errors
    ///
    /// Fails once if the call cannot start or the stream breaks, for example because the server
    /// stops. A broken stream is not resumed, so make a new call that says where to continue.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut ticks: mosaik::services::Answers<u64>) -> anyhow::Result<()> {
    /// while let Some(tick) = ticks.recv().await? {
    ///     println!("{tick}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<Option<T>, CallError> {
        self.next().await.transpose()
    }
}

impl<T> Stream for Answers<T> {
    type Item = Result<T, CallError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.erased.poll_next_unpin(cx).map_ok(self.take)
    }
}

impl<T> FusedStream for Answers<T> {
    fn is_terminated(&self) -> bool {
        self.erased.is_done()
    }
}

type Reply<T> = (PeerId, Result<T, CallError>);

/// One result for each server, in the order of arrival. Then the stream ends.
///
/// The stream is never empty. If the request cannot be encoded, or no server appears within the timeout, its only
/// item is that error, with this node's own id. A node that has just started first takes up to five seconds to
/// discover its network, so that it doesn't call only the servers that it has found first. The timeout begins after that.
///
/// The calls start at the first poll, and dropping the stream cancels them.
#[must_use = "the calls are not sent unless the stream is read"]
pub struct Replies<T> {
    inner: Fuse<BoxStream<'static, Reply<T>>>,
}

impl<T: Message> Replies<T> {
    pub(super) fn new(erased: ErasedReplies) -> Self {
        let typed = erased.map(|(peer, result)| (peer, result.map(Incoming::take)));
        Self {
            inner: typed.boxed().fuse(),
        }
    }
}

wrapped_stream!(Replies<T>, (PeerId, Result<T, CallError>));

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
