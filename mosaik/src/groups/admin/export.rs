//! Streams a member's state to an operator.
//!
//! An online member first catches up with the leader, as for a linearizable query. If that succeeds, the
//! member marks the export as current. Otherwise it exports the state that it has, because an export
//! must work without a quorum too.

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    id::{GroupId, PeerId},
    rt,
};
use mosaik_groups::{
    common::error::Refusal,
    machine::{
        image::{Image, ImageReader},
        recording::Position,
    },
    member::{local_member::LocalMember, replica::Replica, stopped::Stopped},
    proto::fencing,
    snapshot::{
        export_file::{Export, ExportHeader},
        format::CHUNK,
        scratch::ScratchPlace,
    },
    storage::log_metadata,
};
use mosaik_net::transport::LinkError;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    ask::{self, Unanswered},
    client::AskError,
    incoming::Incoming,
    message::{ExportStart, LogStart},
    recording,
    request::{ExportState, Opens, ReadLog},
    transfer::Transfer,
};
use crate::groups::Groups;

/// Time limit for a member to prepare its state for export.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time limit for a member to catch up with the leader before an export.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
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

impl From<AskError> for ExportError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused(why) => Self::Refused(why),
            AskError::Busy => Self::Busy,
            AskError::Unanswered(why) => Self::Unanswered(why),
        }
    }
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
        let member = self.member_at(group, at, key);
        if let Some(local_member) = member.local()? {
            let replica = local_member.serving().borrow().clone();
            let replica = replica.ok_or(ExportRefused::NoState)?;
            let (start, chunks) =
                Box::pin(Chunks::take(&local_member, &replica, copies_files)).await?;
            return Ok(Exporting::new(at, start, ExportSource::Local(chunks)));
        }
        if let Some(stopped) = self.peer_table().stopped(&group)
            && stopped.shared.peer() == at
        {
            if !stopped.keys.accepts(&member.key) {
                return Err(ExportError::Refused(Refusal::Key));
            }
            let _exporting = stopped.try_begin_export().ok_or(ExportError::Busy)?;
            let (start, chunks) = Box::pin(Chunks::of_stopped(&stopped, copies_files)).await?;
            return Ok(Exporting::new(at, start, ExportSource::Local(chunks)));
        }
        let (start, transfer) = Box::pin(member.open(ExportState { copies_files })).await?;
        Exporting::from_peer(&name, at, start?, transfer)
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

impl Opens for ExportState {
    type Upload = ();
    type Download = Bytes;

    const TIME_LIMIT: Duration = CATCH_UP_TIMEOUT
        .saturating_add(IMAGE_TIMEOUT)
        .saturating_add(ask::TIMEOUT);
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
pub(crate) enum Assurance {
    /// A quorum has confirmed that the state holds all acknowledged commands.
    Current,
    Unconfirmed,
    /// The member knows its state to be wrong.
    Contradicted,
}

enum ExportSource {
    Local(Chunks),
    Peer(Box<Transfer<(), Bytes>>),
}

impl Exporting {
    fn new(at: PeerId, start: ExportStart, source: ExportSource) -> Self {
        Self {
            at,
            left: start.header.length,
            header: start.header,
            source,
            assurance: start.assurance,
        }
    }

    pub(super) fn from_peer(
        group: &str,
        at: PeerId,
        start: ExportStart,
        transfer: Transfer<(), Bytes>,
    ) -> Result<Self, ExportError> {
        if start.header.group != group {
            return Err(Unanswered::Malformed("it exports another group".into()).into());
        }
        Ok(Self::new(at, start, ExportSource::Peer(Box::new(transfer))))
    }

    #[cfg(feature = "cli")]
    pub(crate) fn assurance(&self) -> Assurance {
        self.assurance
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
            ExportSource::Peer(transfer) => transfer.recv().await.map_err(|error| match error {
                LinkError::TIMED_OUT => broken(&"the member stopped sending"),
                error => broken(&error),
            })?,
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
                non_exhaustive: (),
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
    member: &LocalMember,
    request: ExportState,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    let replica = member.serving().borrow().clone();
    let Some(replica) = replica else {
        return incoming
            .respond::<ExportState>(Err(ExportRefused::NoState))
            .await;
    };
    match Chunks::take(member, &replica, request.copies_files).await {
        Ok(taken) => {
            let log = &incoming.conn.operator.log;
            log.transfer(member.shared().name(), "export");
            member
                .while_served(&replica, send_chunks(incoming, taken))
                .await
        }
        Err(why) => incoming.respond::<ExportState>(Err(why)).await,
    }
}

/// Sends the state in a stopped member's files to an authorized operator.
pub(super) async fn send_stopped(
    stopped: &Stopped,
    copies_files: bool,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    match Chunks::of_stopped(stopped, copies_files).await {
        Ok(taken) => {
            let log = &incoming.conn.operator.log;
            log.transfer(stopped.shared.name(), "export");
            send_chunks(incoming, taken).await
        }
        Err(why) => incoming.respond::<ExportState>(Err(why)).await,
    }
}

async fn send_chunks(
    incoming: Incoming<'_>,
    (start, chunks): (ExportStart, Chunks),
) -> Result<(), LinkError> {
    let transfer = incoming.open::<ExportState>(Ok(start)).await?;
    chunks.send(transfer).await
}

/// Sends this member's log to an authorized operator, as a [`recording`].
pub(super) async fn send_log(
    member: &LocalMember,
    ReadLog { after, follows }: ReadLog,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    let (replica, start) = match prepare_log(member, after).await {
        Ok(prepared) => prepared,
        Err(why) => return incoming.respond::<ReadLog>(Err(why)).await,
    };
    let log = &incoming.conn.operator.log;
    log.transfer(member.shared().name(), "read the log");
    let transfer = incoming.open::<ReadLog>(Ok(start)).await?;
    recording::send(member, &replica, transfer, after, follows).await
}

/// Returns the replica once it can continue a recording that ends at `after`.
async fn prepare_log(
    member: &LocalMember,
    after: Option<Position>,
) -> Result<(Arc<Replica>, LogStart), ExportRefused> {
    if member.shared().program().keeps_files {
        return Err(ExportRefused::Image(NO_RECORDING.into()));
    }
    let replica = member.serving().borrow().clone();
    let replica = replica.ok_or(ExportRefused::NoState)?;
    if replica.node().is_none() {
        return Err(ExportRefused::Follower);
    }
    let is_current = catch_up(member, &replica).await;
    let ready = recording::until_ready(&replica, after).await;
    ready.map_err(|why| ExportRefused::Image(why.into()))?;
    Ok((replica, LogStart { is_current }))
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

pub(super) fn check_exportable(
    member: &LocalMember,
    replica: &Replica,
    copies_files: bool,
) -> Result<(), ExportRefused> {
    check_whole(member.shared().program().keeps_files, copies_files)?;
    replica.node().map(drop).ok_or(ExportRefused::Follower)
}

/// Gives a step of an export the time that a member has to prepare its state.
pub(super) async fn in_time<T>(
    step: impl Future<Output = Result<T, ExportRefused>>,
) -> Result<T, ExportRefused> {
    let late = || unavailable(&format_args!("not within {} s", IMAGE_TIMEOUT.as_secs()));
    let done = rt::timeout(IMAGE_TIMEOUT, Box::pin(step)).await;
    done.map_err(|_| late())?
}

fn unavailable(why: &dyn fmt::Display) -> ExportRefused {
    ExportRefused::Image(why.to_string())
}

/// A clone of a running member's state. The caller holds the member's turn for an export until the clone is encoded.
pub(super) struct Capture {
    image: Image,
    pub(super) assurance: Assurance,
    /// The fingerprint of the group's schema before the clone.
    layout: [u8; 32],
    place: Option<ScratchPlace>,
}

impl Capture {
    pub(super) async fn take(
        member: &LocalMember,
        replica: &Replica,
    ) -> Result<Self, ExportRefused> {
        let node = replica.node().ok_or(ExportRefused::Follower)?;
        let has_caught_up = Box::pin(catch_up(member, replica)).await;
        let layout = member.fingerprint().0;
        // From here on, the image may hold values that a `compact` is to take off the disk.
        let dir = replica.store().shared.dir.as_deref();
        let place = dir.map(|dir| ScratchPlace::new(dir, member.shared().peer(), member.group()));
        let image = node.image().await.map_err(|error| unavailable(&error))?;
        let image = image.ok_or(ExportRefused::NoState)?;

        let recorder = replica.comparison().recorder();
        let assurance = if recorder.standing().is_wrong() {
            Assurance::Contradicted
        } else if has_caught_up && !recorder.is_behind() {
            Assurance::Current
        } else {
            Assurance::Unconfirmed
        };
        Ok(Self {
            image,
            assurance,
            layout,
            place,
        })
    }

    pub(super) async fn encode(
        self,
        member: &LocalMember,
        replica: &Replica,
    ) -> Result<(ExportStart, Chunks), ExportRefused> {
        let version = self.image.last().index;
        let parts = self.image.read_importable(self.place).await;
        let parts = parts
            // A snapshot fails likewise, and health reports that until the state is corrected.
            .inspect_err(|_| replica.comparison().recorder().want_snapshot())
            .map_err(|error| unavailable(&error))?;
        if self.layout != member.fingerprint().0 {
            return Err(unavailable(
                &"the group has just switched its schema; try again",
            ));
        }
        let header = ExportHeader {
            group: member.shared().name().into(),
            charter: *replica.charter_id().as_bytes(),
            version,
            layout: self.layout,
            length: parts.len(),
            floor: fencing::unimplied(replica.charter_id(), replica.epoch()),
            non_exhaustive: (),
        };
        let assurance = self.assurance;
        Ok((ExportStart { header, assurance }, Chunks::new(parts)))
    }
}

/// The state of a member, chunk by chunk.
#[derive(Debug)]
pub(super) struct Chunks {
    parts: ImageReader,
    /// The unsent remainder of the last part that was read.
    rest: Bytes,
}

impl Chunks {
    fn new(parts: ImageReader) -> Self {
        Self {
            parts,
            rest: Bytes::new(),
        }
    }

    /// Captures the current state of the local replica.
    async fn take(
        local_member: &LocalMember,
        replica: &Replica,
        copies_files: bool,
    ) -> Result<(ExportStart, Self), ExportRefused> {
        check_exportable(local_member, replica, copies_files)?;
        in_time(async {
            let _turn = Box::pin(replica.comparison().recorder().export_turn()).await;
            let capture = Capture::take(local_member, replica).await?;
            capture.encode(local_member, replica).await
        })
        .await
    }

    /// Restores the state from the files of a stopped member.
    async fn of_stopped(
        stopped: &Stopped,
        copies_files: bool,
    ) -> Result<(ExportStart, Self), ExportRefused> {
        check_whole(stopped.shared.program().keeps_files, copies_files)?;
        let image = Box::pin(stopped.image()).await;
        let image = image.map_err(|why| ExportRefused::Image(why.into()))?;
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
            non_exhaustive: (),
        };
        let assurance = match log_metadata::contradicted(&stopped.log.state().metadata) {
            Some(_) => Assurance::Contradicted,
            None => Assurance::Unconfirmed,
        };
        Ok((ExportStart { header, assurance }, Self::new(parts)))
    }

    pub(super) async fn send(mut self, mut transfer: Transfer<Bytes, ()>) -> Result<(), LinkError> {
        loop {
            match self.next().await {
                Ok(Some(chunk)) => transfer.send(&chunk).await?,
                Ok(None) => return transfer.finish().await,
                // The stream is not finished, so the operator notices the failure.
                Err(error) => {
                    warn!(%error, "failed to read the state for an export");
                    return Ok(());
                }
            }
        }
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
