//! Queues admin requests to end or resume the charter that this member runs.

use std::{collections::VecDeque, sync::Mutex, time::Duration};

use tokio::sync::{Notify, oneshot};

use crate::{
    groups::{common::error::CharterError, proto::founding::charter::CharterId},
    rt::{self, lock},
};

/// Time limit for a recovery that an operator requested. Survivors that pause for a descendant
/// charter resume sooner than this if none is founded.
pub(crate) const RECOVERY: Duration = Duration::from_secs(30);

/// Maximum number of queued requests.
const MAX_WAITING: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CharterRequest {
    /// Ends the charter in favour of another charter of the group.
    End,
    /// Resumes a charter that has ended.
    Resume,
}

/// A queued request and the channel for its result.
#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) order: CharterRequest,
    /// The target charter. The member may run a different charter by the time it handles the
    /// request.
    pub(crate) charter: CharterId,
    pub(crate) operator: oneshot::Sender<Result<(), CharterError>>,
}

/// The requests that wait for the driver.
#[derive(Debug, Default)]
pub(crate) struct CharterRequests {
    waiting: Mutex<VecDeque<QueuedRequest>>,
    news: Notify,
}

impl CharterRequests {
    /// Queues a request for the driver and waits up to 30 seconds for the result.
    pub(crate) async fn give(
        &self,
        order: CharterRequest,
        charter: CharterId,
    ) -> Result<(), CharterError> {
        let (operator, outcome) = oneshot::channel();
        {
            let mut waiting = lock(&self.waiting);
            waiting.retain(|ordered| !ordered.operator.is_closed());
            if waiting.len() >= MAX_WAITING {
                return Err(CharterError::TimedOut);
            }
            waiting.push_back(QueuedRequest {
                order,
                charter,
                operator,
            });
        }
        self.news.notify_one();
        match rt::timeout(RECOVERY, outcome).await {
            Ok(Ok(outcome)) => outcome,
            // The replica was replaced in the meantime.
            Ok(Err(_)) => Err(CharterError::NotCommitted),
            Err(_) => Err(CharterError::TimedOut),
        }
    }

    /// Takes the next request whose caller is still waiting.
    pub(crate) fn next(&self) -> Option<QueuedRequest> {
        let mut waiting = lock(&self.waiting);
        waiting.retain(|ordered| !ordered.operator.is_closed());
        waiting.pop_front()
    }

    /// Waits until a request is queued.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }
}
