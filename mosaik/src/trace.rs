//! Reads a caller's trace context, and records the spans of calls and commands.
//!
//! Without the feature `otel`, a node has no current context and records no span.

pub(crate) use crate::wire::trace_context::TraceContext;
#[cfg(not(feature = "otel"))]
pub(crate) use disabled::ServerSpan;
#[cfg(feature = "otel")]
pub(crate) use otel::ServerSpan;

#[cfg(feature = "otel")]
mod otel {
    use std::{fmt, sync::Arc};

    use opentelemetry::{
        Context,
        trace::{SpanContext, SpanId, Status, TraceContextExt as _, TraceFlags, TraceId},
    };
    use tracing::{Span, info_span};
    use tracing_opentelemetry::OpenTelemetrySpanExt as _;

    use crate::wire::trace_context::{Headers, MAX_STATE, TraceContext};

    /// The target of the spans of calls and commands.
    const TARGET: &str = "mosaik::trace";

    impl TraceContext {
        /// The current span, if it is sampled. Otherwise this only reads a thread-local value.
        pub(crate) fn current() -> Option<Self> {
            let span = Context::map_current(|context| {
                let span = context.span();
                let span = span.span_context();
                (span.is_sampled() && span.is_valid()).then(|| span.clone())
            });
            let span = span.filter(|span| !is_of_node(span))?;
            let mut state = span.trace_state().header();
            while state.len() > MAX_STATE {
                state.truncate(state.rfind(',').unwrap_or(0));
            }
            Some(Self(Box::new(Headers {
                trace_id: span.trace_id().to_bytes(),
                span_id: span.span_id().to_bytes(),
                flags: span.trace_flags().to_u8(),
                state,
            })))
        }

        fn remote(&self) -> Context {
            Context::new().with_remote_span_context(SpanContext::new(
                TraceId::from_bytes(self.0.trace_id),
                SpanId::from_bytes(self.0.span_id),
                TraceFlags::new(self.0.flags),
                true,
                // The recommendation discards an invalid state, and keeps the parent.
                self.0.state.parse().unwrap_or_default(),
            ))
        }
    }

    /// Whether `span` is a span that labels the logs of mosaik's own tasks. Its trace would last as long as the node.
    fn is_of_node(span: &SpanContext) -> bool {
        let current = Span::current();
        let target = current.metadata().map_or("", |it| it.target());
        target.starts_with("mosaik::")
            && target != TARGET
            && current.context().span().span_context().span_id() == span.span_id()
    }

    /// The work for one caller. The span ends when its last clone is dropped. The default is no span.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct ServerSpan(Option<Arc<(Span, Context)>>);

    impl ServerSpan {
        /// Starts a child of the caller's span.
        pub(crate) fn new(parent: &TraceContext, name: fmt::Arguments<'_>) -> Self {
            let span = info_span!(target: TARGET, "serve", otel.name = %name, otel.kind = "server");
            let parent = parent.remote();
            // This fails if the node exports no spans. `in_scope` then passes on the caller's context.
            drop(span.set_parent(parent.clone()));
            Self(Some(Arc::new((span, parent))))
        }

        /// Adds an attribute.
        pub(crate) fn set(&self, key: &'static str, value: impl fmt::Display) {
            if let Some((span, _)) = self.0.as_deref() {
                span.set_attribute(key, value.to_string());
            }
        }

        pub(crate) fn set_outcome(&self, outcome: &'static str, is_error: bool) {
            self.set("mosaik.outcome", outcome);
            if let Some((span, _)) = self.0.as_deref().filter(|_| is_error) {
                span.set_status(Status::error(outcome));
            }
        }

        /// Runs `run` in this span. Without a span, `run` is in no trace, not even in the trace of the node's task.
        pub(crate) fn in_scope<T>(&self, run: impl FnOnce() -> T) -> T {
            let (_attached, _entered) = match self.0.as_deref() {
                Some((span, parent)) => (Some(parent.clone().attach()), Some(span.enter())),
                None if Context::map_current(Context::has_active_span) => {
                    (Some(Context::new().attach()), None)
                }
                None => (None, None),
            };
            run()
        }
    }
}

#[cfg(not(feature = "otel"))]
#[allow(clippy::unused_self, reason = "the signatures are those of `otel`")]
mod disabled {
    use std::fmt;

    use super::TraceContext;

    impl TraceContext {
        pub(crate) fn current() -> Option<Self> {
            None
        }
    }

    #[derive(Clone, Debug, Default)]
    pub(crate) struct ServerSpan(());

    impl ServerSpan {
        pub(crate) fn new(_: &TraceContext, _: fmt::Arguments<'_>) -> Self {
            Self(())
        }

        pub(crate) fn set(&self, _: &'static str, _: impl fmt::Display) {}

        pub(crate) fn set_outcome(&self, _: &'static str, _: bool) {}

        pub(crate) fn in_scope<T>(&self, run: impl FnOnce() -> T) -> T {
            run()
        }
    }
}
