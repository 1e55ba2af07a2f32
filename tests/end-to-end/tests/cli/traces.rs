//! One trace runs from a gateway through a service into a group's leader.
//!
//! Each test runs all its nodes on its own thread, which has the test's subscriber.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{Stream, StreamExt as _, future::join_all, stream};
use mosaik::Network;
use mosaik_tests::{node, unique, within};
use opentelemetry::{
    Context,
    context::FutureExt as _,
    trace::{
        SpanContext, SpanId, SpanKind, Status, TraceContextExt as _, TraceFlags, TraceState,
        TracerProvider as _,
    },
};
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{SdkTracerProvider, Span, SpanData, SpanProcessor},
};
use tokio::sync::watch;
use tracing::{Instrument as _, info_span, subscriber::DefaultGuard};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::{Layer as _, filter::LevelFilter, layer::SubscriberExt as _};

const SLOW: Duration = Duration::from_millis(30);

#[mosaik::group(name = "till", founders = 2)]
#[derive(Default)]
struct Till {
    cents: u64,
}

#[mosaik::group]
impl Till {
    #[command]
    fn add(&mut self, cents: u64) -> u64 {
        assert!(cents > 0, "nothing to add");
        self.cents += cents;
        self.cents
    }

    #[command]
    fn count(&mut self) {
        std::thread::sleep(SLOW);
    }
}

#[derive(Default)]
struct Shop {
    till: Option<TillClient>,
    /// The contexts in which the handlers have run.
    seen: Arc<Mutex<Vec<SpanContext>>>,
}

#[mosaik::service(name = "shop")]
impl Shop {
    #[call]
    async fn buy(&self, cents: u64) {
        self.note();
        if let Some(till) = &self.till {
            till.add(cents).await.unwrap();
        }
    }

    #[call]
    fn browse(&self) -> impl Stream<Item = u64> {
        stream::iter(0..2).inspect(|_| self.note())
    }

    fn note(&self) {
        let context = Context::current().span().span_context().clone();
        self.seen.lock().unwrap().push(context);
    }
}

/// The spans that have ended.
#[derive(Clone, Debug, Default)]
struct Ended(watch::Sender<Vec<SpanData>>);

impl SpanProcessor for Ended {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        self.0.send_modify(|spans| spans.push(span));
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

impl Ended {
    fn record() -> (Self, DefaultGuard) {
        let ended = Self::default();
        let provider = SdkTracerProvider::builder().with_span_processor(ended.clone());
        let layer = tracing_opentelemetry::layer().with_tracer(provider.build().tracer("test"));
        let subscriber = tracing_subscriber::registry().with(layer.with_filter(LevelFilter::INFO));
        (ended, tracing::subscriber::set_default(subscriber))
    }

    /// Waits for both spans of a call in `parent`, and returns the server's.
    async fn child(&self, parent: &SpanContext, outcome: &str) -> SpanData {
        let client = self.side(parent, SpanKind::Client, outcome).await;
        self.side(&client.span_context, SpanKind::Server, outcome)
            .await
    }

    /// Waits for the child of `parent` with this outcome.
    async fn side(&self, parent: &SpanContext, kind: SpanKind, outcome: &str) -> SpanData {
        let is_it = |it: &&SpanData| {
            it.parent_span_id == parent.span_id() && attribute(it, "mosaik.outcome") == outcome
        };
        let mut spans = self.0.subscribe();
        let spans = within(spans.wait_for(|spans| spans.iter().any(|it| is_it(&it))))
            .await
            .unwrap();
        let child = spans.iter().find(is_it).unwrap().clone();
        assert_eq!(child.span_context.trace_id(), parent.trace_id());
        assert_eq!(child.span_kind, kind);
        let [system, service, method, error] =
            ["rpc.system", "rpc.service", "rpc.method", "error.type"]
                .map(|it| attribute(&child, it));
        assert_eq!(system, "mosaik");
        assert_eq!(attribute(&child, "rpc.system.name"), "mosaik");
        assert_eq!(child.name, format!("{service}/{method}"));
        assert_eq!(
            error,
            if matches!(outcome, "ok" | "cancelled") {
                ""
            } else {
                outcome
            }
        );
        child
    }

    fn count(&self, name: &str) -> usize {
        self.0.borrow().iter().filter(|it| it.name == name).count()
    }
}

fn attribute(span: &SpanData, key: &str) -> String {
    let found = span.attributes.iter().find(|it| it.key.as_str() == key);
    found.map(|it| it.value.to_string()).unwrap_or_default()
}

/// The context of a request that has reached a gateway.
fn incoming(flags: TraceFlags, state: &str) -> SpanContext {
    let state: TraceState = state.parse().unwrap();
    SpanContext::new(7.into(), SpanId::from(9), flags, true, state)
}

fn with_parent(parent: &SpanContext) -> Context {
    Context::new().with_remote_span_context(parent.clone())
}

/// Runs `future` in a new trace, and returns the span's context with the output.
async fn traced<F: Future>(future: F) -> (SpanContext, F::Output) {
    let span = info_span!(parent: None, "request");
    let context = span.context().span().span_context().clone();
    (context, future.instrument(span).await)
}

/// Two members and a third node. The leader's handle comes first.
async fn till() -> ([Network; 3], [TillGroup; 2]) {
    let name = unique("traces");
    let a = node(&name, &[]).await;
    let (b, c) = (node(&name, &[&a]).await, node(&name, &[&a]).await);
    let mut members = [Till::join(&a), Till::join(&b)];
    within(join_all(members.iter().map(|it| it.add(1))))
        .await
        .into_iter()
        .for_each(|it| _ = it.unwrap());
    members.sort_by_key(|it| !it.is_leader());
    ([a, b, c], members)
}

#[tokio::test]
async fn trace_runs_from_gateway_through_service_to_leader() {
    let (ended, _subscriber) = Ended::record();
    let ([a, _b, c], _members) = till().await;
    let shop = Shop {
        till: Some(Till::connect(&c)),
        ..Shop::default()
    };
    let (seen, _serving, shop) = (shop.seen.clone(), shop.serve(&c), Shop::client(&a));

    // Neither an unsampled caller nor the spans of the nodes' own tasks start a trace.
    let unsampled = with_parent(&incoming(TraceFlags::NOT_SAMPLED, ""));
    within(shop.buy(1).with_context(unsampled)).await.unwrap();
    assert_eq!(
        seen.lock().unwrap().pop(),
        Some(incoming(TraceFlags::NOT_SAMPLED, ""))
    );
    within(shop.buy(1)).await.unwrap();
    assert!(seen.lock().unwrap().drain(..).all(|it| !it.is_valid()));
    assert_eq!(
        (ended.count("shop/buy"), ended.count("till/command")),
        (0, 0)
    );

    let request = incoming(TraceFlags::SAMPLED, "rojo=00f067aa,congo=t61rc");
    within(shop.buy(5).with_context(with_parent(&request)))
        .await
        .unwrap();
    let call = ended.child(&request, "ok").await;
    assert_eq!(call.name, "shop/buy");
    assert_eq!(seen.lock().unwrap().pop(), Some(call.span_context.clone()));
    let command = ended.child(&call.span_context, "ok").await;
    assert_eq!(command.name, "till/command");
    assert_eq!(command.span_context.trace_state(), request.trace_state());

    let (request, items) = within(traced(shop.browse().count())).await;
    let stream = ended.child(&request, "ok").await.span_context;
    assert_eq!(*seen.lock().unwrap(), vec![stream; items]);
}

#[tokio::test]
async fn leader_records_each_command_on_each_route() {
    let (ended, _subscriber) = Ended::record();
    let (nodes, [leader, follower]) = till().await;
    // One client's member leads, and one client's member forwards. The third client is on another node.
    let clients = nodes.each_ref().map(Till::connect);
    let add = async |route: usize, cents| match route {
        0 => leader.add(cents).await,
        1 => follower.add(cents).await,
        _ => clients[route - 2].add(cents).await,
    };
    for route in 0..5 {
        let (request, added) = within(traced(add(route, 1))).await;
        let command = ended.child(&request, "ok").await;
        assert!(added.is_ok() && attribute(&command, "mosaik.commands") == "1");

        // Only every second call is traced, and one call panics in the middle of a batch.
        let call = async |at: u64| match at % 2 {
            0 => (None, add(route, 1).await),
            _ => {
                let (request, added) = traced(add(route, u64::from(at != 41))).await;
                (Some(request), added)
            }
        };
        let mut is_batched = false;
        for (request, added) in within(join_all((0..60).map(call))).await {
            let Some(request) = request else { continue };
            let outcome = if added.is_ok() { "ok" } else { "panicked" };
            let command = ended.child(&request, outcome).await;
            assert_eq!(command.status == Status::Unset, added.is_ok());
            is_batched |= attribute(&command, "mosaik.commands") != "1";
        }
        assert!(is_batched, "route {route}");
    }
    let is_applied = |it: &&SpanData| {
        it.span_kind == SpanKind::Server && attribute(it, "mosaik.outcome") == "ok"
    };
    let spans = ended.0.borrow().clone();
    let parents = spans.iter().filter(is_applied).map(|it| it.parent_span_id);
    assert_eq!(parents.collect::<HashSet<_>>().len(), 5 * 30);

    let (request, counted) = within(traced(follower.count())).await;
    let command = ended.child(&request, "ok").await;
    let took = command.end_time.duration_since(command.start_time).unwrap();
    assert!(counted.is_ok() && took >= SLOW, "{took:?}");
}

#[tokio::test]
async fn node_without_exporter_forwards_context() {
    let network = node(&unique("no exporter"), &[]).await;
    let shop = Shop::default();
    let (seen, _serving) = (shop.seen.clone(), shop.serve(&network));
    let entries: Vec<_> = (0..3)
        .map(|n| format!("v{n}={}", "x".repeat(200)))
        .collect();
    let request = incoming(TraceFlags::SAMPLED, &entries.join(","));
    let call = Shop::client(&network)
        .buy(1)
        .with_context(with_parent(&request));
    within(call).await.unwrap();
    let expected = incoming(TraceFlags::SAMPLED, &entries[..2].join(","));
    assert_eq!(*seen.lock().unwrap(), [expected]);
}

#[tokio::test]
async fn sampling_decision_holds_through_nested_calls() {
    let (ended, _subscriber) = Ended::record();
    let network = node(&unique("sampling"), &[]).await;
    let services = network.services();
    let _back = services.serve("back", |(): ()| async {}.instrument(info_span!("work")));
    let back = services.client::<(), ()>("back");
    let _front = services.serve("front", move |(): ()| {
        back.call(()).instrument(info_span!("work"))
    });
    let front = services.client::<(), Result<(), mosaik::services::CallError>>("front");
    for (flags, spans) in [(TraceFlags::NOT_SAMPLED, 0), (TraceFlags::SAMPLED, 2)] {
        let call = front
            .call(())
            .with_context(with_parent(&incoming(flags, "")));
        within(call).await.unwrap().unwrap();
        assert_eq!(ended.count("work"), spans);
    }
}

#[tokio::test]
async fn client_records_calls_that_reach_no_server() {
    let (ended, _subscriber) = Ended::record();
    let network = node(&unique("no server"), &[]).await;
    let shop = Shop::client(&network);
    let (request, _) = traced(shop.with_timeout(SLOW).buy(1)).await;
    let failed = ended.side(&request, SpanKind::Client, "unavailable").await;
    assert_eq!(failed.status, Status::error("unavailable"));
    let (request, _) = traced(tokio::time::timeout(SLOW, shop.buy(1))).await;
    ended.side(&request, SpanKind::Client, "cancelled").await;
}
