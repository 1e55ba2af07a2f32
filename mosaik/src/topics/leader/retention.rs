//! Brings the program's limits into the state, and advances the age clock.

use crate::{
    groups::layer::Caller,
    rt,
    topics::{
        client::access::insist,
        member::keeper::Keeper,
        state::{limits::Limits, log::Log, upkeep::Upkeep},
    },
};

pub(crate) async fn run(keeper: &Keeper, lead: &Caller, program: Limits) -> anyhow::Result<()> {
    let declared = keeper
        .until(|log| (!log.is_blank()).then_some(log.declared))
        .await;
    if declared.is_none_or(|it| it.raised(it, program) != it) {
        insist(lead, &Upkeep::Declare(program)).await?;
    }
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
