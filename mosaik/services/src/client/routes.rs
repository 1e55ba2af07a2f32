//! The state that a client's handles share: the known servers, and the choice among them.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{PeerId, PeerNames, Sentence},
    rt::{self, Instant, Tasks, lock, watch},
    status::{Missing, Obstacle, Tally},
    trace::{RpcSpan, TraceContext},
    wire,
};
use mosaik_net::discovery::is_similar;

use super::session::Session;
use crate::{
    condition::Status,
    explanation::{Explained, ServiceExplanation},
    facts::{ClientFacts, RouteFacts},
    hook::Hooks,
    method::Declaration,
    node::{Calling, Node, OPEN_TIMEOUT},
    proto::repeat::Budget,
    requirements::Requirements,
};

pub(super) const SHUT_DOWN: &str = "the network has shut down";

/// The settings of a client.
#[derive(Debug)]
pub(super) struct Config {
    pub(super) name: String,
    /// The methods, or the reason why the client is refused.
    pub(super) methods: Result<Vec<Declaration>, ErrorText>,
    pub(super) timeout: Duration,
    pub(super) fail_fast: bool,
    /// Whether the servers must check the values in each request, because this client lacks the types.
    pub(super) is_checked: bool,
    pub(super) requirements: Requirements,
    pub(super) hooks: Hooks,
}

/// The state of the way to one node that offers the service.
#[derive(Clone, Debug)]
pub(super) enum Route {
    /// The first session with this server is being opened.
    Connecting,
    Ready(Arc<Session>),
    /// The server is closing, cannot be reached, or has too many sessions.
    Unavailable(String),
    /// This node does not meet the server's requirements.
    Denied(String),
    /// The server does not meet the client's requirements.
    Excluded(String),
}

/// The servers that a call may go to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Any,
    Peer(PeerId),
    /// The owner of the key with this hash.
    Key(u64),
}

/// The server that one attempt needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wish<'a> {
    pub(super) method: usize,
    pub(super) target: Target,
    /// The sessions of the call's earlier attempts.
    pub(super) tried: &'a [Arc<Session>],
    /// Whether the server must declare the method idempotent, because an earlier attempt may have run.
    pub(super) needs_idempotent: bool,
}

#[derive(Debug)]
pub(super) enum Choice {
    Session(Arc<Session>),
    /// The owner of the key cannot take the call.
    UnfitOwner(Arc<Session>),
    /// A session that may fit is being opened.
    Connecting,
    None,
}

#[derive(Debug)]
pub(super) struct Routes {
    pub(super) config: Config,
    pub(super) node: Arc<Node>,
    /// Cancelled when the last handle is dropped, or the network stops.
    pub(super) tasks: Tasks,
    pub(super) by_peer: watch::Sender<VecMap<PeerId, Route>>,
    pub(super) status: watch::Sender<Status>,
    /// One tally for each method.
    pub(super) tallies: Vec<Arc<Tally>>,
    budget: Mutex<Budget>,
    began: Instant,
    /// The state of a random generator, because `rt` makes a system call for each number.
    random: AtomicU64,
}

impl Routes {
    pub(super) fn new(config: Config, node: Arc<Node>) -> Self {
        let tally =
            |method: &Declaration| lock(&node.called).get(&config.name, &method.signature.name);
        Self {
            tallies: config.methods.iter().flatten().map(tally).collect(),
            config,
            tasks: node.mesh.tasks.child(),
            node,
            by_peer: watch::Sender::default(),
            status: watch::Sender::default(),
            budget: Mutex::default(),
            began: rt::now(),
            random: rt::random_u64().into(),
        }
    }

    pub(super) fn methods(&self) -> &[Declaration] {
        self.config.methods.as_deref().unwrap_or_default()
    }

    /// Changes the routes, and with them the status.
    pub(super) fn update(&self, change: impl FnOnce(&mut VecMap<PeerId, Route>)) {
        self.by_peer.send_modify(|routes| {
            change(routes);
            if self.tasks.is_cancelled() {
                routes.clear();
            }
            self.copy_readiness(routes);
            let servers = |method| {
                routes
                    .values()
                    .filter(|route| route.obstacle(method).is_none())
                    .count()
            };
            let peers = (0..self.methods().len()).map(servers).min().unwrap_or(0);
            self.status.send_replace(Status {
                is_online: peers > 0,
                is_paused: false,
                peers,
            });
        });
    }

    /// Copies the readiness of the servers from the catalog to their sessions, where a call reads it without a lock.
    pub(super) fn refresh_readiness(&self) {
        self.by_peer
            .send_if_modified(|routes| self.copy_readiness(routes));
    }

    /// Returns whether any session has changed.
    fn copy_readiness(&self, routes: &VecMap<PeerId, Route>) -> bool {
        let mut has_changed = false;
        for session in routes.values().filter_map(Route::session) {
            // A session can outlast a gap in the catalog.
            if let Some(is_ready) = self.announced_readiness(&session.peer) {
                has_changed |= session.is_ready.swap(is_ready, Ordering::Relaxed) != is_ready;
            }
        }
        has_changed
    }

    fn announced_readiness(&self, peer: &PeerId) -> Option<bool> {
        let mesh = &self.node.mesh;
        let entry = match *peer == mesh.me {
            true => mesh.discovery.me(),
            false => mesh.entry(peer)?,
        };
        Some(entry.is_ready_for(&self.config.name))
    }

    pub(super) fn choose(&self, wish: Wish<'_>) -> Choice {
        let routes = self.by_peer.borrow();
        let route = match wish.target {
            Target::Any => return self.choose_any(&routes, wish),
            Target::Peer(peer) => routes.get(&peer).filter(|route| route.may_serve(wish)),
            // Rendezvous hashing, whatever the method. A server that is still connecting keeps its keys, so all
            // clients agree. A call by key continues only if its earlier sessions have closed.
            Target::Key(key) => (routes.iter())
                .filter(|(_, route)| route.is_untried(wish))
                .max_by_key(|(peer, _)| rank(key, peer))
                .map(|(_, route)| route),
        };
        match route {
            Some(Route::Ready(session)) if fits(session, wish) => Choice::Session(session.clone()),
            Some(Route::Ready(session)) => Choice::UnfitOwner(session.clone()),
            Some(_) => Choice::Connecting,
            None => Choice::None,
        }
    }

    /// A node that is not ready is chosen only if no ready node may serve the call.
    fn choose_any(&self, routes: &VecMap<PeerId, Route>, wish: Wish<'_>) -> Choice {
        let sessions = routes
            .values()
            .filter(|route| route.may_serve(wish))
            .filter_map(Route::session);
        if let Some(session) = self.better_of_two(
            sessions.clone().filter(|session| is_ready(session)),
            wish.method,
        ) {
            return Choice::Session(session.clone());
        }
        let mut connecting = routes
            .iter()
            .filter(|(_, route)| matches!(route, Route::Connecting));
        if connecting
            .clone()
            .any(|(peer, _)| self.announced_readiness(peer) == Some(true))
        {
            return Choice::Connecting;
        }
        match self.better_of_two(sessions, wish.method) {
            Some(session) => Choice::Session(session.clone()),
            None if connecting.next().is_some() => Choice::Connecting,
            None => Choice::None,
        }
    }

    /// Draws two sessions, and returns the session with the better rating.
    fn better_of_two<'a>(
        &self,
        mut sessions: impl Iterator<Item = &'a Arc<Session>> + Clone,
        method: usize,
    ) -> Option<&'a Arc<Session>> {
        let count = sessions.clone().count();
        if count < 2 {
            return sessions.next();
        }
        let random = wire::mix(0, self.random.fetch_add(1, Ordering::Relaxed));
        let first = (random >> 32) as usize % count;
        let second = (first + 1 + random as u32 as usize % (count - 1)) % count;
        let first = sessions.clone().nth(first)?;
        let second = sessions.nth(second)?;
        let now = rt::now();
        let ratings = [first, second].map(|session| session.rating(method, now));
        Some(if ratings[1].beats(ratings[0], random >> 24) {
            second
        } else {
            first
        })
    }

    /// Starts the client's span of a call.
    pub(super) fn span(&self, parent: Option<&TraceContext>, method: usize) -> RpcSpan {
        let service = &self.config.name;
        let method = self.methods()[method].options.name;
        let span = RpcSpan::client(parent, service, method);
        span.set("mosaik.service", service);
        span.set("mosaik.method", method);
        span
    }

    pub(super) fn note_call(&self) {
        lock(&self.budget).note_call();
    }

    /// Takes one repeat from the budget, if there is one.
    pub(super) fn take_repeat(&self) -> bool {
        lock(&self.budget).take(self.began.elapsed())
    }

    /// Says why no server takes a method.
    pub(super) fn why_none(&self, method: usize, target: Target) -> Missing {
        let routes = self.by_peer.borrow().clone();
        let is_wanted = |peer: &PeerId| !matches!(target, Target::Peer(wanted) if wanted != *peer);
        let mut wanted = routes.iter().filter(|(peer, _)| is_wanted(peer));
        let obstacle = wanted
            .clone()
            .find_map(|(peer, route)| Some((*peer, route.obstacle(method)?)));
        let (obstacle, peer, fault) = match (obstacle, target) {
            _ if self.tasks.is_cancelled() => return Missing::new(Obstacle::Other, SHUT_DOWN),
            (Some((peer, (obstacle, why))), _) => (obstacle, peer, format!(" is not asked: {why}")),
            _ if wanted.next().is_some() => {
                return Missing::new(Obstacle::Other, "no further server is ready");
            }
            (_, Target::Peer(peer)) if self.node.mesh.is_live(&peer) => {
                let name = &self.config.name;
                (Obstacle::Absent, peer, format!(" does not serve `{name}`"))
            }
            (_, Target::Peer(peer)) => (Obstacle::Absent, peer, " is not in the catalog".into()),
            _ => return self.why_not_offered(),
        };
        Missing::new(obstacle, Sentence::about("", peer, &fault))
    }

    fn why_not_offered(&self) -> Missing {
        let name = &self.config.name;
        let discovery = &self.node.mesh.discovery;
        let other = |fits: &dyn Fn(&str) -> bool| {
            discovery.find(|entry| {
                entry
                    .services()
                    .find(|offered| offered != name && fits(offered))
                    .map(String::from)
            })
        };
        let similar = other(&|offered| is_similar(offered, name));
        if similar.is_none()
            && let Some(why) = discovery.alone()
        {
            return Missing::new(Obstacle::Absent, Sentence::decode(&why));
        }
        let mut cause = Sentence::from(format!("no node serves `{name}`"));
        if let Some((peer, served)) = similar.clone().or_else(|| other(&|_| true)) {
            cause = cause.then(Sentence::about("; ", peer, &format!(" serves `{served}`")));
        }
        match similar {
            Some((_, meant)) => Missing {
                similar: Some(meant),
                ..Missing::new(Obstacle::Name, cause)
            },
            None => Missing::new(Obstacle::Absent, discovery.with_local_hint(cause)),
        }
    }

    /// Says why the client is not online.
    fn waits(&self, routes: &VecMap<PeerId, Route>) -> Option<Missing> {
        let name = &self.config.name;
        if let Err(reason) = &self.config.methods {
            return Some(Missing::new(
                Obstacle::Other,
                format!("the client of `{name}` is refused: {reason}"),
            ));
        }
        let mut methods = self
            .methods()
            .iter()
            .map(|method| method.options.name)
            .enumerate();
        let (at, method) =
            methods.find(|(at, _)| routes.values().all(|route| route.obstacle(*at).is_some()))?;
        let why = self.why_none(at, Target::Any);
        let subject = Sentence::from(format!("`{name}.{method}` has no server: "));
        let mut missing = Missing::new(why.obstacle, subject.then(why.sentence()));
        missing.similar = why.similar;
        Some(missing)
    }
}

impl Calling for Routes {
    fn facts(&self) -> ClientFacts {
        let routes = self.by_peer.borrow().clone();
        let facts = |(peer, route): (&PeerId, &Route)| (*peer, route.facts(self.methods()));
        ClientFacts {
            service: self.config.name.clone(),
            is_starting: self.began.elapsed() < OPEN_TIMEOUT
                && routes
                    .values()
                    .any(|route| matches!(route, Route::Connecting)),
            waits: self.waits(&routes),
            json_methods: self
                .methods()
                .iter()
                .filter_map(Declaration::name_if_json)
                .collect(),
            has_ended: self.tasks.is_cancelled(),
            routes: routes.iter().map(facts).collect(),
        }
    }
}

impl Explained for Routes {
    fn explain(&self, names: &PeerNames) -> ServiceExplanation {
        ServiceExplanation::of_client(self.facts(), &self.node.asked(), names)
    }
}

impl Route {
    fn facts(&self, methods: &[Declaration]) -> RouteFacts {
        match self {
            Self::Connecting => RouteFacts::Connecting,
            Self::Unavailable(why) | Self::Denied(why) | Self::Excluded(why) => {
                RouteFacts::NotAsked(why.clone())
            }
            Self::Ready(session) => {
                let names = methods.iter().map(|method| method.options.name).enumerate();
                let unfit =
                    names.filter_map(|(at, name)| Some((name, self.obstacle(at)?.1.into())));
                RouteFacts::Ready {
                    is_node_ready: is_ready(session),
                    unfit: unfit.collect(),
                }
            }
        }
    }

    fn session(&self) -> Option<&Arc<Session>> {
        match self {
            Self::Ready(session) => Some(session),
            _ => None,
        }
    }

    /// Why a method cannot be called on this route now.
    fn obstacle(&self, method: usize) -> Option<(Obstacle, &str)> {
        Some(match self {
            Self::Connecting => (Obstacle::Route, "the connection is not established yet"),
            Self::Ready(session) => (Obstacle::Type, session.methods[method].as_ref().err()?),
            Self::Unavailable(why) => (Obstacle::Route, why),
            Self::Denied(why) | Self::Excluded(why) => (Obstacle::Ticket, why),
        })
    }

    fn may_serve(&self, wish: Wish<'_>) -> bool {
        self.is_untried(wish) && self.session().is_none_or(|session| fits(session, wish))
    }

    /// Whether the route has or is opening a session that the call has not used.
    fn is_untried(&self, wish: Wish<'_>) -> bool {
        match self {
            Self::Ready(session) => !wish.tried.iter().any(|tried| Arc::ptr_eq(tried, session)),
            route => matches!(route, Self::Connecting),
        }
    }
}

fn fits(session: &Session, wish: Wish<'_>) -> bool {
    let agreed = session.methods[wish.method].as_ref();
    agreed.is_ok_and(|agreed| agreed.is_idempotent || !wish.needs_idempotent)
}

/// Whether the server's node is ready. Changes only under the write lock of the routes.
pub(super) fn is_ready(session: &Session) -> bool {
    session.is_ready.load(Ordering::Relaxed)
}

/// The rank of a server for a key. All versions must compute it alike.
fn rank(key: u64, peer: &PeerId) -> u64 {
    let (words, _) = peer.as_bytes().as_chunks();
    (words.iter()).fold(key, |rank, word| wire::mix(rank, u64::from_le_bytes(*word)))
}
