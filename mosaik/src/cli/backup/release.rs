//! Ends the holds that a restore has imported.
//!
//! A delivery would make an empty receiver refuse its restore. So after a partial restore, a sender stays held until the run that
//! restores its last receiver.

use anyhow::{Context as _, bail};
use futures::future::join_all;

use super::{
    access::Access,
    links::{Links, warn},
};
use crate::{
    cli::output::printable,
    network::Network,
    outbox::operator::{Condition, Operator},
};

const STILL_HELD: &str = "the groups are restored, but outboxes are still held; run the command again, or `mosaik outbox resume`";

pub(super) struct Release<'a> {
    pub(super) network: &'a Network,
    pub(super) operator: &'a Operator,
    pub(super) access: &'a Access,
    pub(super) links: &'a Links,
    /// The groups of this run, also those that an earlier run has imported.
    pub(super) restored: Vec<&'a String>,
    /// Whether the other groups are to start empty.
    pub(super) is_last: bool,
}

impl Release<'_> {
    /// Fails if a live sender has reached a restored receiver, which takes a lapsed hold or a very late delivery.
    pub(super) async fn check_replaced(&self) -> anyhow::Result<()> {
        for link in self.links.outboxes.iter().filter(|it| it.fits()) {
            if link
                .to
                .iter()
                .chain([&link.from])
                .all(|it| self.restored.contains(&it))
                && let Condition::Waiting { why, .. } =
                    self.operator.get(&link.from, &link.outbox).await?.condition
            {
                bail!(
                    "`{}` has delivered during the restore, so run the command again: {why}",
                    printable(&link.from)
                );
            }
        }
        Ok(())
    }

    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let senders = self.links.senders().into_iter();
        let results = join_all(senders.map(|it| self.sender(it))).await;
        results
            .into_iter()
            .collect::<anyhow::Result<()>>()
            .context(STILL_HELD)
    }

    async fn sender(&self, sender: &String) -> anyhow::Result<()> {
        if self.restored.contains(&sender) {
            return self.end(sender).await;
        }
        let is_concerned = self.is_last
            || self
                .links
                .receivers(sender)
                .any(|it| self.restored.contains(&it));
        if is_concerned
            && self.is_online(sender).await
            && let Err(error) = self.end(sender).await
        {
            warn(&format!(
                "an earlier restore may still hold the outboxes of `{sender}`: {error:#}"
            ));
        }
        Ok(())
    }

    async fn end(&self, sender: &str) -> anyhow::Result<()> {
        if !self.operator.is_restoring(sender).await? {
            return Ok(());
        }
        for receiver in self
            .links
            .receivers(sender)
            .filter(|it| !self.is_last && !self.restored.contains(it))
        {
            if !self.is_online(receiver).await || self.operator.is_blank(receiver).await? {
                warn(&format!(
                    "the outboxes of `{sender}` stay held until `{receiver}` is restored too; `mosaik outbox resume` ends the hold sooner"
                ));
                return Ok(());
            }
        }
        Ok(self.operator.end_restore(sender).await?)
    }

    async fn is_online(&self, group: &str) -> bool {
        self.access
            .round(self.network, group, &async |_| Ok(()))
            .await
            .is_ok()
    }
}
