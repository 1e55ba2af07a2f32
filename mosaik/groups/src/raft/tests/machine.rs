//! Tests of a replica under openraft: writes, compaction and restarts.

use std::{
    assert_matches,
    collections::BTreeSet,
    future::Future,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    compact::VecMap,
    rt::{self, simulated, watch},
    wire,
};
use openraft::{
    AnyError, Config, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2, SnapshotPolicy,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::{Deserialize, Serialize, Serializer};

use super::*;
use crate::{
    machine::{
        Ctx, DIGEST_EVERY, Draft, ENTRY_FORMAT, Entry, FatalError, Item, ItemReply, Judge, Local,
        MAX_ITEMS, Machine, StateMachine, applied_index::AppliedIndex,
    },
    proto::{
        founding::charter::CharterId,
        seal::{Aspect, Behind, Build, Cause, Failure, Outcome, Seal, SealedBy},
        session::{Request, SessionId},
    },
    raft::{Applied as Watched, RaftMachine, dyn_raft::SnapshotSource as _, read_ahead::MAX_AHEAD},
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{GroupLog, Kind, Op, Record},
};

const CHARTER_ID: CharterId = CharterId::from_bytes([3; 16]);
const BUILD: Build = Build([1; 8]);
const JUDGE: Judge = Judge::Seal(BUILD);
/// Timeout for every wait in these tests.
const LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sums(#[serde(serialize_with = "encode_sums")] VecMap<u8, u64>);

/// A state with this key cannot be encoded.
const UNENCODABLE: u8 = u8::MAX;

fn encode_sums<S: Serializer>(sums: &VecMap<u8, u64>, output: S) -> Result<S::Ok, S::Error> {
    match sums.contains_key(&UNENCODABLE) {
        true => Err(serde::ser::Error::custom("a field is left out")),
        false => sums.serialize(output),
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(u8, u64),
    Panic,
    /// Takes 20 ms, and returns the index that readers of `SLOW_REPLICA` see.
    Slow,
    /// Stores and returns another number in each run.
    Roll(u8),
}

static SLOW_REPLICA: OnceLock<Watched> = OnceLock::new();

impl StateMachine for Sums {
    type Command = Command;
    type Output = u64;
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, command: Command) -> u64 {
        match command {
            Command::Add(key, amount) => {
                let sum = self.0.entry(key).or_default();
                *sum += amount;
                *sum
            }
            Command::Slow => {
                let began = rt::now();
                while began.elapsed() < Duration::from_millis(20) {
                    std::thread::yield_now();
                }
                SLOW_REPLICA.get().unwrap().index().unwrap()
            }
            Command::Roll(key) => {
                static RUNS: AtomicU64 = AtomicU64::new(0);
                let number = RUNS.fetch_add(1, Ordering::Relaxed);
                self.0.insert(key, number);
                number
            }
            Command::Panic => {
                self.0.clear();
                panic!("no")
            }
        }
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

/// A network on which every member is unreachable.
struct Alone;

impl RaftNetworkFactory<Types> for Alone {
    type Network = Self;

    async fn new_client(&mut self, _: MemberId, _: &openraft::EmptyNode) -> Self {
        Self
    }
}

fn unreachable() -> Unreachable<Types> {
    Unreachable::new(&AnyError::error("there are no other members"))
}

impl RaftNetworkV2<Types> for Alone {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn vote(
        &mut self,
        _: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn full_snapshot(
        &mut self,
        _: types::RaftVote,
        _: SnapshotOf<Types, Snapshot>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(StreamingError::Unreachable(unreachable()))
    }
}

/// A member that is alone in its group.
struct Member {
    raft: Raft<Types, RaftMachine>,
    applied: Watched,
    log: GroupLog,
    local: Local<Sums>,
}

fn me() -> MemberId {
    MemberId::from(1)
}

impl Member {
    async fn start(storage: &Storage, store: &SnapshotStore, hosted: &Machine) -> Self {
        let log = storage.open_group(store.group()).await.unwrap();
        let machine = hosted.share();
        let (machine, applied) =
            RaftMachine::new(machine, store.clone(), log.clone(), Arc::default(), JUDGE).unwrap();
        let config = Config {
            heartbeat_interval: 20,
            election_timeout_min: 50,
            election_timeout_max: 100,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 5,
            purge_batch_size: 1,
            ..Config::default()
        };
        let raft_log = RaftLog::new(log.clone());
        let config = Arc::new(config.validate().unwrap());
        let raft = Raft::new(me(), config, Alone, raft_log, machine);
        let raft = raft.await.unwrap();
        // After a restart this fails, because the log is already initialized.
        drop(raft.initialize(BTreeSet::from([me()])).await);
        let leads = raft.wait(Some(LIMIT));
        leads
            .current_leader(me(), "the single voter becomes leader")
            .await
            .unwrap();
        Self {
            raft,
            applied,
            log,
            local: hosted.local().typed(),
        }
    }

    async fn write(&self, items: Vec<Item>) -> (u64, Vec<ItemReply>) {
        self.propose(proposal(items)).await
    }

    async fn propose(&self, proposal: Proposal) -> (u64, Vec<ItemReply>) {
        let written = self.raft.client_write(proposal).await.unwrap();
        let index = written.log_id.index;
        assert!(
            self.applied.index() >= Some(index),
            "an answered write must be visible"
        );
        (index, written.data.items)
    }

    async fn snapshot(&self) {
        let at = self.applied.index();
        self.raft.trigger().snapshot().await.unwrap();
        let wait = self.raft.wait(Some(LIMIT));
        let made = move |metrics: &openraft::RaftMetrics<Types>| {
            metrics.snapshot.as_ref().map(|id| id.index) >= at
        };
        wait.metrics(made, "a snapshot is built").await.unwrap();
        let purged = |metrics: &openraft::RaftMetrics<Types>| metrics.purged.is_some();
        let wait = self.raft.wait(Some(LIMIT));
        wait.metrics(purged, "the log is purged").await.unwrap();
    }

    fn sums(&self) -> Sums {
        self.local.read(Clone::clone).unwrap()
    }
}

fn proposal(items: Vec<Item>) -> Proposal {
    let entry = Entry {
        now: 0,
        uptime: 0,
        check: None,
        items,
    };
    Proposal {
        format: ENTRY_FORMAT,
        bytes: entry.encode().unwrap(),
    }
}

fn sealed(mut proposal: Proposal, failures: Vec<Failure>, outcome: Option<Outcome>) -> Proposal {
    let peer = me().peer;
    let seal = Seal {
        by: SealedBy { peer, build: BUILD },
        failures,
        outcome,
        mark: None,
        fired: Vec::new(),
    };
    proposal.bytes = Entry::sealed(&proposal.bytes, &seal).unwrap();
    proposal
}

fn batch(session: SessionId, sequence: u64, commands: &[Command]) -> Item {
    let encoded = commands
        .iter()
        .map(|command| wire::encode(command).unwrap());
    Item::Commands {
        request: Request {
            session,
            sequence,
            unanswered: sequence.saturating_sub(10),
        },
        count: u32::try_from(commands.len()).unwrap(),
        commands: encoded.flatten().collect::<Vec<_>>().into(),
    }
}

fn sum(reply: &ItemReply) -> u64 {
    match reply {
        ItemReply::Applied(outputs) => wire::decode(outputs).unwrap(),
        other => panic!("{other:?}"),
    }
}

async fn seen<T: Clone>(mut watch: watch::Receiver<T>, wanted: impl Fn(&T) -> bool) -> T {
    let wait = async {
        loop {
            let value = watch.borrow_and_update().clone();
            if wanted(&value) {
                return value;
            }
            watch.changed().await.unwrap();
        }
    };
    rt::timeout(LIMIT, wait).await.unwrap()
}

/// Writes commands, one of which is sealed as failed, and compacts the log. Returns the session, which has
/// answers up to sequence number 29.
async fn first_run(member: &Member) -> SessionId {
    let opened = Item::Open { peer: me().peer };
    let (index, replies) = member.write(vec![opened]).await;
    let session = SessionId(index * MAX_ITEMS as u64);
    assert_eq!(replies, [ItemReply::Opened(session)]);
    for n in 0..20 {
        let (_, replies) = member
            .write(vec![batch(session, n, &[Command::Add(1, n)])])
            .await;
        assert_eq!(sum(&replies[0]), (0..=n).sum::<u64>());
    }
    member.snapshot().await;
    for n in 20..30 {
        let commands = if n == 25 {
            Command::Panic
        } else {
            Command::Add(2, n)
        };
        let failure = (n == 25).then(|| Failure {
            item: 0,
            command: 0,
            message: "no".into(),
            timer: None,
            reuses_key: false,
        });
        let entry = proposal(vec![batch(session, n, &[commands])]);
        let entry = sealed(entry, Vec::from_iter(failure), None);
        let (_, replies) = member.propose(entry).await;
        assert_eq!(matches!(replies[0], ItemReply::Panicked { .. }), n == 25);
    }
    let sums = member.sums();
    assert_eq!(sums.0, VecMap::from([(1, 190), (2, 245 - 25)]));
    session
}

/// Checks that the state and the session's answers survived a restart.
async fn second_run(member: &Member, session: SessionId) {
    let watch = member.applied.watch();
    let progress = seen(watch, |progress| progress.commands).await;
    assert!(progress.is_established());
    let membership = progress.membership.unwrap();
    assert_eq!(membership.voters, BTreeSet::from([me()]));
    assert_eq!(progress.halted, None);
    assert!(member.log.ends().0.is_some(), "the log was purged");
    assert_eq!(member.sums().0, VecMap::from([(1, 190), (2, 220)]));
    let again = vec![
        batch(session, 29, &[Command::Add(2, 29)]),
        batch(session, 25, &[Command::Panic]),
        batch(session, 30, &[Command::Add(1, 10)]),
    ];
    let (_, replies) = member.write(again).await;
    assert_eq!(sum(&replies[0]), 220);
    assert_matches!(replies[1], ItemReply::Panicked { .. });
    assert_eq!(sum(&replies[2]), 200);
    member.snapshot().await;
}

#[tokio::test]
async fn restart_in_memory_restores_state() {
    let storage = Storage::volatile(&tasks());
    let store = SnapshotStore::memory(GroupId::from_name("g"), CHARTER_ID);
    let hosted = Machine::plain::<Sums>();
    let member = Member::start(&storage, &store, &hosted).await;
    let session = first_run(&member).await;
    member.raft.shutdown().await.unwrap();
    // Readers never see the state go backwards.
    let log = storage.open_group(store.group()).await.unwrap();
    let machine = hosted.share();
    drop(RaftMachine::new(machine, store.clone(), log, Arc::default(), JUDGE).unwrap());
    assert_eq!(member.local.read(Clone::clone), None);
    let member = Member::start(&storage, &store, &hosted).await;
    second_run(&member, session).await;
    member.raft.shutdown().await.unwrap();
}

async fn storage_in(dir: &Path) -> (Storage, SnapshotStore) {
    let storage = Storage::open(dir, &tasks()).await.unwrap();
    let log = storage.open_group(GroupId::from_name("g")).await.unwrap();
    let store = SnapshotStore::open(dir, CHARTER_ID, &log).await.unwrap();
    (storage, store)
}

#[tokio::test]
async fn restart_on_disk_restores_state() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, store) = storage_in(dir.path()).await;
    let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
    let session = first_run(&member).await;
    member.raft.shutdown().await.unwrap();
    storage.close().await;
    drop((member, store));
    for life in 0..2 {
        let (storage, store) = storage_in(dir.path()).await;
        let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
        if life == 0 {
            second_run(&member, session).await;
        } else {
            assert_eq!(member.sums().0, VecMap::from([(1, 200), (2, 220)]));
        }
        member.raft.shutdown().await.unwrap();
        storage.close().await;
    }
}

#[tokio::test]
async fn unknown_entry_format_is_fatal() {
    let storage = Storage::volatile(&tasks());
    let store = SnapshotStore::memory(GroupId::from_name("g"), CHARTER_ID);
    let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
    let newer = Proposal {
        format: ENTRY_FORMAT + 1,
        bytes: Default::default(),
    };
    let written = rt::timeout(LIMIT, member.raft.client_write(newer)).await;
    assert!(written.unwrap().is_err());
    let halted = seen(member.applied.watch(), |progress| progress.halted.is_some()).await;
    assert_matches!(halted.halted, Some(FatalError::Format { .. }));
    let again = member.raft.client_write(proposal(Vec::new()));
    assert!(rt::timeout(LIMIT, again).await.unwrap().is_err());
}

#[tokio::test]
async fn queued_slow_commands_become_visible_one_by_one() {
    let storage = Storage::volatile(&tasks());
    let store = SnapshotStore::memory(GroupId::from_name("g"), CHARTER_ID);
    let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
    SLOW_REPLICA.set(member.applied.clone()).unwrap();
    let (opened, _) = member.write(vec![Item::Open { peer: me().peer }]).await;
    let session = SessionId(opened * MAX_ITEMS as u64);
    let committed = |count| {
        seen(member.raft.data_metrics(), move |positions| {
            positions.local_committed.map(|id| id.index) >= Some(opened + count)
        })
    };
    // The replica is busy until three separate commits are queued.
    let all = committed(3).map(drop).boxed();
    let busy = member.raft.with_state_machine(move |_| all);
    let write = async |sequence| {
        committed(sequence).await;
        let (index, replies) = member
            .write(vec![batch(session, sequence, &[Command::Slow])])
            .await;
        assert_eq!(sum(&replies[0]), index - 1);
    };
    let (waited, ..) = tokio::join!(busy, write(0), write(1), write(2));
    waited.unwrap();
}

/// A temporarily full disk neither loses the snapshot nor stops the replica. No partial file
/// remains.
#[test]
fn full_disk_delays_snapshot() {
    simulated(1, async |disk| {
        let dir = Path::new("d");
        let (storage, store) = storage_in(dir).await;
        let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
        let session = first_run(&member).await;
        let before = store.current().unwrap().header().last;
        member.write(vec![batch(session, 200, &[])]).await;
        disk.disk().set_faults(|faults| faults.capacity = Some(0));
        member.raft.trigger().snapshot().await.unwrap();
        let full = seen(member.applied.watch(), |progress| {
            progress.snapshot_failure.is_some()
        })
        .await;
        assert_eq!(full.halted, None);
        let drafts = rt::fs::list(dir).unwrap();
        let is_draft = |path: &&std::path::PathBuf| path.to_string_lossy().ends_with(".new");
        assert_eq!(drafts.iter().filter(is_draft).count(), 0);
        // Writes that fit into the log still succeed.
        let (at, _) = member.write(vec![batch(session, 201, &[])]).await;
        rt::sleep(Duration::from_secs(60)).await;
        assert_eq!(store.current().unwrap().header().last, before);
        disk.disk().set_faults(|faults| faults.capacity = None);
        member.applied.recorder().snapshot_wanted().await;
        member.snapshot().await;
        seen(member.applied.watch(), |progress| {
            progress.snapshot_failure.is_none()
        })
        .await;
        assert_eq!(store.current().unwrap().header().last.index, at);
        member.write(vec![batch(session, 202, &[])]).await;
        member.raft.shutdown().await.unwrap();
    });
}

#[tokio::test]
async fn unencodable_state_keeps_the_log_and_says_why() {
    let storage = Storage::volatile(&tasks());
    let store = SnapshotStore::memory(GroupId::from_name("g"), CHARTER_ID);
    let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
    let (index, _) = member.write(vec![Item::Open { peer: me().peer }]).await;
    let session = SessionId(index * MAX_ITEMS as u64);
    let add = Command::Add(UNENCODABLE, 1);
    member.write(vec![batch(session, 0, &[add])]).await;
    member.raft.trigger().snapshot().await.unwrap();
    let full = seen(member.applied.watch(), |progress| {
        progress.snapshot_failure.is_some()
    })
    .await;
    assert!(
        full.snapshot_failure
            .unwrap()
            .to_string()
            .contains("a field is left out")
    );
    assert_eq!(full.halted, None);
    // Commands still succeed, and the log keeps all of them.
    let opened = Item::Open { peer: me().peer };
    member.write(vec![opened]).await;
    assert!(store.current().is_none());
    assert_eq!(member.log.ends().0, None);
}

#[test]
fn snapshot_write_error_is_reported_and_retried() {
    simulated(1, async |disk| {
        let (storage, store) = storage_in("d".as_ref()).await;
        let member = Member::start(&storage, &store, &Machine::plain::<Sums>()).await;
        first_run(&member).await;
        disk.disk().set_faults(|faults| faults.opens_left = Some(0));
        member.raft.trigger().snapshot().await.unwrap();
        let failed = seen(member.applied.watch(), |progress| {
            progress.snapshot_failure.is_some()
        })
        .await;
        assert_eq!(failed.halted, None);
        let retried = member.applied.recorder().snapshot_wanted();
        rt::timeout(Duration::from_secs(60), retried).await.unwrap();
    });
}

fn entry(item: Item, index: u64) -> RaftEntry {
    RaftEntry {
        log_id: types::raft_log_id(LogId { term: 1, index }),
        payload: EntryPayload::Normal(proposal(vec![item])),
    }
}

/// A replica without Raft. Entries are applied directly, and are not added to the log.
struct BareReplica {
    machine: RaftMachine,
    applied: Watched,
    local: Local<Sums>,
    store: SnapshotStore,
    log: GroupLog,
    progress: Arc<AppliedIndex>,
    _storage: Storage,
}

impl BareReplica {
    async fn new() -> Self {
        let storage = Storage::volatile(&tasks());
        let store = SnapshotStore::memory(GroupId::from_name("g"), CHARTER_ID);
        let log = storage.open_group(store.group()).await.unwrap();
        let hosted = Machine::plain::<Sums>();
        let local = hosted.local().typed::<Sums>();
        let progress = Arc::<AppliedIndex>::default();
        let opened = RaftMachine::new(hosted, store.clone(), log.clone(), progress.clone(), JUDGE);
        let (machine, applied) = opened.unwrap();
        Self {
            machine,
            applied,
            local,
            store,
            log,
            progress,
            _storage: storage,
        }
    }

    /// Applies one entry per item in a single batch, starting at index `next`.
    async fn apply_items(
        &mut self,
        next: u64,
        items: impl IntoIterator<Item = Item, IntoIter: Send + 'static>,
    ) -> io::Result<()> {
        let entries = items.into_iter().zip(next..);
        let entries = entries.map(|(item, index)| Ok((entry(item, index), None)));
        self.machine.apply(futures::stream::iter(entries)).await
    }

    /// Applies new entries up to and including index `last`.
    async fn apply_to(&mut self, last: u64) {
        let next = self.applied.index().map_or(0, |index| index + 1);
        let open = (next..=last).map(|_| Item::Open { peer: me().peer });
        self.apply_items(next, open).await.unwrap();
        assert_eq!(self.applied.index(), Some(last));
        let applied = self.applied.watch().borrow().applied;
        assert_eq!(applied.map(|id| id.index), Some(last));
    }

    /// Adds entries to the log, and passes them to the replica as Raft does.
    async fn commit(&mut self, entries: Vec<RaftEntry>) {
        let records = entries
            .iter()
            .map(|entry| types::record(entry.clone()).unwrap());
        let append = Op::Append(records.collect());
        self.log.write(vec![append]).await.unwrap();
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        let applied = self.machine.apply(futures::stream::iter(entries));
        applied.await.unwrap();
    }

    fn sums(&self) -> VecMap<u8, u64> {
        self.local.read(|sums| sums.0.clone()).unwrap()
    }

    async fn install(&mut self, from: &BareReplica) -> io::Result<()> {
        let snapshot = from.store.current().unwrap();
        let mut receiving = self.store.receive(snapshot.header().clone()).await?;
        while let Some(chunk) = snapshot.chunk(receiving.next()).await? {
            receiving.push(chunk).await?;
        }
        let snapshot = receiving.finish().await?;
        let meta = super::super::snapshot_builder::snapshot_meta(snapshot.header())?;
        self.machine.install_snapshot(&meta, snapshot).await
    }
}

/// The entries of a batch become visible together. If one entry causes a fatal error, none becomes
/// visible.
#[tokio::test(start_paused = true)]
async fn rolled_back_state_is_never_visible() {
    let add = |n| batch(SessionId(0), n, &[Command::Add(1, n)]);
    let open = Item::Open { peer: me().peer };
    let mut whole = BareReplica::new().await;
    let items = std::iter::once(open.clone()).chain((1..40).map(add));
    whole.apply_items(0, items).await.unwrap();
    assert_eq!(whole.applied.index(), Some(39));
    let sums = whole.local.read(Clone::clone).unwrap();
    assert_eq!(sums.0, VecMap::from([(1, 780)]));
    // A panic triggers a rollback, but the log lacks the entries that must be replayed.
    let mut halted = BareReplica::new().await;
    let panics = batch(SessionId(0), 3, &[Command::Panic]);
    let items = vec![open, add(1), add(2), panics];
    assert!(halted.apply_items(0, items).await.is_err());
    assert_eq!(halted.applied.index(), None);
    assert_eq!(halted.local.read(Clone::clone), None);
    let progress = halted.applied.watch().borrow().clone();
    assert!(progress.halted.is_some());
}

#[tokio::test]
async fn commands_far_ahead_of_replica_are_read_when_due() {
    const LARGE: u64 = 40;
    let mut replica = BareReplica::new().await;
    // The replica refuses these items, because their session does not exist.
    let large = Item::Commands {
        request: Request {
            session: SessionId(7),
            sequence: 0,
            unanswered: 0,
        },
        count: 1,
        commands: vec![0; 1024 * 1024].into(),
    };
    let large = types::record(entry(large, 0)).unwrap();
    let mut records = vec![types::record(entry(Item::Open { peer: me().peer }, 0)).unwrap()];
    records.extend((1..=LARGE).map(|index| Record {
        id: LogId { term: 1, index },
        ..large.clone()
    }));
    for amount in 1..=3 {
        let add = batch(SessionId(0), amount, &[Command::Add(1, amount)]);
        records.push(types::record(entry(add, LARGE + amount)).unwrap());
    }
    replica.log.write(vec![Op::Append(records)]).await.unwrap();
    let mut log = RaftLog::new(replica.log.clone()).applied_by(Some(replica.applied.watch()));
    let mut entries = Vec::new();
    for commit in [0..LARGE / 2, LARGE / 2..u64::MAX] {
        let read = log.entries_stream(commit).await;
        entries.extend(read.map(Result::unwrap).collect::<Vec<_>>().await);
    }
    let size = |entry: &RaftEntry| types::record(entry.clone()).unwrap().payload.len() as u64;
    let held: u64 = entries.iter().map(size).sum();
    assert!((MAX_AHEAD / 2..=MAX_AHEAD).contains(&held), "{held}");
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    replica
        .machine
        .apply(futures::stream::iter(entries))
        .await
        .unwrap();
    let sums = replica.local.read(Clone::clone).unwrap();
    assert_eq!(sums.0, VecMap::from([(1, 6)]));
}

/// The local replica delivers the result of a forwarded command, but only if the command can no
/// longer be lost.
#[tokio::test]
async fn local_waiter_gets_only_committed_results() {
    let items = || {
        let add = batch(SessionId(0), 1, &[Command::Add(1, 5)]);
        [Item::Open { peer: me().peer }, add]
    };
    let expect = |alike: &BareReplica| {
        let request = Request {
            session: SessionId(0),
            sequence: 1,
            unanswered: 0,
        };
        alike.progress.outcomes().expect(CHARTER_ID, &request)
    };
    let mut follows = BareReplica::new().await;
    let expected = expect(&follows);
    follows.apply_items(0, items()).await.unwrap();
    let (at, reply) = expected.now_or_never().unwrap();
    assert_eq!((at.index, sum(&reply)), (1, 5));

    let descends = BareReplica::new().await;
    let expected = expect(&descends);
    let records = items().into_iter().zip(0..);
    let records = records.map(|(item, index)| types::record(entry(item, index)).unwrap());
    let appended = descends.log.append(records.collect(), |done| done.unwrap());
    appended.await.unwrap();
    let store = SnapshotStore::memory(GroupId::from_name("g"), CharterId::from_bytes([4; 16]));
    let founders = BTreeSet::from([me()]);
    let machine = descends.machine;
    let descended = machine.descend(&founders, &store, vec![]).await;
    assert_eq!(descended.unwrap(), Ok(()));
    assert_eq!(store.current().unwrap().header().last.index, 1);
    assert!(expected.now_or_never().is_none());
}

/// Runs a command on a draft. Returns the sealed entry, and the command's result.
fn drafted(draft: &mut Draft, command: Command) -> (RaftEntry, u64) {
    let index = draft.last().unwrap().index + 1;
    let id = LogId { term: 1, index };
    let unsealed = proposal(vec![batch(SessionId(0), index, &[command])]);
    let (outcome, replies) = draft.run(id, &unsealed.bytes, &[]).unwrap();
    let entry = RaftEntry {
        log_id: types::raft_log_id(id),
        payload: EntryPayload::Normal(sealed(unsealed, Vec::new(), Some(outcome))),
    };
    (entry, sum(&replies[0]))
}

/// A replica that has accepted the entries through 3, and cannot reproduce entry 2.
struct Stuck {
    replica: BareReplica,
    draft: Draft,
    /// The draft after entry 1.
    early: Snapshot,
    /// The draft after entry 2.
    copy: Snapshot,
    /// The draft's result of entry 2.
    rolled: u64,
}

impl Stuck {
    async fn new() -> Self {
        let mut replica = BareReplica::new().await;
        let open = Item::Open { peer: me().peer };
        replica.commit(vec![entry(open, 0)]).await;
        let mut draft = replica.machine.draft().unwrap();
        let (first, _) = drafted(&mut draft, Command::Add(1, 5));
        let early = replica.store.write(draft.freeze().unwrap()).await.unwrap();
        let (second, rolled) = drafted(&mut draft, Command::Roll(2));
        let copy = replica.store.write(draft.freeze().unwrap()).await.unwrap();
        let (third, _) = drafted(&mut draft, Command::Add(1, 1));
        replica.commit(vec![first, second, third]).await;
        assert_behind_at(&replica, 2);
        assert_eq!(replica.sums(), VecMap::from([(1, 5)]));
        Self {
            replica,
            draft,
            early,
            copy,
            rolled,
        }
    }
}

#[track_caller]
fn assert_behind_at(replica: &BareReplica, index: u64) {
    let peer = me().peer;
    let expected = Behind {
        index,
        cause: Cause::Differs(Aspect::Results),
        sealer: Some(SealedBy { peer, build: BUILD }),
    };
    assert_eq!(replica.applied.recorder().standing().behind, Some(expected));
    assert_eq!(replica.applied.index(), Some(index - 1));
}

#[tokio::test]
async fn replica_that_is_behind_installs_copy_and_continues() {
    let mut stuck = Stuck::new().await;
    let replica = &mut stuck.replica;
    replica.machine.catch_up(stuck.early).await.unwrap();
    assert_behind_at(replica, 2);

    replica.machine.catch_up(stuck.copy).await.unwrap();
    assert!(!replica.machine.is_behind());
    assert_eq!(replica.applied.index(), Some(3));
    assert_eq!(replica.sums(), VecMap::from([(1, 6), (2, stuck.rolled)]));
    // A restart would fail the same seal without this snapshot.
    assert_eq!(replica.store.current().unwrap().header().last.index, 2);

    let (next, _) = drafted(&mut stuck.draft, Command::Add(1, 1));
    replica.commit(vec![next]).await;
    assert_eq!(replica.applied.index(), Some(4));
    assert_eq!(replica.sums(), VecMap::from([(1, 7), (2, stuck.rolled)]));
}

#[tokio::test]
async fn copy_is_shown_although_later_entry_differs_again() {
    let mut stuck = Stuck::new().await;
    let replica = &mut stuck.replica;
    let (next, _) = drafted(&mut stuck.draft, Command::Roll(2));
    replica.commit(vec![next]).await;
    assert_behind_at(replica, 2);

    replica.machine.catch_up(stuck.copy).await.unwrap();
    assert_behind_at(replica, 4);
    assert_eq!(replica.sums(), VecMap::from([(1, 6), (2, stuck.rolled)]));
}

#[tokio::test]
async fn replay_starts_from_spare_only_if_log_has_its_entry() {
    for is_in_log in [true, false] {
        let stuck = Stuck::new().await;
        let BareReplica { store, log, .. } = &stuck.replica;
        let mut spare = stuck.copy;
        if !is_in_log {
            let mut image = stuck.draft.freeze().unwrap();
            image.last.term = 2;
            spare = store.write(image).await.unwrap();
        }
        store.keep_spare(log, spare).await.unwrap();

        let hosted = Machine::plain::<Sums>();
        let opened = RaftMachine::new(hosted, store.clone(), log.clone(), Arc::default(), JUDGE);
        let (mut machine, applied) = opened.unwrap();
        machine.replay(4).await.unwrap();
        assert_eq!(machine.is_behind(), !is_in_log);
        assert_eq!(applied.index(), Some(if is_in_log { 3 } else { 1 }));
    }
}

async fn build(mut builder: super::super::snapshot_builder::Builder) -> u64 {
    let built = builder.build_snapshot().await.unwrap();
    assert_eq!(
        built.meta.last_log_id,
        Some(types::raft_log_id(built.snapshot.header().last))
    );
    built.snapshot.header().last.index
}

#[tokio::test]
async fn built_snapshot_never_replaces_installed() {
    let mut ahead = BareReplica::new().await;
    ahead.apply_to(10).await;
    build(ahead.machine.get_snapshot_builder().await).await;
    // Build before, during and after the install.
    for order in 0..3 {
        let mut behind = BareReplica::new().await;
        behind.apply_to(5).await;
        let builder = behind.machine.get_snapshot_builder().await;
        match order {
            0 => {
                assert_eq!(build(builder).await, 5);
                behind.install(&ahead).await.unwrap();
            }
            1 => {
                let (installed, built) = tokio::join!(behind.install(&ahead), build(builder));
                installed.unwrap();
                assert!(built == 5 || built == 10);
            }
            _ => {
                behind.install(&ahead).await.unwrap();
                assert_eq!(build(builder).await, 10);
            }
        }
        assert_eq!(behind.store.current().unwrap().header().last.index, 10);
        assert_eq!(behind.log.ends().0.map(|id| id.index), Some(10));
        let (last, _) = behind.machine.applied_state().await.unwrap();
        assert_eq!(last.map(|id| id.index), Some(10));
        behind.apply_to(11).await;
        // Installing an older snapshot changes nothing.
        let mut old = BareReplica::new().await;
        old.apply_to(3).await;
        build(old.machine.get_snapshot_builder().await).await;
        behind.install(&old).await.unwrap();
        assert_eq!(behind.applied.index(), Some(11));
        assert_eq!(behind.store.current().unwrap().header().last.index, 10);
    }
}

#[tokio::test]
async fn snapshot_has_state_at_builder_creation() {
    let mut member = BareReplica::new().await;
    member.apply_to(5).await;
    let builder = member.machine.get_snapshot_builder().await;
    member.apply_to(9).await;
    assert_eq!(build(builder).await, 5);
    let mut other = BareReplica::new().await;
    other.install(&member).await.unwrap();
    assert_eq!(other.applied.index(), Some(5));
    other.apply_to(9).await;
}

#[tokio::test]
async fn reply_digest_survives_snapshot_transfer() {
    let mut one = BareReplica::new().await;
    let mut other = BareReplica::new().await;
    one.apply_to(DIGEST_EVERY + 1).await;
    build(one.machine.get_snapshot_builder().await).await;
    other.install(&one).await.unwrap();
    let point = |replica: &BareReplica| replica.applied.recorder().point().unwrap();
    assert_eq!(point(&other), point(&one));
}

#[tokio::test]
async fn empty_replica_builds_no_snapshot() {
    let mut member = BareReplica::new().await;
    let mut builder = member.machine.try_create_snapshot_builder(true).await;
    let built = builder.as_mut().unwrap().build_snapshot().await;
    // An error would stop openraft, which ignores a snapshot without a last entry.
    assert_eq!(built.unwrap().meta.last_log_id, None);
    assert!(
        member
            .machine
            .get_current_snapshot()
            .await
            .unwrap()
            .is_none()
    );
}

/// Covers wrong metadata, and a snapshot from another charter.
#[tokio::test]
async fn mismatched_snapshot_is_not_installed() {
    let mut from = BareReplica::new().await;
    from.apply_to(5).await;
    build(from.machine.get_snapshot_builder().await).await;
    let snapshot = from.store.current().unwrap();
    let meta = super::super::snapshot_builder::snapshot_meta(snapshot.header()).unwrap();
    let mut to = BareReplica::new().await;
    let mut other = meta.clone();
    other.last_log_id = Some(types::raft_log_id(LogId { term: 1, index: 6 }));
    let refused = to.machine.install_snapshot(&other, snapshot.clone()).await;
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    assert!(to.store.current().is_none());
    let foreign = SnapshotStore::memory(GroupId::from_name("g"), CharterId::from_bytes([4; 16]));
    let refused = foreign.install(&to.log, snapshot).await;
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(foreign.current().is_none());
}

/// If publishing a snapshot was cancelled, the next start completes it.
#[tokio::test]
async fn start_restores_snapshot_pointer() {
    let mut member = BareReplica::new().await;
    let record = |index| Record {
        id: LogId { term: 1, index },
        kind: Kind::Commands {
            format: ENTRY_FORMAT,
        },
        payload: proposal(vec![Item::Open { peer: me().peer }]).bytes,
    };
    let append = Op::Append((0..8).map(record).collect());
    member.log.write(vec![append]).await.unwrap();
    member.apply_to(5).await;
    build(member.machine.get_snapshot_builder().await).await;
    let note = crate::storage::log_metadata::SNAPSHOT_KEY;
    let pointer = member.log.state().metadata[&note].clone();
    member
        .log
        .write(vec![Op::SetMetadata(note, None)])
        .await
        .unwrap();
    let current = member
        .machine
        .get_current_snapshot()
        .await
        .unwrap()
        .unwrap();
    let installed = member
        .machine
        .install_snapshot(&current.meta, current.snapshot);
    installed.await.unwrap();
    assert_eq!(member.log.state().metadata[&note], pointer);
}

/// Runs openraft's state machine tests, except for one test that skips entries.
#[tokio::test]
async fn openraft_state_machine_suite_passes() {
    struct States;
    impl StoreBuilder<Types, RaftLog, RaftMachine, Storage> for States {
        async fn build(&self) -> Result<(Storage, RaftLog, RaftMachine), StorageError<Types>> {
            let BareReplica {
                machine,
                log,
                _storage: storage,
                ..
            } = BareReplica::new().await;
            Ok((storage, RaftLog::new(log), machine))
        }
    }
    macro_rules! pass {
        ($($name:ident)*) => {$(
            let (_storage, log, machine) = States.build().await.unwrap();
            Suite::<Types, RaftLog, RaftMachine, States, Storage>::$name(log, machine).await.unwrap();
        )*};
    }
    pass! {
        last_membership_in_log_initial
        get_membership_from_log_and_empty_sm
        get_membership_from_log_le_sm_last_applied
        get_membership_from_log_gt_sm_last_applied_1
        get_membership_from_log_gt_sm_last_applied_2
        get_initial_state_without_init
        get_initial_state_with_state
        get_initial_state_membership_from_log_insm_is_smaller
        get_initial_state_last_log_gt_sm
        get_initial_state_re_apply_committed
        snapshot_meta
        snapshot_meta_optional
        apply_single
        apply_multiple
    }
    Suite::<Types, RaftLog, RaftMachine, States, Storage>::transfer_snapshot(&States)
        .await
        .unwrap();
}
