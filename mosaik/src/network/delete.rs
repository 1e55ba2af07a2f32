//! Deletes the data of a declaration that the program has dropped.

use futures::future::BoxFuture;
use mosaik_base::id::PeerId;

use super::handle::Network;
use crate::insight::{DeleteError, Deletion, DeletionPlan};

impl Network {
    /// Erases a group, store, durable topic or keyed group on all nodes, as `mosaik delete` does. **Its state and its own
    /// unsent messages are lost.** Afterwards the name is free.
    ///
    /// `name` is the declared name. `without` lists the members whose disks are gone for good. If such a disk returns, its
    /// history can return too.
    ///
    /// This node and each node with data need the [operator's secret](crate::Builder::operator_secret). The call asks the
    /// nodes in this node's catalog once, and is safe to repeat.
    ///
    /// # Errors
    /// If a node still runs the group, an outbox has messages for it, or a member does not answer. See [`DeleteError`].
    pub async fn delete(&self, name: &str, without: &[PeerId]) -> Result<Deletion, DeleteError> {
        self.boxed_deletion(name, without, true).await
    }

    /// Returns the extent that [`delete`](Self::delete) would have, and begins no erasure.
    ///
    /// # Errors
    /// If `delete` would be refused.
    pub async fn plan_deletion(
        &self,
        name: &str,
        without: &[PeerId],
    ) -> Result<Deletion, DeleteError> {
        self.boxed_deletion(name, without, false).await
    }

    /// Boxed so that the future is not compiled in every crate that awaits it.
    fn boxed_deletion<'a>(
        &'a self,
        name: &'a str,
        without: &'a [PeerId],
        erases: bool,
    ) -> BoxFuture<'a, Result<Deletion, DeleteError>> {
        Box::pin(async move {
            let plan = DeletionPlan::make(self.groups(), name, without).await?;
            match erases {
                true => plan.carry_out(self.groups()).await,
                false => Ok(plan.deletion),
            }
        })
    }
}
