//! A member's side of an order to compact.

use std::{path::Path, time::Duration};

use mosaik_base::{error_text::ErrorText, rt};
use mosaik_groups::{
    member::{
        driver::rescue_copies, local_member::LocalMember, peers::PeerTable, replica::Replica,
    },
    snapshot::scratch::ScratchPlace,
};

use super::{
    ask::TIMEOUT,
    request::{Compact, DropResults, Order},
};

/// The time in which a member must catch up, write its snapshot, and rewrite its logs.
const WORK_LIMIT: Duration = Duration::from_secs(600);
/// The most rescue copies that a member names.
const MAX_COPIES: usize = 100;
const STOPPED: &str = "its replica does not run; try again";
const LATE: &str = "it has not finished in time; try again";
const EXPORTING: &str =
    "an export still keeps an earlier state on its disk; try again once that export has ended";

impl Order for DropResults {
    fn time_limit(&self) -> Duration {
        WORK_LIMIT + TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let replica = member.serving().borrow().clone().ok_or(STOPPED)?;
        let dropped = rt::timeout(WORK_LIMIT, replica.drop_results()).await;
        dropped.map_err(|_| LATE)?.map_err(ErrorText::of)?;
        Ok(())
    }
}

impl Order for Compact {
    fn time_limit(&self) -> Duration {
        WORK_LIMIT + TIMEOUT
    }

    async fn execute(self, peer_table: &PeerTable, member: &LocalMember) -> Self::Response {
        compact(peer_table, member, self.through).await
    }
}

/// Erases the log through an index, and returns the rescue copies.
async fn compact(
    peer_table: &PeerTable,
    member: &LocalMember,
    through: u64,
) -> Result<Vec<String>, ErrorText> {
    let replica = member.serving().borrow().clone().ok_or(STOPPED)?;
    tokio::select! {
        biased;
        () = member.until_replaced(&replica) => return Err(STOPPED.into()),
        erased = erase(member, &replica, through) => erased?,
    }
    // The directory of the snapshots is beside the log.
    let snapshots = replica.store().shared.dir.as_deref();
    let Some(dir) = snapshots.and_then(Path::parent).map(Path::to_path_buf) else {
        let stored = peer_table.own_writers().stored().await;
        return match stored
            .charters
            .iter()
            .any(|(group, _)| *group == member.group())
        {
            true => {
                Err("it runs in memory, and leaves the log of a former member on its disk".into())
            }
            false => Ok(Vec::new()),
        };
    };
    let name = member.shared().name().to_owned();
    let group = member.group();
    let paths = rt::blocking(move || rescue_copies(&dir, &[group], &name, None)).await;
    let paths = paths.map_err(|error| format!("its rescue copies cannot be listed: {error}"))?;
    Ok(paths
        .iter()
        .take(MAX_COPIES)
        .map(|path| path.display().to_string())
        .collect())
}

async fn erase(member: &LocalMember, replica: &Replica, through: u64) -> Result<(), ErrorText> {
    let deadline = rt::now() + WORK_LIMIT;
    let compacted = rt::timeout_at(deadline, replica.compact_through(through)).await;
    compacted.map_err(|_| LATE)?.map_err(ErrorText::of)?;
    let released = ScratchPlace::until_released(member.shared().peer(), member.group());
    rt::timeout_at(deadline, released)
        .await
        .map_err(|_| EXPORTING.into())
}
