//! Runs the hooks of a client around a call with all its attempts.

use mosaik_base::{id::PeerId, rt};

use super::{attempts::Request, routes::Target};
use crate::{
    error::CallError,
    hook::{CallEnd, CallInfo, Hooked},
    proto::{
        message::{Cause, Failure},
        metadata::MAX_METADATA,
    },
    tallies,
};

/// The hooks that wait for the end of a call, if the client has any. Dropping it ends the call for them.
#[derive(Debug, Default)]
pub(super) struct Around(Option<Box<Hooked>>);

impl Around {
    /// Runs the hooks, and checks the metadata that they leave.
    pub(super) async fn enter(request: &mut Request) -> Result<Self, CallError> {
        let mut around = Self::default();
        let entered = match request.lease.0.config.hooks.is_empty() {
            true => Ok(()),
            false => Box::pin(around.run_hooks(request)).await,
        };
        match entered.and_then(|()| check_metadata(request)) {
            Ok(()) => Ok(around),
            Err(failure) => Err(around.failed(unsent(request, failure))),
        }
    }

    pub(super) fn answered_by(&mut self, server: PeerId) {
        if let Some(hooked) = &mut self.0 {
            hooked.call.peer = Some(server);
        }
    }

    pub(super) fn complete(&mut self) {
        if let Some(mut hooked) = self.0.take() {
            hooked.end = CallEnd::Answered;
        }
    }

    pub(super) fn failed(&mut self, error: CallError) -> CallError {
        if let Some(mut hooked) = self.0.take() {
            hooked.call.peer = error.peer().or(hooked.call.peer);
            hooked.end = CallEnd::Failed(error.outcome(), error.cause());
        }
        error
    }

    async fn run_hooks(&mut self, request: &mut Request) -> Result<(), Failure> {
        let routes = &request.lease.0;
        let deadline = request.deadline;
        let peer = match request.target {
            Target::Peer(peer) => Some(peer),
            _ => None,
        };
        let method = routes.methods()[request.method].options.name;
        let call = CallInfo::new(
            &routes.config.name,
            method,
            peer,
            request.extras.metadata.clone(),
        );
        let hooked = self.0.insert(Box::new(routes.config.hooks.around(call)));
        let entered = rt::timeout_at(deadline.at, hooked.enter()).await;
        request.extras.metadata = hooked.call.metadata().clone();
        entered.unwrap_or_else(|_| {
            Err(Failure::not_run(
                Cause::TimedOut,
                "the deadline passed in the client's hooks",
            ))
        })
    }
}

fn check_metadata(request: &Request) -> Result<(), Failure> {
    match request.extras.metadata.size() {
        ..=MAX_METADATA => Ok(()),
        size => Err(Failure::not_run(
            Cause::TooLarge,
            format!("the metadata has {size} bytes, and the limit is {MAX_METADATA}"),
        )),
    }
}

/// Counts a call that has failed before its first attempt.
fn unsent(request: &Request, failure: Failure) -> CallError {
    let routes = &request.lease.0;
    let method = request.method;
    let verdict = tallies::of_failure(&failure);
    let span = routes.span(request.trace.as_ref(), method);
    span.set_outcome(verdict.name(), true);
    routes.tallies[method].record(verdict, request.deadline.began.elapsed());
    let service = &routes.config.name;
    let method = routes.methods()[method].options.name;
    CallError::new(&format!("{service}.{method}"), None, failure)
}
