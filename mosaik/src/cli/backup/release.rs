//! Ends the holds that a restore has imported.
//!
//! A delivery would make an empty receiver refuse its restore. A live receiver would confirm messages, and lose them at its
//! replacement. So after a partial restore, a sender stays held until a run restores its receivers, or an operator resumes it.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use mosaik_base::{compact::VecSet, status::OutboxFlow};

use super::{
    access::Access,
    links::{Links, warn},
};
use crate::{
    cli::{output::printable, watcher},
    network::Network,
    outbox::operator::{Condition, Operator, SavedLink},
};

const STILL_HELD: &str = "the groups are restored, but outboxes are still held; run the command again, or see `mosaik status`";

/// Ends the imported holds that the leaders report, for a lift without a manifest.
pub(super) async fn all(
    network: &Network,
    operator: &Operator,
    answer_time: Duration,
) -> anyhow::Result<()> {
    let mut failed = 0;
    for (name, group) in watcher::survey(network, answer_time).await.groups() {
        if group
            .outboxes
            .iter()
            .any(|outbox| outbox.flow == OutboxFlow::Held)
            && let Err(error) = operator.end_restore(name).await
        {
            warn(&error.to_string());
            failed += 1;
        }
    }
    ensure!(
        failed == 0,
        "the outboxes of {failed} group(s) are still held; `mosaik status` says how to resume them"
    );
    Ok(())
}

pub(super) struct Release<'a> {
    pub(super) network: &'a Network,
    pub(super) operator: &'a Operator,
    pub(super) access: &'a Access,
    pub(super) links: &'a Links,
    pub(super) keys: &'a [&'a str],
    /// The groups of this run, also those that an earlier run has imported.
    pub(super) restored: VecSet<&'a String>,
    /// Whether the other groups are to start empty.
    pub(super) is_last: bool,
}

impl Release<'_> {
    /// Lets the links that had started again before the backup continue without an operator.
    pub(super) async fn vouch_for_links(&self) -> anyhow::Result<()> {
        for link in &self.links.outboxes {
            if !self.restored.contains(&&link.from) {
                continue;
            }
            let vouched = self.operator.vouch_for(link, &self.links.outboxes);
            vouched.await.context(STILL_HELD)?;
            if link
                .to
                .as_ref()
                .is_some_and(|to| self.restored.contains(&to))
            {
                self.operator.name_start(link).await.context(STILL_HELD)?;
            }
        }
        Ok(())
    }

    /// Fails if a live sender has reached a restored receiver, which takes a lapsed hold or a very late delivery.
    pub(super) async fn check_replaced(&self) -> anyhow::Result<()> {
        for link in self.links.outboxes.iter().filter(|link| link.fits()) {
            let mut ends = link.to.iter().chain([&link.from]);
            if !ends.all(|group| self.restored.contains(&group)) {
                continue;
            }
            let view = self.operator.get(&link.from, &link.outbox).await;
            let view = view.context(STILL_HELD)?;
            let saved = link.receiver.as_ref().map(|position| position.number);
            let is_at_start = saved == Some(0) && view.applied == saved;
            match view.condition {
                // A receiver that is still at its start has got no delivery.
                Condition::Waiting { .. } if is_at_start => {}
                Condition::Waiting { why, .. } => bail!(
                    "`{}` has delivered during the restore, so run the command again: {why}",
                    printable(&link.from)
                ),
                Condition::Unreachable(why) => bail!("{STILL_HELD}: {}", printable(&why)),
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let senders = Vec::from_iter(self.links.senders());
        // All decisions precede the first release, because a receiver's own hold shows that it is restored.
        let decisions = join_all(senders.iter().map(|sender| self.is_due(sender))).await;
        let ends = senders.iter().zip(decisions);
        let results = join_all(ends.map(|(sender, is_due)| self.end(sender, is_due))).await;
        results
            .into_iter()
            .collect::<anyhow::Result<()>>()
            .context(STILL_HELD)?;
        let checks = self.links.outboxes.iter().map(|link| async move {
            if let Err(error) = self.warn_if_waiting(link).await {
                warn(&format!(
                    "cannot check the outbox `{}`: {error:#}",
                    link.outbox
                ));
            }
        });
        join_all(checks).await;
        Ok(())
    }

    /// Warns if a link waits although its backup may have fitted: this run has restored only one end, or the link is at its start.
    async fn warn_if_waiting(&self, link: &SavedLink) -> anyhow::Result<()> {
        let SavedLink {
            from,
            outbox,
            to: Some(to),
            ..
        } = link
        else {
            return Ok(());
        };
        let may_wait = match [from, to].map(|group| self.restored.contains(&group)) {
            [true, false] => self.is_online(to).await,
            [false, true] => self.is_online(from).await,
            // A manifest of 0.1.3 does not show that a link has started again.
            [true, true] => link
                .receiver
                .as_ref()
                .is_some_and(|position| position.number == 0),
            [false, false] => false,
        };
        if may_wait
            && let Condition::Waiting { why, .. } = self.operator.get(from, outbox).await?.condition
        {
            warn(&format!(
                "the outbox `{outbox}` of `{from}` now waits: {why}"
            ));
        }
        Ok(())
    }

    /// Fails only for a sender of this run.
    async fn end(&self, sender: &String, is_due: anyhow::Result<bool>) -> anyhow::Result<()> {
        let ended = match is_due {
            Ok(true) => self.operator.end_restore(sender).await.map_err(Into::into),
            other => other.map(drop),
        };
        match ended {
            Err(error) if !self.restored.contains(&sender) => {
                warn(&format!(
                    "an earlier restore may still hold the outboxes of `{sender}`: {error:#}"
                ));
                Ok(())
            }
            ended => ended,
        }
    }

    /// Whether a sender has a hold that this run must end.
    async fn is_due(&self, sender: &String) -> anyhow::Result<bool> {
        let is_concerned = self.is_last
            || self
                .links
                .receivers(sender, self.keys)
                .any(|receiver| self.restored.contains(&receiver));
        let is_asked =
            self.restored.contains(&sender) || is_concerned && self.is_online(sender).await;
        if !is_asked || !self.operator.is_restoring(sender).await? {
            return Ok(false);
        }
        for receiver in self
            .links
            .receivers(sender, self.keys)
            .filter(|receiver| !self.is_last && !self.restored.contains(receiver))
        {
            if self.must_wait(sender, receiver).await? {
                warn(&format!(
                    "the outboxes of `{sender}` stay held until `{receiver}` is restored too; if it already is, or is to keep its state, `mosaik status` says how to resume them"
                ));
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn must_wait(&self, sender: &str, receiver: &str) -> anyhow::Result<bool> {
        if !self.is_online(receiver).await {
            return Ok(true);
        }
        for link in self.links.between(sender, receiver, self.keys) {
            if self.operator.spoils_restore(link, receiver).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_online(&self, group: &str) -> bool {
        self.access
            .round(self.network, group, &async |_| Ok(()))
            .await
            .is_ok()
    }
}
