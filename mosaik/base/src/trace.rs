//! Reads a caller's trace context, and records the spans of calls and commands.
//!
//! Without the feature `otel`, a node has no current context and records no span.

pub use crate::wire::trace_context::TraceContext;
#[cfg(not(feature = "otel"))]
pub use disabled::RpcSpan;
#[cfg(feature = "otel")]
pub use otel::RpcSpan;

#[cfg(feature = "otel")]
mod otel {
    use std::{
        fmt,
        sync::{Arc, OnceLock},
    };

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
        /// The current span, sampled or not. Outside a span, this only reads a thread-local value.
        pub fn current() -> Option<Self> {
            Self::current_if(|_| true)
        }

        /// The current span, if it is sampled. This suffices for a receiver that runs no code in the context.
        pub fn current_sampled() -> Option<Self> {
            Self::current_if(SpanContext::is_sampled)
        }

        fn current_if(is_wanted: fn(&SpanContext) -> bool) -> Option<Self> {
            let span = Context::map_current(|context| {
                let span = context.span();
                let span = span.span_context();
                (span.is_valid() && is_wanted(span)).then(|| span.clone())
            });
            span.filter(|span| !is_of_node(span)).as_ref().map(Self::of)
        }

        fn of(span: &SpanContext) -> Self {
            let mut state = span.trace_state().header();
            while state.len() > MAX_STATE {
                state.truncate(state.rfind(',').unwrap_or(0));
            }
            Self(Box::new(Headers {
                trace_id: span.trace_id().to_bytes(),
                span_id: span.span_id().to_bytes(),
                flags: span.trace_flags().to_u8(),
                state,
            }))
        }

        fn is_sampled(&self) -> bool {
            TraceFlags::new(self.0.flags).is_sampled()
        }

        fn as_parent(&self, is_remote: bool) -> Context {
            Context::new().with_remote_span_context(SpanContext::new(
                TraceId::from_bytes(self.0.trace_id),
                SpanId::from_bytes(self.0.span_id),
                TraceFlags::new(self.0.flags),
                is_remote,
                // The recommendation discards an invalid state, and keeps the parent.
                self.0.state.parse().unwrap_or_default(),
            ))
        }
    }

    /// Whether `span` is a span that labels the logs of mosaik's own tasks. Its trace would last as long as the node.
    fn is_of_node(span: &SpanContext) -> bool {
        let current = Span::current();
        let target = current.metadata().map_or("", |metadata| metadata.target());
        let root = target.split("::").next().unwrap_or_default();
        crate::CRATES.contains(&root)
            && target != TARGET
            && current.context().span().span_context().span_id() == span.span_id()
    }

    /// One side of a call or a command. The span ends when its last clone is dropped. The default is no span.
    #[derive(Clone, Debug, Default)]
    pub struct RpcSpan(Option<Arc<Open>>);

    #[derive(Debug)]
    struct Open {
        /// Disabled if the caller is not sampled.
        span: Span,
        parent: Context,
        /// The outcome, and whether it is an error.
        outcome: OnceLock<(&'static str, bool)>,
    }

    impl RpcSpan {
        /// Starts a child of a remote caller's span. Behind an unsampled caller, it only passes on the context.
        pub fn server(parent: &TraceContext, service: &str, method: &str) -> Self {
            let span = match parent.is_sampled() {
                true => {
                    info_span!(target: TARGET, "serve", otel.name = %format_args!("{service}/{method}"), otel.kind = "server")
                }
                false => Span::none(),
            };
            Self::start(span, parent.as_parent(true), service, method)
        }

        /// Starts a child of a local span, if that span is sampled.
        pub fn client(parent: Option<&TraceContext>, service: &str, method: &str) -> Self {
            let Some(parent) = parent.filter(|parent| parent.is_sampled()) else {
                return Self(None);
            };
            // With a parent in `tracing`, an answer stream would keep the caller's span open.
            let span = info_span!(target: TARGET, parent: None, "call", otel.name = %format_args!("{service}/{method}"), otel.kind = "client");
            Self::start(span, parent.as_parent(false), service, method)
        }

        fn start(span: Span, parent: Context, service: &str, method: &str) -> Self {
            // This fails if the node exports no spans. `in_scope` then passes on the caller's context.
            drop(span.set_parent(parent.clone()));
            let span = Self(Some(Arc::new(Open {
                span,
                parent,
                outcome: OnceLock::new(),
            })));
            span.set("rpc.system.name", "mosaik");
            span.set("rpc.system", "mosaik");
            span.set("rpc.service", service);
            span.set("rpc.method", method);
            span
        }

        pub fn is_recorded(&self) -> bool {
            self.0.as_ref().is_some_and(|call| !call.span.is_disabled())
        }

        /// The context for the children of this span.
        pub fn context(&self) -> Option<TraceContext> {
            self.0
                .as_ref()
                .and_then(|_| self.in_scope(TraceContext::current))
        }

        /// Adds an attribute.
        pub fn set(&self, key: &'static str, value: impl fmt::Display) {
            if let Some(open) = &self.0
                && self.is_recorded()
            {
                open.span.set_attribute(key, value.to_string());
            }
        }

        /// The first outcome stays. A span without an outcome ends as cancelled.
        pub fn set_outcome(&self, outcome: &'static str, is_error: bool) {
            if let Some(open) = &self.0 {
                open.outcome.get_or_init(|| (outcome, is_error));
            }
        }

        /// Runs `run` in this span, or else in the current context.
        pub fn around<T>(&self, run: impl FnOnce() -> T) -> T {
            match self.0 {
                Some(_) => self.in_scope(run),
                None => run(),
            }
        }

        /// Runs `run` in this span. Without a span, `run` is in no trace, not even in the trace of the node's task.
        pub fn in_scope<T>(&self, run: impl FnOnce() -> T) -> T {
            let (_attached, _entered) = match self.0.as_deref() {
                Some(open) => (Some(open.parent.clone().attach()), Some(open.span.enter())),
                None if Context::map_current(Context::has_active_span) => {
                    (Some(Context::new().attach()), None)
                }
                None => (None, None),
            };
            run()
        }
    }

    impl Drop for Open {
        fn drop(&mut self) {
            let (outcome, is_error) = self.outcome.take().unwrap_or(("cancelled", false));
            self.span.set_attribute("mosaik.outcome", outcome);
            if is_error {
                self.span.set_attribute("error.type", outcome);
                self.span.set_status(Status::error(outcome));
            }
        }
    }
}

#[cfg(not(feature = "otel"))]
#[allow(clippy::unused_self, reason = "the signatures are those of `otel`")]
mod disabled {
    use std::fmt;

    use super::TraceContext;

    impl TraceContext {
        pub fn current() -> Option<Self> {
            None
        }

        pub fn current_sampled() -> Option<Self> {
            None
        }
    }

    #[derive(Clone, Debug, Default)]
    pub struct RpcSpan(());

    impl RpcSpan {
        pub fn server(_: &TraceContext, _: &str, _: &str) -> Self {
            Self(())
        }

        pub fn client(_: Option<&TraceContext>, _: &str, _: &str) -> Self {
            Self(())
        }

        pub fn is_recorded(&self) -> bool {
            false
        }

        pub fn context(&self) -> Option<TraceContext> {
            None
        }

        pub fn around<T>(&self, run: impl FnOnce() -> T) -> T {
            run()
        }

        pub fn set(&self, _: &'static str, _: impl fmt::Display) {}

        pub fn set_outcome(&self, _: &'static str, _: bool) {}

        pub fn in_scope<T>(&self, run: impl FnOnce() -> T) -> T {
            run()
        }
    }
}
