//! Takes a member out of service if the group continues without entries that the member has applied.
//!
//! That happens only if a majority lacked acknowledged entries at an election, because a disk lost
//! them. The local state is then the last copy of those commands, and belongs to another history. The
//! member saves the state as an export, and then rejoins like a member whose disk was rolled back.

use std::{future::ready, io, path::PathBuf, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use tracing::error;

use super::{
    run::{Driver, DriverExit, Stop},
    running::Running,
};
use crate::{
    groups::{
        common::error::Unavailable,
        member::replica::Replica,
        proto::{founding::charter::CharterId, log_id::LogId},
        raft::Contradiction,
        snapshot::image::Image,
    },
    rt,
};

/// Mean delay before the state is saved again after a failure.
const RETRY: Duration = Duration::from_secs(10);
/// The number of attempts after which files that cannot be read count as damaged.
const MAX_READS: u32 = 6;

impl Driver {
    /// If a leader has contradicted the replica, stops the replica and saves its state.
    pub(super) async fn check_history(&mut self) -> Result<(), DriverExit> {
        let Some(running) = &self.running else {
            return Ok(());
        };
        let Some(contradiction) = running.contradiction() else {
            return Ok(());
        };
        let charter_id = running.charter().charter_id;
        let is_member = running.raft().is_some();
        let replica = running.replica().clone();
        let lost = format!("acknowledged commands were lost: {contradiction}");
        error!("{lost}");
        self.lost_commands.1.clone_from(&lost);
        self.rolled_back = Some(lost.clone());
        self.local_member.serving().send_replace(None);
        self.parts.shared.set_route(None);
        self.describe();
        let last = self.stop_applying(&contradiction).await;
        self.local_member.set_claim(None);
        self.parts.shared.discard_events();

        let said = Box::pin(self.save_states(&replica, last, lost)).await?;
        // The events of a replay are of the lost history too.
        self.parts.shared.discard_events();
        error!("{said}");
        self.lost_commands = (self.lost_commands.0.saturating_add(1), said.clone());
        self.rolled_back = Some(said);
        self.describe();
        if !is_member {
            return self.replace_boot(Some(charter_id)).await;
        }
        // The log stays until a leader with a quorum of other voters removes this incarnation.
        self.local_member.set_rolled_back();
        self.parts.peer_table.present_again(&self.local_member);
        Ok(())
    }

    /// Stops the replica between two entries, and returns the last entry that it has applied.
    async fn stop_applying(&mut self, contradiction: &Contradiction) -> LogId {
        let running = self.running.as_ref();
        // Raft takes an image only after the entries in flight. A follower has already stopped.
        let image = match running.and_then(|running| running.replica().node().cloned()) {
            Some(node) => node.image().await.ok().flatten(),
            None => None,
        };
        let last = image.map_or(contradiction.ours, |image| image.last());
        self.stop_running().await;
        last
    }

    /// Saves the applied state. If the log continues after `last`, also saves the state at its end: the
    /// commit index on disk lags behind the acknowledgements. Returns `lost` with the paths.
    async fn save_states(
        &mut self,
        replica: &Replica,
        last: LogId,
        lost: String,
    ) -> Result<String, DriverExit> {
        let charter_id = replica.charter_id();
        let applied = || ready(Ok(Some(replica.image_at(last)))).boxed();
        let Ok(Some(path)) = self.save_until_done(charter_id, &applied, &lost).await? else {
            return Ok(lost);
        };
        let mut said = format!("{lost}; this node's state is saved in {}", path.display());
        let end = LogId::behind(self.log.ends().1);
        if end > last.index + 1 {
            let files = self.stopped(charter_id, Ok(replica.store().clone()));
            let whole = || files.image_before(end).boxed();
            let saved = self.save_until_done(charter_id, &whole, &lost).await?;
            if let Err(why) = &saved {
                said = format!("{said}; the later entries of its log cannot be read: {why}");
            }
            if let Ok(Some(path)) = saved {
                let path = path.display();
                said = format!(
                    "{said}, and with the later entries of its log, which may have been acknowledged too, in {path}"
                );
            }
        }
        Ok(said)
    }

    /// Saves a state of the stopped replica. The driver does nothing else meanwhile, so nothing can
    /// erase the log. The inner error says why the state cannot be read from the files.
    async fn save_until_done<'a>(
        &mut self,
        charter_id: CharterId,
        image: &(dyn Fn() -> BoxFuture<'a, Result<Option<Image>, String>> + Sync),
        lost: &str,
    ) -> Result<Result<Option<PathBuf>, String>, DriverExit> {
        let mut reads = 0;
        loop {
            let image = image().await;
            reads += u32::from(image.is_err());
            let saved = match image {
                Ok(Some(image)) => self.parts.save_state(charter_id, image).await,
                Ok(None) => Ok(None),
                Err(why) if reads >= MAX_READS => return Ok(Err(why)),
                Err(why) => Err(io::Error::other(why)),
            };
            let error = match saved {
                Ok(path) => return Ok(Ok(path)),
                Err(error) => error,
            };
            let said = format!("{lost}; this node's state cannot be saved yet: {error}");
            error!("{said}");
            self.lost_commands.1.clone_from(&said);
            self.rolled_back = Some(said);
            self.describe();
            let stopped = self.parts.stop.wait_for(|stop| *stop != Stop::No);
            if rt::timeout(rt::jitter(RETRY), stopped).await.is_ok() {
                return Err(DriverExit::Asked);
            }
        }
    }

    /// The reason why this member is unavailable, until it has rejoined.
    pub(super) fn waits_after_loss(&self) -> Option<Unavailable> {
        let why = self.rolled_back.as_ref();
        let why = why.filter(|why| **why == self.lost_commands.1)?;
        Some(Unavailable::CommandsLost(why.clone()))
    }

    /// Describes the last loss, once this member has rejoined.
    pub(super) fn loss_note(&self) -> Option<String> {
        let (count, said) = &self.lost_commands;
        (*count > 0 && self.waits_after_loss().is_none()).then(|| said.clone())
    }
}

impl Running {
    fn contradiction(&self) -> Option<Contradiction> {
        match self.replica().node() {
            Some(node) => node.status().borrow().contradiction,
            None => self.followed().contradiction,
        }
    }
}
