//! Brings the program's limits into the state, and advances the age clock.

use crate::{
    groups::layer::Caller,
    rt,
    topics::{
        client::access::insist,
        member::keeper::Keeper,
        state::{limits::Limits, upkeep::Upkeep},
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
        let (limits, began) = (
            keeper
                .until(|log| log.needs_ticks().then_some(log.limits))
                .await,
            rt::now(),
        );
        // An operator's new limits apply at once.
        _ = rt::timeout(
            limits.tick(),
            keeper.until(|log| (log.limits != limits).then_some(())),
        )
        .await;
        insist(
            lead,
            &Upkeep::Tick(began.elapsed().min(limits.tick()).as_millis() as u64),
        )
        .await?;
    }
}
