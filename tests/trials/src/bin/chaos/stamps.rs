//! A group whose commands return the time that they see.

use std::time::{SystemTime, UNIX_EPOCH};

use mosaik::{
    Group, PeerId,
    groups::{Ctx, StateMachine},
};

/// If `leader` leads, returns the time of a command, as in [`millis`]. If this member leads instead,
/// it first hands over.
pub(crate) async fn take(group: &Group<Stamps>, leader: PeerId) -> anyhow::Result<Option<i64>> {
    group.when().online().await;
    let leads = || group.leader() == Some(leader);
    if group.is_leader()
        && !leads()
        && let Err(error) = group.transfer_leadership(leader).await
    {
        eprintln!("cannot hand over: {error}");
    }
    if !leads() {
        return Ok(None);
    }
    let stamp = group.execute(()).await?;
    Ok(leads().then_some(stamp))
}

/// Converts a time to milliseconds since the Unix epoch.
pub(crate) fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[derive(Default)]
pub(crate) struct Stamps;

impl StateMachine for Stamps {
    type Command = ();
    type Output = i64;
    type Query = ();
    type Answer = ();
    type Snapshot = ();

    fn apply(&mut self, ctx: &Ctx, (): ()) -> i64 {
        millis(ctx.now())
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) {}

    fn restore((): ()) -> Self {
        Self
    }
}
