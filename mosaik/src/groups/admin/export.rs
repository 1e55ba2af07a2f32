//! Streams a member's state to an operator.
//!
//! An online member first catches up with the leader, as for a linearizable query. If that succeeds, the
//! member marks the export as current. Otherwise it exports the state that it has, because an export
//! must work without a quorum too.

use std::{fmt, io, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    ask::{self, Unanswered},
    message::{AdminAction, AdminResponse},
    recording,
    serve::Operator,
};
use crate::{
    groups::{
        Groups,
        common::{error::Refusal, options},
        machine::{image::ImageReader, recording::Position},
        member::{
            local_member::LocalMember, peers::PeerConnection, replica::Replica, stopped::Stopped,
        },
        message::client::End,
        proto::fencing,
        snapshot::{
            export_file::{Export, ExportHeader},
            format::CHUNK,
            scratch::ScratchPlace,
        },
        storage::log_metadata,
    },
    id::{GroupId, PeerId},
    rt,
    transport::{Link, LinkError},
};

/// Time limit for a member to prepare its state for export.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time limit for a member to catch up with the leader before an export.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for receiving the next chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the members to agree on which nodes hold the state. Some members may have just
/// started.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between reports while the members do not agree.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Why the state of a topic is neither exported nor imported alone.
pub(super) const KEEPS_FILES: &str = "a durable topic keeps its messages in files beside its state; use `mosaik backup DIR` and \
    `mosaik restore DIR`; without a quorum, the backup needs `--allow-stale`";
/// Why the log of a topic is not recorded.
const NO_RECORDING: &str =
    "a durable topic has no recording, because a consumer can read its messages again";

/// Why a member has no state to export.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExportRefused {
    /// The member has no state yet. Wait, or ask another member.
    #[error("it holds no state yet")]
    NoState,
    /// The node only follows the group. Ask a voter or a learner: see [`Groups::report`].
    #[error("it is only an observer; ask a voter or a learner")]
    Follower,
    /// The member could not capture its state, and is unharmed. Fix the cause in the text, or ask
    /// another member.
    #[error("its state is not available: {0}")]
    Image(String),
}

/// Why a state was not exported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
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
    /// The member cannot provide a state.
    #[error(transparent)]
    NoExport(#[from] ExportRefused),
    /// No node of the group is known or answers, or no majority of the answering nodes agrees on
    /// which nodes hold the state. Check the name, or find an answering member with
    /// [`Groups::report`] and name it explicitly.
    #[error(
        "no member is known to hold the state of group `{name}`: no node of the group answers, or no majority of the \
         answers agrees on a member; check the group's name, or name the member to ask"
    )]
    NoMember {
        /// The group's name.
        name: String,
    },
    /// The transfer was interrupted. Start the export again.
    #[error("the export was interrupted: {0}")]
    Broken(String),
}

impl Groups {
    /// Exports the state of the named group from the member `at`.
    ///
    /// The export contains everything that the member has applied so far, even if its charter was
    /// superseded. If the group has a key, both sides prove that they know it.
    /// [`Exporting::is_current`] says whether the state holds all acknowledged commands.
    ///
    /// A member that a fatal error has stopped can be named too, as long as its node runs. It restores
    /// its state from its files, up to the entry that it could not apply.
    ///
    /// Without `at`, the export comes from the most up-to-date member that two majorities confirm.
    /// A node confirms a member if it has the same charter and lists that member. The two
    /// majorities are:
    ///
    /// - more than half of the nodes that answer [`report`](Self::report) and hold the group's
    ///   state;
    /// - more than half of the voters that the member itself lists.
    ///
    /// So a single node with a wrong view of the group is never chosen. If the quorum is lost, no
    /// member is chosen.
    ///
    /// An export delays the member's commands as much as a snapshot does. A failed export does not harm the member.
    /// A large state waits for its reader in a temporary file. If that file cannot be written, or if the member has stopped,
    /// the encoded state waits in memory.
    ///
    /// # Errors
    /// See [`ExportError`]. The group of a durable topic refuses, because only `mosaik backup` saves its files.
    ///
    /// An export fails while the member is reopening its files, or if the receiver reads nothing for 30 seconds.
    /// It leaves no file behind, so you can simply try again.
    pub async fn export(
        &self,
        name: impl Into<String>,
        at: Option<PeerId>,
        key: Option<&str>,
    ) -> Result<Exporting, ExportError> {
        self.export_state(name.into(), at, key, false).await
    }

    /// With `copies_files`, the caller promises to copy the files that the state lists.
    pub(crate) async fn export_state(
        &self,
        name: String,
        at: Option<PeerId>,
        key: Option<&str>,
        copies_files: bool,
    ) -> Result<Exporting, ExportError> {
        let at = match at {
            Some(at) => at,
            None => Box::pin(self.exporter(&name)).await?,
        };
        let group = GroupId::from_name(&name);
        let peer_table = self.peer_table();
        let key = options::derived(key);
        if let Some(local_member) = self.own_member(group, at) {
            if !local_member.keys().accepts(&key) {
                return Err(ExportError::Refused(Refusal::Key));
            }
            let replica = local_member.serving().borrow().clone();
            let replica = replica.ok_or(ExportRefused::NoState)?;
            let (header, chunks) =
                Box::pin(Chunks::take(&local_member, &replica, copies_files)).await?;
            return Ok(Exporting::local(at, header, chunks));
        }
        if let Some(stopped) = peer_table
            .stopped(&group)
            .filter(|stopped| stopped.shared.peer() == at)
        {
            if !stopped.keys.accepts(&key) {
                return Err(ExportError::Refused(Refusal::Key));
            }
            let _exporting = stopped.try_begin_export().ok_or(ExportError::Busy)?;
            let (header, chunks) = Box::pin(Chunks::of_stopped(&stopped, copies_files)).await?;
            return Ok(Exporting::local(at, header, chunks));
        }
        Box::pin(self.export_remote(name, at, &key, copies_files)).await
    }

    /// Exports from a member on another node.
    async fn export_remote(
        &self,
        name: String,
        at: PeerId,
        key: &[u8; 32],
        copies_files: bool,
    ) -> Result<Exporting, ExportError> {
        let peer_table = self.peer_table();
        let group = GroupId::from_name(&name);
        let what = AdminAction::Export { copies_files };
        let (peer_connection, mut link) = ask::order(peer_table, at, what, key, group).await?;
        let time_limit = CATCH_UP_TIMEOUT + IMAGE_TIMEOUT + ask::TIMEOUT;
        match ask::answer(&mut link, time_limit).await? {
            AdminResponse::Exporting {
                header,
                assurance,
                proof,
            } => {
                if proof != peer_connection.proof_as(key, End::Exporter, group) {
                    return Err(ExportError::Refused(Refusal::Key));
                }
                if header.group != name {
                    let text = "it exports another group".into();
                    return Err(Unanswered::Malformed(text).into());
                }
                Ok(Exporting::new(
                    at,
                    header,
                    ExportSource::Peer(Box::new(RemoteExport {
                        _connection: peer_connection,
                        link,
                    })),
                    assurance,
                ))
            }
            AdminResponse::NoExport(why) => Err(why.into()),
            AdminResponse::Refused(why) => Err(ExportError::Refused(why)),
            AdminResponse::Busy => Err(ExportError::Busy),
            _ => Err(Unanswered::unexpected().into()),
        }
    }

    /// Chooses the member to export from. Prefers online members, then the highest applied index.
    pub(super) async fn exporter(&self, name: &str) -> Result<PeerId, ExportError> {
        let none = || ExportError::NoMember { name: name.into() };
        let deadline = rt::now() + AGREEMENT_TIMEOUT;
        let report = loop {
            let report = self.report(name).await.map_err(|_| none())?;
            let member = report.agreed();
            if let Some(member) = member.max_by_key(|answer| (answer.online, answer.version)) {
                return Ok(member.peer);
            }
            if rt::now() >= deadline {
                break report;
            }
            rt::sleep(POLL_INTERVAL).await;
        };
        for part in &report.parts {
            if let Err(why) = &part.answer {
                let peer = part.peer.short();
                warn!(group = name, %peer, %why, "node did not report whether it holds the group's state");
            }
        }
        Err(none())
    }
}

/// An export in progress, returned by [`Groups::export`].
pub struct Exporting {
    at: PeerId,
    header: ExportHeader,
    source: ExportSource,
    /// Bytes not yet received.
    left: u64,
    assurance: Assurance,
}

/// The member's knowledge of its state at the moment of the capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Assurance {
    /// A quorum has confirmed that the state holds all acknowledged commands.
    Current,
    Unconfirmed,
    /// The member knows its state to be wrong.
    Contradicted,
}

enum ExportSource {
    Local(Chunks),
    Peer(Box<RemoteExport>),
}

struct RemoteExport {
    /// Held to keep the connection open.
    _connection: PeerConnection,
    link: Link<(), AdminResponse>,
}

impl Exporting {
    fn new(at: PeerId, header: ExportHeader, source: ExportSource, assurance: Assurance) -> Self {
        let left = header.length;
        Self {
            at,
            header,
            source,
            left,
            assurance,
        }
    }

    fn local(at: PeerId, header: ExportHeader, chunks: Chunks) -> Self {
        let assurance = chunks.assurance;
        Self::new(at, header, ExportSource::Local(chunks), assurance)
    }

    /// Whether a quorum has confirmed that the state holds every command that was acknowledged before the
    /// export began. A member that is cut off cannot confirm that. Neither can a member
    /// that cannot reproduce an entry, or whose state is wrong.
    pub fn is_current(&self) -> bool {
        self.assurance == Assurance::Current
    }

    /// Whether the member knows that its state is not the one that the log records. A group that takes such a state may
    /// repeat finished effects under new keys.
    pub fn is_contradicted(&self) -> bool {
        self.assurance == Assurance::Contradicted
    }

    /// The member that the state comes from.
    pub fn at(&self) -> PeerId {
        self.at
    }

    /// The header, which identifies the exported state.
    pub fn header(&self) -> &ExportHeader {
        &self.header
    }

    /// Returns the next chunk of the state (at most 256 KiB), or `None` at the end.
    ///
    /// # Errors
    /// If the member disconnects or sends nothing for 30 s.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ExportError> {
        let broken = |error: &dyn fmt::Display| ExportError::Broken(error.to_string());
        let chunk = match &mut self.source {
            ExportSource::Local(chunks) => chunks.next().await.map_err(|error| broken(&error))?,
            ExportSource::Peer(transfer) => {
                let received = rt::timeout(STALL_TIMEOUT, transfer.link.rx.recv()).await;
                let received = received.map_err(|_| broken(&"the member stopped sending"))?;
                match received.map_err(|error| broken(&error))? {
                    Some(AdminResponse::Chunk(chunk)) => Some(chunk),
                    None => None,
                    Some(_) => return Err(broken(&"the member sent an unexpected response")),
                }
            }
        };
        let len = chunk.as_ref().map_or(0, Bytes::len) as u64;
        match (self.left.checked_sub(len), &chunk) {
            (Some(0), None) => Ok(None),
            (Some(left), Some(_)) if len > 0 => {
                self.left = left;
                Ok(chunk)
            }
            _ => Err(broken(&"the state's length differs from its header")),
        }
    }
}

impl Exporting {
    /// Reads the whole state into memory, for [`Groups::import`] or for decoding.
    ///
    /// # Errors
    /// The same as [`next`](Self::next). Also fails if part of the state was already read.
    pub async fn collect(mut self) -> Result<Export, ExportError> {
        let mut state = Vec::new();
        while let Some(chunk) = self.next().await? {
            state.extend_from_slice(&chunk);
        }
        match state.len() as u64 == self.header.length {
            true => Ok(Export {
                header: self.header,
                state,
            }),
            false => Err(ExportError::Broken("a part was already read".into())),
        }
    }
}

impl fmt::Debug for Exporting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporting")
            .field("at", &self.at)
            .field("header", &self.header)
            .field("left", &self.left)
            .finish_non_exhaustive()
    }
}

/// Sends this member's state to an authorized operator. Stops early if the replica stops running on
/// this node.
pub(super) async fn send(
    local_member: &LocalMember,
    peer_connection: &PeerConnection,
    operator: Operator<()>,
    copies_files: bool,
) -> Result<(), LinkError> {
    let replica = local_member.serving().borrow().clone();
    let taken = match replica {
        Some(replica) => {
            let taken = Chunks::take(local_member, &replica, copies_files).await;
            taken.map(|taken| (replica, taken))
        }
        None => Err(ExportRefused::NoState),
    };
    let (replica, taken) = match taken {
        Ok(taken) => taken,
        Err(why) => return decline(operator, why).await,
    };
    let proof = peer_connection.proof_as(&operator.key, End::Exporter, local_member.group());
    peer_connection
        .operator
        .log
        .transfer(local_member.shared().name(), "export");
    let sending = send_chunks(operator, proof, taken);
    local_member.while_served(&replica, sending).await
}

/// Sends this member's log to an authorized operator whose [`recording`] ends at `after`.
pub(super) async fn send_log(
    local_member: &LocalMember,
    peer_connection: &PeerConnection,
    mut operator: Operator<()>,
    after: Option<Position>,
    follows: bool,
) -> Result<(), LinkError> {
    let shared = local_member.shared();
    let Ok(_permit) = local_member.log_reader_permits().try_acquire() else {
        operator.respond(&AdminResponse::Busy).await?;
        return operator.finish().await;
    };
    if shared.program().keeps_files {
        return decline(operator, ExportRefused::Image(NO_RECORDING.into())).await;
    }
    let replica = local_member.serving().borrow().clone();
    let replica = match replica {
        Some(replica) if replica.node().is_some() => replica,
        Some(_) => return decline(operator, ExportRefused::Follower).await,
        None => return decline(operator, ExportRefused::NoState).await,
    };
    let is_current = catch_up(local_member, &replica).await;
    if let Err(why) = recording::until_ready(&replica, after).await {
        return decline(operator, ExportRefused::Image(why)).await;
    }

    peer_connection
        .operator
        .log
        .transfer(shared.name(), "read the log");
    let proof = peer_connection.proof_as(&operator.key, End::Exporter, local_member.group());
    operator
        .respond(&AdminResponse::Recording { proof, is_current })
        .await?;
    recording::send(local_member, &replica, operator.into_link(), after, follows).await
}

/// Sends the state in a stopped member's files to an authorized operator.
pub(super) async fn send_stopped(
    stopped: &Stopped,
    peer_connection: &PeerConnection,
    operator: Operator<()>,
    copies_files: bool,
) -> Result<(), LinkError> {
    let proof = peer_connection.proof_as(&operator.key, End::Exporter, stopped.shared.id());
    match Chunks::of_stopped(stopped, copies_files).await {
        Ok(taken) => {
            peer_connection
                .operator
                .log
                .transfer(stopped.shared.name(), "export");
            send_chunks(operator, proof, taken).await
        }
        Err(why) => decline(operator, why).await,
    }
}

async fn decline(mut operator: Operator<()>, why: ExportRefused) -> Result<(), LinkError> {
    operator.respond(&AdminResponse::NoExport(why)).await?;
    operator.finish().await
}

async fn send_chunks(
    mut operator: Operator<()>,
    proof: [u8; 32],
    (header, mut chunks): (ExportHeader, Chunks),
) -> Result<(), LinkError> {
    let exporting = AdminResponse::Exporting {
        header,
        assurance: chunks.assurance,
        proof,
    };
    operator.respond(&exporting).await?;
    loop {
        match chunks.next().await {
            Ok(Some(chunk)) => operator.respond(&AdminResponse::Chunk(chunk)).await?,
            Ok(None) => return operator.finish().await,
            // The stream is not finished, so the operator notices the failure.
            Err(error) => {
                tracing::warn!(%error, "failed to read the state for an export");
                return Ok(());
            }
        }
    }
}

/// Waits until the replica has applied all commands that are acknowledged by now. Returns `false` if no
/// leader with a quorum confirms that in time.
async fn catch_up(local_member: &LocalMember, replica: &Replica) -> bool {
    let shared = local_member.shared();
    let route = shared.routes().borrow().clone();
    let is_online = shared.status().borrow().online;
    let route = route.ok().flatten();
    let Some(route) = route.filter(|route| is_online && route.charter_id() == replica.charter_id())
    else {
        return false;
    };
    let caught_up = async {
        match route.read_index().await {
            Ok(Some(index)) => replica.has_applied(index).await,
            Ok(None) | Err(_) => false,
        }
    };
    rt::timeout(CATCH_UP_TIMEOUT, caught_up)
        .await
        .unwrap_or(false)
}

/// Refuses an operator that would save a state without its files.
fn check_whole(keeps_files: bool, copies_files: bool) -> Result<(), ExportRefused> {
    match keeps_files && !copies_files {
        true => Err(ExportRefused::Image(KEEPS_FILES.into())),
        false => Ok(()),
    }
}

/// The state of a member, chunk by chunk.
#[derive(Debug)]
struct Chunks {
    parts: ImageReader,
    /// The unsent remainder of the last part that was read.
    rest: Bytes,
    assurance: Assurance,
}

impl Chunks {
    fn new(parts: ImageReader, assurance: Assurance) -> Self {
        Self {
            parts,
            rest: Bytes::new(),
            assurance,
        }
    }

    /// Captures the current state of the local replica.
    async fn take(
        local_member: &LocalMember,
        replica: &Replica,
        copies_files: bool,
    ) -> Result<(ExportHeader, Self), ExportRefused> {
        check_whole(local_member.shared().program().keeps_files, copies_files)?;
        let node = replica.node().ok_or(ExportRefused::Follower)?;
        let failed = |error: &dyn fmt::Display| ExportRefused::Image(error.to_string());
        let has_caught_up = Box::pin(catch_up(local_member, replica)).await;
        let layout = local_member.fingerprint().0;
        let taken = async {
            let recorder = replica.comparison().recorder();
            let _turn = Box::pin(recorder.export_turn()).await;
            // From here on, the image may hold values that a `compact` is to take off the disk.
            let dir = replica.store().shared.dir.as_deref();
            let me = local_member.shared().peer();
            let place = dir.map(|dir| ScratchPlace::new(dir, me, local_member.group()));
            let image = node.image().await.map_err(|error| failed(&error))?;
            let image = image.ok_or(ExportRefused::NoState)?;
            let version = image.last().index;
            let assurance = if recorder.standing().is_wrong() {
                Assurance::Contradicted
            } else if has_caught_up && !recorder.is_behind() {
                Assurance::Current
            } else {
                Assurance::Unconfirmed
            };
            let parts = image
                .read_importable(place)
                .await
                // A snapshot fails likewise, and health reports that until the state is corrected.
                .inspect_err(|_| recorder.want_snapshot())
                .map_err(|error| failed(&error))?;
            Ok((version, parts, assurance))
        };
        let late = || failed(&format_args!("not within {} s", IMAGE_TIMEOUT.as_secs()));
        let taken = rt::timeout(IMAGE_TIMEOUT, taken).await;
        let (version, parts, assurance) = taken.map_err(|_| late())??;
        if layout != local_member.fingerprint().0 {
            return Err(failed(&"the group has just switched its schema; try again"));
        }
        let header = ExportHeader {
            group: local_member.shared().name().into(),
            charter: *replica.charter_id().as_bytes(),
            version,
            layout,
            length: parts.len(),
            floor: fencing::unimplied(replica.charter_id(), replica.epoch()),
        };
        Ok((header, Self::new(parts, assurance)))
    }

    /// Restores the state from the files of a stopped member.
    async fn of_stopped(
        stopped: &Stopped,
        copies_files: bool,
    ) -> Result<(ExportHeader, Self), ExportRefused> {
        check_whole(stopped.shared.program().keeps_files, copies_files)?;
        let image = Box::pin(stopped.image()).await;
        let image = image.map_err(ExportRefused::Image)?;
        let image = image.ok_or(ExportRefused::NoState)?;
        let shared = &stopped.shared;
        let version = image.last().index;
        let floor = image.floor;
        // This may be the last copy, so it gets only the checks of `read`.
        let parts = image.read().await;
        let parts = parts.map_err(|error| ExportRefused::Image(error.to_string()))?;
        let header = ExportHeader {
            group: shared.name().into(),
            charter: *stopped.charter_id.as_bytes(),
            version,
            layout: shared.program().schemas().get().written.fingerprint(),
            length: parts.len(),
            floor: fencing::unimplied(stopped.charter_id, floor),
        };
        let assurance = match log_metadata::contradicted(&stopped.log.state().metadata) {
            Some(_) => Assurance::Contradicted,
            None => Assurance::Unconfirmed,
        };
        Ok((header, Self::new(parts, assurance)))
    }

    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.rest.is_empty() {
            let Some(part) = self.parts.next().await? else {
                return Ok(None);
            };
            self.rest = part;
        }
        Ok(Some(self.rest.split_to(CHUNK.min(self.rest.len()))))
    }
}
