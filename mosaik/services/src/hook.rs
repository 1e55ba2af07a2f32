//! The application's code around each call, on a server or a client.

use std::{
    any::Any,
    fmt,
    future::{poll_fn, ready},
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    id::PeerId,
    rt::{self, Instant},
};
use tracing::warn;

use super::{
    error::CallRefusal,
    proto::{
        message::{Cause, Failure, Outcome},
        metadata::Metadata,
    },
};

/// Runs around each call of a server or a client: for authorization, audit and rate limits.
///
/// A function `Fn(&mut CallInfo) -> Result<(), CallRefusal>` is a hook without `after`.
///
/// The hooks in a service's attribute run before those that you give to a builder. A hook's
/// `before` has to finish within the call's deadline, and on a server within `handler_timeout`. A
/// server's hook occupies one of the `max_concurrent` places, as the handler does.
///
/// ```
/// use mosaik::services::{CallEnd, CallInfo, CallRefusal, Hook};
///
/// struct ReadOnly;
///
/// impl Hook for ReadOnly {
///     async fn before(&self, call: &mut CallInfo) -> Result<(), CallRefusal> {
///         if call.method() == "quote" { Ok(()) } else { Err(CallRefusal::new("only quotes are allowed")) }
///     }
///
///     fn after(&self, call: &CallInfo, end: CallEnd) {
///         println!("{} took {:?}: {end:?}", call.method(), call.elapsed());
///     }
/// }
/// ```
#[doc(alias("interceptor", "middleware"))]
pub trait Hook: Send + Sync + 'static {
    /// Runs before a client sends the call, or before a server decodes its arguments. The future is dropped if the
    /// caller goes away, or the deadline passes.
    ///
    /// # Errors
    /// A refusal fails the call as "did not run", and so does a panic. Later hooks do not see that call.
    fn before(&self, _call: &mut CallInfo) -> impl Future<Output = Result<(), CallRefusal>> + Send {
        ready(Ok(()))
    }

    /// Runs once for each call whose `before` has begun, when the call or its answer stream has ended.
    fn after(&self, _call: &CallInfo, _end: CallEnd) {}
}

impl<F: Fn(&mut CallInfo) -> Result<(), CallRefusal> + Send + Sync + 'static> Hook for F {
    fn before(&self, call: &mut CallInfo) -> impl Future<Output = Result<(), CallRefusal>> + Send {
        ready(self(call))
    }
}

impl<H: Hook> Hook for Arc<H> {
    fn before(&self, call: &mut CallInfo) -> impl Future<Output = Result<(), CallRefusal>> + Send {
        H::before(self, call)
    }

    fn after(&self, call: &CallInfo, end: CallEnd) {
        H::after(self, call, end);
    }
}

/// A call, as a [`Hook`] sees it.
#[derive(Debug)]
pub struct CallInfo {
    service: String,
    method: &'static str,
    pub(super) peer: Option<PeerId>,
    metadata: Metadata,
    began: Instant,
    attached: Vec<Arc<Attachment>>,
}

pub(super) type Attachment = dyn Any + Send + Sync;

impl CallInfo {
    pub(super) fn new(
        service: &str,
        method: &'static str,
        peer: Option<PeerId>,
        metadata: Metadata,
    ) -> Self {
        Self {
            service: service.into(),
            method,
            peer,
            metadata,
            began: rt::now(),
            attached: Vec::new(),
        }
    }

    /// The name of the service.
    pub fn service(&self) -> &str {
        &self.service
    }

    /// The method's name on the wire.
    pub fn method(&self) -> &'static str {
        self.method
    }

    /// The other node. A server always knows its caller.
    ///
    /// A client chooses a server after [`Hook::before`], which so sees only the peer of `at` or `all`.
    /// [`Hook::after`] sees the server that has answered, or has failed last.
    pub fn peer(&self) -> Option<PeerId> {
        self.peer
    }

    /// The metadata, with the changes of the hooks so far.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Changes the metadata that a client sends, or that a handler sees.
    pub fn metadata_mut(&mut self) -> &mut Metadata {
        &mut self.metadata
    }

    /// The time since the first hook began.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Keeps a value until the call ends, such as a verified user or a semaphore's permit. The value stays on this
    /// node, where a handler finds it with [`Caller::attached`](super::Caller::attached).
    pub fn attach<T: Send + Sync + 'static>(&mut self, value: T) {
        self.attached.push(Arc::new(value));
    }

    /// The last [attached](Self::attach) value of this type.
    pub fn attached<T: Send + Sync + 'static>(&self) -> Option<&T> {
        self.attached
            .iter()
            .rev()
            .find_map(|attachment| attachment.downcast_ref())
    }

    pub(super) fn attachments(&self) -> Vec<Weak<Attachment>> {
        self.attached.iter().map(Arc::downgrade).collect()
    }
}

/// The end of a call, as a [`Hook`] sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallEnd {
    /// The handler has answered, perhaps with the service's own `Err`. Or its stream is complete.
    Answered,
    /// The call was refused or has failed, or its stream has broken.
    Failed(Outcome, Cause),
    /// The call was dropped before its end, by its caller or by a network that stops.
    Dropped,
}

/// A [`Hook`] without its type.
trait Erased: Send + Sync {
    fn enter<'a>(&'a self, call: &'a mut CallInfo) -> BoxFuture<'a, Result<(), CallRefusal>>;
    fn leave(&self, call: &CallInfo, end: CallEnd);
}

impl<H: Hook> Erased for H {
    fn enter<'a>(&'a self, call: &'a mut CallInfo) -> BoxFuture<'a, Result<(), CallRefusal>> {
        // The block moves a panic of `before` itself into the first poll.
        Box::pin(async move { self.before(call).await })
    }

    fn leave(&self, call: &CallInfo, end: CallEnd) {
        self.after(call, end);
    }
}

/// The hooks of a server or a client, the outermost first.
#[derive(Clone, Default)]
pub(super) struct Hooks(Option<Arc<[Arc<dyn Erased>]>>);

impl Hooks {
    pub(super) fn add(&mut self, hook: impl Hook) {
        let hook: Arc<dyn Erased> = Arc::new(hook);
        self.0 = Some(self.all().iter().cloned().chain([hook]).collect());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn around(&self, call: CallInfo) -> Hooked {
        Hooked {
            hooks: self.clone(),
            entered: 0,
            call,
            end: CallEnd::Dropped,
        }
    }

    fn all(&self) -> &[Arc<dyn Erased>] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all().len().fmt(f)
    }
}

/// A call within its hooks. Dropping it runs their `after`.
#[derive(Debug)]
pub(super) struct Hooked {
    hooks: Hooks,
    /// The number of hooks whose `before` has begun.
    entered: usize,
    pub(super) call: CallInfo,
    pub(super) end: CallEnd,
}

impl Hooked {
    /// Runs each hook's `before`.
    pub(super) async fn enter(&mut self) -> Result<(), Failure> {
        let method = self.call.method;
        for hook in self.hooks.all() {
            self.entered += 1;
            let mut before = hook.enter(&mut self.call);
            poll_fn(|cx| match rt::caught(|| before.poll_unpin(cx)) {
                Ok(polled) => polled.map_err(CallRefusal::into_failure),
                Err(_) => {
                    // The message could quote a token, so it is neither logged here nor sent.
                    warn!(method, "a hook of a service panicked before a call");
                    Poll::Ready(Err(Failure::not_run(Cause::Panicked, "a hook panicked")))
                }
            })
            .await?;
        }
        Ok(())
    }
}

impl Drop for Hooked {
    fn drop(&mut self) {
        for hook in self.hooks.all()[..self.entered].iter().rev() {
            if rt::caught(|| hook.leave(&self.call, self.end)).is_err() {
                warn!(
                    method = self.call.method,
                    "a hook of a service panicked after a call"
                );
            }
        }
    }
}
