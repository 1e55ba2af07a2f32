//! The leader's side of a request to raise a group's [format level](Level) before its countdown has ended.

use std::time::Duration;

use crate::{
    groups::{
        member::local_member::{LocalMember, RaiseReason},
        proto::{level::Level, upgrade::Wait},
    },
    id::PeerId,
    rt,
    status::suggest,
};

/// Time limit for a raise, which takes two log entries.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// On the leader, has the driver raise the group to at least the level with this number.
pub(super) async fn execute(
    member: &LocalMember,
    number: u8,
    reason: RaiseReason,
) -> Result<(), String> {
    let replica = member.serving().borrow().clone();
    let replica = replica.ok_or("the leader has no replica")?;
    let level = replica.highest_level();
    if number > level.number() {
        return Err(format!(
            "the leader's version has no format level {number}; update it"
        ));
    }
    if member.level().number() >= number {
        return Ok(());
    }
    let mut status = member.shared().status().subscribe();
    let deposed = status.wait_for(|now| now.leader != Some(replica.me()));
    let result = tokio::select! {
        biased;
        Ok(result) = member.order_raise(reason) => Some(result),
        _ = rt::timeout(TIMEOUT, deposed) => None,
    };
    match result {
        Some(result) => result.map_err(|wait| describe(member.shared().name(), level, &wait)),
        None => Err(format!(
            "the raise was not committed in time, but the format level may still rise; {} shows the level",
            suggest("status", &[])
        )),
    }
}

/// Says what prevents the raise of the named group.
pub(super) fn describe(group: &str, level: Level, wait: &Wait) -> String {
    let why = match wait {
        Wait::Peers(peers) => {
            let peers: Vec<_> = peers.iter().map(PeerId::short).collect();
            format!(
                "it waits for {} to be connected, and to run version {} or later",
                peers.join(", "),
                level.version()
            )
        }
        _ => {
            let upgrade = suggest("group upgrade {}", &[group]);
            format!("it is held back until {upgrade}")
        }
    };
    cannot_rise(level, &why)
}

pub(super) fn cannot_rise(level: Level, why: &str) -> String {
    format!("the format level cannot rise to {level}: {why}")
}
