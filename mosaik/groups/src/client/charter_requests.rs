//! The operators' orders to end or resume the charter that this member runs, or to recover from its lost quorum.
//!
//! These [orders](crate::common::orders) belong to the group's handles, so they survive a restart of the driver.

use std::time::Duration;

use mosaik_base::rt;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::{
    common::{
        error::{CharterError, RecoverError},
        orders::{Order, OrderQueue},
    },
    proto::founding::charter::CharterId,
};

/// Time limit for a recovery that an operator requested. Survivors that pause for a descendant
/// charter resume sooner than this if none is founded.
pub const RECOVERY: Duration = Duration::from_secs(30);

/// Maximum number of queued requests to end or resume a charter.
const MAX_WAITING: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CharterRequest {
    /// Ends the charter in favour of another charter of the group.
    End,
    /// Resumes a charter that has ended.
    Resume,
}

/// A request to end or resume a charter.
#[derive(Debug)]
pub struct QueuedRequest {
    pub order: CharterRequest,
    /// The target charter. The member may run a different charter by the time it handles the
    /// request.
    pub charter: CharterId,
}

/// The requests that wait for the driver.
#[derive(Debug, Default)]
pub struct CharterRequests {
    changes: OrderQueue<QueuedRequest, Result<(), CharterError>>,
    recoveries: OrderQueue<(), Result<(), RecoverError>>,
    news: Notify,
}

impl CharterRequests {
    /// Queues a request for the driver and waits up to 30 seconds for the result.
    pub async fn give(
        &self,
        order: CharterRequest,
        charter: CharterId,
    ) -> Result<(), CharterError> {
        let request = QueuedRequest { order, charter };
        let Some(outcome) = self.changes.try_submit(request, MAX_WAITING) else {
            return Err(CharterError::TimedOut);
        };
        self.news.notify_one();
        match rt::timeout(RECOVERY, outcome).await {
            Ok(Ok(outcome)) => outcome,
            // The replica was replaced in the meantime.
            Ok(Err(_)) => Err(CharterError::NotCommitted),
            Err(_) => Err(CharterError::TimedOut),
        }
    }

    /// Takes the next request whose caller is still waiting.
    pub fn next(&self) -> Option<Order<QueuedRequest, Result<(), CharterError>>> {
        self.changes.next_awaited()
    }

    /// Asks the driver to recover from a lost quorum. The request holds until it is answered, or this future is dropped.
    pub(super) async fn recover(&self) -> Result<(), RecoverError> {
        // The driver tells the other survivors whether an operator waits, so a withdrawal must wake it too.
        let _wake = WakeOnDrop(&self.news);
        let result = self.recoveries.submit(());
        self.news.notify_one();
        result.await.unwrap_or(Err(RecoverError::Closed))
    }

    pub(crate) fn is_recovery_awaited(&self) -> bool {
        self.recoveries.is_awaited()
    }

    /// Sends the result of one recovery to all operators that wait for it.
    pub(crate) fn finish_recovery(&self, result: &Result<(), RecoverError>) {
        for order in self.recoveries.take_all() {
            order.reply(result.clone());
        }
    }

    /// Waits until a request is queued, or a request to recover has ended.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }
}

struct WakeOnDrop<'a>(&'a Notify);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}
