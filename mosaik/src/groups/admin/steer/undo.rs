//! The reversal of a drain, on the drained node.
//!
//! A retired incarnation never runs Raft again. So each member starts again as it would after a restart of the process: it
//! discards its log, and joins as a new member.

use mosaik_base::id::GroupId;
use mosaik_groups::{
    common::{error::Refusal, status::Phase},
    member::{local_member::Notice, peers::PeerTable},
};
use tracing::info;

use super::{
    message::{Answer, Failure, NO_GROUP, Outcome},
    pursue::Pursuit,
    requester::Requester,
};

/// Like [`undo`], for a requester that has proved no member's key.
pub(in crate::groups::admin) async fn undo_without_group(
    peer_table: &PeerTable,
    from: Requester,
) -> Answer {
    if peer_table
        .local_members()
        .iter()
        .any(|member| member.resolved().is_guarded())
    {
        return Err(Failure::Refused(Refusal::Key));
    }
    undo(peer_table, from).await
}

/// Ends the drained state, and waits until each member that the drain has retired is a writer.
pub(super) async fn undo(peer_table: &PeerTable, from: Requester) -> Answer {
    let pursuit = Pursuit::new(peer_table, NO_GROUP, peer_table.mesh().me);
    loop {
        let answer = attempt(peer_table, from);
        if !pursuit.repeats(&answer).await {
            return answer;
        }
    }
}

fn attempt(peer_table: &PeerTable, from: Requester) -> Answer {
    let writers = peer_table.own_writers();
    if !from.is_proved && writers.drainer().is_some() {
        return Err(Failure::Refused(Refusal::Key));
    }
    if writers.is_shut_down() {
        return Err(Failure::Impossible("the node has shut down".into()));
    }
    let names = writers
        .unseal()
        .ok_or_else(|| Failure::not_yet("a drain is still in flight"))?;
    let mut obstacle = None;
    for name in names {
        if let Err(why) = reinstate(peer_table, &name) {
            obstacle = Some(format!("its member of `{name}` {why}"));
        }
    }
    if let Some(why) = obstacle {
        return Err(Failure::NotYet(why));
    }
    writers.forget_drain();
    info!(by = %from.peer.short(), "this node is not drained any more");
    Ok(Outcome {
        leader: None,
        voters: 0,
    })
}

fn reinstate(peer_table: &PeerTable, name: &str) -> Result<(), &'static str> {
    let member = peer_table
        .local_member(&GroupId::from_name(name))
        .ok_or("does not run")?;
    if member.writer() {
        return Ok(());
    }
    let status = member.shared().status().borrow().clone();
    let is_empty = matches!(status.phase, Phase::Founding(_)) || member.shared().holds_calls();
    if !status.online && !is_empty {
        return Err("is offline, and keeps its copy until the group has a leader");
    }
    peer_table.own_writers().reinstate(&member.group());
    member.notify(Notice::Reinstate);
    Err("is not a writer yet")
}
