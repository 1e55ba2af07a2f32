//! One turn of a task under a lead or a lock: when it begins, and when it ends.

use std::{
    any::Any,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use mosaik_base::rt::{self, Instant, lock};
use mosaik_groups::{
    client::{
        local_group::LocalGroup, route::LeaderRoute, session::current_route,
        with_cursor::read_settled,
    },
    leader::{local_leader::LocalLeader, permit::Permit},
    machine::recorder::Standing,
    proto::cursor::Cursor,
    supervisor::control::TaskControl,
};
use tokio_util::sync::CancellationToken;

/// The delay before a leader whose first entry has failed tries again.
const RETRY: Duration = Duration::from_millis(50);

/// The argument of a task that runs while its node [holds](crate::collections::LockWriter::hold) a lock.
/// Clones end with the same turn.
#[derive(Clone, Debug)]
pub struct Hold {
    pub(crate) grant: Grant,
    /// The same on all nodes whose tasks have comparable tokens.
    pub(crate) issuer: u64,
    pub(super) control: TaskControl,
    /// The node, whose type belongs to a higher layer.
    pub(crate) network: Arc<dyn Any + Send + Sync>,
}

impl Hold {
    /// Returns the handle for steps, watchdogs and the notice of a shutdown. Call it as `Hold::control(&hold)`.
    pub fn control(hold: &Self) -> TaskControl {
        hold.control.clone()
    }

    /// The fencing token, which is greater than the token of every earlier holder.
    pub fn token(&self) -> u64 {
        self.grant.token
    }

    /// Whether the turn lasts, as far as this node knows. Check this in work that cannot be cancelled.
    pub fn is_held(&self) -> bool {
        let Grant { ended, lease, .. } = &self.grant;
        !ended.is_cancelled() && lock(lease).is_none_or(|end| rt::now() < end)
    }

    /// Waits until the turn ends. Use this to end the tasks that the task has spawned.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.grant.ended.clone().cancelled_owned()
    }
}

/// The task's side of a turn.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) token: u64,
    pub(crate) ended: CancellationToken,
    /// The end of the lease, under a lock.
    pub(crate) lease: Arc<Mutex<Option<Instant>>>,
    /// The permit for commands, under a lead.
    pub(crate) permit: Option<Arc<Permit>>,
    /// The place where the turn has begun, under the lead of a group with events.
    pub(crate) began: Option<Cursor>,
}

/// Says whether a leader task waits or keeps running while its group is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InPause {
    Waits,
    /// The task is the library's own upkeep, which commands or the group's status depend on.
    Runs,
}

/// The supervisor's side of a turn.
pub(crate) struct Turn {
    pub(crate) grant: Grant,
    /// Completes once the lead or the lock is lost.
    pub(crate) lost: BoxFuture<'static, ()>,
    /// Lets another node take a turn. Dropping the future does so in the background.
    pub(crate) release: BoxFuture<'static, ()>,
}

impl Turn {
    /// Waits until this member leads, is online, and has applied all earlier entries without a contradiction.
    pub(crate) async fn of_leader(shared: Arc<LocalGroup>, in_pause: InPause) -> Self {
        loop {
            let leader = watch_lead(&shared, |leading| leading).await;
            if let Some(turn) = Self::begin(shared.clone(), leader, in_pause).await {
                return turn;
            }
            rt::sleep(RETRY).await;
        }
    }

    async fn begin(
        shared: Arc<LocalGroup>,
        leader: Arc<LocalLeader>,
        in_pause: InPause,
    ) -> Option<Self> {
        let deposed = leader.node.leads_no_longer();
        let permit = leader.permit();
        let revoked = permit.revoked.clone();
        let own = leader.clone();
        let watched = shared.clone();
        let mut lost = async move {
            let other = |now: Option<_>| {
                now.is_none_or(|current| !Arc::ptr_eq(&current, &own))
                    .then_some(())
            };
            tokio::select! {
                biased;
                () = revoked.cancelled() => {}
                () = deposed => {}
                () = own.recorder().until(|standing| !standing.is_sound()) => {}
                () = watch_lead(&watched, other) => {}
            }
        }
        .boxed();
        // An import, or commands of the last turn, may be in flight in this very term.
        let settled = async {
            leader.fence().await.ok()?;
            // A pause either precedes the fence, and is applied by now, or revokes the permit.
            if in_pause == InPause::Waits {
                leader.until_unpaused().await;
            }
            leader.recorder().until(Standing::is_sound).await;
            let token = leader.token().await?;
            let began = match shared.program().events() {
                Some((journal, _)) => Some(read_settled(journal, || ()).await.1),
                None => None,
            };
            Some((token, began))
        };
        let (token, began) = tokio::select! {
            biased;
            () = &mut lost => return None,
            settled = settled => settled?,
        };
        Some(Self {
            grant: Grant {
                token,
                ended: permit.revoked.clone(),
                lease: Arc::default(),
                permit: Some(permit),
                began,
            },
            lost,
            release: ready(()).boxed(),
        })
    }
}

/// Waits until `find` returns a value. Its argument is this member while it leads and is online.
async fn watch_lead<T>(
    shared: &LocalGroup,
    find: impl Fn(Option<Arc<LocalLeader>>) -> Option<T>,
) -> T {
    let mut routes = shared.routes();
    let mut status = shared.status().subscribe();
    loop {
        let is_online = status.borrow_and_update().online;
        let leading = match current_route(&mut routes) {
            Some(LeaderRoute::Local(leader)) if is_online => Some(leader),
            _ => None,
        };
        if let Some(found) = find(leading) {
            return found;
        }
        // `shared` owns both senders, so neither channel closes.
        tokio::select! {
            biased;
            _ = routes.changed() => {}
            _ = status.changed() => {}
        }
    }
}
