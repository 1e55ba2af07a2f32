//! Brings the program's limits and queues into the state, and advances the age clock.

use std::sync::atomic::Ordering::Relaxed;

use mosaik_base::rt;
use tracing::warn;

use crate::{
    groups::layer::Caller,
    topics::{
        client::access::insist,
        member::{queue_record::is_removed, replica::TopicReplica},
        state::{
            consumer::{Claim, DEFAULT_TRIES, IfNew, MAX_SHARES, Role},
            limits::Limits,
            log::Log,
            upkeep::Upkeep,
        },
    },
};

/// Brings the program's limits and queues into the state.
pub(crate) async fn declare(
    replica: &TopicReplica,
    lead: &Caller,
    program: Limits,
) -> anyhow::Result<()> {
    let declared = replica
        .until_work(|log| (!log.is_blank()).then_some(log.declared))
        .await;
    // A new topic takes no message before it has limits, so its queues miss no job.
    let refused = create_queues(replica, lead, &replica.queue_options.names).await?;
    if declared.is_none_or(|limits| limits.raised(limits, program) != limits) {
        insist(lead, &Upkeep::Declare(program)).await?;
    }
    await_room(replica, lead, refused).await
}

/// Advances the age clock, once the topic has limits.
pub(crate) async fn keep_ticking(replica: &TopicReplica, lead: &Caller) -> anyhow::Result<()> {
    replica.until_work(|log| log.declared.map(drop)).await;
    let progress = lead.shared.progress();
    let mut last_tick = None;
    let mut idle_since = rt::now();
    loop {
        let ticking = |log: &Log| log.needs_ticks().then_some(log.limits);
        let limits = replica.until_work(ticking).await;
        let began = rt::now();
        // An operator's new limits apply at once.
        let changed = replica.until_work(move |log| (log.limits != limits).then_some(()));
        _ = rt::timeout(limits.tick(), changed).await;
        let passed = began.elapsed().min(limits.tick());
        let applied = progress.get();
        if applied != last_tick {
            idle_since = rt::now();
        } else if idle_since.elapsed() >= replica.access.reach.options.quiesce_after {
            // Otherwise each tick would cost an idle topic several seconds of heartbeats.
            let next = applied.map_or(0, |index| index + 1);
            lead.shared.task_state.idle_entry.store(next, Relaxed);
        }
        insist(lead, &Upkeep::Tick(passed.as_millis() as u64)).await?;
        last_tick = progress.get();
    }
}

/// Creates the refused queues once an operator has removed others.
async fn await_room(
    replica: &TopicReplica,
    lead: &Caller,
    mut refused: Vec<String>,
) -> anyhow::Result<()> {
    while !refused.is_empty() {
        replica
            .until_work(|log| (log.shares.len() < MAX_SHARES).then_some(()))
            .await;
        refused = create_queues(replica, lead, &refused).await?;
    }
    Ok(())
}

/// Returns the names for which the topic has no room.
async fn create_queues(
    replica: &TopicReplica,
    lead: &Caller,
    names: &[String],
) -> anyhow::Result<Vec<String>> {
    let mut refused = Vec::new();
    for name in names {
        // A queue that an operator has removed would repeat its finished jobs.
        let is_known = |log: &Log| log.shares.contains_key(name) || is_removed(replica, log, name);
        if replica.look(is_known).await {
            continue;
        }
        let claim = Claim {
            name: name.clone(),
            role: Role::Worker {
                tries: DEFAULT_TRIES,
            },
            if_new: IfNew::Oldest,
        };
        // Retention must continue in a topic that has too many queues.
        if let Err(why) = insist(lead, &claim).await? {
            warn!(
                topic = replica.access.topic(),
                share = name,
                why,
                "a declared queue cannot be created"
            );
            refused.push(name.clone());
        }
    }
    Ok(refused)
}
