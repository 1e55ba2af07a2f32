//! Gives a node its attested ticket, and renews that ticket.

use std::time::{Duration, SystemTime};

use mosaik_base::{
    id::{NetworkId, PeerId},
    rt::{self, Backoff},
};
use mosaik_net::tickets::{
    AccessTicket,
    tdx::{Attester, TdxError},
    until,
};
use tracing::warn;

use crate::insight::Insight;

const FIRST_RETRY: Duration = Duration::from_millis(100);
/// The longest pause after a failure. Also the longest sleep, because the wall clock may be adjusted.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// Refuses a data directory in which the guest's host could read the node's key.
pub(super) fn check_disk(attester: Option<&Attester>, has_data_dir: bool) -> Result<(), TdxError> {
    match attester {
        Some(attester) if has_data_dir && !attester.is_disk_sealed => Err(TdxError::PlainDisk),
        _ => Ok(()),
    }
}

/// The renewal of a node's ticket.
pub(super) struct Renewal {
    attester: Attester,
    expiry: SystemTime,
}

impl Renewal {
    /// Adds the first ticket to `tickets`, so that no peer sees the node without a ticket.
    pub(super) async fn begin(
        attester: Option<Attester>,
        (network, peer): (NetworkId, PeerId),
        tickets: &mut Vec<AccessTicket>,
    ) -> Result<Option<Self>, TdxError> {
        let Some(attester) = attester else {
            return Ok(None);
        };
        let (ticket, expiry) = attester.issue(network, peer).await?;
        tickets.push(ticket);
        Ok(Some(Self { attester, expiry }))
    }

    /// Runs until the node stops.
    pub(super) async fn run(mut self, node: Insight) {
        loop {
            self.due().await;
            let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_PAUSE);
            while let Err(error) = self.renew(&node).await {
                warn!(%error, "cannot renew the attested ticket");
                node.set_renewal_failure(Some((error.to_string(), self.expiry)));
                rt::sleep(backoff.delay()).await;
            }
            node.set_renewal_failure(None);
        }
    }

    /// Waits until half the lifetime is left. If the clock is set back to before the ticket, the wait also ends.
    async fn due(&self) {
        let lifetime = self.attester.lifetime;
        loop {
            let left = until(self.expiry);
            if left <= lifetime / 2 || left > lifetime {
                return;
            }
            rt::sleep((left - lifetime / 2).min(LONGEST_PAUSE)).await;
        }
    }

    async fn renew(&mut self, node: &Insight) -> anyhow::Result<()> {
        let network = node.sources.network;
        let mesh = &node.sources.mesh;
        let (ticket, expiry) = {
            let mut issued = std::pin::pin!(self.attester.issue(network, mesh.me));
            match rt::timeout(LONGEST_PAUSE, &mut issued).await {
                Ok(issued) => issued?,
                // A blocked call cannot be cancelled, and a further call would block a further thread.
                Err(_) => {
                    let cause = "the source of quotes does not answer";
                    node.set_renewal_failure(Some((cause.into(), self.expiry)));
                    issued.await?
                }
            }
        };
        mesh.discovery.replace_tickets([ticket])?;
        self.expiry = expiry;
        Ok(())
    }
}
