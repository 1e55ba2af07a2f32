//! Lifts the mode in which empty groups await a restore.

use std::{io, time::Duration};

use mosaik_base::{id::PeerId, rt};
use mosaik_groups::common::error::Refusal;
use mosaik_net::discovery::{Catalog, Entry, RestoreStage};

use crate::groups::Groups;

/// Time limit for all live nodes to confirm. Discovery drops a dead node meanwhile.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which the nodes that have not confirmed are probed.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// Why some nodes may still await a restore.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LiftError {
    /// This node cannot record the lift. Nothing has changed.
    #[error("cannot record the lift in the data directory; check the disk")]
    DataDir(#[source] io::Error),
    /// No node with a group was found within 30 s. Nothing has changed.
    #[error(
        "no writer of any group was found; check the network's name and the bootstrap addresses"
    )]
    NoWriter,
    /// These nodes have not confirmed within 30 s. The call is safe to repeat.
    #[error("the lift is not confirmed by {}; check their logs and disks", list(.0))]
    Unconfirmed(Vec<PeerId>),
    /// This waiting node requires an [operator's secret](crate::Builder::operator_secret) that the caller lacks. Nothing has changed.
    #[error("the lift is refused: {}", Refusal::Operator { by: *.0 })]
    Refused(PeerId),
}

impl Groups {
    /// Lifts [`await_restore`](crate::Builder::await_restore) in the whole network, as `mosaik restore` does at
    /// its end. **The groups that are still empty start their timers and tasks.**
    ///
    /// Returns once a writer is known, and no node in this node's catalog waits. Other nodes learn of the lift when they meet a writer.
    ///
    /// # Errors
    /// See [`LiftError`].
    pub async fn lift_await_restore(&self) -> Result<(), LiftError> {
        let table = self.peer_table();
        let mut catalogs = table.catalogs();
        // Only a writer passes the lift on.
        let is_found = |catalog: &Catalog| {
            !table.own_writers().names().is_empty() || catalog.iter().any(|entry| entry.is_writer())
        };
        if !matches!(
            rt::timeout(TIMEOUT, catalogs.wait_for(is_found)).await,
            Ok(Ok(_))
        ) {
            return Err(LiftError::NoWriter);
        }
        Box::pin(self.check_may_lift()).await?;
        let _order = (table.restore_mode().order_lift().await).map_err(LiftError::DataDir)?;
        let began = rt::now();
        loop {
            let confirmed = catalogs.wait_for(|catalog| unlifted(catalog).is_empty());
            let has_stopped = matches!(rt::timeout(PROBE_AFTER, confirmed).await, Ok(Err(_)));
            let left = unlifted(&table.catalog());
            if left.is_empty() {
                return Ok(());
            }
            if has_stopped || began.elapsed() >= TIMEOUT {
                return Err(LiftError::Unconfirmed(
                    left.iter().map(Entry::peer).collect(),
                ));
            }
            for entry in &left {
                table.discovery().suspect(entry).await;
            }
        }
    }

    /// Gives a caller without the operator's secret an error at once. The waiting nodes would ignore its lift.
    async fn check_may_lift(&self) -> Result<(), LiftError> {
        let table = self.peer_table();
        let refusal = |peer| async move {
            let conn = table.connect(peer).await.ok()?;
            conn.operator.is_refused().await.then_some(peer)
        };
        let mut asked = Vec::new();
        for entry in unlifted(&table.catalog()) {
            asked.push(rt::timeout(PROBE_AFTER, refusal(entry.peer())));
        }
        let refusing = rt::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .next();
        refusing.map_or(Ok(()), |peer| Err(LiftError::Refused(peer)))
    }

    /// Whether another live node awaits a restore.
    #[cfg(feature = "cli")]
    pub(crate) fn is_restore_awaited(&self) -> bool {
        let waits = |entry: Entry| entry.restore_stage().is_some_and(RestoreStage::waits);
        self.peer_table().catalog().iter().any(waits)
    }
}

/// The nodes that wait, or would wait with their next in-memory group.
fn unlifted(catalog: &Catalog) -> Vec<Entry> {
    let lacks_lift = |entry: &Entry| {
        entry
            .restore_stage()
            .is_some_and(|stage| stage < RestoreStage::Lifting)
    };
    catalog.iter().filter(lacks_lift).collect()
}

fn list(peers: &[PeerId]) -> String {
    peers
        .iter()
        .map(PeerId::short)
        .collect::<Vec<_>>()
        .join(", ")
}
