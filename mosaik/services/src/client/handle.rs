//! The public client and its builder.

use std::{any::TypeId, fmt, marker::PhantomData, sync::Arc, time::Duration};

use mosaik_base::{compact::Opaque, id::PeerId, rt, trace::TraceContext};
use tracing::warn;

use super::{
    attempts::{Deadline, Lease, Request},
    connect,
    results::{self, Answers, Call, ErasedAnswers, ErasedCall, ErasedReplies, Replies},
    routes::{Config, Routes, Target},
};
use crate::{
    condition::When,
    error::CallError,
    explanation::{Explained as _, ServiceExplanation},
    hook::{Hook, Hooks},
    hops::Chain,
    method::{self, Declaration, Method, MethodOptions},
    node::Node,
    proto::message::{Cause, Extras, Failure, Outcome},
    requirements::{Requirements, requirement_setters},
    tallies::verdict,
    value::{Incoming, Message, Outgoing, Types},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The methods and options of a client. `C` is the type that [`build`](Self::build) returns.
#[derive(Debug)]
#[must_use = "no client exists before `build`"]
pub struct ClientBuilder<C = Client> {
    settings: Opaque<Settings>,
    wrap: fn(Client) -> C,
}

#[derive(Debug)]
struct Settings {
    node: Arc<Node>,
    name: String,
    /// Each method with its types, and whether it has an answer stream.
    methods: Vec<(MethodOptions, Types, bool)>,
    timeout: Duration,
    fail_fast: bool,
    requirements: Requirements,
    hooks: Hooks,
}

impl ClientBuilder {
    pub(crate) fn new(node: &Arc<Node>, name: String) -> Self {
        let settings = Settings {
            node: node.clone(),
            name,
            methods: Vec::new(),
            timeout: DEFAULT_TIMEOUT,
            fail_fast: false,
            requirements: Requirements::NONE,
            hooks: Hooks::default(),
        };
        Self {
            settings: Opaque::new(settings),
            wrap: |client| client,
        }
    }

    /// Adds a method with one answer.
    pub fn call<Req: Message, Res: Message>(self, method: Method<Req, Res>) -> Self {
        self.with_method(method.options, &const { Types::of::<Req, Res>() }, false)
    }

    /// Adds a method with an answer stream.
    pub fn stream<Req: Message, Item: Message>(self, method: Method<Req, Item>) -> Self {
        self.with_method(method.options, &const { Types::of::<Req, Item>() }, true)
    }

    fn with_method(mut self, options: MethodOptions, types: &Types, is_stream: bool) -> Self {
        self.settings.methods.push((options, *types, is_stream));
        self
    }

    #[doc(hidden)]
    pub fn wrapped<C>(self, wrap: fn(Client) -> C) -> ClientBuilder<C> {
        ClientBuilder {
            settings: self.settings,
            wrap,
        }
    }
}

impl<C> ClientBuilder<C> {
    /// Sets the time for a call with all its attempts, or for the first item of a stream. Default 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Fails a call at once if no server is ready or connecting. By default, the call waits until its deadline.
    pub fn fail_fast(mut self, fail_fast: bool) -> Self {
        self.settings.fail_fast = fail_fast;
        self
    }

    /// Adds a hook around each call with all its attempts, inside the earlier hooks.
    pub fn hook(mut self, hook: impl Hook) -> Self {
        self.settings.hooks.add(hook);
        self
    }

    requirement_setters!();
    mosaik_base::schema::samples_setter!();

    /// Creates the client, which connects to all servers in the background.
    ///
    /// If a type cannot be sent, the client is refused. It then logs a warning, and each call fails with the reason.
    pub fn build(self) -> C {
        (self.wrap)(Client::start(self.settings))
    }
}

/// Calls the methods of a service. Clones share their sessions, so create one client and clone it.
///
/// A `Client<Method<Req, Res>>` has a single method. See [`Services::client`](crate::Services::client).
pub struct Client<M = ()> {
    /// Keeps the sessions with the servers open until the last clone and the last call are gone.
    lease: Opaque<Arc<Lease>>,
    target: Target,
    timeout: Option<Duration>,
    /// Holds the metadata that each call carries.
    pub(super) extras: Extras,
    /// The handlers that have led to this client's calls, if it acts for the caller of a handler. They are counted so
    /// that a cycle of calls ends.
    pub(super) chain: Chain,
    methods: PhantomData<M>,
}

impl Client {
    fn start(settings: Opaque<Settings>) -> Self {
        let settings = settings.into_inner();
        let methods = settings
            .methods
            .into_iter()
            .map(|(options, types, is_stream)| Declaration::new(options, &types, is_stream))
            .collect::<Result<Vec<_>, _>>()
            .and_then(|methods| {
                method::check_name(&settings.name)?;
                method::check_methods(methods.iter().map(|method| method.options.name))
                    .map(|()| methods)
            });
        let config = Config {
            name: settings.name,
            methods,
            timeout: settings.timeout,
            is_checked: false,
            fail_fast: settings.fail_fast,
            requirements: settings.requirements,
            hooks: settings.hooks,
        };
        let routes = Arc::new(Routes::new(config, settings.node));
        routes.node.add_client(Arc::<Routes>::downgrade(&routes));
        match &routes.config.methods {
            Ok(_) => connect::start(&routes),
            Err(reason) => warn!(service = routes.config.name, ?reason, "client refused"),
        }
        Self {
            lease: Opaque::new(Arc::new(Lease(routes))),
            target: Target::Any,
            timeout: None,
            extras: Extras::default(),
            chain: Chain::default(),
            methods: PhantomData,
        }
    }

    /// Calls a method on one server, and returns its response.
    ///
    /// `Ok` means that a handler has run and returned this value. A method that is not idempotent
    /// runs at most once, while an idempotent one may be retried on other servers. If the service
    /// is known at compile time, prefer the client that
    /// `#[mosaik::service]` generates.
    ///
    /// # Errors
    ///
    /// Fails if no response arrives within the timeout (10 seconds by default), or if the call is
    /// rejected or breaks. Unless the error's [`outcome`](crate::CallError::outcome) is
    /// `DidNotRun`, repeating the call could repeat its effect.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call, but a handler that has started and is not idempotent
    /// runs to its end, or until the server's `handler_timeout`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(client: mosaik::services::Client) -> anyhow::Result<()> {
    /// use mosaik::services::Method;
    ///
    /// const QUOTE: Method<String, u64> = Method::new("quote").idempotent();
    /// let cents = client.call(QUOTE, "ETH".to_owned()).await?;
    /// # Ok(()) }
    /// ```
    pub fn call<Req: Message, Res: Message>(
        &self,
        method: Method<Req, Res>,
        request: Req,
    ) -> Call<Res> {
        Call::new(self.erased_call(Unencoded::new(method, request)))
    }

    /// Calls a method with an answer stream.
    pub fn stream<Req: Message, Item: Message>(
        &self,
        method: Method<Req, Item>,
        request: Req,
    ) -> Answers<Item> {
        Answers::new(
            self.erased_stream(Unencoded::new(method, request)),
            Incoming::take,
        )
    }

    /// Calls a method that answers with a stream, or else with the service's own error. The builder declares it with
    /// [`stream`](ClientBuilder::stream). The timeout ends when the stream is open.
    ///
    /// On the wire and in the shell, such a method is a stream of `Result<Item, E>`. So a client and a
    /// server can each use either form.
    pub fn fallible_stream<Req: Message, Item: Message, E: Message>(
        &self,
        method: Method<Req, Result<Item, E>>,
        request: Req,
    ) -> Call<Result<Answers<Item>, E>> {
        let call = Unencoded::new(method, request);
        Call::of_fallible_stream(self.erased_fallible_stream(call, Incoming::is_err::<Item, E>))
    }

    /// Calls a method on each server. A server that cannot take the call yields an error. See [`Replies`].
    pub fn all<Req: Message, Res: Message>(
        &self,
        method: Method<Req, Res>,
        request: Req,
    ) -> Replies<Res> {
        Replies::new(self.erased_all(Unencoded::new(method, request)))
    }

    // These four functions are not generic, so this crate compiles their futures.
    fn erased_call(&self, call: Unencoded) -> ErasedCall {
        results::call(self.clone().encode(call, false))
    }

    fn erased_stream(&self, call: Unencoded) -> ErasedAnswers {
        results::answers(self.clone().encode(call, true))
    }

    fn erased_fallible_stream(&self, call: Unencoded, is_err: fn(&Incoming) -> bool) -> ErasedCall {
        results::fallible_stream(self.clone().encode(call, true), is_err)
    }

    fn erased_all(&self, call: Unencoded) -> ErasedReplies {
        let fallback = match self.target {
            Target::Peer(peer) => peer,
            Target::Any | Target::Key(_) => self.lease.0.node.mesh.me,
        };
        let client = self.clone();
        let request = async move {
            // The timeout begins afterwards, or a short one would fail each call of a node that has just started.
            if !matches!(client.target, Target::Peer(_)) {
                client.lease.0.node.discovered().await;
            }
            client.encode(call, false).await
        };
        results::replies(request, fallback)
    }

    /// Prepares a call for its first attempt: finds the method, fixes the deadline, and encodes the request.
    async fn encode(self, call: Unencoded, is_stream: bool) -> Result<Request, CallError> {
        let Unencoded {
            name,
            types,
            request,
        } = call;
        let config = &self.lease.0.config;
        let failed = |failure| CallError::new(&format!("{}.{name}", config.name), None, failure);
        let found = self.find(name, types, is_stream);
        let (method, declaration) =
            found.map_err(|why| failed(Failure::not_run(Cause::Misdeclared, why)))?;
        let timeout = self.timeout.or(declaration.options.timeout);
        // A call from inside a handler continues that handler's chain. A long chain also passes its deadline on.
        let chain = self.chain.longer(Chain::current());
        let mut deadline = Deadline::after(timeout.unwrap_or(config.timeout));
        deadline.at = chain
            .deadline
            .map_or(deadline.at, |inherited| inherited.min(deadline.at));
        let trace = TraceContext::current();
        let encoded =
            rt::timeout_at(deadline.at, declaration.encode(request, Outcome::DidNotRun)).await;
        let encoded = encoded.unwrap_or_else(|_| Err(deadline.missed(Outcome::DidNotRun)));
        // The call ends here, before the attempts that would record it in the trace and the metrics.
        if encoded.is_err() {
            let span = self.lease.0.span(trace.as_ref(), method);
            span.set_outcome(verdict(&encoded).name(), true);
            self.lease.0.tallies[method].record(verdict(&encoded), deadline.began.elapsed());
        }
        Ok(Request {
            method,
            payload: encoded.map_err(failed)?,
            target: self.target,
            deadline,
            fail_fast: config.fail_fast,
            trace,
            extras: Extras {
                hops: chain.hops,
                ..self.extras
            },
            lease: self.lease.into_inner(),
        })
    }

    fn find(
        &self,
        name: &str,
        types: TypeId,
        is_stream: bool,
    ) -> Result<(usize, &Declaration), &str> {
        let methods = self.lease.0.config.methods.as_ref().map_err(|why| &**why)?;
        let mut methods = methods.iter().enumerate();
        let found = methods.find(|(_, method)| {
            method.options.name == name
                && method.types.id == types
                && method.signature.is_stream == is_stream
        });
        found.ok_or("the client's builder has no method with this name, these types and this kind")
    }
}

impl<Req: Message, Res: Message> Client<Method<Req, Res>> {
    /// Calls the client's only method on one server. `Ok` holds the value that the handler has
    /// returned.
    ///
    /// # Errors
    ///
    /// Fails if no response arrives within the timeout (10 seconds by default), or if the call is
    /// rejected or breaks. Unless the error's [`outcome`](crate::CallError::outcome) is
    /// `DidNotRun`, repeating the call could repeat its effect.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call, but a handler that has started runs to its end, or
    /// until the server's `handler_timeout`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// let double = network.services().client::<u64, u64>("double");
    /// assert_eq!(double.call(21).await?, 42);
    /// # Ok(()) }
    /// ```
    pub fn call(&self, request: Req) -> Call<Res> {
        self.cast::<()>().call(Method::DEFAULT, request)
    }

    /// Calls the method on each server. Like any call, it first waits for a server, and a node that
    /// has just started also waits until it has discovered its network.
    ///
    /// # Errors
    ///
    /// Each server has its own result, so the call can run on some servers and fail on others. If
    /// no server can be asked, the stream has one error, which comes with this node's own id.
    ///
    /// # Cancel safety
    ///
    /// Waiting for the next result is cancel safe. Dropping the stream cancels the remaining calls,
    /// whose handlers may still run.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// let load = network.services().client::<(), u64>("load");
    /// let mut replies = load.all(());
    /// while let Some((server, result)) = replies.next().await {
    ///     println!("{server}: {result:?}");
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "scatter gather")]
    pub fn all(&self, request: Req) -> Replies<Res> {
        self.cast::<()>().all(Method::DEFAULT, request)
    }
}

impl<M> Client<M> {
    /// Returns a client whose calls go to `peer`, and never to another node.
    #[must_use]
    pub fn at(&self, peer: PeerId) -> Self {
        Self {
            target: Target::Peer(peer),
            ..self.cast()
        }
    }

    /// Returns a client whose calls go to the owner of a key.
    ///
    /// Clients that reach the same servers choose the same owner for the same text. A key moves only when its
    /// owner leaves or cannot be reached, or when a new server takes it. So two servers can get calls for one key
    /// at the same time.
    ///
    /// A key has one owner for all methods. A call that the owner cannot take fails.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(quotes: mosaik::services::Client<mosaik::services::Method<String, u64>>) -> anyhow::Result<()> {
    /// // Calls for one symbol reach the server that has it in its cache.
    /// let cents = quotes.by_key("ETH").call("ETH".to_owned()).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("sticky routing", "consistent hashing"))]
    #[must_use]
    pub fn by_key(&self, key: impl fmt::Display) -> Self {
        let mut hash = [0; 8];
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(key.to_string().as_bytes())
            .finalize_xof()
            .fill(&mut hash);
        Self {
            target: Target::Key(u64::from_le_bytes(hash)),
            ..self.cast()
        }
    }

    /// Returns a client whose calls have this timeout, in place of the timeouts of the service and its methods.
    #[doc(alias = "deadline")]
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: Some(timeout),
            ..self.cast()
        }
    }

    /// Whether each method has a server that is ready. [`at`](Self::at) and [`by_key`](Self::by_key) do not
    /// change this.
    pub fn is_online(&self) -> bool {
        self.lease.0.status.borrow().is_online
    }

    /// Returns conditions to wait for.
    pub fn when(&self) -> When {
        let routes = &self.lease.0;
        When::new(
            routes.status.subscribe(),
            Arc::<Routes>::downgrade(routes),
            routes.tasks.clone(),
        )
    }

    /// Reports the state of each server, and the reason why the client is offline.
    pub fn explain(&self) -> ServiceExplanation {
        let routes = &self.lease.0;
        routes.explain(&routes.node.mesh.discovery.names())
    }

    /// Clones the client with another type parameter.
    #[doc(hidden)]
    pub fn cast<N>(&self) -> Client<N> {
        Client {
            lease: self.lease.clone(),
            target: self.target,
            timeout: self.timeout,
            extras: self.extras.clone(),
            chain: self.chain,
            methods: PhantomData,
        }
    }
}

impl<M> Clone for Client<M> {
    fn clone(&self) -> Self {
        self.cast()
    }
}

impl<M> fmt::Debug for Client<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut client = f.debug_struct("Client");
        client
            .field("service", &self.lease.0.config.name)
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

/// A call before its first poll, without its types.
struct Unencoded {
    name: &'static str,
    /// Identifies the types of the request and of the answer.
    types: TypeId,
    request: Box<dyn Outgoing>,
}

impl Unencoded {
    fn new<Req: Message, Res: Message>(method: Method<Req, Res>, request: Req) -> Self {
        Self {
            name: method.options.name,
            types: const { TypeId::of::<(Req, Res)>() },
            request: Box::new(request),
        }
    }
}
