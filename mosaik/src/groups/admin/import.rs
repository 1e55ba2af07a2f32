//! Imports an exported state into a group.
//!
//! An operator sends the state to any member. Before any of the state enters the log, the member
//! checks that its state machine can decode it. The member then submits the
//! [steps](crate::groups::machine::Step) that replicate the state.

#[cfg(feature = "cli")]
mod restore;

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, watch},
    status::suggest,
};
use mosaik_groups::{
    client::{local_group::CloseReason, route::LeaderRoute},
    common::error::Refusal,
    machine::{ImportId, ImportReply, Item, ItemReply, MAX_IMPORT, Step},
    member::{local_member::LocalMember, replica::Replica},
    message::result::{Declined, SubmitError},
    proto::fencing,
    schema::{GroupSchema, SchemaState, Selection},
    snapshot::{
        export_file::{Export, ExportHeader},
        format::CHUNK,
    },
};
use mosaik_net::transport::{CloseCode, LinkError};
use serde::{Deserialize, Serialize};

use super::{
    ask::{self, Unanswered},
    client::AskError,
    export::KEEPS_FILES,
    incoming::Incoming,
    message::{ImportAnswer, ImportFrame, with_floor},
    request::{ImportState, Opens},
    transfer::{STALL_TIMEOUT, Transfer},
};
use crate::groups::Groups;

/// Time that a member waits for a leader, per step.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// Time that a member waits for a placer to record the schema of its groups.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the member to validate the state.
const CHECK_TIMEOUT: Duration = Duration::from_secs(600);
/// The slowest expected decoding, in bytes per second. The time limits of a large state grow by it.
const DECODING_RATE: u64 = 2 << 20;
/// Interval at which a member renews an import that has no chunks for the log yet.
const RENEWAL: Duration = Duration::from_secs(60);
/// Delay before a step is retried, with ±50% jitter.
const RETRY: Duration = Duration::from_millis(20);
/// Time limit for finding an online member.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MALFORMED: LinkError = LinkError::Stream(CloseCode::Malformed);

/// Why a group did not accept an imported state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ImportRefused {
    /// The member has no state yet. Wait, or name another member.
    #[error("the member holds no state yet, as the group is not founded there")]
    NotFounded,
    /// The export belongs to another group. Check that it is the right file.
    #[error("the file holds the state of group `{found}`")]
    Group {
        /// The group that the export belongs to.
        found: String,
    },
    /// The state layouts differ. Run a program with the same state and commands as the exporting
    /// program. Both must be debug builds, or both release builds.
    #[error(
        "the file was exported from another state machine, from a program with other types or timers, or from a debug \
         build for a release build or the reverse; import it with the program that wrote it"
    )]
    Layout,
    /// The state is larger than 32 GiB.
    #[error("a state of {length} bytes is over the limit of {} GiB for an import", MAX_IMPORT >> 30)]
    TooLarge {
        /// The size of the state, in bytes.
        length: u64,
    },
    /// The group has already applied commands. Pass `replace` if its current state may be lost.
    #[error("the group has already applied commands; import with `replace` to discard its state")]
    HasCommands,
    /// The state does not match its announced length or digest. Read the file again; if the error
    /// persists, export again.
    #[error("the received state does not match its announced length or digest")]
    Damaged,
    /// This state machine cannot decode the state. Run the version of the program that exported it.
    #[error("the state cannot be read: {0}")]
    Unreadable(String),
    /// Another import replaced this one. Retry while no other import runs.
    #[error("another import replaced this import")]
    Replaced,
    /// The member's charter was superseded. Import through a member of the surviving charter.
    #[error("the group's charter was superseded by another")]
    Superseded,
    /// No leader was reachable, and nothing was changed. Find the cause with [`Groups::report`],
    /// then import again.
    #[error("the group has no leader that this member can reach; nothing was changed")]
    NoLeader,
    /// The outcome of the last step is unknown. Check the group's state before you import again.
    #[error(
        "the group stopped answering in the last step; check whether it has the state before you import again"
    )]
    Outcome,
    /// The leader is faulty: it has rejected a step of the import as invalid.
    #[error("the leader has rejected a step of the import as invalid; check its log")]
    Unsupported,
    /// The member no longer takes part in the group.
    #[error("the member no longer takes part in the group")]
    Closed,
    /// An earlier `mosaik restore` has given the group this state. Only that command gets this answer.
    #[error("the group was already restored from this file")]
    AlreadyRestored,
    /// The member that took the import lacks the leader's [`operator_secret`](crate::Builder::operator_secret).
    #[error(
        "the importing member {} lacks the operator's secret of the leader {}; start all members with the same secret",
        .member.short(),
        .leader.short()
    )]
    NoOperator {
        /// The member that took the import.
        member: PeerId,
        /// The leader that refuses that member.
        leader: PeerId,
    },
}

/// Why a state was not imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The member gave no valid answer.
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    /// The request was refused. Pass the key that the members use.
    #[error("the member refuses: {0}")]
    Refused(Refusal),
    /// The member is at its limit of concurrent admin requests. Try again in a moment, or ask
    /// another member.
    #[error("the member is busy with other operator requests; try again in a moment")]
    Busy,
    /// The group did not accept the state.
    #[error(transparent)]
    NoImport(#[from] ImportRefused),
    /// No member that a majority confirms is online. Start as many members as the group has
    /// founders, so that they found it empty. Or name the member to ask.
    #[error(
        "no member of group `{name}` is online and known to a majority; start as many nodes as it has founders, or name a member"
    )]
    NoMember {
        /// The group's name.
        name: String,
    },
    /// The transfer was interrupted, but the import may have completed. Check the group before you
    /// retry.
    #[error("the import was interrupted: {0}")]
    Broken(String),
}

impl From<AskError> for ImportError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused(why) => Self::Refused(why),
            AskError::Busy => Self::Busy,
            AskError::Unanswered(why) => Self::Unanswered(why),
        }
    }
}

/// The progress of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImportStep {
    /// The number of bytes sent to the member so far.
    Sent(u64),
    /// The number of bytes that a majority holds in the group's log so far.
    Replicated(u64),
    /// A majority has acknowledged the import. The group has the state from this version on.
    Imported(u64),
}

/// Describes the state that the operator is about to send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ImportOffer {
    #[serde(with = "with_floor")]
    header: ExportHeader,
    /// The BLAKE3 digest of the state.
    digest: [u8; 32],
    mode: Mode,
    /// The schema of the state, if the member is to convert the state.
    types: Option<Arc<GroupSchema>>,
    /// Whether the operator brings the files that the state lists.
    brings_files: bool,
}

/// An import's treatment of a group that has applied commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Mode {
    Refuse,
    Replace,
    /// Like `Refuse`, but the group recognizes the same state when it is offered again.
    Restore,
}

impl ImportOffer {
    fn of(export: &Export, mode: Mode) -> Self {
        Self {
            header: export.header.clone(),
            digest: *blake3::hash(&export.state).as_bytes(),
            mode,
            types: None,
            brings_files: false,
        }
    }

    /// Returns the schema of a state with another layout, if the member can convert it to the schema that its group writes.
    fn convertible(&self, member: &LocalMember) -> Result<Arc<Selection>, ImportRefused> {
        let schemas = member.shared().program().schemas();
        let program = schemas.current();
        let layout = self.header.layout;
        let mut known = self.types.iter().chain([&program.schema]);
        let known = known.find(|schema| schema.fingerprint() == layout).cloned();
        let types = known
            .or_else(|| program.earlier_store(layout))
            .ok_or(ImportRefused::Layout)?;
        let mut from = schemas.preview(&types, &SchemaState::default());
        // A conversion runs no command, so the program may have dropped the state's revision.
        let newest = program.revisions.newest;
        if from.runs.is_err() && types.revision() < newest {
            from = schemas.preview(&types.at_revision(newest), &SchemaState::default());
        }
        match &from.runs {
            Ok(_) if schemas.get().is_pending() => Err(ImportRefused::Unreadable(format!(
                "it has other types than the group, whose switch is pending; first run {}",
                suggest("group upgrade {}", &[member.shared().name()])
            ))),
            Ok(_) if from.is_pending() => Ok(from),
            Err(why) if types.is_store() => Err(ImportRefused::Unreadable(format!(
                "it has other types, so import it with the program that wrote it: {why}"
            ))),
            _ => Err(ImportRefused::Layout),
        }
    }

    /// Checks that a group which writes this schema can take the state as it is.
    ///
    /// A switch of the revision keeps the state, so the state of an earlier revision fits too.
    fn check_layout(&self, group: &str, written: &GroupSchema) -> Result<(), ImportRefused> {
        let layout = self.header.layout;
        let revision = written.revision_with(layout).ok_or(ImportRefused::Layout)?;
        let is_same_profile = written.at_revision(revision).fingerprint() == layout;
        if !is_same_profile {
            return Err(ImportRefused::Layout);
        }
        if revision > written.revision() {
            let upgrade = suggest("group upgrade {}", &[group]);
            return Err(ImportRefused::Unreadable(format!(
                "it is from revision {revision}, and the group is at revision {}; first deploy a program with revision \
                 {revision}, and run {upgrade}",
                written.revision()
            )));
        }
        Ok(())
    }

    /// Bytes that are the same for each offer of one export.
    fn identity(&self) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.digest).update(&self.header.charter);
        hasher.update(&self.header.version.to_le_bytes());
        let mut identity = [0; 16];
        hasher.finalize_xof().fill(&mut identity);
        identity
    }

    /// The time that a member may need to decode the state.
    fn decoding_time(&self) -> Duration {
        Duration::from_secs(self.header.length.min(MAX_IMPORT) / DECODING_RATE)
    }
}

impl Groups {
    /// Imports a state into the group that the export names.
    ///
    /// The state is sent to the member `at`, or else to any member that a majority confirms. If the
    /// group has a key, this node proves that it knows the key. This node only sends the request,
    /// so the members must be running. Without `at`, the call waits up to 30 s for the group to be
    /// founded.
    ///
    /// The state is replicated through the group's log and replaces the old state at the same entry
    /// on all replicas. When [`Importing::next`] reports completion, a majority has the state, on
    /// disk if the group is durable.
    ///
    /// The old state is lost, so a group that has ever applied a command refuses unless `replace`
    /// is set. The group keeps its own sessions, versions and charter. A command that the exported
    /// group received but did not answer is not applied again.
    ///
    /// Event followers get a `Reset`, and a caller whose command got no response has to check the
    /// state. Each imported lease is renewed, with its keys and its lock, and values with a time to
    /// live expire at their original time.
    ///
    /// # Errors
    /// See [`ImportError`]. The group of a durable topic refuses, because only `mosaik restore` brings its files.
    pub async fn import(
        &self,
        export: Export,
        at: Option<PeerId>,
        key: Option<&str>,
        replace: bool,
    ) -> Result<Importing, ImportError> {
        let at = match at {
            Some(at) => at,
            None => self.importer(&export.header.group).await?,
        };
        let mode = if replace { Mode::Replace } else { Mode::Refuse };
        let route = self.offer(ImportOffer::of(&export, mode), at, key).await?;
        Importing::start(at, route, export.state.into()).await
    }

    /// Asks the member `at` whether its group accepts a state. Dropping the route abandons the import.
    async fn offer(
        &self,
        announced: ImportOffer,
        at: PeerId,
        key: Option<&str>,
    ) -> Result<ImportRoute, ImportError> {
        let group = GroupId::from_name(&announced.header.group);
        let decoding_time = announced.decoding_time();
        let member = self.member_at(group, at, key);
        if let Some(local_member) = member.local()? {
            let steps = ImportReplicator::begin(&local_member, &announced).await?;
            return Ok(ImportRoute::Local(Box::new(steps)));
        }
        let ((), mut transfer) = member.open(ImportState).await?;
        let sent = transfer.send(&ImportFrame::Offer(announced)).await;
        sent.map_err(Unanswered::link)?;
        let answer = transfer.expect(LEADER_TIMEOUT + ask::TIMEOUT).await;
        match answer.map_err(Unanswered::link)? {
            ImportAnswer::Replicated(_) => {}
            answer => return Err(refusal(answer)),
        }
        let remote = RemoteImport {
            transfer,
            left: Bytes::new(),
            sent: 0,
            end_sent: false,
            decoding_time,
        };
        Ok(ImportRoute::Peer(Box::new(remote)))
    }

    /// Waits for a member that is online or awaits a restore.
    pub(crate) async fn importer(&self, name: &str) -> Result<PeerId, ImportError> {
        let founded = async {
            loop {
                let report = self.report(name).await.ok();
                let online = report.as_ref().and_then(|report| {
                    let mut members = report.agreed();
                    members.find(|member| member.works())
                });
                if let Some(member) = online {
                    return member.peer;
                }
                rt::sleep(POLL_INTERVAL).await;
            }
        };
        let none = |_| ImportError::NoMember { name: name.into() };
        rt::timeout(FOUNDING_TIMEOUT, founded).await.map_err(none)
    }
}

impl Opens for ImportState {
    type Upload = ImportFrame;
    type Download = ImportAnswer;

    const TIME_LIMIT: Duration = ask::TIMEOUT;
}

/// Converts an answer into an error, at a point where the member cannot have made progress.
fn refusal(answer: ImportAnswer) -> ImportError {
    match answer {
        ImportAnswer::Refused(why) => why.into(),
        ImportAnswer::Replicated(_) | ImportAnswer::Imported(_) => Unanswered::unexpected().into(),
    }
}

/// An import in progress, returned by [`Groups::import`]. If it is dropped early, the group
/// discards the partial state.
pub struct Importing {
    at: PeerId,
    import_route: ImportRoute,
    /// Whether the entry that installs the state also pauses the group.
    pauses: bool,
    ended: bool,
}

enum ImportRoute {
    Local(Box<ImportReplicator>),
    Peer(Box<RemoteImport>),
}

struct RemoteImport {
    transfer: Transfer<ImportFrame, ImportAnswer>,
    /// The unsent remainder of the state.
    left: Bytes,
    sent: u64,
    /// Whether `ImportFrame::End` was sent.
    end_sent: bool,
    decoding_time: Duration,
}

impl Importing {
    /// Hands the state to a route whose offer was accepted.
    async fn start(
        at: PeerId,
        mut import_route: ImportRoute,
        state: Bytes,
    ) -> Result<Self, ImportError> {
        match &mut import_route {
            ImportRoute::Local(steps) => steps.check(state).await?,
            ImportRoute::Peer(remote) => remote.left = state,
        }
        Ok(Self {
            at,
            import_route,
            pauses: false,
            ended: false,
        })
    }

    /// Chooses whether the import pauses the group, before any timer or leader task sees the state. Call this before `next`.
    #[cfg(feature = "cli")]
    pub(crate) fn set_pausing(&mut self, pauses: bool) {
        self.pauses = pauses;
    }

    /// The member that receives the state for the group.
    pub fn at(&self) -> PeerId {
        self.at
    }

    /// Advances the import and returns its progress, or `None` after [`ImportStep::Imported`].
    ///
    /// # Errors
    /// If the group rejects the state or the member disconnects. Either error ends the import. If
    /// the member stopped answering, the import may still have completed, so check the group.
    pub async fn next(&mut self) -> Result<Option<ImportStep>, ImportError> {
        if self.ended {
            return Ok(None);
        }
        let step = match &mut self.import_route {
            ImportRoute::Local(steps) => steps.next(self.pauses).await.map_err(ImportError::from),
            ImportRoute::Peer(remote) => remote.next(self.pauses).await,
        };
        self.ended = matches!(step, Ok(ImportStep::Imported(_)) | Err(_));
        step.map(Some)
    }
}

impl RemoteImport {
    /// Sends the next chunk. After the last chunk, receives the member's progress instead.
    async fn next(&mut self, pauses: bool) -> Result<ImportStep, ImportError> {
        if !self.left.is_empty() {
            let len = self.left.len().min(CHUNK);
            let chunk = self.left.split_to(len);
            self.send(&ImportFrame::Chunk(chunk)).await?;
            self.sent += len as u64;
            return Ok(ImportStep::Sent(self.sent));
        }
        let mut time_limit = LEADER_TIMEOUT + STALL_TIMEOUT + self.decoding_time;
        if !std::mem::replace(&mut self.end_sent, true) {
            self.send(&ImportFrame::End { pauses }).await?;
            time_limit += CHECK_TIMEOUT;
        }
        match self.transfer.expect(time_limit).await.map_err(broken)? {
            ImportAnswer::Replicated(bytes) => Ok(ImportStep::Replicated(bytes)),
            ImportAnswer::Imported(version) => Ok(ImportStep::Imported(version)),
            ImportAnswer::Refused(why) => Err(why.into()),
        }
    }

    async fn send(&mut self, frame: &ImportFrame) -> Result<(), ImportError> {
        let Err(error) = self.transfer.send(frame).await else {
            return Ok(());
        };
        // A member that has closed the stream has already sent its reason. One that stalls has none.
        if error != LinkError::TIMED_OUT
            && let Ok(answer) = self.transfer.expect(ask::TIMEOUT).await
        {
            return Err(refusal(answer));
        }
        Err(broken(error))
    }
}

fn broken(error: LinkError) -> ImportError {
    ImportError::Broken(match error {
        LinkError::TIMED_OUT => "the member makes no progress".into(),
        error => error.to_string(),
    })
}

impl fmt::Debug for Importing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Importing")
            .field("at", &self.at)
            .finish_non_exhaustive()
    }
}

/// Receives a state from an authorized operator and imports it into the group.
pub(super) async fn receive(
    local_member: &Arc<LocalMember>,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    let log = &incoming.conn.operator.log;
    let mut transfer = incoming.open::<ImportState>(()).await?;
    let answer = match take(local_member, &mut transfer).await? {
        Ok(version) => {
            log.transfer(local_member.shared().name(), "import");
            ImportAnswer::Imported(version)
        }
        Err(why) => ImportAnswer::Refused(why),
    };
    transfer.send(&answer).await?;
    transfer.finish().await
}

async fn take(
    local_member: &Arc<LocalMember>,
    transfer: &mut Transfer<ImportAnswer, ImportFrame>,
) -> Result<Result<u64, ImportRefused>, LinkError> {
    let ImportFrame::Offer(announced) = transfer.expect(STALL_TIMEOUT).await? else {
        return Err(MALFORMED);
    };
    let mut steps = match ImportReplicator::begin(local_member, &announced).await {
        Ok(steps) => steps,
        Err(why) => return Ok(Err(why)),
    };
    transfer.send(&ImportAnswer::Replicated(0)).await?;
    let receiving = receive_state(transfer, announced.header.length);
    let Some((state, pauses)) = steps.renewing(receiving).await? else {
        return Ok(Err(ImportRefused::Damaged));
    };
    if let Err(why) = steps.check(state).await {
        return Ok(Err(why));
    }
    loop {
        match steps.next(pauses).await {
            Ok(ImportStep::Imported(version)) => return Ok(Ok(version)),
            Ok(ImportStep::Replicated(bytes) | ImportStep::Sent(bytes)) => {
                transfer.send(&ImportAnswer::Replicated(bytes)).await?;
            }
            Err(why) => return Ok(Err(why)),
        }
    }
}

/// Receives all chunks of a state, and whether the group is to be paused. Returns `None` if the chunks exceed `length`.
async fn receive_state(
    transfer: &mut Transfer<ImportAnswer, ImportFrame>,
    length: u64,
) -> Result<Option<(Bytes, bool)>, LinkError> {
    let mut state = Vec::new();
    while state.len() as u64 <= length {
        match transfer.expect(STALL_TIMEOUT).await? {
            ImportFrame::Chunk(chunk) => state.extend_from_slice(&chunk),
            ImportFrame::End { pauses } => return Ok(Some((state.into(), pauses))),
            ImportFrame::Offer(_) => return Err(MALFORMED),
        }
    }
    Ok(None)
}

/// Replicates a state step by step. Dropping it before the end abandons the import.
struct ImportReplicator {
    local_member: Arc<LocalMember>,
    replica: Arc<Replica>,
    id: ImportId,
    announced: ImportOffer,
    /// The layout that the group must keep during the import.
    layout: [u8; 32],
    /// The schema of the offered state, if that state needs a conversion.
    older: Option<Arc<Selection>>,
    /// Chunks that are not in the log yet.
    left: VecDeque<Bytes>,
    replicated: u64,
    ended: bool,
}

impl ImportReplicator {
    /// Asks the group whether it accepts the offered state.
    async fn begin(
        local_member: &Arc<LocalMember>,
        announced: &ImportOffer,
    ) -> Result<Self, ImportRefused> {
        let header = &announced.header;
        if header.group != local_member.shared().name() {
            let found = header.group.clone();
            return Err(ImportRefused::Group { found });
        }
        if local_member.shared().program().keeps_files && !announced.brings_files {
            return Err(ImportRefused::Unreadable(KEEPS_FILES.into()));
        }
        // A new placer switches at once, which would drop the import. Beside a host with older types, that switch never comes.
        let schemas = local_member.shared().program().schemas();
        let began = rt::now();
        while schemas.get().needs_refresh() && began.elapsed() < REFRESH_TIMEOUT {
            rt::sleep(RETRY).await;
        }
        let selection = schemas.get();
        let layout = selection.written.fingerprint();
        let older = match announced.check_layout(local_member.shared().name(), &selection.written) {
            Ok(()) => None,
            Err(ImportRefused::Layout) => Some(announced.convertible(local_member)?),
            Err(refused) => return Err(refused),
        };
        let replica = local_member.serving().borrow().clone();
        let mut steps = Self {
            local_member: local_member.clone(),
            replica: replica.ok_or(ImportRefused::NotFounded)?,
            id: rt::random_bytes(),
            announced: announced.clone(),
            layout,
            older,
            left: VecDeque::new(),
            replicated: 0,
            ended: false,
        };
        match steps.announce().await {
            Err(ImportRefused::HasCommands | ImportRefused::TooLarge { .. })
                if steps.is_restored().await? =>
            {
                Err(ImportRefused::AlreadyRestored)
            }
            announced => announced.map(|()| steps),
        }
    }

    /// The id under which a restore of the offered state is replicated. The group remembers the id of
    /// its last import. A restore succeeds at most once in a charter, so the id need not be random.
    fn restore_id(&self) -> Option<ImportId> {
        let is_restore = self.announced.mode == Mode::Restore;
        is_restore.then(|| fencing::import_id(self.floor(), self.announced.identity()))
    }

    /// Whether the group's last import was a restore of the offered state.
    async fn is_restored(&self) -> Result<bool, ImportRefused> {
        let Some(id) = self.restore_id() else {
            return Ok(false);
        };
        // Each step of the last import is answered with `Imported`, and this step changes no state.
        let asked = rt::timeout(
            LEADER_TIMEOUT,
            submit(&self.local_member, &Step::Abandon { id }),
        )
        .await;
        let (_, reply) = asked.unwrap_or(Err(ImportRefused::NoLeader))?;
        Ok(reply == ImportReply::Imported)
    }

    /// Announces the state to the group, which discards any unfinished import.
    async fn announce(&mut self) -> Result<(), ImportRefused> {
        let length = self.announced.header.length;
        let replace = self.announced.mode == Mode::Replace;
        let begin = Step::BeginLarge {
            id: self.id,
            length,
            digest: self.announced.digest,
            replace,
        };
        if length > MAX_IMPORT {
            return Err(ImportRefused::TooLarge { length });
        }
        // A later switch drops the import. An earlier switch may not have been applied here yet.
        self.apply(begin).await?;
        if self.layout != self.local_member.fingerprint().0 {
            return Err(ImportRefused::Layout);
        }
        Ok(())
    }

    /// Runs `work`, and keeps the announced import from expiring meanwhile.
    async fn renewing<T>(&self, work: impl Future<Output = T>) -> T {
        let id = self.id;
        let bytes = Bytes::new();
        let renewal = Step::Chunk { id, at: 0, bytes };
        let renew = async {
            loop {
                rt::sleep(RENEWAL).await;
                // If the import is lost, its next step fails.
                let renewed =
                    rt::timeout(LEADER_TIMEOUT, submit(&self.local_member, &renewal)).await;
                tracing::debug!(?renewed, "import renewed");
            }
        };
        tokio::select! {
            biased;
            output = work => output,
            never = renew => never,
        }
    }

    /// Submits a step, and waits until this member has applied it.
    async fn apply(&mut self, step: Step) -> Result<(), ImportRefused> {
        let (index, _) = self.step(step).await?;
        let applied = rt::timeout(LEADER_TIMEOUT, self.replica.has_applied(index)).await;
        match applied {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(ImportRefused::NoLeader),
        }
    }

    /// Checks that the state matches the announced digest and that this state machine can decode
    /// it. Then moves its leases to this group's uptime, and announces the result.
    ///
    /// All replicas thus apply the same bytes.
    async fn check(&mut self, state: Bytes) -> Result<(), ImportRefused> {
        let replica = self.replica.clone();
        let digest = self.announced.digest;
        let older = self.older.clone();
        let state = rt::blocking(move || {
            if *blake3::hash(&state).as_bytes() != digest {
                return Err(ImportRefused::Damaged);
            }
            let state = match older {
                Some(from) => replica
                    .convert_export(&from, &state)
                    .map_err(|why| ImportRefused::Unreadable(why.into()))?
                    .into(),
                None => state,
            };
            let read = replica.check_state(&state);
            read.map_err(|error| ImportRefused::Unreadable(error.to_string()))?;
            Ok(state)
        });
        let state = self.renewing(state).await?;
        // The uptime advances only with an entry. The step also fails if another import has begun.
        let id = self.id;
        let bytes = Bytes::new();
        self.apply(Step::Chunk { id, at: 0, bytes }).await?;
        let replica = self.replica.clone();
        let rebased = rt::blocking(move || {
            let state = replica.rebase(&state)?.map_or(state, Bytes::from);
            Ok((*blake3::hash(&state).as_bytes(), state))
        });
        let (digest, mut state) = self
            .renewing(rebased)
            .await
            .map_err(ImportRefused::Unreadable)?;
        let random_id = || fencing::import_id(self.floor(), rt::random_bytes());
        self.id = self.restore_id().unwrap_or_else(random_id);
        (self.announced.digest, self.announced.header.length) = (digest, state.len() as u64);
        self.announce().await?;
        while !state.is_empty() {
            let len = state.len().min(CHUNK);
            self.left.push_back(state.split_to(len));
        }
        Ok(())
    }

    /// The least epoch of fencing tokens after the import. Within one charter, terms keep growing.
    fn floor(&self) -> u64 {
        let header = &self.announced.header;
        let exported = match header.charter == *self.replica.charter_id().as_bytes() {
            true => header.epoch(),
            false => fencing::next_epoch(header.epoch()),
        };
        exported.max(self.replica.epoch())
    }

    async fn next(&mut self, pauses: bool) -> Result<ImportStep, ImportRefused> {
        let id = self.id;
        let Some(bytes) = self.left.pop_front() else {
            let finish = match pauses {
                true => Step::FinishPaused { id },
                false => Step::Finish { id },
            };
            let (index, reply) = self.step(finish).await?;
            self.ended = true;
            // Two restores of one state share their id, so the other restore may have begun again.
            if reply != ImportReply::Imported {
                return Err(ImportRefused::Replaced);
            }
            // An acknowledged import must be visible on this member.
            self.local_member.shared().progress().wait_for(index).await;
            // The status has the new floor. If the replica has stopped, the import still counts.
            if rt::timeout(LEADER_TIMEOUT, self.replica.has_applied(index))
                .await
                .is_err()
            {
                tracing::debug!("the replica that began the import has stopped");
            }
            return Ok(ImportStep::Imported(index));
        };
        let at = self.replicated;
        let upto = at + bytes.len() as u64;
        let chunk = Step::Chunk { id, at, bytes };
        match self.step(chunk).await? {
            (_, ImportReply::Upto(taken)) if taken == upto => {
                self.replicated = upto;
                Ok(ImportStep::Replicated(upto))
            }
            _ => Err(ImportRefused::Replaced),
        }
    }

    /// Submits a step, and retries until it is answered or times out.
    async fn step(&mut self, step: Step) -> Result<(u64, ImportReply), ImportRefused> {
        let (decoding_time, late) = match step.is_finish() {
            true => (self.announced.decoding_time(), ImportRefused::Outcome),
            false => (Duration::ZERO, ImportRefused::NoLeader),
        };
        let time_limit = LEADER_TIMEOUT + decoding_time;
        let taken = rt::timeout(time_limit, submit(&self.local_member, &step)).await;
        let (index, taken) = taken.unwrap_or(Err(late))?;
        let length = self.announced.header.length;
        let refused = match taken {
            ImportReply::Upto(_) | ImportReply::Imported => return Ok((index, taken)),
            ImportReply::Unknown => ImportRefused::Replaced,
            ImportReply::HasCommands => ImportRefused::HasCommands,
            ImportReply::TooLarge => ImportRefused::TooLarge { length },
            ImportReply::Damaged => ImportRefused::Damaged,
            ImportReply::Unreadable => ImportRefused::Unreadable("decoding failed".into()),
            ImportReply::Superseded => ImportRefused::Superseded,
        };
        self.ended = true;
        Err(refused)
    }
}

impl Drop for ImportReplicator {
    fn drop(&mut self) {
        if !self.ended {
            let local_member = self.local_member.clone();
            let id = self.id;
            self.local_member.shared().tasks().spawn(async move {
                let abandon = Step::Abandon { id };
                let abandoned = rt::timeout(LEADER_TIMEOUT, submit(&local_member, &abandon)).await;
                tracing::debug!(?abandoned, "import abandoned");
            });
        }
    }
}

/// Submits a step to the current leader.
async fn submit(
    local_member: &LocalMember,
    step: &Step,
) -> Result<(u64, ImportReply), ImportRefused> {
    let mut routes = local_member.shared().routes();
    loop {
        let route = import_route(&mut routes).await?;
        match route.submit(Item::Import(Box::new(step.clone()))).await {
            Ok((at, ItemReply::Import(taken))) => return Ok((at.index, taken)),
            Err(SubmitError::Declined(Declined::NeedsOperator { by: leader })) => {
                let member = local_member.me().peer;
                return Err(ImportRefused::NoOperator { member, leader });
            }
            Ok(_) | Err(SubmitError::Malformed | SubmitError::Declined(_)) => {
                return Err(ImportRefused::Unsupported);
            }
            // Steps are idempotent, so a retry is safe.
            Err(failed) => tracing::debug!(?failed, "retrying an import step"),
        }
        drop(rt::timeout(rt::jitter(RETRY), routes.changed()).await);
    }
}

async fn import_route(
    routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>,
) -> Result<LeaderRoute, ImportRefused> {
    let known = routes.wait_for(|route| !matches!(route, Ok(None))).await;
    match known.as_deref() {
        Ok(Ok(Some(route))) => Ok(route.clone()),
        Ok(Err(CloseReason::Superseded)) => Err(ImportRefused::Superseded),
        Ok(Ok(None) | Err(_)) | Err(_) => Err(ImportRefused::Closed),
    }
}
