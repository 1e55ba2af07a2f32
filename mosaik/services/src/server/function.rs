//! Erases the types of the application's handlers and of their futures.

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::compact::Opaque;

use super::{
    caller::Caller,
    items::{Items, Sender},
};
use crate::{
    error::CallRefusal,
    value::{Incoming, Message, Outgoing},
};

/// The application's function for one method.
pub(crate) struct Function(pub(super) Kind);

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function").finish_non_exhaustive()
    }
}

pub(super) enum Kind {
    Call(Box<CallFn>),
    Refusable(Box<RefusableFn>),
    Stream(Box<StreamFn>),
}

type Answer = Box<dyn Outgoing>;
type CallFn = dyn Fn(Caller, Incoming) -> Pin<Box<dyn Answering>> + Send + Sync;
type RefusableFn =
    dyn Fn(Caller, Incoming) -> BoxFuture<'static, Result<Answer, CallRefusal>> + Send + Sync;
type StreamFn =
    dyn Fn(Caller, Incoming, Opaque<Sender>) -> BoxFuture<'static, Opaque<Sender>> + Send + Sync;

impl Function {
    pub(crate) fn of_call<Req: Message, F: Future<Output: Message> + Send + 'static>(
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Kind::Call(Box::new(move |caller, request| {
            Box::pin(handler(caller, request.take()))
        })))
    }

    pub(crate) fn of_refusable_call<
        Req: Message,
        Res: Message,
        F: Future<Output = Result<Res, CallRefusal>> + Send + 'static,
    >(
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Kind::Refusable(Box::new(move |caller, request| {
            let running = handler(caller, request.take());
            Box::pin(running.map(|answer| Ok(Box::new(answer?) as Answer)))
        })))
    }

    pub(crate) fn of_stream<
        Req: Message,
        Item: Message,
        F: Future<Output = Items<Item>> + Send + 'static,
    >(
        handler: impl Fn(Caller, Req, Items<Item>) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Kind::Stream(Box::new(move |caller, request, sender| {
            let running = handler(caller, request.take(), Items::new(sender));
            Box::pin(running.map(|items| items.sender))
        })))
    }
}

/// The future of a handler with one answer. This trait compiles to less code than a future around that future.
pub(super) trait Answering: Send {
    fn poll_answer(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer>;
}

impl<F: Future<Output: Message> + Send> Answering for F {
    fn poll_answer(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        match self.poll(cx) {
            Poll::Ready(answer) => Poll::Ready(Box::new(answer)),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl dyn Answering {
    pub(super) fn answer(mut self: Pin<Box<Self>>) -> impl Future<Output = Answer> {
        poll_fn(move |cx| self.as_mut().poll_answer(cx))
    }
}
