//! A test harness that runs a group of members on an in-memory network with faults.

mod assumptions;
mod cluster;
mod compaction;
mod distance;
mod heartbeats;
mod hostile;
mod reads;
mod snapshots;

use std::{
    collections::BTreeSet,
    io,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use mosaik_base::{
    compact::VecMap,
    id::{NetworkId, PeerAddr, PeerId, SecretKey},
    rt::{self, Instant, lock},
    wire,
};
use mosaik_net::transport::{
    Alpn, CarrierConfig, CloseCode, Config as EndpointConfig, Connection, Endpoint, Identity, Link,
    Pool, RecvHalf, SendHalf, memory::Fabric,
};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, StoredMembership,
    storage::EntryResponder,
    type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};

use self::heartbeats::Carriers;
use super::*;
use crate::{
    raft::{OpenStreamError, Purpose, Slots, serve},
    snapshot::state_image::StateImage,
    storage::{GroupLog, Storage},
};

/// A generous timeout, in virtual time.
const DEADLINE: Duration = Duration::from_secs(120);
/// The default one-way latency.
const LATENCY: Duration = Duration::from_micros(300);
/// Largest header of a stream, in bytes.
const HEADER: usize = 1024;

const GROUP: &str = "g";
const CHARTER_ID: CharterId = CharterId::from_bytes([7; 16]);

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct StreamHeader {
    from: MemberId,
    to: MemberId,
    purpose: Purpose,
}

type Book = Arc<Mutex<VecMap<PeerId, PeerAddr>>>;

/// Members that can reach each other.
struct World {
    fabric: Fabric,
    book: Book,
    options: Options,
    /// Whether every member's node appears alive to the other members.
    shown: Arc<AtomicBool>,
    /// How often serving a stream panicked.
    panics: Arc<AtomicUsize>,
}

impl Drop for World {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let panics = self.panics.load(Ordering::Relaxed);
            assert_eq!(panics, 0, "serving a stream panicked");
        }
    }
}

#[derive(Clone, Default)]
struct Options {
    timing: Timing,
    limits: Limits,
    /// Whether streams go through `Carriers`.
    has_tcp: bool,
}

impl Options {
    fn config(&self, me: MemberId) -> Config {
        Config {
            timing: self.timing,
            limits: self.limits,
            ..Config::new(me, GroupId::from_name(GROUP), CHARTER_ID)
        }
    }
}

/// A member with its state machine, log, connections and tasks.
struct Host {
    me: MemberId,
    node: Node,
    machine: Recorder,
    log: GroupLog,
    connections: Arc<PoolConnections>,
    /// The number of incoming streams of entries that have ended.
    ended_appends: Arc<AtomicUsize>,
    tasks: Tasks,
}

impl World {
    fn new(options: Options) -> Self {
        let fabric = Fabric::default();
        fabric.set_latency(LATENCY);
        Self {
            fabric,
            book: Book::default(),
            options,
            shown: Arc::default(),
            panics: Arc::default(),
        }
    }

    /// Starts a member with an empty log.
    async fn join(&self) -> Host {
        self.join_with(None).await
    }

    async fn join_with(&self, storage: Option<Storage>) -> Host {
        let key = SecretKey::generate();
        let me = MemberId {
            peer: key.peer(),
            boot: 1,
        };
        let tasks = Tasks::new(tracing::Span::none());
        let endpoint = self.bind(key).await;
        let (pool, mut fresh) = Pool::new(endpoint.clone(), Alpn::Streams, tasks.clone());
        let connections = Arc::new(PoolConnections {
            me,
            pool: pool.clone(),
            book: self.book.clone(),
            opened: AtomicUsize::new(0),
            shown: self.shown.clone(),
            has_tcp: self.options.has_tcp,
            carriers: Arc::default(),
        });
        let storage = storage.unwrap_or_else(|| Storage::volatile(&tasks));
        let log = storage.open_group(GroupId::from_name(GROUP)).await.unwrap();
        let machine = Recorder::default();
        let config = self.options.config(me);
        let node = Node::start(
            config,
            RaftLog::new(log.clone()),
            machine.clone(),
            SnapshotStore::memory(GroupId::from_name(GROUP), CHARTER_ID),
            connections.clone(),
            Slots::default(),
            &tasks,
        );
        let node = node.await.unwrap();
        let accept = tasks.clone();
        tasks.spawn(async move {
            while let Some(incoming) = endpoint.accept().await {
                let pool = pool.clone();
                accept.spawn(async move { drop(Pool::accept(&[pool], incoming).await) });
            }
        });
        let serving = node.clone();
        let spawn = tasks.clone();
        let panics = self.panics.clone();
        let ended_appends = Arc::<AtomicUsize>::default();
        let ended = ended_appends.clone();
        tasks.spawn(async move {
            while let Some(connection) = fresh.recv().await {
                let panics = panics.clone();
                let each = spawn.clone();
                spawn.spawn(answer(
                    me,
                    serving.clone(),
                    connection,
                    each,
                    panics,
                    ended.clone(),
                ));
            }
        });
        Host {
            me,
            node,
            machine,
            log,
            connections,
            ended_appends,
            tasks,
        }
    }

    /// Binds an endpoint, and makes its address known to all members.
    async fn bind(&self, key: SecretKey) -> Endpoint {
        let peer = key.peer();
        let identity = Identity::new(key, NetworkId::from("n"), None);
        let endpoint = Endpoint::bind(EndpointConfig {
            identity: Arc::new(identity),
            carrier: CarrierConfig::memory(self.fabric.clone()),
        });
        let endpoint = endpoint.await.unwrap();
        let addr = endpoint
            .addr()
            .wait_for(|a| !a.is_empty())
            .await
            .unwrap()
            .clone();
        lock(&self.book).insert(peer, addr);
        endpoint
    }

    /// Starts `count` members, founds their group and waits for a leader.
    async fn founded(options: Options, count: usize) -> (Self, Vec<Host>) {
        let world = Self::new(options);
        let mut hosts = Vec::new();
        for _ in 0..count {
            hosts.push(world.join().await);
        }
        let founders: BTreeSet<_> = hosts.iter().map(|host| host.me).collect();
        for host in &hosts {
            host.node.initialize(founders.clone()).await.unwrap();
            // Initializing again has no effect.
            host.node.initialize(founders.clone()).await.unwrap();
        }
        leader(&hosts).await;
        (world, hosts)
    }

    /// Partitions `host` from all other hosts, or heals the partition.
    fn isolate(&self, host: &Host, hosts: &[Host], cut: bool) {
        for other in hosts.iter().filter(|other| other.me != host.me) {
            if cut {
                self.fabric.cut(host.me.peer, other.me.peer);
            } else {
                self.fabric.heal(host.me.peer, other.me.peer);
            }
        }
    }
}

impl Host {
    /// Waits until the status satisfies `wanted`, and returns that status.
    async fn until(&self, wanted: impl Fn(&Status) -> bool) -> Status {
        let mut status = self.node.status();
        let reached = rt::timeout(DEADLINE, status.wait_for(wanted)).await;
        match reached {
            Ok(status) => status.unwrap().clone(),
            Err(_) => panic!("{}", self.debug_status()),
        }
    }

    fn debug_status(&self) -> String {
        format!("{:?}: {:?}", self.me, *self.node.status().borrow())
    }

    /// Proposes a payload, and waits until it is applied here.
    async fn write(&self, payload: impl Into<Bytes>) -> Result<LogId, ProposeError> {
        let proposed = self.node.propose(proposal(payload)).await?;
        Ok(proposed.await?.0)
    }

    /// Waits until `count` payloads are applied, and returns all applied payloads.
    async fn applied(&self, count: usize) -> Vec<Bytes> {
        let mut applied = self.machine.watch.subscribe();
        let reached = rt::timeout(DEADLINE, applied.wait_for(|applied| *applied >= count));
        if reached.await.is_err() {
            let applied = self.machine.payloads().len();
            panic!("{applied} of {count} applied, {}", self.debug_status());
        }
        self.machine.payloads()
    }

    /// Opens a raw stream from this member to `to`.
    async fn open(&self, to: MemberId, purpose: Purpose) -> (SendHalf, RecvHalf) {
        self.connections.open(to, purpose).await.unwrap()
    }
}

fn proposal(payload: impl Into<Bytes>) -> Proposal {
    Proposal {
        format: 1,
        bytes: payload.into(),
    }
}

/// Waits for a leader among `hosts` that can commit a proposal.
async fn leader(hosts: &[Host]) -> &Host {
    let led = async {
        loop {
            for host in hosts {
                let status = host.node.status().borrow().clone();
                if status.role == Role::Leader && host.write("lead").await.is_ok() {
                    return host;
                }
            }
            rt::sleep(Duration::from_millis(20)).await;
        }
    };
    let led = rt::timeout(DEADLINE, led).await;
    led.unwrap_or_else(|_| {
        let debug_status: Vec<_> = hosts.iter().map(Host::debug_status).collect();
        panic!("{debug_status:#?}")
    })
}

/// Answers the streams of a connection.
async fn answer(
    me: MemberId,
    node: Node,
    connection: Connection,
    tasks: Tasks,
    panics: Arc<AtomicUsize>,
    ended_appends: Arc<AtomicUsize>,
) {
    while let Ok(halves) = connection.accept_bi().await {
        let node = node.clone();
        let panics = panics.clone();
        let peer = connection.peer();
        let ended_appends = ended_appends.clone();
        tasks.spawn(async move {
            let Link { tx, mut rx } = Link::<(), StreamHeader>::new(halves, HEADER);
            let mut tx = tx.into_half();
            match rx.recv().await {
                Ok(Some(header)) if header.to == me && header.from.peer == peer => {
                    let opened = (tx, rx.into_half());
                    let served = serve(&node, header.purpose, header.from, opened);
                    if AssertUnwindSafe(served).catch_unwind().await.is_err() {
                        panics.fetch_add(1, Ordering::Relaxed);
                    }
                    if header.purpose == Purpose::Append {
                        ended_appends.fetch_add(1, Ordering::Relaxed);
                    }
                }
                _ => tx.reset(CloseCode::NotFound),
            }
        });
    }
}

/// Opens streams over the connections of a pool.
#[derive(Debug)]
struct PoolConnections {
    me: MemberId,
    pool: Pool,
    book: Book,
    opened: AtomicUsize,
    shown: Arc<AtomicBool>,
    has_tcp: bool,
    carriers: Arc<Carriers>,
}

impl PoolConnections {
    /// The number of streams opened so far.
    fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }
}

impl MemberConnections for PoolConnections {
    fn open(
        &self,
        to: MemberId,
        purpose: Purpose,
    ) -> futures::future::BoxFuture<'static, Result<(SendHalf, RecvHalf), OpenStreamError>> {
        self.opened.fetch_add(1, Ordering::Relaxed);
        let pool = self.pool.clone();
        let from = self.me;
        let carriers = self.has_tcp.then(|| self.carriers.clone());
        let addr = lock(&self.book).get(&to.peer).cloned();
        Box::pin(async move {
            let addr = addr.ok_or(OpenStreamError::Down)?;
            let connection = pool
                .connect(&addr)
                .await
                .map_err(|_| OpenStreamError::Down)?;
            let (mut send, recv) = connection.open_bi().await?;
            let header = StreamHeader { from, to, purpose };
            let header = wire::encode_frame(&header, HEADER).unwrap();
            send.write_all(&header).await?;
            match carriers {
                Some(carriers) => Ok((send, carriers.carry(purpose, recv))),
                None => Ok((send, recv)),
            }
        })
    }

    fn rtt(&self, to: MemberId) -> Option<Duration> {
        self.pool.get(&to.peer)?.rtt()
    }

    fn last_contact(&self, _from: MemberId) -> Option<Instant> {
        self.shown.load(Ordering::Relaxed).then(rt::now)
    }

    fn answers_pings(&self, _member: MemberId, _within: Duration) -> bool {
        self.carriers.passes_udp()
    }
}

/// A state machine that records the applied payloads. Clones share the state.
#[derive(Clone, Debug, Default)]
struct Recorder {
    state: Arc<Mutex<Recorded>>,
    watch: Arc<watch::Sender<usize>>,
}

#[derive(Debug, Default)]
struct Recorded {
    last: Option<types::RaftLogId>,
    membership: StoredMembershipOf<Types>,
    payloads: Vec<Bytes>,
    snapshot: Option<(SnapshotMetaOf<Types>, Snapshot)>,
    installed: usize,
    /// Makes every apply fail.
    broken: bool,
    /// The task that has applied the last entry.
    task: Option<tokio::task::Id>,
}

impl Recorder {
    fn payloads(&self) -> Vec<Bytes> {
        lock(&self.state).payloads.clone()
    }
}

impl RaftSnapshotBuilder<Types> for Recorder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Snapshot>> {
        let (meta, frozen) = {
            let recorded = lock(&self.state);
            let meta = SnapshotMetaOf::<Types> {
                last_log_id: recorded.last,
                last_membership: recorded.membership.clone(),
            };
            let state = wire::encode(&recorded.payloads).unwrap();
            let membership = recorded.membership.membership();
            let frozen = StateImage {
                last: types::log_id(&recorded.last.unwrap()),
                membership: types::encode_membership(membership).unwrap(),
                membership_at: recorded.membership.log_id().as_ref().map(types::log_id),
                encode: Box::new(move |write| write.write_all(&state)),
                read_back: Box::new(|_| Ok(())),
                events: None,
            };
            (meta, frozen)
        };
        let store = SnapshotStore::memory(GroupId::from_name(GROUP), CHARTER_ID);
        let snapshot = store.write(frozen).await?;
        lock(&self.state).snapshot = Some((meta.clone(), snapshot.clone()));
        Ok(SnapshotOf::<Types, _> { meta, snapshot })
    }
}

impl SnapshotSource for Recorder {
    fn image(&self) -> Option<Image> {
        None
    }
}

impl RaftStateMachine<Types> for Recorder {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<types::RaftLogId>, StoredMembershipOf<Types>)> {
        let recorded = lock(&self.state);
        Ok((recorded.last, recorded.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            lock(&self.state).task = tokio::task::try_id();
            {
                let mut recorded = lock(&self.state);
                if recorded.broken {
                    return Err(io::Error::other("the state is broken"));
                }
                recorded.last = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Membership(membership) => {
                        recorded.membership = StoredMembership::new(Some(entry.log_id), membership);
                    }
                    EntryPayload::Normal(proposal) => recorded.payloads.push(proposal.bytes),
                    EntryPayload::Blank => {}
                }
            }
            if let Some(responder) = responder {
                responder.send(Reply::default());
            }
        }
        self.watch.send_replace(self.payloads().len());
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Snapshot,
    ) -> io::Result<()> {
        let payloads: Vec<Bytes> = wire::decode(&snapshot.content().await?).unwrap();
        let count = payloads.len();
        {
            let mut recorded = lock(&self.state);
            recorded.last = meta.last_log_id;
            recorded.membership = meta.last_membership.clone();
            recorded.payloads = payloads;
            recorded.snapshot = Some((meta.clone(), snapshot));
            recorded.installed += 1;
        }
        self.watch.send_replace(count);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Snapshot>>> {
        let snapshot = lock(&self.state).snapshot.clone();
        Ok(snapshot.map(|(meta, snapshot)| SnapshotOf::<Types, _> { meta, snapshot }))
    }
}
