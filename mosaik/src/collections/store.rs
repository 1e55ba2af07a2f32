//! The operations that all handles of a store share.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::{
    compact::Opaque,
    id::{GroupId, PeerId},
    wire::Rules,
};

use super::{
    lease::{Lease, Leasing},
    published::{Published, StoreSnapshot},
    state::ttl::EXPIRE,
};
use crate::groups::{
    Events, Group, GroupError, GroupExplanation, Member, Preference, RecoverError, TransferError,
    Unavailable, Version, When, number,
};

/// A handle to a store as a whole. Every handle of a collection, or of a struct of collections,
/// dereferences to this type. Clones refer to the same store.
///
/// A direct read, such as `get`, `len` or `view`, panics while this node has no state of the store, because an empty
/// answer could be wrong. Await [`when().loaded()`](crate::groups::When::loaded) first. Writes, transactions and
/// streams of changes wait by themselves.
///
/// All handles of a store on one node share one replica, so they must have the same options and types. If a
/// handle differs from the node's first one, all its calls fail with `Refusal::Declared`.
pub struct Store {
    group: Opaque<Group<()>>,
    published: Opaque<Arc<Published>>,
}

impl Store {
    pub(super) fn new(group: Group<()>, published: &Arc<Published>) -> Self {
        Self {
            group: Opaque::new(group),
            published: Opaque::new(published.clone()),
        }
    }

    /// The id of the store's group.
    pub fn id(&self) -> GroupId {
        self.group.id()
    }

    /// The name of the store.
    pub fn name(&self) -> &str {
        self.group.name()
    }

    /// Returns the version of the local replica: the index of the last applied log entry. A write
    /// is visible in all versions from its acknowledgement on.
    pub fn version(&self) -> Version {
        self.group.version()
    }

    /// Returns conditions of the store that can be awaited.
    pub fn when(&self) -> When {
        self.group.when()
    }

    /// Whether the store accepts writes, as far as this node knows, and this node has everything
    /// that was committed when it joined. See [`When::online`](crate::groups::When::online).
    pub fn is_online(&self) -> bool {
        self.group.is_online()
    }

    /// Whether this node has a state of the store. Until then, a read such as `get` or `view` panics. See
    /// [`When::loaded`](crate::groups::When::loaded).
    pub fn is_loaded(&self) -> bool {
        self.group.is_loaded()
    }

    /// Returns the current leader, as far as this node knows.
    pub fn leader(&self) -> Option<PeerId> {
        self.group.leader()
    }

    /// Whether this node is the leader.
    pub fn is_leader(&self) -> bool {
        self.group.is_leader()
    }

    /// The Raft term, if this node leads. See [`Group::leader_term`].
    pub fn leader_term(&self) -> Option<u64> {
        self.group.leader_term()
    }

    /// A fencing token, if this node leads. See [`Group::leader_token`].
    pub fn leader_token(&self) -> impl Future<Output = Option<u64>> + Send + use<> {
        let group = self.group.clone();
        async move { group.leader_token().await }
    }

    /// The members: voters and learners. Readers are not among them.
    pub fn members(&self) -> Vec<Member> {
        self.group.members()
    }

    /// Reports the health of the store and, if it is not online, the reason.
    pub fn explain(&self) -> GroupExplanation {
        self.group.explain()
    }

    /// Subscribes to future events of the store's group.
    pub fn events(&self) -> Events {
        self.group.events()
    }

    /// Waits until this node has applied every write that was acknowledged on any node before the
    /// call. A read that follows is linearizable. Costs one round trip to the leader, which
    /// concurrent calls share.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError::Unavailable`] if the read cannot be confirmed within `command_timeout`
    /// (10 seconds by default), for example on the minority side of a partition. It also fails if
    /// the handle is closed or was rejected. A read changes nothing, so it is always safe to retry.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(limits: mosaik::collections::MapReader<u32, u64>) -> anyhow::Result<()> {
    /// // Another node may just have lowered the limit.
    /// limits.refresh().await?;
    /// let limit = limits.get(&7);
    /// # Ok(()) }
    /// ```
    #[doc(alias("linearizable", "read barrier"))]
    pub fn refresh(&self) -> impl Future<Output = Result<(), GroupError>> + Send + use<> {
        let group = self.group.clone();
        async move { group.read(|()| ()).await }
    }

    /// Opens a [`Lease`], which renews itself until you drop it. Keys that you insert with it vanish if this node
    /// has not reached the store for `duration`.
    ///
    /// Choose several seconds, so that a renewal can outlast an election. `Ok` means that the store has committed the
    /// lease, and that about two thirds of its duration are left.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError::Unavailable`] if there is no leader. Once the request is sent, this method waits for its
    /// outcome without a deadline, so it never returns [`GroupError::Timeout`]. It returns [`GroupError::Busy`] if the
    /// store responds more slowly than the lease lasts, or has about a million open leases.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the store still grants the lease, the lease is revoked again.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(online: mosaik::collections::SetWriter<String>) -> anyhow::Result<()> {
    /// let lease = online.lease(std::time::Duration::from_secs(5)).await?;
    /// online.insert_with(&lease, "pricer-1".into()).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "grant")]
    pub fn lease(&self, duration: Duration) -> BoxFuture<'static, Result<Lease, GroupError>> {
        self.leasing().lease(duration)
    }

    /// Abandons a lost quorum. Read the warning on [`Group::recover`] first.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn recover(&self) -> impl Future<Output = Result<(), RecoverError>> + Send + use<> {
        let group = self.group.clone();
        async move { group.recover().await }
    }

    /// Hands leadership to a voter: see [`Group::transfer_leadership`].
    ///
    /// # Errors
    /// See [`TransferError`].
    pub fn transfer_leadership(
        &self,
        to: PeerId,
    ) -> impl Future<Output = Result<(), TransferError>> + Send + use<> {
        let group = self.group.clone();
        async move { group.transfer_leadership(to).await }
    }

    /// Replaces this member's preference for leading: see [`Group::set_preference`].
    pub fn set_preference(&self, preference: Preference) {
        self.group.set_preference(preference);
    }

    /// Leaves the store permanently, which affects all its handles on this node. See
    /// [`Group::leave`].
    pub fn leave(&self) -> impl Future<Output = ()> + Send + use<> {
        let group = self.group.clone();
        async move { group.leave().await }
    }

    /// Gives a write that begins with a read a state to read.
    pub(super) async fn load(&self) -> Result<(), GroupError> {
        if !self.is_loaded() {
            // This happens once, and the box keeps the future of each write small.
            Box::pin(self.refresh()).await?;
        }
        Ok(())
    }

    pub(super) fn leasing(&self) -> Leasing {
        let replica = self.published.leases.subscribe();
        Leasing::local(self.group.caller(), replica, self.published.keeper.clone())
    }

    /// Sends a command that only advances the store's time. Returns the number of values and leases that have expired.
    pub(super) async fn expire(&self) -> Result<u64, GroupError> {
        self.group().call_encoded::<u64>(number(EXPIRE), &[]).await
    }

    /// Like `refresh`, and also has the store remove the keys whose deadline has passed.
    pub(super) async fn refresh_and_expire(&self) -> Result<(), GroupError> {
        self.refresh().await?;
        let Some(now) = self.published.time_of(&self.published.load()) else {
            return Ok(());
        };
        while self.published.load().has_expired(now) {
            match self.expire().await {
                // The group's time is behind this node's estimate, and it decides.
                Ok(0) => break,
                Ok(_) => {}
                // The caller has written nothing, so it has no outcome to wait for.
                Err(GroupError::Timeout(_)) => {
                    return Err(GroupError::Unavailable(Unavailable::NoLeader {
                        cause: None,
                    }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Calls `look` once the store is loaded, and after each publication, until it returns `Some`.
    ///
    /// # Errors
    /// If this node no longer takes part in the store, returns the reason.
    pub(super) async fn until<T>(
        &self,
        mut look: impl FnMut() -> Option<T>,
    ) -> Result<T, GroupError> {
        // Fast path: usually there is no need to wait.
        if self.is_loaded()
            && let Some(found) = look()
        {
            return Ok(found);
        }
        let mut updates = self.published().updates();
        let mut loaded = self.when().loaded();
        let mut closed = pin!(self.closing_error());
        loop {
            updates.mark_unchanged();
            let is_loaded = self.is_loaded();
            if is_loaded && let Some(found) = look() {
                return Ok(found);
            }
            tokio::select! {
                biased;
                () = &mut loaded, if !is_loaded => {}
                Ok(()) = updates.changed() => {}
                error = &mut closed => return Err(error),
            }
        }
    }

    /// Waits until this node no longer takes part in the store, and returns the reason.
    pub(super) async fn closing_error(&self) -> GroupError {
        self.when().closed().await;
        // Any call on a closed store fails with the reason for closing.
        let refreshed = self.refresh().await;
        refreshed.err().unwrap_or(GroupError::Closed {
            may_be_applied: false,
        })
    }

    /// Borrows the published snapshot without its expired keys, and never waits. Panics unless the store is loaded.
    #[track_caller]
    pub(super) fn snapshot(&self) -> arc_swap::Guard<Arc<StoreSnapshot>> {
        crate::groups::assert_loaded(self.group.joined());
        self.published.load_unexpired()
    }

    pub(super) fn group(&self) -> &Group<()> {
        &self.group
    }

    pub(super) fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// The encoding rules for the store's types.
    pub(super) fn rules(&self) -> &Arc<Rules> {
        self.group.rules()
    }
}

impl Clone for Store {
    fn clone(&self) -> Self {
        Self::new(Group::clone(&self.group), &self.published)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.fmt(f)
    }
}
