//! Brings the program's limits and queues into the state, and advances the age clock.

use futures::future::try_join;
use tracing::warn;

use crate::{
    groups::layer::Caller,
    rt,
    topics::{
        client::access::insist,
        member::{declared::has_existed, keeper::Keeper},
        state::{
            consumer::{Claim, DEFAULT_TRIES, IfNew, MAX_SHARES, Role},
            limits::Limits,
            log::Log,
            upkeep::Upkeep,
        },
    },
};

pub(crate) async fn run(keeper: &Keeper, lead: &Caller, program: Limits) -> anyhow::Result<()> {
    let declared = keeper
        .until(|log| (!log.is_blank()).then_some(log.declared))
        .await;
    // A new topic takes no datum before it has limits, so its queues miss no job.
    let refused = create_queues(keeper, lead, &keeper.queue_options.names).await?;
    if declared.is_none_or(|limits| limits.raised(limits, program) != limits) {
        insist(lead, &Upkeep::Declare(program)).await?;
    }
    try_join(
        keep_ticking(keeper, lead),
        await_room(keeper, lead, refused),
    )
    .await
    .map(drop)
}

async fn keep_ticking(keeper: &Keeper, lead: &Caller) -> anyhow::Result<()> {
    loop {
        let ticking = |log: &Log| log.needs_ticks().then_some(log.limits);
        let limits = keeper.until(ticking).await;
        let began = rt::now();
        // An operator's new limits apply at once.
        let changed = keeper.until(|log| (log.limits != limits).then_some(()));
        _ = rt::timeout(limits.tick(), changed).await;
        let passed = began.elapsed().min(limits.tick());
        insist(lead, &Upkeep::Tick(passed.as_millis() as u64)).await?;
    }
}

/// Creates the refused queues once an operator has removed others.
async fn await_room(
    keeper: &Keeper,
    lead: &Caller,
    mut refused: Vec<String>,
) -> anyhow::Result<()> {
    while !refused.is_empty() {
        keeper
            .until(|log| (log.shares.len() < MAX_SHARES).then_some(()))
            .await;
        refused = create_queues(keeper, lead, &refused).await?;
    }
    Ok(())
}

/// Returns the names for which the topic has no room.
async fn create_queues(
    keeper: &Keeper,
    lead: &Caller,
    names: &[String],
) -> anyhow::Result<Vec<String>> {
    let mut refused = Vec::new();
    for name in names {
        // A queue that an operator has removed would repeat its finished jobs.
        let is_known = |log: &Log| log.shares.contains_key(name) || has_existed(keeper, log, name);
        if keeper.look(is_known).await {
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
                topic = keeper.access.topic(),
                share = name,
                why,
                "a declared queue cannot be created"
            );
            refused.push(name.clone());
        }
    }
    Ok(refused)
}
