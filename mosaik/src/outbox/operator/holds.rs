//! Holds the links of several groups, so that their states can be captured one after another.
//!
//! A held outbox delivers nothing and drops nothing. So its receiver stays at a position that the sender still has.
//!
//! Renewals would keep hundreds of groups awake. So a leader keeps the hold of a command of the shell while the catalog lists
//! that command. A program may outlive a hold that it has failed to release, so it renews its holds.

use std::{sync::Arc, time::Duration};

use futures::future::{join_all, try_join_all};
use mosaik_base::rt::{self, Tasks};
use tokio::sync::oneshot;
use tracing::{Span, debug, warn};

use super::{connection::Connection, handle::Operator, view::OperatorError};
use crate::{
    groups::GroupError,
    outbox::message::{Holding, LEASE, Order, hold_id},
};

/// The pause between two renewals.
const RENEWAL: Duration = Duration::from_secs(LEASE.as_secs() / 5);

type Reply = oneshot::Sender<Result<(), OperatorError>>;

/// The holds of one backup, which are renewed in the background.
///
/// Dropping the value releases them without a result. If the process dies, they lapse after 15 s.
#[derive(Debug)]
#[must_use = "dropping the holds releases them"]
pub struct Holds {
    /// Each group, with the channel that tells its task to release.
    releases: Vec<(String, oneshot::Sender<Reply>)>,
}

impl Operator {
    /// Holds each outbox of these groups that sends to a group. Commands and effects continue. A group without such an outbox gets no command.
    ///
    /// States that are exported until [`Holds::release`] fit together. After their import, call [`end_restore`](Self::end_restore).
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Group`] if a call to one of the groups fails, and with
    /// [`OperatorError::Unfit`] if too many backups already hold a group's outboxes.
    ///
    /// After an error, some of the groups may have been held. Those holds are released in the
    /// background, so you have nothing to clean up, and can call again.
    pub async fn hold(&self, groups: &[impl AsRef<str>]) -> Result<Holds, OperatorError> {
        let connecting = Vec::from_iter(groups.iter().map(|group| self.connect(group.as_ref())));
        let me = self.settings.groups.peer_table().mesh().discovery.me();
        let mut releases = Vec::new();
        let mut answers = Vec::new();
        for connection in try_join_all(connecting).await? {
            if connection.fields.sends {
                let (reply, taken) = oneshot::channel();
                let (end, ended) = oneshot::channel();
                releases.push((connection.group.clone(), end));
                answers.push(answer(connection.group.clone(), taken));
                let renews = !me.is_command();
                let renewal = keep(connection, hold_id(me.boot()), renews, reply, ended);
                Tasks::new(Span::current()).spawn(self.renewals.track_future(renewal));
            }
        }
        try_join_all(answers).await?;
        Ok(Holds { releases })
    }

    /// Waits for the release of the holds that were dropped.
    pub(crate) async fn released(&self) {
        self.renewals.close();
        self.renewals.wait().await;
    }
}

impl Holds {
    /// Releases all holds, even if some fail.
    ///
    /// # Errors
    /// If a group does not confirm that its hold has lasted until now. The exported states then may not fit together.
    pub async fn release(self) -> Result<(), OperatorError> {
        let mut answers = Vec::new();
        for (group, end) in self.releases {
            let (reply, released) = oneshot::channel();
            // If the task is gone, the answer says so.
            drop(end.send(reply));
            answers.push(answer(group, released));
        }
        join_all(answers).await.into_iter().collect()
    }
}

async fn answer(
    group: String,
    from: oneshot::Receiver<Result<(), OperatorError>>,
) -> Result<(), OperatorError> {
    let error = GroupError::Closed {
        may_be_applied: true,
    };
    from.await
        .unwrap_or(Err(OperatorError::Group { group, error }))
}

/// Takes, renews and releases the hold of one group. A failed attempt to take it may have taken effect, so it is released too.
async fn keep(
    connection: Arc<Connection>,
    id: u64,
    renews: bool,
    taken: Reply,
    mut ended: oneshot::Receiver<Reply>,
) {
    let group = &connection.group;
    let order = |holding| connection.order(Order::Holds(holding));
    let crowded = OperatorError::Unfit(format!("too many backups hold the outboxes of `{group}`"));
    let result = match order(Holding::Take(id)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(crowded),
        Err(error) => Err(error),
    };
    // The caller may have been cancelled.
    drop(taken.send(result));
    let reply = loop {
        let renewal = async {
            rt::sleep(RENEWAL).await;
            order(Holding::Renew(id)).await
        };
        tokio::select! {
            biased;
            reply = &mut ended => break reply,
            // A renewal never brings a lost hold back, so the release finds each loss.
            result = renewal, if renews => debug!(group, ?result, "the renewal of a hold has ended"),
        }
    };
    let lost = OperatorError::HoldLost(group.clone());
    match (reply, order(Holding::Release(id)).await) {
        (Ok(reply), Ok(true)) => drop(reply.send(Ok(()))),
        // The hold has lapsed before its release, so messages may have moved during the backup.
        (Ok(reply), Ok(false)) => drop(reply.send(Err(lost))),
        (Ok(reply), Err(error)) => drop(reply.send(Err(error))),
        (Err(_), Err(error)) => warn!(%error, "a hold is not released, and lapses by itself"),
        (Err(_), Ok(_)) => {}
    }
}
