//! Runs a node until a signal arrives, or a member is refused.

use anyhow::{Context as _, anyhow};
use futures::future::BoxFuture;
use mosaik_base::rt::Signals;
use mosaik_net::discovery::check_name;

use super::Network;

impl Network {
    /// Waits for SIGTERM, Ctrl-C or a call of [`shutdown`](Self::shutdown), and then shuts the node down.
    ///
    /// The node turns unready, finishes its calls and jobs, hands over its leads, and keeps its durable votes.
    /// From this call on, the two signals no longer kill the process. A simulated node gets no signals.
    /// With [`catch_signals`](super::Builder::catch_signals), a signal from before this call counts too.
    ///
    /// `Ok` means that the shutdown is complete, so this is usually the last call in `main`.
    ///
    /// # Errors
    ///
    /// If a member of a group or store is refused, the node shuts down, and the error names
    /// the cause. [`ignore_group`](crate::insight::Readiness::ignore_group) exempts a group. A member that
    /// stops later, or has an invalid name, only makes the node unready, so that the node's other groups keep their quorum.
    /// So does a member that cannot read its stored types, if a durable group of the node declares `recover_after`. The
    /// running node keeps the other members from recovering without its data.
    ///
    /// Also fails if a second signal cuts the shutdown short, or if the signals cannot be watched.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future while it waits, the node keeps running, and a signal is kept for the
    /// next call. If the shutdown has begun, call [`shutdown`](Self::shutdown) to finish it.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// #[tokio::main]
    /// async fn main() -> anyhow::Result<()> {
    ///     let network = mosaik::Network::builder("my-app").build().await?;
    ///     network.run().await
    /// }
    /// ```
    pub async fn run(&self) -> anyhow::Result<()> {
        self.boxed_run().await
    }

    /// Boxed so that the future is not compiled in every crate that awaits it.
    fn boxed_run(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async {
            // The node's listener keeps a signal between two calls. A concurrent call needs another listener.
            let mut kept = self.signals().try_lock();
            let mut own = None;
            let signals = kept.as_deref_mut().unwrap_or(&mut own);
            if signals.is_none() && !self.is_simulated() {
                *signals = Some(Signals::new().context("cannot listen for signals")?);
            }
            // A bad name often comes from data that all nodes read, and must not stop them all.
            let is_needed =
                |group: &str| check_name(group).is_ok() && !self.readiness().ignores(group);
            let (outcome, seen) = tokio::select! {
                biased;
                (group, why) = self.parts().groups.refused_member(&is_needed) => {
                    (Err(anyhow!("this node's member of `{group}` is refused: {why}")), 0)
                }
                () = receive(signals, 1) => (Ok(()), 1),
                () = self.shutdown_begun() => (Ok(()), 0),
            };
            tokio::select! {
                biased;
                () = self.shutdown() => outcome,
                () = receive(signals, 2 - seen) => {
                    outcome.and(Err(anyhow!("a second signal has cut the shutdown short")))
                }
            }
        })
    }
}

/// Listens from the start of `build` on. Each listener keeps a signal until it is polled.
pub(super) struct EarlySignals {
    for_readiness: Signals,
    for_run: Signals,
}

impl EarlySignals {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self {
            for_run: Signals::new()?,
            for_readiness: Signals::new()?,
        })
    }

    /// The node keeps working after a signal, because the program may need its groups to reach `run`.
    pub(super) async fn hand_to(mut self, network: &Network) {
        *network.signals().lock().await = Some(self.for_run);
        let insight = network.insight().clone();
        network.insight().sources.mesh.tasks.spawn(async move {
            self.for_readiness.next().await;
            tracing::info!("a signal asks the node to stop");
            insight.begin_stop();
        });
    }
}

/// Waits for `count` signals.
async fn receive(signals: &mut Option<Signals>, count: u8) {
    let Some(signals) = signals else {
        return std::future::pending().await;
    };
    for _ in 0..count {
        signals.next().await;
    }
}
