//! The servers and clients of one node. Accepts the sessions that peers open.

use std::{
    sync::{Arc, Mutex, Once, Weak, atomic::Ordering},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    rt::{join_all, lock},
    wire::MAX_FRAME,
};
use mosaik_net::{
    declare::Draft,
    mesh::Mesh,
    transport::{Acceptor, Connection, Halves, Link, LinkError, tcp::TcpCarrier, within},
};
use tokio::sync::{OnceCell, Semaphore, mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};
use tracing::{debug, warn};

use super::{
    facts::{ClientFacts, MethodFacts, ServerFacts},
    history::Histories,
    method,
    offers::Offers,
    pipe::Pipe,
    proto::message::{Description, Hello, Opening, Served, Signature, Welcome},
    server::{
        pause::PAUSED,
        session::{self, Bindings},
        state::Server,
    },
    tallies::Tallies,
};

/// The most servers on one node.
const MAX_SERVERS: usize = 1024;
/// The most sessions that one peer has with the servers of this node.
const MAX_SESSIONS: usize = 4096;
/// The most streams of one connection whose first frame is awaited. Further streams wait to be accepted.
const MAX_OPENINGS: usize = 16;
/// The time limit for each step that opens a session.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const SHUT_DOWN: &str = "the network has shut down";

#[derive(Debug)]
pub struct Node {
    pub(super) mesh: Mesh,
    pub(super) tcp: TcpCarrier,
    pub(super) offers: Arc<Offers>,
    state: Mutex<State>,
    pub(super) served: Mutex<Tallies>,
    pub(super) called: Mutex<Tallies>,
    pub(super) histories: Mutex<Histories>,
    /// Cancelled when the network begins to shut down.
    pub(super) closing: CancellationToken,
    watching: Once,
    /// Set once discovery has had its time after the start.
    discovered: OnceCell<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The servers that are announced or paused.
    offered: VecMap<String, Arc<Server>>,
    /// All servers, including those that are closing or were refused.
    servers: Vec<Weak<Server>>,
    clients: Vec<Weak<dyn Calling>>,
}

impl State {
    fn has(&self, server: &Arc<Server>) -> bool {
        (self.offered.get(&server.config.name)).is_some_and(|offered| Arc::ptr_eq(offered, server))
    }
}

/// A client, as its node sees it. The clients use the node, so the node cannot name their type.
pub(super) trait Calling: Send + Sync {
    fn facts(&self) -> ClientFacts;
}

/// The sessions that one connection is opening or has opened.
struct Accepted {
    connection: Connection,
    sessions: Arc<Semaphore>,
    /// The sessions that wait for their bulk lane.
    halfway: Mutex<VecMap<u64, oneshot::Sender<Halves>>>,
}

impl Accepted {
    /// Passes a bulk lane to the session that waits for it.
    fn join(&self, session: u64, bulk: Halves) -> Result<(), LinkError> {
        let waiting = lock(&self.halfway).remove(&session);
        let passed = waiting.and_then(|sender| sender.send(bulk).ok());
        passed.ok_or(LinkError::TIMED_OUT)
    }
}

impl Node {
    pub(super) fn start(
        mesh: Mesh,
        connections: mpsc::Receiver<Connection>,
        tcp: TcpCarrier,
    ) -> Arc<Self> {
        let node = Arc::new(Self {
            offers: Offers::new(mesh.clone()),
            mesh,
            tcp,
            state: Mutex::default(),
            served: Mutex::default(),
            called: Mutex::default(),
            histories: Mutex::default(),
            closing: CancellationToken::new(),
            watching: Once::new(),
            discovered: OnceCell::new(),
        });
        let serving = node.clone();
        node.mesh.serve(connections, move |connection| {
            serving.clone().accept(connection)
        });
        node
    }

    /// Announces a server, unless its declaration is invalid.
    pub(super) fn add_server(&self, server: &Arc<Server>, checked: Result<(), ErrorText>) {
        (self.mesh.validators).note(&server.config.requirements.tickets);
        let mut state = lock(&self.state);
        state.servers.retain(|server| server.strong_count() > 0);
        state.servers.push(Arc::downgrade(server));
        let name = &server.config.name;
        let announced = checked.and_then(|()| match state.offered.len() {
            _ if self.is_closed() => Err(SHUT_DOWN.into()),
            _ if state.offered.contains_key(name) => {
                Err("this node serves it already: close that server first".into())
            }
            MAX_SERVERS.. => Err(error_text!("this node has {MAX_SERVERS} servers already")),
            _ => self.offers.add(name),
        });
        match announced {
            Ok(()) => drop(state.offered.insert(name.clone(), server.clone())),
            Err(reason) => {
                warn!(service = name, ?reason, "server refused");
                server
                    .is_refused
                    .store(!self.is_closed(), Ordering::Relaxed);
                server.refuse_calls(&reason);
            }
        }
    }

    pub(super) fn add_client(&self, client: Weak<dyn Calling>) {
        // Only a client could dial a dead incarnation, so other nodes save this task.
        (self.watching).call_once(|| {
            self.mesh
                .tasks
                .spawn(self.mesh.clone().close_dead_incarnations())
        });
        let mut state = lock(&self.state);
        state.clients.retain(|client| client.strong_count() > 0);
        state.clients.push(client);
    }

    /// Withdraws the offer of a server.
    pub(super) fn withdraw(&self, server: &Arc<Server>) {
        let mut state = lock(&self.state);
        let name = &server.config.name;
        if state.has(server) {
            state.offered.remove(name);
            self.mesh.discovery.withdraw_service(name);
        }
    }

    /// Withdraws or renews the offer of a server that has not closed. A paused server keeps its name.
    pub(super) fn set_paused(&self, server: &Arc<Server>, is_paused: bool) {
        let state = lock(&self.state);
        let name = &server.config.name;
        if !state.has(server) || server.pauses.is_paused() == is_paused {
            return;
        }
        if is_paused {
            self.mesh.discovery.withdraw_service(name);
        } else if let Err(reason) = self.offers.add(name) {
            warn!(service = name, ?reason, "the server stays paused");
            return;
        }
        server.pauses.toggle();
        server
            .status
            .send_modify(|status| status.is_paused = is_paused);
    }

    /// Closes all servers for good, in two stages. Each stage gives a server its grace period, but at most `limit`.
    ///
    /// 1. Peers are refused, and the running handlers and streams finish. They may still call the services of this node.
    /// 2. The node's own clients are refused too, and their last calls finish.
    pub(super) async fn close(&self, limit: Duration) {
        self.closing.cancel();
        let servers = self.servers();
        for server in &servers {
            self.withdraw(server);
            server.refuse_peers(SHUT_DOWN);
        }
        let grace = |server: &Server| server.config.grace.min(limit);
        let spent = join_all(servers.iter().map(|server| server.finish(grace(server)))).await;
        servers
            .iter()
            .for_each(|server| server.refuse_calls(SHUT_DOWN));
        let mut drains = Vec::new();
        for (server, spent) in servers.iter().zip(spent) {
            // A handler that has outlasted one grace period gets no second.
            let grace = spent.map_or(Duration::ZERO, |_| grace(server));
            drains.push(server.finish_late(grace, spent.unwrap_or_default()));
        }
        join_all(drains).await;
    }

    /// Completes if [`close`](Self::close), with the same `limit`, waits only for open streams.
    pub(super) async fn only_streams_left(&self, limit: Duration) {
        let servers = self.servers();
        join_all(
            servers
                .iter()
                .map(|server| server.finish_calls(server.config.grace.min(limit))),
        )
        .await;
        if !servers.iter().any(|server| server.awaits_streams()) {
            std::future::pending().await
        }
    }

    /// Waits until this node knows the servers of its network. Only a node that has just started has to wait.
    pub(super) async fn discovered(&self) {
        let discovered = self
            .discovered
            .get_or_init(|| self.mesh.discovery.settled());
        self.closing.run_until_cancelled(discovered).await;
    }

    /// Whether the network has begun to shut down.
    pub(super) fn is_closed(&self) -> bool {
        self.closing.is_cancelled()
    }

    pub(super) fn has_servers(&self) -> bool {
        !self.servers().is_empty()
    }

    /// Frees the calls that were still queued when the network cancelled its tasks.
    pub(super) fn clear(&self) {
        self.servers().iter().for_each(|server| server.clear());
    }

    pub(super) fn facts(&self) -> (Vec<ServerFacts>, Vec<ClientFacts>) {
        let servers = self.servers().iter().map(|server| server.facts()).collect();
        let clients = lock(&self.state).clients.clone();
        let clients = clients
            .iter()
            .filter_map(|client| Some(client.upgrade()?.facts()));
        (servers, clients.collect())
    }

    /// For each service that this node calls, its methods at each server.
    pub(super) fn asked(&self) -> VecMap<String, Vec<MethodFacts>> {
        lock(&self.histories).facts(&self.mesh)
    }

    /// Opens a session with a server on this node. Returns the client's end, and the methods of a `Welcome`.
    pub fn open_local(
        &self,
        hello: &Hello,
    ) -> Result<(Pipe, Vec<Result<Signature, ErrorText>>), ErrorText> {
        let (server, _opening) = self.offered(hello)?;
        let bindings = Bindings::new(&server, hello);
        let methods = bindings.signatures();
        let [near, far] = Pipe::local(&self.mesh.tasks);
        session::spawn(&server, self.mesh.me, bindings, far, None);
        Ok((near, methods))
    }

    /// The methods of a server on this node.
    pub(super) fn describe_local(&self, service: &str) -> Description {
        let server = lock(&self.state).offered.get(service).cloned();
        Ok(described(server.as_ref().ok_or("the server has closed")?))
    }

    fn servers(&self) -> Vec<Arc<Server>> {
        let servers = lock(&self.state).servers.clone();
        servers.iter().filter_map(Weak::upgrade).collect()
    }

    /// Finds the server for a session. A closing server waits for the token, because the client may already
    /// send calls.
    fn offered(&self, hello: &Hello) -> Result<(Arc<Server>, TaskTrackerToken), ErrorText> {
        method::check_methods(hello.methods.iter().map(|method| method.name.as_str()))?;
        let state = lock(&self.state);
        let server = state
            .offered
            .get(&hello.service)
            .ok_or("the server has closed")?;
        if server.pauses.is_paused() {
            return Err(PAUSED.into());
        }
        Ok((server.clone(), server.sessions.token()))
    }

    async fn accept(self: Arc<Self>, connection: Connection) {
        let accepted = Arc::new(Accepted {
            connection: connection.clone(),
            sessions: Semaphore::new(MAX_SESSIONS).into(),
            halfway: Mutex::default(),
        });
        let acceptor = Acceptor::new(&connection, MAX_OPENINGS);
        let mut number = 0;
        while let Some((halves, permit)) = acceptor.next().await {
            number += 1;
            let node = self.clone();
            let accepted = accepted.clone();
            self.mesh.tasks.spawn(async move {
                let mut link = Link::<Welcome, Opening>::resume(halves, MAX_FRAME);
                let opening = within(OPEN_TIMEOUT, link.rx.answer()).await;
                drop(permit);
                let served = match opening {
                    Ok(Opening::Session(hello)) => node.welcome(&accepted, number, link, hello).await,
                    Ok(Opening::Bulk { session }) => accepted.join(session, link.into_halves()),
                    Ok(Opening::Describe { service }) => node.describe(&accepted.connection, &service, link.into_halves()).await,
                    Err(error) => Err(error),
                };
                lock(&accepted.halfway).remove(&number);
                if let Err(error) = served {
                    debug!(peer = %accepted.connection.peer().short(), %error, "a session was not opened");
                }
            });
        }
        self.mesh.sweep();
    }

    /// Begins the description of a service, for this node or for a peer that may call the service.
    pub(super) async fn draft(
        &self,
        service: &str,
        asker: Option<&Connection>,
    ) -> Result<Draft, ErrorText> {
        let server = lock(&self.state).offered.get(service).cloned();
        let server = server.ok_or("the server has closed")?;
        if let Some(asker) = asker {
            server.config.requirements.admit(&self.mesh, asker).await?;
        }
        let mut draft = Draft::default();
        for handler in &server.config.handlers {
            let described = handler.declaration.describe(&mut draft);
            described.map_err(ErrorText::of)?;
        }
        Ok(draft)
    }

    /// Sends the methods of a service to a peer that may call them.
    async fn describe(
        &self,
        connection: &Connection,
        service: &str,
        halves: Halves,
    ) -> Result<(), LinkError> {
        let server = lock(&self.state).offered.get(service).cloned();
        let description = async {
            let server = server.ok_or("the server has closed")?;
            let requirements = &server.config.requirements;
            requirements.admit(&self.mesh, connection).await?;
            Ok(described(&server))
        };
        let link = Link::<Description, ()>::resume(halves, MAX_FRAME);
        within(OPEN_TIMEOUT, link.tx.reply(&description.await)).await
    }

    /// Answers a peer's `hello`, awaits its bulk lane, and starts the session.
    async fn welcome(
        &self,
        accepted: &Accepted,
        session: u64,
        mut link: Link<Welcome, Opening>,
        hello: Hello,
    ) -> Result<(), LinkError> {
        let connection = &accepted.connection;
        let admitted = async {
            let permit = accepted.sessions.clone().try_acquire_owned();
            let permit = permit.map_err(|_| {
                Welcome::Refused(format!(
                    "this node has {MAX_SESSIONS} sessions there: clone clients"
                ))
            })?;
            let (server, opening) = self
                .offered(&hello)
                .map_err(|why| Welcome::Refused(why.into()))?;
            let admission = server
                .config
                .requirements
                .admit(&self.mesh, connection)
                .await
                .map_err(|why| Welcome::Denied(why.into()))?;
            Ok((permit, server, opening, admission))
        };
        let (permit, server, _opening, admission) = match admitted.await {
            Ok(admitted) => admitted,
            Err(refusal) => return within(OPEN_TIMEOUT, link.tx.reply(&refusal)).await,
        };
        let bindings = Bindings::new(&server, &hello);
        let (sender, bulk) = oneshot::channel();
        lock(&accepted.halfway).insert(session, sender);
        let welcome = Welcome::Accepted {
            session,
            methods: bindings.signatures(),
        };
        let opened = async {
            link.tx.send(&welcome).await?;
            bulk.await.or(Err(LinkError::Truncated))
        };
        let bulk = within(OPEN_TIMEOUT, opened).await?;
        let pipe = Pipe::remote(
            &self.tcp,
            connection,
            [link.into_halves(), bulk],
            &self.mesh.tasks,
        );
        let mesh = self.mesh.clone();
        session::spawn(
            &server,
            connection.peer(),
            bindings,
            pipe,
            Some(Box::pin(async move {
                let _permit = permit;
                mesh.lost(admission).await.1
            })),
        );
        Ok(())
    }
}

fn described(server: &Server) -> Vec<Served> {
    let handlers = server.config.handlers.iter();
    handlers
        .map(|handler| handler.declaration.served())
        .collect()
}
