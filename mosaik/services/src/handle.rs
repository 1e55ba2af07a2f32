//! The public handles for creating servers and clients.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, Stream, future::BoxFuture};
use mosaik_base::{
    compact::Opaque,
    error_text::ErrorText,
    rt::{self, Instant, lock, watch},
    status,
};
use mosaik_net::{
    declare::Draft,
    mesh::Mesh,
    transport::{Connection, tcp::TcpCarrier},
};
use tokio::sync::mpsc;

use super::{
    client::{Client, ClientBuilder},
    condition::When,
    error::CallRefusal,
    explanation::{Explained as _, ServiceExplanation},
    hook::Hook,
    method::{self, Method, MethodOptions},
    node::Node,
    problems,
    proto::{gate::Limits, message::MAX_MESSAGE},
    requirements::{Requirements, requirement_setters},
    server::{
        Caller, Items,
        function::Function,
        handler::Handler,
        rules::Rules,
        state::{Config, Server},
    },
    status::{client_statuses, server_statuses},
    value::{Message, Types},
};

const DEFAULT_GRACE: Duration = Duration::from_secs(5);
/// A `Serving` that is dropped within this time was probably never bound to a variable.
const DROPPED_AT_ONCE: Duration = Duration::from_millis(5);

/// Serves and calls services without the attribute. Returned by `Network::services`.
///
/// ```
/// # #[tokio::main] async fn main() -> anyhow::Result<()> {
/// # let network = mosaik::Network::builder(mosaik::NetworkId::random()).no_env().offline().build().await?;
/// let serving = network.services().serve("double", |n: u64| async move { n * 2 });
/// let double = network.services().client::<u64, u64>("double");
/// assert_eq!(double.call(21).await?, 42);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Services(Arc<Node>);

impl Services {
    #[doc(hidden)]
    pub fn start(mesh: Mesh, connections: mpsc::Receiver<Connection>, tcp: TcpCarrier) -> Self {
        Self(Node::start(mesh, connections, tcp))
    }

    /// Serves one method, [`Method::DEFAULT`], with the default options.
    ///
    /// Use this if the name is known only at run time. Otherwise prefer `#[mosaik::service]`,
    /// which generates `serve` and a typed client.
    pub fn serve<Req: Message, Res: Message, F: Future<Output = Res> + Send + 'static>(
        &self,
        name: impl Into<String>,
        handler: impl Fn(Req) -> F + Send + Sync + 'static,
    ) -> Serving {
        let builder = self.server_builder(name);
        builder
            .call(Method::DEFAULT, move |_, request| handler(request))
            .serve()
    }

    /// Returns a client for [`serve`](Self::serve), with the default options.
    pub fn client<Req: Message, Res: Message>(
        &self,
        name: impl Into<String>,
    ) -> Client<Method<Req, Res>> {
        let builder = self.client_builder(name);
        builder.call(Method::<Req, Res>::DEFAULT).build().cast()
    }

    /// Returns a builder for a server with several methods, answer streams or options. If the names are constants,
    /// prefer `#[mosaik::service]`.
    pub fn server_builder(&self, name: impl Into<String>) -> ServerBuilder {
        ServerBuilder::new(&self.0, name.into())
    }

    /// Returns a builder for a client with several methods, answer streams or options. If the names are constants,
    /// prefer the client that `#[mosaik::service]` generates.
    pub fn client_builder(&self, name: impl Into<String>) -> ClientBuilder {
        ClientBuilder::new(&self.0, name.into())
    }

    #[cfg(any(test, feature = "test-support"))]
    #[doc(hidden)]
    pub fn node(&self) -> &Node {
        &self.0
    }

    #[doc(hidden)]
    pub fn explain(&self) -> Vec<ServiceExplanation> {
        let (servers, clients) = self.0.facts();
        let names = self.0.mesh.discovery.names();
        let servers = servers
            .into_iter()
            .map(|server| ServiceExplanation::of_server(server, &names));
        let asked = self.0.asked();
        let clients = clients
            .into_iter()
            .map(|client| ServiceExplanation::of_client(client, &asked, &names));
        servers.chain(clients).collect()
    }

    /// One item for each service that this node serves, and for each service that it calls. Also the problems of their servers.
    #[doc(hidden)]
    pub fn status(
        &self,
    ) -> (
        Vec<status::Server>,
        Vec<status::Client>,
        Vec<status::Problem>,
    ) {
        let (servers, clients) = self.0.facts();
        let served = lock(&self.0.served).read();
        let called = lock(&self.0.called).read();
        let asked = self.0.asked();
        let mut found: Vec<_> = servers.iter().flat_map(problems::of_server).collect();
        for (service, methods) in &asked {
            found.extend(problems::of_methods(service, methods));
        }
        (
            server_statuses(servers, served),
            client_statuses(clients, called, &asked),
            found,
        )
    }

    /// Asks a server on another node for the methods of a service.
    #[doc(hidden)]
    pub async fn methods(
        &self,
        name: &str,
        server: mosaik_base::id::PeerId,
    ) -> Result<Vec<super::DynamicMethod>, ErrorText> {
        super::DynamicMethod::list(self.0.clone(), name, server).await
    }

    #[doc(hidden)]
    pub async fn draft(&self, name: &str, asker: Option<&Connection>) -> Result<Draft, ErrorText> {
        self.0.draft(name, asker).await
    }

    /// Closes all servers. Each gets its grace period, but at most `limit`.
    #[doc(hidden)]
    pub async fn close(&self, limit: Duration) {
        self.0.close(limit).await;
    }

    /// Completes if [`close`](Self::close), with the same `limit`, waits only for open streams.
    #[doc(hidden)]
    pub async fn only_streams_left(&self, limit: Duration) {
        self.0.only_streams_left(limit).await;
    }

    /// Lets the servers announce whether their node is ready.
    #[doc(hidden)]
    pub fn follow_readiness(
        &self,
        is_ready: impl Fn() -> bool + Send + Sync + 'static,
        changes: watch::Receiver<()>,
    ) {
        self.0.offers.follow(Box::new(is_ready), changes);
    }

    #[doc(hidden)]
    pub fn has_servers(&self) -> bool {
        self.0.has_servers()
    }

    /// Frees the remaining calls, after the network's tasks have ended.
    #[doc(hidden)]
    pub fn clear(&self) {
        self.0.clear();
    }
}

/// The methods and options of a server.
///
/// Each limit counts the calls of all callers. Of the queue, the streams and the bytes, no caller holds more than
/// it leaves free. So a single caller gets half of them.
#[derive(Debug)]
#[must_use = "nothing is served before `serve`"]
pub struct ServerBuilder {
    settings: Opaque<Settings>,
}

#[derive(Debug)]
struct Settings {
    node: Arc<Node>,
    name: String,
    handlers: Vec<(MethodOptions, Types, Function)>,
    limits: Limits,
    rules: Rules,
    grace: Duration,
    requirements: Requirements,
}

impl ServerBuilder {
    fn new(node: &Arc<Node>, name: String) -> Self {
        let settings = Settings {
            node: node.clone(),
            name,
            handlers: Vec::new(),
            limits: Limits::default(),
            rules: Rules::default(),
            grace: DEFAULT_GRACE,
            requirements: Requirements::NONE,
        };
        Self {
            settings: Opaque::new(settings),
        }
    }

    /// Adds a method with one answer. Each call runs in its own task.
    pub fn call<Req: Message, Res: Message, F: Future<Output = Res> + Send + 'static>(
        self,
        method: Method<Req, Res>,
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        let types = &const { Types::of::<Res, Req>() };
        self.with_handler(method.options, types, Function::of_call(handler))
    }

    /// Like [`call`](Self::call), but the handler may refuse a call, or send it to another server.
    pub fn refusable_call<
        Req: Message,
        Res: Message,
        F: Future<Output = Result<Res, CallRefusal>> + Send + 'static,
    >(
        self,
        method: Method<Req, Res>,
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        let types = &const { Types::of::<Res, Req>() };
        self.with_handler(method.options, types, Function::of_refusable_call(handler))
    }

    /// Adds a method with an answer stream. The stream is polled as fast as the caller reads.
    pub fn stream<Req: Message, Item: Message, S: Stream<Item = Item> + Send + 'static>(
        self,
        method: Method<Req, Item>,
        handler: impl Fn(Caller, Req) -> S + Send + Sync + 'static,
    ) -> Self {
        self.borrowing_stream(method, move |caller, request, items| {
            items.send_all(handler(caller, request))
        })
    }

    /// Like [`stream`](Self::stream), but the handler is asynchronous, and may refuse a call or send it to another server.
    pub fn refusable_stream<
        Req: Message,
        Item: Message,
        S: Stream<Item = Item> + Send + 'static,
        F: Future<Output = Result<S, CallRefusal>> + Send + 'static,
    >(
        self,
        method: Method<Req, Item>,
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        self.borrowing_stream(method, move |caller, request, items| {
            handler(caller, request).then(|opened| async move {
                match opened {
                    Ok(stream) => items.send_all(stream).await,
                    Err(refusal) => items.refuse(refusal),
                }
            })
        })
    }

    /// Adds a method that answers with a stream, or else with the service's own error. See [`Client::fallible_stream`].
    pub fn fallible_stream<
        Req: Message,
        Item: Message,
        E: Message,
        S: Stream<Item = Item> + Send + 'static,
        F: Future<Output = Result<S, E>> + Send + 'static,
    >(
        self,
        method: Method<Req, Result<Item, E>>,
        handler: impl Fn(Caller, Req) -> F + Send + Sync + 'static,
    ) -> Self {
        self.borrowing_stream(method, move |caller, request, items| {
            handler(caller, request).then(|opened| items.send_fallible(opened))
        })
    }

    #[doc(hidden)]
    pub fn borrowing_stream<
        Req: Message,
        Item: Message,
        F: Future<Output = Items<Item>> + Send + 'static,
    >(
        self,
        method: Method<Req, Item>,
        handler: impl Fn(Caller, Req, Items<Item>) -> F + Send + Sync + 'static,
    ) -> Self {
        let types = &const { Types::of::<Item, Req>() };
        self.with_handler(method.options, types, Function::of_stream(handler))
    }

    fn with_handler(mut self, options: MethodOptions, types: &Types, function: Function) -> Self {
        self.settings.handlers.push((options, *types, function));
        self
    }

    /// Sets the number of handlers that run at once, without streams. Default 1,024, at least 1.
    pub fn max_concurrent(mut self, calls: usize) -> Self {
        self.settings.limits.concurrent = calls.max(1);
        self
    }

    /// Sets the number of calls that wait for a handler. Default 4,096.
    pub fn max_queued(mut self, calls: usize) -> Self {
        self.settings.limits.queued = calls;
        self
    }

    /// Sets the number of open answer streams. Default 4,096.
    pub fn max_streams(mut self, streams: usize) -> Self {
        self.settings.limits.streams = streams;
        self
    }

    /// Sets the encoded size of all requests that run or wait, in bytes. Default 512 MiB.
    pub fn max_bytes(mut self, bytes: usize) -> Self {
        self.settings.limits.bytes = bytes;
        self
    }

    /// Sets the encoded size of one request, in bytes. The default and the most is [`MAX_MESSAGE`].
    ///
    /// A larger request fails as [`TooLarge`](super::Cause::TooLarge). The server neither awaits nor keeps its rest.
    pub fn max_request(mut self, bytes: usize) -> Self {
        self.settings.rules.max_request = bytes.min(MAX_MESSAGE);
        self
    }

    /// Sets the longest chain of calls from handler to handler that may end here. Default 128, at least 1.
    ///
    /// A call with more [hops](Caller::hops) is [refused](super::Cause::Refused), which ends a cycle of calls.
    ///
    /// A cycle that branches would make far too many calls before that. So from the ninth hop on,
    /// the calls of a handler inherit its deadline even if it isn't idempotent. In a task that the
    /// handler spawns, the count starts again, unless you make the call with
    /// `on_behalf_of(caller)`.
    pub fn max_hops(mut self, hops: u32) -> Self {
        self.settings.rules.max_hops = hops.max(1);
        self
    }

    /// Drops a handler that has run for this long, even if it is not idempotent. By default, there is no limit.
    ///
    /// The call fails as "may have run". The limit ends when a handler returns its answer stream. The hooks
    /// before a handler have the same limit once more.
    pub fn handler_timeout(mut self, limit: Duration) -> Self {
        self.settings.rules.handler_timeout = Some(limit);
        self
    }

    /// Adds a hook around each handler, inside the earlier hooks. Calls from this node pass it too.
    pub fn hook(mut self, hook: impl Hook) -> Self {
        self.settings.rules.hooks.add(hook);
        self
    }

    /// Sets how long a closing server waits for its calls and answer streams. Default 5 s.
    ///
    /// An endless stream takes all of that time, unless it ends at [`Caller::closing`].
    pub fn grace(mut self, grace: Duration) -> Self {
        self.settings.grace = grace;
        self
    }

    requirement_setters!();
    mosaik_base::schema::samples_setter!();

    /// Starts the server, and announces it in the catalog.
    ///
    /// If a type cannot be sent, or the node serves this name already, the server is refused. It then logs a
    /// warning and stays offline, and [`Serving::explain`] has the reason.
    pub fn serve(self) -> Serving {
        let settings = self.settings.into_inner();
        let counted = |mut handler: Handler| {
            let method = &handler.declaration.signature.name;
            handler.tally = lock(&settings.node.served).get(&settings.name, method);
            Arc::new(handler)
        };
        let handlers = settings
            .handlers
            .into_iter()
            .map(|(options, types, function)| Handler::new(options, &types, function).map(counted));
        let handlers: Result<Vec<_>, _> = handlers.collect();
        let checked = method::check_name(&settings.name).and_then(|()| match &handlers {
            Ok(handlers) => method::check_methods(
                handlers
                    .iter()
                    .map(|handler| handler.declaration.options.name),
            ),
            Err(reason) => Err(reason.clone()),
        });
        let config = Config {
            peer: settings.node.mesh.me,
            name: settings.name,
            handlers: handlers.unwrap_or_default(),
            limits: settings.limits,
            rules: settings.rules,
            grace: settings.grace,
            requirements: settings.requirements,
        };
        let server = Arc::new(Server::new(config, &settings.node.mesh));
        settings.node.add_server(&server, checked);
        Serving {
            node: Opaque::new(settings.node),
            server: Opaque::new(server),
            began: rt::now(),
            is_detached: false,
        }
    }
}

/// A running server. Dropping it closes the server in the background, so keep it or [detach](Self::detach) it.
#[derive(Debug)]
#[must_use = "dropping it closes the server, and so does `let _ =`: write `let _serving =`, or call `.detach()`"]
pub struct Serving {
    node: Opaque<Arc<Node>>,
    server: Opaque<Arc<Server>>,
    began: Instant,
    is_detached: bool,
}

impl Serving {
    /// Keeps the server until the node shuts down.
    ///
    /// If the service holds a `Network`, the node runs until `shutdown`.
    pub fn detach(mut self) {
        self.is_detached = true;
    }

    /// Withdraws the offer, and waits until the calls in flight are answered.
    ///
    /// Queued and later calls move to other servers. After the [grace period](ServerBuilder::grace), open
    /// answer streams end with an error, and the remaining calls fail as "may have run". Their handlers continue
    /// until the network stops, unless they are idempotent.
    ///
    /// # Cancel safety
    ///
    /// The server stops taking calls when the future is first polled, and dropping the future
    /// doesn't reopen it. Call `close` again to wait for the remaining calls.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(serving: mosaik::services::Serving) -> anyhow::Result<()> {
    /// serving.close().await;
    /// assert!(!serving.is_online());
    /// # Ok(()) }
    /// ```
    pub async fn close(&self) {
        self.begin_closing().await;
    }

    /// Refuses calls at once. The future waits for the calls in flight.
    fn begin_closing(&self) -> BoxFuture<'static, ()> {
        self.node.withdraw(&self.server);
        self.server.refuse_calls("the server was closed");
        let server = self.server.clone();
        Box::pin(async move { server.drain(server.config.grace).await })
    }

    /// Withdraws the offer until [`resume`](Self::resume). To clients, the server has left.
    ///
    /// Its keys, its queued calls and later calls move to other servers. Running calls and open streams continue.
    pub fn pause(&self) {
        self.node.set_paused(&self.server, true);
    }

    /// Ends a [`pause`](Self::pause), and returns whether the server is online.
    ///
    /// A closed server stays closed. If the node's entry has no room for the offer, the server logs a warning and
    /// stays paused.
    pub fn resume(&self) -> bool {
        self.node.set_paused(&self.server, false);
        self.is_online()
    }

    /// Whether the server is announced and takes calls.
    pub fn is_online(&self) -> bool {
        self.server.status.borrow().takes_calls()
    }

    /// Returns conditions to wait for.
    pub fn when(&self) -> When {
        let of = Arc::downgrade(&*self.server);
        When::new(
            self.server.status.subscribe(),
            of,
            self.node.mesh.tasks.clone(),
        )
    }

    /// Reports the server's load, or the reason why it is offline.
    pub fn explain(&self) -> ServiceExplanation {
        self.server.explain(&self.node.mesh.discovery.names())
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        if self.is_detached {
            return;
        }
        if self.is_online() && rt::now().duration_since(self.began) < DROPPED_AT_ONCE {
            tracing::warn!(
                service = self.server.config.name,
                "the server closes, because the result of `serve` was dropped at once: in place of `let _ =`, write \
                 `let _serving =`, or call `.detach()`"
            );
        }
        self.node.mesh.tasks.spawn(self.begin_closing());
    }
}
