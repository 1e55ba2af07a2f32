//! Moves the segments of a topic between its members and a folder, for `mosaik backup` and `restore`.
//!
//! An export of a topic only lists its released segments. Each transfer holds one segment in memory at a time.

use std::{
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use mosaik_base::{
    id::{GroupId, GroupKind, PeerId},
    rt::{self, Tasks, fs},
    wire,
};
use serde::de::DeserializeOwned;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tracing::{Span, debug, warn};

pub(crate) use super::state::log::{Segment, SegmentId};
use super::{
    api::builder::reach_topic,
    client::access::{Access, Host, RETRY, call},
    machine::GROUP_PREFIX,
    message::{Page, Read, Request, Start, Synced},
    segment,
    state::{
        log::{Command as _, Log},
        order::Order,
    },
};
use crate::{
    groups::{Export, Groups, layer::Level, number},
    operator::Reach,
};

/// The interval at which a pin is renewed.
const RENEWAL: Duration = Duration::from_secs(15);

/// Whether a member describes the group as a topic. The name does not decide, since any group can have such a name.
///
/// Returns `None` if no member answers, and none announces a plain group.
pub(crate) async fn is_topic(groups: &Groups, group: &str) -> Option<bool> {
    if !group.starts_with(GROUP_PREFIX) {
        return Some(false);
    }
    let catalog = groups.peer_table().catalog();
    let id = GroupId::from_name(group);
    for entry in catalog.iter().filter(|entry| entry.group(id).is_some()) {
        if let Ok(schema) = groups.written_types(id, entry.peer()).await {
            return Some(schema.signatures.contains_key(&number(Order::NAME)));
        }
    }
    catalog.has_group(group, GroupKind::Plain).then_some(false)
}

/// The segments whose messages the export lacks.
pub(crate) fn segments_of(export: &Export) -> anyhow::Result<Vec<Segment>> {
    let unreadable = "this version cannot read the topic's state";
    let (log, annex) = wire::decode_first::<Log>(&export.state).context(unreadable)?;
    // An annex of a later version might list further files, which this backup would lack.
    if let Some(&level) = annex.first() {
        ensure!(
            Level::stated(level).is_some(),
            "{unreadable}, which has format level {level}"
        );
    }
    Ok(log.released_segments().copied().collect())
}

/// The segments of one topic in a backup. All functions block.
#[derive(Clone)]
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn path(&self, id: SegmentId) -> PathBuf {
        self.0.join(id.file_name())
    }

    /// Reads and verifies a file.
    pub(crate) fn load(&self, id: SegmentId) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        File::open(self.path(id))?
            .take(wire::MAX_FRAME as u64 + 1)
            .read_to_end(&mut bytes)?;
        segment::verify(id, &bytes).map(|()| bytes.into())
    }

    /// Stores a verified file. `twin` is a file with the same bytes, which is linked if the file system allows that.
    pub(crate) fn store(&self, id: SegmentId, bytes: &[u8], twin: Option<&Path>) -> io::Result<()> {
        let path = self.path(id);
        let link = |twin: &Path| {
            std::fs::hard_link(twin.canonicalize()?, &path)?;
            File::open(&path)?.sync_all()
        };
        match twin.map(link) {
            Some(Ok(())) => fs::sync_dir(&self.0),
            Some(Err(_)) | None => fs::store(&self.0, &path, bytes),
        }
    }
}

/// A client of a topic's files. Dropping it ends its pin.
pub(crate) struct Courier {
    access: Access,
    /// The member that has given the last answer.
    host: Option<Host>,
    pin: Option<(u64, DropGuard)>,
}

impl Courier {
    pub(crate) fn new(groups: &Groups, group: &str, key: Option<&str>, timeout: Duration) -> Self {
        let timeout = timeout.max(Duration::from_secs(1));
        let reach = Reach::new(groups, key.map(Into::into), timeout);
        let topic = group.strip_prefix(GROUP_PREFIX).unwrap_or(group);
        Self {
            access: reach_topic(reach, topic),
            host: None,
            pin: None,
        }
    }

    /// Keeps the members from deleting files. A blank topic gets no command, so that it still takes a restore.
    ///
    /// The task that renews and ends the pin joins `renewals`.
    pub(crate) async fn pin(&mut self, renewals: &TaskTracker) -> anyhow::Result<()> {
        let id = match &self.pin {
            Some((id, _)) => *id,
            None => {
                let latest = Request::Read(Read {
                    start: Start::Latest,
                    ..Read::default()
                });
                if self
                    .ask_any(&latest, |page: Page| Ok(page.through.instance == 0))
                    .await?
                {
                    return Ok(());
                }
                let id = rt::random_u64();
                let ended = CancellationToken::new();
                self.pin = Some((id, ended.clone().drop_guard()));
                Tasks::new(Span::current()).spawn(renewals.track_future(keep(
                    self.access.clone(),
                    id,
                    ended,
                )));
                id
            }
        };
        // Just after its first use, a topic still declines orders.
        let patience = self.access.reach.patience();
        let mut retry = RETRY;
        while let Err(why) = call(&self.access.caller, &Order::Pin(id)).await? {
            patience.wait_or(retry.delay(), anyhow!(why)).await?;
        }
        Ok(())
    }

    /// Returns the verified file from any member.
    pub(crate) async fn fetch(&mut self, id: SegmentId) -> anyhow::Result<Bytes> {
        let check = |file: Option<Bytes>| {
            let file = file.context("it lacks the file")?;
            segment::verify(id, &file)?;
            Ok(file)
        };
        let offsets = format!("offsets {} to {}", id.first, id.end.offset);
        let file = self.ask_any(&Request::Fetch(id), check).await;
        file.with_context(|| format!("no member provides the segment with {offsets}"))
    }

    /// Asks the members in turn, until an answer passes the check or the time is over.
    async fn ask_any<A: DeserializeOwned, T>(
        &mut self,
        request: &Request,
        check: impl Fn(A) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let ask = async |mut host: Host| anyhow::Ok((check(host.ask(request).await?)?, host));
        // After a failure, the loop asks this member again.
        if let Some(host) = self.host.take()
            && let Ok((answer, host)) = ask(host).await
        {
            self.host = Some(host);
            return Ok(answer);
        }
        let patience = self.access.reach.patience();
        let mut retry = RETRY;
        loop {
            let mut why = anyhow!("no member is known");
            for peer in self.access.hosts() {
                match async { ask(self.access.dial(peer).await?).await }.await {
                    Ok((answer, host)) => {
                        self.host = Some(host);
                        return Ok(answer);
                    }
                    Err(error) => why = error.context(format!("member {}", peer.short())),
                }
            }
            patience.wait_or(retry.delay(), why).await?;
        }
    }

    /// Sends a member each segment of which it has no sound file, and reports the size of each finished segment.
    pub(crate) async fn bring(
        &self,
        peer: PeerId,
        folder: &Folder,
        segments: &[Segment],
        progress: impl Fn(u64),
    ) -> anyhow::Result<()> {
        let mut host = self.access.dial(peer).await?;
        for &Segment { id, bytes, .. } in segments {
            if !host.ask::<bool>(&Request::Verify(id)).await? {
                let own = folder.clone();
                let file = rt::blocking(move || own.load(id)).await;
                let file =
                    file.with_context(|| format!("cannot read {}", folder.path(id).display()))?;
                host.ask::<()>(&Request::Put(id, file)).await?;
            }
            progress(bytes);
        }
        Ok(())
    }

    /// Fails unless a member still has all these segments. Reads only the first file.
    pub(crate) async fn confirm(&self, peer: PeerId, segments: &[Segment]) -> anyhow::Result<()> {
        let mut host = self.access.dial(peer).await?;
        let ids = Vec::from_iter(segments.iter().map(|segment| segment.id));
        // `Verify` waits for a deletion that began while a pin had lapsed.
        if let Some(first) = ids.first() {
            ensure!(
                host.ask::<bool>(&Request::Verify(*first)).await?,
                "it lacks a file"
            );
        }
        let synced: Synced = host.ask(&Request::Synced(ids)).await?;
        ensure!(synced.count == segments.len(), "it lacks a file");
        Ok(())
    }
}

/// Renews a pin until its end. If the pin lapses, [`Courier::fetch`] or [`Courier::confirm`] notices any deleted file.
async fn keep(access: Access, id: u64, ended: CancellationToken) {
    let topic = access.topic();
    let renew = async {
        loop {
            rt::sleep(RENEWAL).await;
            let result = call(&access.caller, &Order::Pin(id)).await;
            debug!(topic, ?result, "the renewal of a pin has ended");
        }
    };
    ended.run_until_cancelled(renew).await;
    if let Err(error) = call(&access.caller, &Order::Unpin(id)).await {
        warn!(topic, %error, "a pin is not released, and lapses by itself");
    }
}
