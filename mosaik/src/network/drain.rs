//! Prepares a node for its final stop, or takes that back.

use super::Network;
use crate::groups::{SteerError, Steered};

impl Network {
    /// Takes all leads and votes off this node, before it stops for good. Returns the groups that the node has
    /// retired from, once each of them has committed the change.
    ///
    /// The node then observes its groups, also those that it joins later. Its handles keep working, and it is no
    /// longer ready. After a restart, the node joins as a new member.
    ///
    /// Calls to its groups pause while the node reloads their state as an observer.
    ///
    /// Do not drain before a restart: [`shutdown`](Self::shutdown) alone hands over the leads, and keeps the votes.
    ///
    /// If a leader task calls this, the task ends with its lead, and the drain continues.
    ///
    /// # Errors
    ///
    /// If the live voters that remain in a group would be no quorum, or this node is its only voter. All groups are
    /// asked before the first one changes. If a group fails later, the node stays retired from the other groups,
    /// and the call is safe to repeat.
    ///
    /// If a remaining voter of a durable topic lacks segments, the drain waits for 30 seconds, and then fails.
    ///
    /// Also fails if the data directory holds a member's log of a group that the program has not joined, unless that
    /// group's leader confirms that the node has no vote.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't undo the drain. Call it again to learn the result, or use
    /// [`undrain`](Self::undrain).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
    /// network.drain().await?;
    /// network.shutdown().await;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "decommission")]
    pub async fn drain(&self) -> Result<Vec<Steered>, SteerError> {
        self.groups().drain().await
    }

    /// Undoes a drain without a restart. Does nothing if the node is not drained.
    ///
    /// The node joins each group that the drain has retired it from as a new member, and is ready once it has caught up.
    /// Calls through its handles wait meanwhile. The keys of a keyed group stay with their new hosts.
    ///
    /// # Errors
    /// If one of those groups is offline for 30 seconds. The node then keeps observing that group, and the call is safe to repeat.
    pub async fn undrain(&self) -> Result<(), SteerError> {
        self.groups().undrain_at(self.local().id(), &[]).await
    }
}
