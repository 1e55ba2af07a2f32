//! Appends the [delayed messages](crate::topics::state::delayed) of a topic when they are due.

use std::time::Duration;

use mosaik_base::rt;
use tracing::debug;

use crate::{
    groups::layer::Caller,
    topics::{
        client::access::{RETRY, insist},
        member::replica::{RECHECK, TopicReplica},
        state::{delayed::AppendDueBy, log::Log},
    },
};

pub(crate) async fn run(replica: &TopicReplica, lead: &Caller) -> anyhow::Result<()> {
    let next_due = |log: &Log| log.annex.delayed.next_due();
    let mut retry = RETRY;
    loop {
        let due = replica.until_work(next_due).await;
        let now = replica.times();
        let wait = Duration::from_millis(due.millis_from(now));
        if !wait.is_zero() {
            // An earlier message may arrive, and the clocks may jump.
            let changed = replica.until_work(move |log| (next_due(log) != Some(due)).then_some(()));
            _ = rt::timeout(wait.min(RECHECK), changed).await;
            continue;
        }
        match insist(lead, &AppendDueBy(now)).await? {
            Ok(1..) => retry.reset(),
            outcome => {
                // The messages stay in the state, and health reports them as overdue.
                debug!(
                    topic = replica.access.topic(),
                    ?outcome,
                    "due messages must wait"
                );
                rt::sleep(retry.delay()).await;
            }
        }
    }
}
