//! The operations on a node that higher layers need beside the public ones.
//!
//! Several of them serve keyed groups. A *placer* is the group that decides on which nodes other groups run: the key directory.

use std::{any::Any, io, sync::Arc};

use mosaik_base::{
    error_text::ErrorText,
    id::GroupId,
    rt::{self, lock},
};
use mosaik_groups::{
    client::local_group::LocalGroup,
    machine::QueryError,
    member::driver::{ExpiringState, expiring_states},
    supervisor::{
        erasure::Eraser,
        node::{Placement, Side},
        stored,
    },
};

use super::handle::Groups;

impl Groups {
    pub(crate) fn default_founders(&self) -> usize {
        self.inner.config.founders
    }

    pub(crate) fn placement(&self) -> &dyn Placement {
        &*self.inner.placement
    }

    /// The number of members that other placers have put on this node.
    pub(crate) fn memberships_beside(&self, placer: GroupId) -> usize {
        let state = lock(&self.inner.state);
        let placers = state
            .joined
            .values()
            .filter_map(|member| member.shared.placer());
        placers.filter(|other| other.group != placer).count()
    }

    /// The running members, and then the handles that have failed.
    pub(crate) fn joined_or_failed(&self) -> Vec<Arc<LocalGroup>> {
        let mut all: Vec<_> = lock(&self.inner.state)
            .joined
            .values()
            .map(|member| member.shared.clone())
            .collect();
        all.extend(lock(&self.inner.failed).values().cloned());
        all
    }

    /// Whether this node has a member of the group, or a member's log.
    pub(crate) async fn holds(&self, name: &str) -> Result<bool, ErrorText> {
        Ok(self.joined_options(name).is_some()
            || stored::has_member(&self.inner, GroupId::from_name(name)).await?)
    }

    /// Waits until a group that refuses commands and timers, such as a frozen key, has applied all that it admitted before.
    ///
    /// Returns `None` if this node doesn't lead the group, or if the group still admits commands.
    pub(crate) async fn flush_frozen(&self, group: GroupId) -> Option<()> {
        let replica = self
            .peer_table()
            .local_member(&group)?
            .serving()
            .borrow()
            .clone();
        let replica = replica.filter(|replica| replica.gate().is_closed())?;
        replica.fence().await.ok().map(drop)
    }

    /// Postpones the next schema migration of a group, or ends that hold. Succeeds only if this node leads the group.
    pub(crate) async fn set_held(&self, group: GroupId, is_held: bool) -> Option<()> {
        let member = self.peer_table().local_member(&group)?;
        let replica = member.serving().borrow().clone()?;
        // An earlier leader may have logged a hold, so apply all committed entries before the comparison.
        let index = replica.read_index().await.ok()?;
        replica.progress().wait_for(index.unwrap_or(0)).await;
        if member.shared().program().schemas().get().state.is_held != is_held {
            replica.set_held(is_held).await.ok()?;
        }
        Some(())
    }

    /// Erases the log and the files of a group whose member has ended.
    pub(crate) async fn erase(&self, name: &str) -> Result<(), ErrorText> {
        stored::erase(&self.inner, GroupId::from_name(name)).await
    }

    /// The export files that were left on this node when `placer` deleted groups.
    pub(crate) async fn expiring_exports(&self, placer: GroupId) -> io::Result<Vec<ExpiringState>> {
        match self.inner.config.dir.clone() {
            Some(dir) => rt::blocking(move || expiring_states(&dir, placer)).await,
            None => Ok(Vec::new()),
        }
    }

    /// The number of pending timers of each method that has any, in this node's replica.
    pub(crate) async fn count_timers(&self, group: GroupId) -> Option<Vec<(String, usize)>> {
        let member = self.peer_table().local_member(&group)?;
        let replica = member.serving().borrow().clone()?;
        let timers = rt::compute(move || replica.copy_timers()).await?;
        let selection = member.shared().program().schemas().get();
        let methods = selection.timers.written.iter();
        let counts = methods.map(|method| (method.name.clone(), timers.of(&method.name).count()));
        Some(counts.filter(|(_, count)| *count > 0).collect())
    }

    /// Answers a query from this node's replica, which may lag, without waking the group. The answer to an unknown query is empty.
    ///
    /// Returns `None` while the member is not online.
    pub(crate) fn glance(&self, group: GroupId, query: &[u8]) -> Option<Vec<u8>> {
        let member = self.peer_table().local_member(&group)?;
        let is_online = member.shared().status().borrow().online;
        let replica = member.serving().borrow().clone().filter(|_| is_online)?;
        match replica.query(query) {
            Err(QueryError::Unknown(_)) => Some(Vec::new()),
            answer => answer.ok(),
        }
    }

    /// `None` if the node has no data directory.
    pub(crate) fn eraser(&self) -> Option<Eraser> {
        Eraser::of(&self.inner)
    }

    pub(crate) fn has_operator_secret(&self) -> bool {
        self.inner.config.operator_secret.is_some()
    }

    /// Whether the program has a member of the group, even one that has failed.
    pub(crate) fn has_member(&self, name: &str) -> bool {
        let member = (GroupId::from_name(name), Side::Member);
        self.joined_options(name).is_some() || lock(&self.inner.failed).contains_key(&member)
    }

    /// Whether the schema that a joined group writes has a setting of this kind.
    pub(crate) fn has_setting(&self, group: GroupId, kind: &str) -> bool {
        let member = lock(&self.inner.state).joined.get(&group).cloned();
        member.is_some_and(|member| {
            let settings = member.shared.program().schemas().get().written.settings();
            settings.iter().any(|setting| setting.kind == kind)
        })
    }

    /// The values of one type that `singleton` has made.
    pub(crate) fn singletons<T: Any + Send + Sync>(&self) -> Vec<Arc<T>> {
        let all = lock(&self.inner.singletons);
        all.iter()
            .filter_map(|value| value.upgrade()?.downcast().ok())
            .collect()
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
            .filter_map(|weak| weak.upgrade()?.downcast::<T>().ok())
            .find(|existing| fits(existing))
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
