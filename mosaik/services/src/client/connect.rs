//! Keeps a session with each node that offers a client's service.

use std::{future::pending, sync::Arc, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    rt::{self, Backoff, lock},
    wire::MAX_FRAME,
};
use mosaik_net::{
    discovery::{Entry, Subset},
    mesh::{Admission, Claim, PeerTasks},
    transport::{Connection, Link, LinkError, within},
};

use super::{
    routes::{Route, Routes, SHUT_DOWN},
    session::{Agreed, Session},
};
use crate::{
    history,
    method::Declaration,
    node::OPEN_TIMEOUT,
    pipe::Pipe,
    proto::message::{
        Cause, Description, Hello, JsonCheck, Malformed, Opening, Outlines, Served, Signature,
        Welcome,
    },
    unknown::Unknown,
};

/// The delay before the next session with a server, unless its entry changes first.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
const REFUSES: &str = "the server refuses this node";
const SEEMS_DEAD: &str = "the server has reset its sockets, and does not answer";

/// Lists the servers that are known now, and follows the catalog from then on.
pub(super) fn start(routes: &Arc<Routes>) {
    let discovery = &routes.node.mesh.discovery;
    let mut catalog = discovery.snapshots();
    let mut edits = discovery.edits();
    let mut supervisor = Supervisor {
        routes: routes.clone(),
        peers: PeerTasks::default(),
        servers: Subset::default(),
    };
    supervisor.claim_servers();
    routes.tasks.spawn(async move {
        loop {
            tokio::select! {
                biased;
                Ok(()) = catalog.changed() => {}
                Ok(()) = edits.changed() => {}
                else => pending().await,
            }
            supervisor.claim_servers();
            supervisor.routes.refresh_readiness();
        }
    });
}

struct Supervisor {
    routes: Arc<Routes>,
    peers: PeerTasks,
    servers: Subset,
}

impl Supervisor {
    fn claim_servers(&mut self) {
        let routes = &self.routes;
        let discovery = &self.routes.node.mesh.discovery;
        let serves = |entry: &Entry| entry.server(&routes.config.name).is_some();
        let others = self.servers.of(&discovery.catalog(), serves);
        let me = discovery.me();
        let servers = others.iter().chain(serves(&me).then_some(me));
        let claims: Vec<_> = servers
            .filter_map(|entry| self.peers.claim(entry.peer()))
            .collect();
        if !claims.is_empty() {
            routes.update(|by_peer| {
                by_peer.extend(claims.iter().map(|claim| (claim.peer, Route::Connecting)))
            });
        }
        for claim in claims {
            routes.tasks.spawn(keep_session(routes.clone(), claim));
        }
    }
}

impl Drop for Supervisor {
    /// The tasks are cancelled, so `update` removes all routes.
    fn drop(&mut self) {
        self.routes.update(|routes| routes.clear());
    }
}

/// Opens one session after another, while the peer offers the service.
async fn keep_session(routes: Arc<Routes>, claim: Claim) {
    let mesh = &routes.node.mesh;
    let peer = claim.peer;
    let set = |route| routes.update(|by_peer| drop(by_peer.insert(peer, route)));
    let offer = || history::instance(mesh, &routes.config.name, peer);
    // The route goes under the lock of the claims, so it cannot take the route of the next claim with it.
    let is_offered = || {
        let is_offered = offer().is_some();
        if !is_offered {
            routes.update(|by_peer| drop(by_peer.remove(&peer)));
        }
        is_offered
    };
    let mut backoff = BACKOFF;
    let mut instance = offer();
    while claim.keep_if(is_offered) {
        if offer() != instance {
            backoff = BACKOFF;
            instance = offer();
            set(Route::Connecting);
        }
        let opened = tokio::select! {
            biased;
            opened = open(&routes, peer) => opened,
            // A dial to the address of a dead incarnation must not delay the session with the next incarnation.
            () = mesh.until(|_| offer() != instance) => continue,
        };
        match opened {
            Ok(session) => {
                let began = rt::now();
                set(Route::Ready(session.clone()));
                set(Route::Unavailable(session.closing().await));
                // Only sessions that end at once are repeated more and more slowly.
                if began.elapsed() > BACKOFF.longest {
                    backoff.reset();
                }
            }
            Err(route) => set(route),
        }
        if offer() == instance {
            tokio::select! {
                biased;
                () = mesh.entry_changed(&peer) => {}
                () = mesh.discovery.early_retry() => backoff.reset(),
                () = rt::sleep(backoff.delay()) => {}
            }
        }
    }
}

/// Opens a session, which runs in its own task until its last call has ended.
async fn open(routes: &Arc<Routes>, peer: PeerId) -> Result<Arc<Session>, Route> {
    let methods = routes.methods().iter();
    let outlines: Vec<_> = methods.map(Declaration::outlines).collect();
    let json_check = if routes.config.is_checked {
        JsonCheck::EachRequest
    } else if outlines.iter().any(|method| *method != Outlines::default()) {
        JsonCheck::Outlines(outlines)
    } else {
        JsonCheck::None
    };
    let hello = Hello {
        service: routes.config.name.clone(),
        methods: routes
            .methods()
            .iter()
            .map(|method| method.signature.clone())
            .collect(),
        json_check,
    };
    let opened = match peer == routes.node.mesh.me {
        true => {
            let (pipe, methods) = routes
                .node
                .open_local(&hello)
                .map_err(|why| Route::Unavailable(why.into()))?;
            Opened {
                pipe,
                methods,
                described: routes.node.describe_local(&hello.service),
                admission: None,
                connection: None,
            }
        }
        false => open_remote(routes, peer, hello).await?,
    };
    if opened.methods.len() != routes.methods().len() {
        return Err(Route::Unavailable(Malformed.to_string()));
    }
    let described = opened
        .described
        .map_err(|why| Route::Unavailable(why.into()))?;
    let methods = routes.methods().iter().zip(opened.methods);
    let methods = methods
        .map(|(own, other)| agree(own, &other?, &described, routes.config.is_checked))
        .collect();
    let node = &routes.node;
    let options = routes.methods().iter().map(|method| method.options);
    let histories = lock(&node.histories).get(&node.mesh, &routes.config.name, peer, options);
    let session = Arc::new(Session::new(
        peer,
        methods,
        histories,
        opened.pipe.outbox.clone(),
        (opened.connection.as_ref().and_then(Connection::rtt)).unwrap_or_default(),
    ));
    report_unknown(&session);
    let running = RunningSession(session.clone());
    let mesh = routes.node.mesh.clone();
    routes.tasks.spawn(async move {
        let session = &running.0;
        let watched = async {
            session.expel(mesh.lost(opened.admission).await.1);
            pending().await
        };
        let probed = async {
            if let Some(connection) = opened.connection {
                connection.seems_dead().await;
                session.suspect(SEEMS_DEAD.into());
            }
            pending().await
        };
        tokio::select! {
            biased;
            () = session.drained() => {}
            () = probed => {}
            () = watched => {}
            reason = opened.pipe.run(session.clone()) => match mesh.tasks.is_cancelled() {
                true => {}
                false => session.end(Cause::Disconnected, format!("the session has ended: {reason}")),
            },
        }
    });
    Ok(session)
}

struct Opened {
    pipe: Pipe,
    methods: Vec<Result<Signature, ErrorText>>,
    /// Read after the session has opened. If it describes a later server, the session takes no call anyway.
    described: Description,
    admission: Option<Admission>,
    /// A session within one node has no connection.
    connection: Option<Connection>,
}

async fn open_remote(routes: &Routes, peer: PeerId, hello: Hello) -> Result<Opened, Route> {
    let mesh = &routes.node.mesh;
    let connection = mesh.connect(&peer).await.map_err(|error| {
        mesh.sweep();
        Route::Unavailable(format!("the server cannot be reached: {error}"))
    })?;
    let admission = routes.config.requirements.admit(mesh, &connection).await;
    let admission = admission.map_err(|why| Route::Excluded(why.into()))?;
    let failed =
        |error: LinkError| Route::Unavailable(format!("the session was not opened: {error}"));
    let request =
        async |opening| Link::<Opening, Welcome>::request(&connection, MAX_FRAME, &opening).await;
    let greeted = within(OPEN_TIMEOUT, async {
        let mut main = request(Opening::Session(hello)).await?;
        Ok((main.rx.answer().await?, main))
    });
    let (session, methods, main) = match greeted.await.map_err(failed)? {
        (Welcome::Accepted { session, methods }, main) => (session, methods, main),
        (Welcome::Refused(why), _) => {
            return Err(Route::Unavailable(format!("{REFUSES}: {why}")));
        }
        (Welcome::Denied(why), _) => return Err(Route::Denied(format!("{REFUSES}: {why}"))),
    };
    let bulk = within(OPEN_TIMEOUT, request(Opening::Bulk { session })).await;
    let lanes = [main, bulk.map_err(failed)?].map(Link::into_halves);
    let described = describe(&connection, &routes.config.name)
        .await
        .map_err(failed)?;
    Ok(Opened {
        pipe: Pipe::remote(&routes.node.tcp, &connection, lanes, &mesh.tasks),
        methods,
        admission,
        described,
        connection: Some(connection.clone()),
    })
}

/// Asks a server for its methods. Unlike a `Welcome`, the answer has the types that the server reads.
pub(super) async fn describe(
    connection: &Connection,
    service: &str,
) -> Result<Description, LinkError> {
    let opening = Opening::Describe {
        service: service.into(),
    };
    let asked = within(OPEN_TIMEOUT, async {
        let link = Link::<Opening, Description>::request(connection, MAX_FRAME, &opening);
        link.await?.rx.answer().await
    });
    asked.await
}

fn agree(
    own: &Declaration,
    other: &Signature,
    described: &[Served],
    is_checked: bool,
) -> Result<Agreed, ErrorText> {
    let served = described
        .iter()
        .find(|served| served.server.name == other.name);
    let served = served.ok_or("the server lacks this method")?;
    let reading = own.reading(other);
    Ok(Agreed {
        reading: reading.map_err(|why| format!("the client cannot read the answer: {why}"))?,
        is_stream: other.is_stream,
        is_idempotent: own.signature.is_idempotent && other.is_idempotent,
        is_result: own.reads_result,
        is_checked,
        unknown: Unknown::find(own, served)?.map(Arc::new),
    })
}

fn report_unknown(session: &Session) {
    for (agreed, history) in session.methods.iter().zip(&session.histories) {
        if let Ok(agreed) = agreed
            && let Some(Unknown::Postcard { plan, .. }) = agreed.unknown.as_deref()
        {
            history.note_unknown(plan);
        }
    }
}

/// Fails the calls of a session whose task is cancelled.
struct RunningSession(Arc<Session>);

impl Drop for RunningSession {
    fn drop(&mut self) {
        self.0.end(Cause::ShutDown, SHUT_DOWN.into());
    }
}
