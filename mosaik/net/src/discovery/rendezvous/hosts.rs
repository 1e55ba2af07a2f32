//! Bootstrapping by host name and port, as is usual in containers and clusters.
//!
//! A dial needs the peer id, which a host name does not provide. If a node bootstraps from host
//! names and binds a user-chosen address, it also listens on the TCP port with the same number. On
//! that port it reveals its peer id to members of its network.

mod question;

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::{PeerAddr, PeerId},
    rt::{self, join_all},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

pub use question::Key;
use question::{Answer, Question};

use super::Finder;
use crate::discovery::{error::Rejection, proto::candidates::Source, shared::DiscoveryInner};

/// Timeout for resolving a name. The C library waits 5 s for each dead name server, in each search domain.
const RESOLVE_LIMIT: Duration = Duration::from_secs(60);
/// Timeout for the answer of a host.
const LIMIT: Duration = Duration::from_secs(3);
/// The delay between lookups. They never end, because a restarted container has a new address, and often a new key.
const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Maximum number of addresses that are queried per name.
const MAX_ADDRS: usize = 64;
/// Maximum number of questions that are answered concurrently. Further connections wait.
const MAX_QUESTIONS: usize = 16;
/// The error for a host that takes the question, and gives no valid answer.
const FOREIGN: &str = "no node of this network answers there; if a node runs there, the network names or the shared secrets differ";

#[derive(Clone, Debug)]
pub struct Config {
    /// Authenticates questions and answers. Only members of the network can derive this key.
    pub key: Key,
    /// The keys of the other secrets that the node accepts. Questions under these keys are answered
    /// too.
    pub also_answered: Vec<Key>,
    /// The hosts to start from, as `name:port`.
    pub names: Vec<String>,
    /// Whether this node answers questions for its peer id.
    pub answers: bool,
}

/// Spawns the tasks that query the configured hosts and answer questions. The tasks run until this
/// node leaves.
pub(in crate::discovery) fn start(shared: &Arc<DiscoveryInner>, config: Option<Config>) {
    let Some(Config {
        key,
        also_answered,
        names,
        answers,
    }) = config
    else {
        return;
    };
    if !names.is_empty() {
        let finder = Finder::new(shared.clone(), Source::Bootstrap);
        for name in &names {
            rt::lock(&shared.listed).set(name, Vec::new());
        }
        let looking = look_up(shared.clone(), finder, key.clone(), names);
        shared.leaving.spawn(looking);
    }
    if answers {
        let keys = std::iter::once(key).chain(also_answered).collect();
        shared.leaving.spawn(answer(shared.clone(), keys));
    }
}

/// Periodically reports the peers at these hosts, until dropped.
async fn look_up(shared: Arc<DiscoveryInner>, finder: Finder, key: Key, names: Vec<String>) {
    let mut backoff = BACKOFF;
    let mut is_first = true;
    finder.expect_more(true);
    loop {
        let is_silent = AtomicBool::new(false);
        let lookups = names.iter().map(async |name| {
            let found = find(&key, name, &is_silent).await;
            note(&shared, name, found.as_ref().ok());
            let found = found.map_err(|error| Rejection {
                text: format!("{name}: {}", error.text),
                ..error
            })?;
            found.peers.into_iter().for_each(|addr| finder.found(addr));
            Ok::<_, Rejection>(())
        });
        match join_all(lookups)
            .await
            .into_iter()
            .filter_map(Result::err)
            .max_by_key(|error| error.suspects_secret)
        {
            // Hosts that start simultaneously may not answer yet. Leaving the first lookup
            // unfinished delays the founding of groups.
            Some(_) if is_first => {}
            Some(error) => finder.rejected(error),
            None => finder.looked(),
        }
        finder.expect_more(is_silent.into_inner());
        is_first = false;
        rt::sleep(backoff.delay()).await;
    }
}

/// Records for which other nodes a listed name stands.
fn note(shared: &DiscoveryInner, name: &str, found: Option<&Found>) {
    let answered = found.iter().flat_map(|found| &found.peers);
    let peers = answered.map(|addr| addr.peer);
    let others: Vec<_> = peers.filter(|peer| *peer != shared.me()).collect();
    let catalog = shared.snapshots.borrow().clone();
    let mut listed = rt::lock(&shared.listed);
    if others.is_empty() && found.is_some_and(|found| found.is_complete) {
        listed.remove(name);
    } else {
        listed.set(name, others);
        // A peer that has dialed first is in the catalog already.
        listed.check_admitted(&catalog);
    }
}

/// The peers at the addresses of one host name.
struct Found {
    peers: Vec<PeerAddr>,
    /// Whether the name stands for no further node.
    is_complete: bool,
}

/// Returns the peers at the addresses of a host. Fails if no peer answers.
///
/// Sets `is_silent` if a node may run at an address that does not answer. A closed port is an answer: a node that starts there
/// later asks by itself.
async fn find(key: &Key, name: &str, is_silent: &AtomicBool) -> Result<Found, Rejection> {
    let host = name.to_owned();
    let resolve = move || {
        host.to_socket_addrs()
            .map(|addrs| addrs.collect::<BTreeSet<_>>())
    };
    let addrs = rt::timeout(RESOLVE_LIMIT, rt::run_on_thread(resolve)).await;
    is_silent.fetch_or(!matches!(addrs, Ok(Ok(Ok(_)))), Ordering::Relaxed);
    let addrs = addrs.map_err(|_| Rejection::other(&"the DNS does not answer"))?;
    let addrs = addrs.flatten().map_err(|error| Rejection::other(&error))?;
    let addrs = addrs.into_iter().take(MAX_ADDRS);
    let asked = addrs.map(|addr| async move {
        let answer = rt::timeout(LIMIT, ask(key, addr)).await;
        let answer = answer.unwrap_or_else(|_| Err(silent("no answer on its TCP port")));
        (addr, answer)
    });
    let mut peers = VecMap::new();
    let mut errors = Vec::new();
    let mut failed = Vec::new();
    let mut suspects_secret = false;
    for (addr, answer) in join_all(asked).await {
        match answer {
            Ok(peer) => {
                let known = peers.entry(peer).or_insert_with(|| PeerAddr::new(peer));
                known.ips.insert(addr);
            }
            Err(error) => {
                use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
                let is_unreached = matches!(
                    error.kind(),
                    TimedOut | HostUnreachable | NetworkUnreachable
                );
                is_silent.fetch_or(is_unreached || rt::is_transient(&error), Ordering::Relaxed);
                suspects_secret |= error.kind() == io::ErrorKind::InvalidData;
                errors.push(format!("{}: {error}", addr.ip()));
                failed.push(addr);
            }
        }
    }
    if peers.is_empty() {
        return Err(Rejection {
            text: errors.join(", "),
            suspects_secret,
        });
    }
    // A name often has an IPv4 and an IPv6 address for each node, although the nodes listen on only one of the two.
    let is_family_used = |addr: &SocketAddr| {
        let mut answered = peers.values().flat_map(|peer| &peer.ips);
        answered.any(|other| other.is_ipv4() == addr.is_ipv4())
    };
    Ok(Found {
        is_complete: !failed.iter().any(is_family_used),
        peers: peers.into_values().collect(),
    })
}

fn silent(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Asks which peer is at an address.
async fn ask(key: &Key, addr: SocketAddr) -> io::Result<PeerId> {
    let question = key.ask(rt::random_bytes());
    let mut stream = TcpStream::connect(addr).await?;
    stream.write_all(&question).await?;
    let mut answer: Answer = [0; _];
    let read = stream.read_exact(&mut answer).await;
    let peer = read.ok().and_then(|_| key.read(&question, &answer));
    peer.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, FOREIGN))
}

/// Answers questions on the TCP ports that match this node's UDP ports, until dropped.
async fn answer(shared: Arc<DiscoveryInner>, keys: Arc<[Key]>) {
    let mut sockets = shared.endpoint.sockets();
    // On most machines an IPv6 wildcard socket also accepts IPv4.
    sockets.order_by_key(SocketAddr::is_ipv4);
    let mut listeners: Vec<TcpListener> = Vec::new();
    let mut ports = BTreeSet::new();
    for addr in sockets {
        let bind = || async move { TcpListener::bind(addr).await.map_err(rt::shortage::noted) };
        match rt::retry(bind).await {
            Ok(listener) => {
                ports.insert(addr.port());
                listeners.push(listener);
            }
            Err(_) if ports.contains(&addr.port()) => {}
            Err(error) => {
                tracing::warn!(%addr, %error, "peers cannot bootstrap from this node by host name: its TCP port is not free");
            }
        }
    }
    join_all(
        listeners
            .iter()
            .map(|listener| serve(&shared, &keys, listener)),
    )
    .await;
}

async fn serve(shared: &DiscoveryInner, keys: &Arc<[Key]>, listener: &TcpListener) {
    let places = Arc::new(Semaphore::new(MAX_QUESTIONS));
    while let Ok(place) = places.clone().acquire_owned().await {
        let stream = match listener.accept().await.map_err(rt::shortage::noted) {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "failed to accept a peer id request");
                rt::sleep(BACKOFF.first).await;
                continue;
            }
        };
        let keys = keys.clone();
        let me = shared.me();
        shared.leaving.spawn(async move {
            if !matches!(
                rt::timeout(LIMIT, reply(stream, &keys, me)).await,
                Ok(Ok(()))
            ) {
                tracing::debug!("peer id request failed or timed out");
            }
            drop(place);
        });
    }
}

/// Answers one question, if a member asks it.
async fn reply(mut stream: TcpStream, keys: &[Key], me: PeerId) -> io::Result<()> {
    let mut question: Question = [0; _];
    stream.read_exact(&mut question).await?;
    let answer = |key: &Key| key.answer(&question, me, rt::random_bytes());
    if let Some(answer) = keys.iter().find_map(answer) {
        stream.write_all(&answer).await?;
    }
    stream.shutdown().await
}
