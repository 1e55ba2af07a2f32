//! A running node.

#[cfg(feature = "http")]
use std::net::SocketAddr;
use std::{
    any::Any,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::RecvTimeoutError,
    },
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::{
    id::{NetworkId, PeerAddr, PeerId, Ticket},
    rt::{self, Tasks},
};
use mosaik_net::{
    discovery::Discovery,
    transport::{CloseCode, Endpoint, MAX_ADMISSIONS, Pool},
};
use mosaik_streams::Streams;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Mutex, Semaphore},
    task::block_in_place,
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{BuildError, Builder, datadir::DataDir};
#[cfg(feature = "groups")]
use crate::groups::TaskControl;
use crate::{
    explain::Explanation,
    insight::{self, Health, Insight, Readiness, Status, Survey},
    layers::{Groups, Services},
};

/// How long dropping the last handle waits for subscriptions to end. Consumers that lack messages get longer.
const LINGER: Duration = Duration::from_millis(250);
/// Additional time that dropping the last handle allows for notifying peers and closing sockets.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(750);
/// Like `LINGER`, for a graceful shutdown.
const DRAIN: Duration = Duration::from_secs(5);
/// The longest time for which running jobs delay the stop of leader tasks and lock tasks.
const JOBS_FIRST: Duration = Duration::from_secs(4);
/// The least time that the leader of a queue gets to store its last results.
const LAST_RESULTS: Duration = Duration::from_secs(1);
/// How long dropping the last handle waits for peers to confirm that their connections are closed.
const CLOSE: Duration = Duration::from_millis(500);
/// Like `CLOSE`, for a graceful shutdown. Longer than the timeout for unresponsive peers.
const GRACEFUL_CLOSE: Duration = Duration::from_secs(4);

/// A node of a network. Clones share it.
///
/// Dropping the last handle stops the node. On a multi-thread runtime, the drop blocks while connected
/// consumers receive the buffered messages: for at most 30 seconds, and for 5 seconds without progress.
/// Notifying peers takes up to a second more, usually much less. Running calls of services get 250 ms
/// before that. Lost messages are logged as an error.
///
/// A runtime with one thread cannot deliver anything while its thread is blocked, so there the node
/// stops in the background, and loses its buffered messages if the runtime ends first. Prefer
/// [`shutdown`](Self::shutdown), which works on any runtime, and also lets running work finish.
#[doc(alias("node", "cluster"))]
#[derive(Clone, Debug)]
pub struct Network {
    inner: Arc<Inner>,
    /// `None` in the node's own tasks, which must not keep the node running.
    owner: Option<Arc<Owner>>,
}

/// Stops the node when it is dropped.
#[derive(Debug)]
struct Owner(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: NodeParts,
    is_simulated: bool,
    /// The listener that `build` or an earlier `run` has left for `run`.
    signals: Mutex<Option<rt::Signals>>,
    /// Cancelled by the first `shutdown` call.
    begun: CancellationToken,
    /// Serializes concurrent `shutdown` calls.
    stopping: Mutex<()>,
    /// Set once shutdown has completed.
    stopped: AtomicBool,
}

/// The subsystems and resources of a node.
#[derive(Clone, Debug)]
pub(super) struct NodeParts {
    pub(super) endpoint: Endpoint,
    pub(super) pools: Arc<[Pool]>,
    pub(super) discovery: Discovery,
    pub(super) streams: Streams,
    pub(super) groups: Groups,
    pub(super) services: Services,
    pub(super) insight: Insight,
    /// The address of the HTTP server.
    #[cfg(feature = "http")]
    pub(super) http: Option<SocketAddr>,
    pub(super) tasks: Tasks,
    pub(super) data_dir: Option<DataDir>,
}

impl Network {
    /// Starts a node with the default options. This is short for `Network::builder(id).build()`.
    ///
    /// With a [random id](NetworkId::random), the node finds its peers on any machine. With a name, it finds only
    /// the processes on this machine, until you set the variable `MOSAIK_SHARED_SECRET` for all nodes.
    ///
    /// # Errors
    ///
    /// See [`Builder::build`].
    pub async fn new(id: NetworkId) -> Result<Self, BuildError> {
        Self::builder(id).build().await
    }

    /// Returns a builder for a node of the network with this id or name.
    pub fn builder(id: impl Into<NetworkId>) -> Builder {
        Builder::new(id.into())
    }

    pub(super) fn start(parts: NodeParts, is_simulated: bool) -> Self {
        parts.tasks.spawn(accept(
            parts.endpoint.clone(),
            parts.pools.clone(),
            parts.discovery.clone(),
            parts.tasks.clone(),
        ));
        let inner = Arc::new(Inner {
            parts,
            is_simulated,
            signals: None.into(),
            begun: CancellationToken::new(),
            stopping: Mutex::new(()),
            stopped: AtomicBool::new(false),
        });
        #[cfg(feature = "groups")]
        inner
            .parts
            .groups
            .belong_to(Arc::<Inner>::downgrade(&inner));
        Self {
            owner: Some(Arc::new(Owner(inner.clone()))),
            inner,
        }
    }

    /// Returns a handle for a leader task, from the value that `start` has given to the groups.
    #[cfg(feature = "groups")]
    pub(super) fn of_task(inner: Arc<dyn Any + Send + Sync>) -> Self {
        Self {
            inner: inner.downcast().expect("groups belong to a network"),
            owner: None,
        }
    }

    pub(super) fn parts(&self) -> &NodeParts {
        &self.inner.parts
    }

    pub(super) fn is_simulated(&self) -> bool {
        self.inner.is_simulated
    }

    pub(super) fn signals(&self) -> &Mutex<Option<rt::Signals>> {
        &self.inner.signals
    }

    pub(super) async fn shutdown_begun(&self) {
        self.inner.begun.cancelled().await;
    }

    /// The network's id.
    pub fn id(&self) -> NetworkId {
        self.insight().sources.network
    }

    /// Returns the identity and address of the local peer.
    pub fn local(&self) -> Local {
        Local {
            endpoint: self.inner.parts.endpoint.clone(),
        }
    }

    /// Returns the discovery handle, which lists the live peers.
    pub fn discovery(&self) -> &Discovery {
        &self.inner.parts.discovery
    }

    /// Returns the handle for creating producers and consumers.
    pub fn streams(&self) -> &Streams {
        &self.inner.parts.streams
    }

    /// Returns the handle for joining replicated groups.
    #[cfg(feature = "groups")]
    pub fn groups(&self) -> &Groups {
        &self.inner.parts.groups
    }

    /// Returns the handle for serving and calling services.
    #[cfg(feature = "services")]
    pub fn services(&self) -> &Services {
        &self.inner.parts.services
    }

    /// Reports which parts of the node are online, which are waiting, and why.
    ///
    /// Print this first when a call or a condition waits for longer than you expect. The text is
    /// meant for people; in code, use [`health`](Self::health) or [`status`](Self::status).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// eprintln!("{}", network.explain());
    /// # Ok(()) }
    /// ```
    pub fn explain(&self) -> Explanation {
        Explanation {
            stopped: self.inner.stopped.load(Ordering::Acquire),
            ..self.insight().explain()
        }
    }

    /// The node's [name](Builder::name).
    pub fn name(&self) -> &str {
        self.insight().name()
    }

    /// Describes the node and each of its handles, with counters, lags and the cause of any wait.
    pub fn status(&self) -> Status {
        self.insight().status()
    }

    /// Tells whether the node is ready, and lists its problems.
    pub fn health(&self) -> Health {
        self.status().health
    }

    /// Returns the handle with which the program adds conditions to the node's readiness.
    pub fn readiness(&self) -> &Readiness {
        &self.insight().sources.readiness
    }

    /// Asks all live nodes for their status. A node that has not answered within `limit` is listed as silent. Nodes are
    /// asked 32 at a time, and each has the whole `limit`, so the survey of a large network can take longer than that.
    pub async fn survey(&self, limit: Duration) -> Survey {
        self.boxed_survey(limit).await
    }

    /// Boxed so that the future is not compiled in every crate that awaits it.
    fn boxed_survey(&self, limit: Duration) -> BoxFuture<'_, Survey> {
        Box::pin(insight::survey(self.insight(), limit, Box::pin(async {})))
    }

    /// The text of `/metrics`, for a program that has an HTTP server of its own.
    ///
    /// A recorder that you install for the `metrics` facade gets the same values every 5 seconds. There, the gauges
    /// of a dropped handle become NaN, so that they keep no alert firing.
    ///
    /// **Requires the `http` feature.**
    #[doc(alias = "prometheus")]
    #[cfg(feature = "http")]
    pub fn metrics(&self) -> String {
        self.insight().metrics()
    }

    /// Appends metrics of your own to `/metrics`, so that one scrape gets them together with those of the node.
    ///
    /// `render` runs for each scrape, and must return whole lines in the text format of Prometheus. The node
    /// keeps the function, so it should not own a clone of this `Network`.
    ///
    /// **Requires the `http` feature.**
    #[cfg(feature = "http")]
    pub fn add_metrics(&self, render: impl Fn() -> String + Send + Sync + 'static) {
        self.insight().add_metrics(Arc::new(render));
    }

    /// The address of the server that [`Builder::http`] has started.
    ///
    /// **Requires the `http` feature.**
    #[cfg(feature = "http")]
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.inner.parts.http
    }

    pub(crate) fn insight(&self) -> &Insight {
        &self.inner.parts.insight
    }

    /// Stops the node gracefully.
    ///
    /// First, the node's services [close](crate::services::Serving::close). Then its workers
    /// [drain](crate::streams::Worker::drain), and its leader tasks and lock tasks end their steps,
    /// all within [one time](Builder::task_grace). The node
    /// hands over the groups that it leads and stops accepting messages. It waits while connected
    /// consumers receive the buffered messages, until 30 seconds after the call, or until they have made
    /// no progress for 5 seconds, and logs lost messages as an error. The node then notifies its peers and
    /// frees sockets, files and tasks. Afterwards all handles of the node, its producers and its
    /// consumers are closed. Further calls wait for the first call.
    ///
    /// Work that is finishing can still use most of the node. Its queues serve its workers to the end, and a
    /// handler can call the node's own services through existing clients, but a call that finds no server fails at
    /// once. A leader task still sees the events of timers that have fired, and later timers are left to the next
    /// leader. Open response streams delay neither the workers, nor the tasks, nor the transfer of leadership.
    ///
    /// A peer that does not confirm the close (for example, a killed peer) delays shutdown by three
    /// to four seconds, five at most. After that, the socket is freed in the background.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped early, the node may be partly stopped. To finish, call `shutdown`
    /// again or drop the last handle.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// // `Network::run` does this for you, and also handles SIGTERM.
    /// tokio::signal::ctrl_c().await?;
    /// network.shutdown().await;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "graceful shutdown")]
    pub async fn shutdown(&self) {
        #[cfg(feature = "groups")]
        {
            let task = TaskControl::current();
            if self.owner.is_none() || task.is_some() {
                // The shutdown cancels the leader task that calls it, so another task must finish it.
                let node = self.clone();
                let finish = async move { node.stop_once().await };
                drop(self.inner.parts.tasks.spawn_uncancelled(finish));
            }
            if let Some(task) = task {
                // Otherwise the shutdown would wait for the step that awaits it.
                return tokio::select! {
                    biased;
                    () = self.stop_once() => {}
                    () = async { task.stopping().await; task.end(); std::future::pending().await } => {}
                };
            }
        }
        self.stop_once().await;
    }

    async fn stop_once(&self) {
        self.inner.begun.cancel();
        let _turn = self.inner.stopping.lock().await;
        if self.inner.stopped.load(Ordering::Acquire) {
            return;
        }
        self.inner.parts.boxed_stop().await;
        self.inner.stopped.store(true, Ordering::Release);
    }
}

/// Allows opening collections with a `Network`.
#[cfg(feature = "groups")]
impl AsRef<Groups> for Network {
    fn as_ref(&self) -> &Groups {
        self.groups()
    }
}

impl NodeParts {
    /// Starts the HTTP server, if there is a socket for it.
    #[cfg(feature = "http")]
    pub(super) fn serving(mut self, socket: Option<(tokio::net::TcpListener, SocketAddr)>) -> Self {
        if let Some((listener, addr)) = socket {
            let insight = self.insight.clone();
            let answer = move |request: &_| insight::http::probe(&insight, request);
            self.tasks
                .spawn(insight::http::serve_probes(listener, answer));
            self.http = Some(addr);
        }
        self
    }

    /// Stops gracefully. Boxed so that the future is not compiled in every crate that awaits it.
    fn boxed_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.insight.begin_stop();
            self.stop(rt::now(), Duration::MAX, DRAIN, GRACEFUL_CLOSE)
                .await;
        })
    }

    /// Closes the services within `grace`. Jobs and the last snapshots get at most the longer of `grace` and `limit`.
    /// Drains the streams for `limit`, or while consumers progress. Sends final acknowledgements, notifies peers and
    /// stops all tasks. Waits at most `close` for peers to confirm. Every step is idempotent.
    async fn stop(&self, began: rt::Instant, grace: Duration, limit: Duration, close: Duration) {
        // A handler may need groups and producers, so the calls finish first.
        let mut closing = Box::pin(self.services.close(grace));
        let has_streams = tokio::select! {
            biased;
            () = &mut closing => false,
            () = self.services.only_streams_left(grace) => true,
        };
        let limit = if has_streams {
            // An answer stream may read a group or a topic, so those stay open. It needs no lead.
            let passed_on = async {
                let left = self.end_work(began, grace, limit).await;
                self.groups.yield_leads();
                left
            };
            tokio::join!(biased; passed_on, closing).0
        } else {
            self.end_work(began, grace, limit).await
        };
        self.groups.stop().await;
        self.streams.drain(began, limit).await;
        self.discovery.shutdown().await;
        for connection in self.pools.iter().flat_map(Pool::connections) {
            connection.close(CloseCode::ShuttingDown, "the node shuts down");
        }
        // A slow disk must not delay the goodbyes.
        self.groups.close_disk().await;
        self.tasks.cancel();
        self.endpoint.close(close).await;
        self.tasks.wait().await;
        self.services.clear();
        if let Some(dir) = &self.data_dir {
            dir.release();
        }
    }

    /// Ends the jobs, the leader tasks and the lock tasks within one `task_grace`. Returns the rest of `limit`.
    async fn end_work(
        &self,
        stop_began: rt::Instant,
        grace: Duration,
        limit: Duration,
    ) -> Duration {
        let began = rt::now();
        let longest = grace.max(limit);
        let task_grace = self.groups.begin_grace(longest);
        let grace_left = || task_grace.saturating_sub(began.elapsed());
        let jobs_ended = CancellationToken::new();
        let jobs = async {
            self.streams
                .end_jobs(stop_began, task_grace.min(longest), limit)
                .await;
            jobs_ended.cancel();
            let took = began.elapsed();
            // This node may be the only one that can store the results of its jobs.
            self.groups
                .stop_job_tasks(grace_left().max(LAST_RESULTS))
                .await;
            took
        };
        let tasks = async {
            // A job may need a task of this node. But a step that begins late in the grace would be cut short.
            tokio::select! {
                biased;
                () = jobs_ended.cancelled() => {}
                () = rt::sleep(JOBS_FIRST.min(task_grace / 2)) => {}
            }
            self.groups.stop_tasks(grace_left()).await;
        };
        let (for_jobs, ()) = tokio::join!(biased; jobs, tasks);
        // The messages that a long job has sent last need some time too.
        let left = limit.saturating_sub(for_jobs).max(limit / 5);
        let began = rt::now();
        // The next leader's token fences the messages that are still in flight.
        self.streams.drain_fenced(limit / 10).await;
        left.saturating_sub(began.elapsed())
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.stop_unowned();
    }
}

impl Inner {
    fn stop_unowned(&self) {
        if self.stopped.load(Ordering::Acquire) {
            return;
        }
        self.parts.insight.begin_stop();
        let began = rt::now();
        let streams = &self.parts.streams;
        // Running handlers may need their producers, which `stop` closes afterwards.
        let for_services = match self.parts.services.has_servers() {
            true => LINGER,
            false => {
                streams.close_producers();
                Duration::ZERO
            }
        };
        let (done, stopped) = std::sync::mpsc::channel::<()>();
        let parts = self.parts.clone();
        let ending = EndsStreams {
            streams: streams.clone(),
            is_simulated: self.is_simulated,
        };
        // If the runtime is gone or shutting down, it drops this task, `ending` and `done` immediately.
        let stopping = self.parts.tasks.spawn_uncancelled(async move {
            parts.stop(began, for_services, LINGER, CLOSE).await;
            drop(ending);
            drop(done);
        });
        drop(stopping);
        if !may_block() {
            return;
        }
        // Use blocking timeouts, because the runtime's timers do not fire while it shuts down.
        let wait = || {
            let mut limit = for_services * 2 + LINGER;
            while stopped.recv_timeout(limit) == Err(RecvTimeoutError::Timeout)
                && streams.is_delivering(began)
            {
                limit = LINGER;
            }
            stopped.recv_timeout(GOODBYE_TIMEOUT)
        };
        let waited = match Handle::try_current() {
            // Inside a `LocalSet` tokio panics here; the node then stops in the background too.
            Ok(_) => std::panic::catch_unwind(AssertUnwindSafe(|| block_in_place(wait)))
                .unwrap_or(Err(RecvTimeoutError::Timeout)),
            Err(_) => wait(),
        };
        if waited == Err(RecvTimeoutError::Timeout) {
            debug!("shutdown continues in the background");
        }
    }
}

/// Ends the streams of a dropped node, even if the runtime ends before the node has stopped.
struct EndsStreams {
    streams: Streams,
    is_simulated: bool,
}

impl Drop for EndsStreams {
    fn drop(&mut self) {
        // A simulated crash drops the tasks too, and a crashed process logs nothing.
        if !self.is_simulated {
            self.streams.log_losses();
        }
        self.streams.close();
    }
}

/// Whether this thread can block while other threads continue to run tasks.
fn may_block() -> bool {
    match Handle::try_current() {
        Ok(runtime) => {
            runtime.runtime_flavor() == RuntimeFlavor::MultiThread && !std::thread::panicking()
        }
        Err(_) => !std::thread::panicking(),
    }
}

/// Admits connections until the endpoint closes.
async fn accept(endpoint: Endpoint, pools: Arc<[Pool]>, discovery: Discovery, tasks: Tasks) {
    /// The number of concurrent handshakes that a healthy node begins without a pause.
    const BURST: usize = 16;
    const PAUSE: Duration = Duration::from_millis(2);
    let admissions = Arc::new(Semaphore::new(MAX_ADMISSIONS));
    while let Ok(permit) = admissions.clone().acquire_owned().await {
        let Some(incoming) = endpoint.accept().await else {
            return;
        };
        let patience = discovery.patience();
        let pools = pools.clone();
        let discovery = discovery.clone();
        tasks.spawn(async move {
            if let Err(refused) = Pool::accept(&pools, incoming).await {
                discovery.not_admitted(refused).await;
            }
            drop(permit);
        });
        // A timer fires only once the runtime has polled its sockets, so a crowd of dialers cannot
        // starve the established connections.
        if MAX_ADMISSIONS - admissions.available_permits() > BURST / patience as usize {
            rt::sleep(PAUSE * patience).await;
        }
    }
}

/// The identity and address of the local peer.
#[derive(Clone, Debug)]
pub struct Local {
    endpoint: Endpoint,
}

impl Local {
    /// Returns the peer id, which is the public key of this node.
    pub fn id(&self) -> PeerId {
        self.endpoint.peer()
    }

    /// Returns the currently known addresses of this node.
    pub fn addr(&self) -> PeerAddr {
        self.endpoint.addr().borrow().clone()
    }

    /// Returns the address as a printable ticket, to pass to another node's `bootstrap`.
    pub fn ticket(&self) -> Ticket {
        Ticket(self.addr())
    }
}
