//! Tells the operator what a slow subcommand waits for, and finds the waits that cannot end.

use std::{fmt, pin::pin, time::Duration};

use anyhow::bail;
use mosaik_base::rt;

use super::output::{note, printable};
use crate::{
    groups::{GroupReport, MemberRole, Part},
    network::Network,
};

/// How long a subcommand may wait in silence.
pub(super) const QUIET: Duration = Duration::from_secs(3);

/// Runs `work`, and prints what it waits for if it takes longer than [`QUIET`].
pub(super) fn announced<T>(
    what: impl fmt::Display,
    work: impl Future<Output = T>,
) -> impl Future<Output = T> {
    // Boxing before the `async` block keeps the caller's future small.
    let mut work = Box::pin(work);
    async move {
        if let Ok(output) = rt::timeout(QUIET, &mut work).await {
            return output;
        }
        note(printable(&format!("waiting for {what}")));
        work.await
    }
}

/// Like [`announced`], for work that needs a working member of `group`. Fails if all members have stopped for good.
///
/// The work is then cancelled, so it must not be a write whose outcome the operator needs to know.
pub(super) async fn for_group<T>(
    network: &Network,
    group: &str,
    work: impl Future<Output = T>,
) -> anyhow::Result<T> {
    /// The pause before each check. It spares a healthy group the requests, and lets discovery find all members.
    const CHECK: Duration = Duration::from_secs(2);
    let mut work = pin!(announced(format!("a working member of `{group}`"), work));
    loop {
        let check = async {
            rt::sleep(CHECK).await;
            check_members(network, group).await
        };
        tokio::select! {
            biased;
            output = &mut work => return Ok(output),
            checked = Box::pin(check) => checked?,
        }
    }
}

/// Fails if all known members of `group` have stopped for good. A group without known members may still appear.
pub(super) async fn check_members(network: &Network, group: &str) -> anyhow::Result<()> {
    match network.groups().report(group).await {
        Ok(report) => check_report(&report),
        Err(_) => Ok(()),
    }
}

/// Like [`check_members`], for a report that the caller already has.
pub(super) fn check_report(report: &GroupReport) -> anyhow::Result<()> {
    let mut writers = report.parts.iter().filter(|part| part.writer);
    if writers.clone().all(|part| stop_reason(part).is_some()) {
        return writers.try_for_each(check_running);
    }
    Ok(())
}

/// Fails if this member's replica has stopped for good. A member with a full or failed disk retries by itself, and passes.
pub(super) fn check_running(part: &Part) -> anyhow::Result<()> {
    if let Some(why) = stop_reason(part) {
        bail!(
            "the replica on {} has stopped for good ({}); correct the cause, and restart that node",
            part.peer.short(),
            printable(why)
        );
    }
    Ok(())
}

fn stop_reason(part: &Part) -> Option<&str> {
    let member = part.answer.as_ref().ok()?;
    match member.role {
        MemberRole::Ended => member.sickness(),
        _ => None,
    }
}
