//! The rules of a server for each single call: its hooks, and the limits on size, hops and time.

use std::{future::poll_fn, sync::Once, time::Duration};

use futures::{FutureExt as _, future::OptionFuture};
use mosaik_base::{rt, trace::RpcSpan};
use tracing::warn;

use super::{
    caller::Caller,
    handler::{Ending, Handler, Request, unwanted},
};
use crate::{
    hook::{CallEnd, CallInfo, Hooked, Hooks},
    proto::message::{Cause, Failure, MAX_MESSAGE, Outcome},
};

const DEFAULT_HOPS: u32 = 128;

#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) hooks: Hooks,
    pub(crate) handler_timeout: Option<Duration>,
    pub(crate) max_hops: u32,
    pub(crate) max_request: usize,
    warned_of_hops: Once,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            hooks: Hooks::default(),
            handler_timeout: None,
            max_hops: DEFAULT_HOPS,
            max_request: MAX_MESSAGE,
            warned_of_hops: Once::new(),
        }
    }
}

impl Rules {
    /// Checks a call that has arrived with a request of `len` bytes.
    pub(super) fn check(&self, service: &str, caller: &Caller, len: usize) -> Result<(), Failure> {
        let Self {
            max_hops,
            max_request,
            ..
        } = *self;
        if len > max_request {
            let why =
                format!("the request exceeds the server's `max_request` of {max_request} bytes");
            return Err(Failure::not_run(Cause::TooLarge, why));
        }
        if caller.hops() > max_hops {
            // The first caller has often gone by now, so nobody may see the error.
            let method = caller.method();
            self.warned_of_hops
                .call_once(|| warn!(service, method, "a chain of calls exceeds `max_hops`"));
            let why = format!(
                "the chain of calls exceeds `max_hops` of {max_hops}: look for handlers that call each other"
            );
            return Err(Failure::not_run(Cause::Refused, why));
        }
        Ok(())
    }

    /// Whether calls of this handler need [`run`](Self::run).
    pub(super) fn apply_to(&self, handler: &Handler) -> bool {
        !self.hooks.is_empty() || self.limit(handler).is_some()
    }

    /// Runs a call within the hooks and the time limit.
    pub(super) async fn run(
        &self,
        service: &str,
        handler: &Handler,
        request: Request,
        span: &RpcSpan,
    ) -> Ending {
        let caller = request.caller.clone();
        let call = CallInfo::new(
            service,
            caller.method(),
            Some(caller.peer()),
            caller.metadata().clone(),
        );
        let mut hooked = self.hooks.around(call);
        let ending = match enter(&mut hooked, handler, &caller, span, self.limit(handler)).await {
            Ok(()) => self.run_in_time(service, handler, request, span).await,
            Err(failure) => Err(failure),
        };
        hooked.end = match &ending {
            Ok(_) => CallEnd::Answered,
            Err(failure) => match failure.cause {
                Cause::TimedOut | Cause::Closing
                    if caller.is_dropped_in_time() && !caller.is_cut() =>
                {
                    CallEnd::Dropped
                }
                cause if caller.has_sent_items() => CallEnd::Failed(Outcome::Ran, cause),
                cause => CallEnd::Failed(failure.outcome, cause),
            },
        };
        handler.scoped(&caller, span, || drop(hooked)).and(ending)
    }

    async fn run_in_time(
        &self,
        service: &str,
        handler: &Handler,
        request: Request,
        span: &RpcSpan,
    ) -> Ending {
        let caller = request.caller.clone();
        let mut running = Box::pin(handler.run(request, &caller, span));
        let Some(limit) = self.limit(handler) else {
            return running.await;
        };
        match rt::timeout(limit, &mut running).await {
            Ok(ending) => ending,
            Err(_) if caller.is_streaming() => running.await,
            Err(_) => {
                warn!(
                    service,
                    method = caller.method(),
                    "a handler is dropped at its `handler_timeout`"
                );
                handler.scoped(&caller, span, || drop(running))?;
                let why = format!(
                    "the handler was dropped at its `handler_timeout` of {} ms",
                    limit.as_millis()
                );
                Err(Failure::new(Outcome::MayHaveRun, Cause::TimedOut, why))
            }
        }
    }

    fn limit(&self, handler: &Handler) -> Option<Duration> {
        handler
            .declaration
            .options
            .handler_timeout
            .or(self.handler_timeout)
    }
}

/// Runs the hooks while the caller waits, for at most `limit`. Shows their changes to the handler.
async fn enter(
    hooked: &mut Hooked,
    handler: &Handler,
    caller: &Caller,
    span: &RpcSpan,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    let mut entering = Box::pin(hooked.enter());
    let entered = tokio::select! {
        biased;
        entered = poll_fn(|cx| handler.scoped(caller, span, || entering.poll_unpin(cx))?) => entered,
        () = caller.cancelled() => Err(unwanted(caller, "hooks")),
        Some(()) = OptionFuture::from(limit.map(rt::sleep)) => {
            warn!(method = caller.method(), "a hook is dropped at the `handler_timeout`");
            Err(Failure::not_run(Cause::TimedOut, "a hook was dropped at the `handler_timeout`"))
        }
    };
    handler
        .scoped(caller, span, || drop(entering))
        .and(entered)?;
    if caller.is_cancelled() {
        return Err(unwanted(caller, "hooks"));
    }
    caller.adopt(&hooked.call);
    Ok(())
}
