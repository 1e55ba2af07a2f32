//! Pauses a group's timers and leader tasks, and lets them continue.
//!
//! The pause is an item of the log and a flag in each snapshot, so every later leader knows of it. From that item on, a
//! firing runs no timer. The leader tasks end as soon as the item is proposed, because it revokes their permits.

use std::time::Duration;

use mosaik_base::rt;
use mosaik_groups::{
    machine::Item,
    member::{local_member::LocalMember, peers::PeerTable},
};
use tracing::{debug, info};

use super::{
    ask::TIMEOUT,
    request::{Order, SetPaused},
};

/// How long the leader waits for the commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const IN_DOUBT: &str =
    "the leader has lost the lead or its quorum, but the order may still take effect";

impl Order for SetPaused {
    fn time_limit(&self) -> Duration {
        COMMIT_TIMEOUT + TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let Self(is_paused) = self;
        let replica = member.serving().borrow().clone();
        let replica = replica.ok_or("the leader's replica has stopped")?;
        let submitted = rt::timeout(COMMIT_TIMEOUT, replica.submit(Item::Pause(is_paused))).await;
        if let Err(error) = submitted.map_err(|_| IN_DOUBT)? {
            debug!(?error, "an order about a pause has not been committed");
            return Err(IN_DOUBT.into());
        }
        let group = member.shared().name();
        match is_paused {
            true => info!(group, "an operator has paused the group"),
            false => info!(group, "an operator has ended the group's pause"),
        }
        Ok(())
    }
}

#[cfg(feature = "cli")]
impl crate::groups::Groups {
    /// Pauses the named group, or ends its pause. `Ok` means that a majority has stored the order.
    ///
    /// The order can be repeated safely, so it follows the leadership through an election.
    pub(crate) async fn set_paused(
        &self,
        name: &str,
        is_paused: bool,
        key: Option<&str>,
    ) -> anyhow::Result<()> {
        /// How long to look for a leader that takes the order.
        const PATIENCE: Duration = Duration::from_secs(10);
        const RETRY: Duration = Duration::from_millis(500);

        let deadline = rt::now() + PATIENCE;
        let mut failure = "the group has no leader with a quorum".into();
        loop {
            let report = self.report(name).await?;
            if let Some(leader) = report.best().filter(|best| best.leads()) {
                let leader = self.member_at(report.id, leader.peer, key);
                let answer = leader.ask_or_explain(SetPaused(is_paused)).await;
                match answer.map_err(|why| anyhow::anyhow!("the leader refuses: {why}"))? {
                    Ok(()) => return Ok(()),
                    Err(why) => failure = why,
                }
            }
            anyhow::ensure!(rt::now() < deadline, "{failure}");
            rt::sleep(RETRY).await;
        }
    }
}
