//! The operations on a node that keyed groups need beside the public ones.

use std::{any::Any, sync::Arc};

use super::handle::Groups;
use crate::{
    groups::supervisor::stored,
    id::{GroupId, keyed},
    rt::lock,
};

impl Groups {
    pub(crate) fn default_founders(&self) -> usize {
        self.inner.config.founders
    }

    /// The number of keys that this node hosts for keyed groups of other names.
    pub(crate) fn keys_beside(&self, family: &str) -> usize {
        let state = lock(&self.inner.state);
        let keys = state
            .joined
            .values()
            .filter(|it| it.options.generation.is_some());
        keys.filter(|it| keyed::split(it.shared.name()).is_some_and(|(of, _)| of != family))
            .count()
    }

    /// Whether this node has a member of the group, or a member's log.
    pub(crate) async fn holds(&self, name: &str) -> Result<bool, String> {
        Ok(self.joined_options(name).is_some()
            || stored::has_member(&self.inner, GroupId::from_name(name)).await?)
    }

    /// Succeeds if this node leads a key whose gate is closed, and all earlier proposals are applied.
    pub(crate) async fn flush_frozen(&self, group: GroupId) -> Option<()> {
        let replica = self
            .peer_table()
            .local_member(&group)?
            .serving()
            .borrow()
            .clone();
        let replica = replica.filter(|it| it.gate().is_closed())?;
        replica.fence().await.ok().map(drop)
    }

    /// Erases the log and the files of a group whose member has ended.
    pub(crate) async fn erase(&self, name: &str) -> Result<(), String> {
        stored::erase(&self.inner, GroupId::from_name(name)).await
    }

    /// Returns the node's value that `fits`, or else makes one that lives until the node stops.
    pub(crate) fn singleton<T: Any + Send + Sync>(
        &self,
        fits: impl Fn(&T) -> bool,
        make: impl FnOnce() -> T,
    ) -> Arc<T> {
        let mut all = lock(&self.inner.singletons);
        if let Some(found) = all
            .iter()
            .filter_map(|it| it.upgrade()?.downcast::<T>().ok())
            .find(|it| fits(it))
        {
            return found;
        }
        let value = Arc::new(make());
        let kept: Arc<dyn Any + Send + Sync> = value.clone();
        all.push(Arc::downgrade(&kept));
        // The value may hold the node, so the node must not own it.
        self.inner.tasks.spawn(async move {
            let _kept = kept;
            std::future::pending::<()>().await;
        });
        value
    }
}
