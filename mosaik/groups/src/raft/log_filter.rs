//! Keeps openraft's messages out of the application's log.
//!
//! openraft logs each vote at INFO, and warns about each heartbeat that an absent member misses. The
//! driver reports the same facts once. So openraft's code runs under a subscriber that drops openraft's
//! events, and passes all others to the application's subscriber. Commands run in openraft's tasks, and
//! their events pass too.
//!
//! An application that enables the target `openraft` at DEBUG gets all its messages.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use tracing::{
    Dispatch, Event, Level, Metadata, Subscriber, dispatcher,
    instrument::WithSubscriber as _,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
    subscriber::{Interest, NoSubscriber},
};
use tracing_core::span::Current;

/// The filter of one node. To create a subscriber is slow, because `tracing` then visits every call site.
#[derive(Clone, Debug, Default)]
pub(super) struct LogFilter(Arc<OnceLock<Dispatch>>);

impl LogFilter {
    /// Returns the filter for a Raft that starts now.
    pub(super) fn current(&self) -> Quiet {
        let inner = dispatcher::get_default(Clone::clone);
        if inner.is::<NoSubscriber>() || tracing::event_enabled!(target: "openraft", Level::DEBUG) {
            return Quiet(None);
        }
        let filter = self.0.get_or_init(|| Dispatch::new(WithoutOpenraft(inner)));
        Quiet(Some(filter.clone()))
    }
}

/// Runs code under the filter, if there is one.
#[derive(Clone, Debug)]
pub(super) struct Quiet(Option<Dispatch>);

impl Quiet {
    /// The filter under which the caller runs.
    pub(super) fn inherited() -> Self {
        Self(dispatcher::get_default(|dispatch| {
            dispatch.is::<WithoutOpenraft>().then(|| dispatch.clone())
        }))
    }

    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        match &self.0 {
            Some(filter) => dispatcher::with_default(filter, work),
            None => work(),
        }
    }

    pub(super) fn boxed<'a, F: Future + Send + 'a>(&self, future: F) -> BoxFuture<'a, F::Output> {
        let future: BoxFuture<'a, F::Output> = Box::pin(future);
        match &self.0 {
            Some(filter) => Box::pin(future.with_subscriber(filter.clone())),
            None => future,
        }
    }
}

/// Passes everything but openraft's events to the application's subscriber.
struct WithoutOpenraft(Dispatch);

fn is_dropped(metadata: &Metadata<'_>) -> bool {
    let root = metadata.target().split("::").next();
    metadata.is_event() && matches!(root, Some("openraft" | "openraft_rt"))
}

impl Subscriber for WithoutOpenraft {
    /// `tracing` merges the interests of all subscribers, so another answer would slow the application down.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.register_callsite(metadata)
    }

    /// `tracing` takes the highest level of all subscribers, and asks the application's subscriber itself.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !is_dropped(metadata) && self.0.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if !is_dropped(event.metadata()) {
            self.0.event(event);
        }
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }

    fn current_span(&self) -> Current {
        self.0.current_span()
    }
}
