//! What operators order of the charter that this member runs: to end it, or to go on with it.

use std::{collections::VecDeque, sync::Mutex};

use tokio::sync::{Notify, oneshot};

use crate::{
    groups::{
        api::error::CharterError, client::group_inner::RECOVERY,
        proto::founding::charter::CharterId,
    },
    rt::{self, lock},
};

/// Orders that wait for the driver.
const MAX_WAITING: usize = 8;

/// What is to become of a charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CharterRequest {
    /// It ends, and another one of the group goes on.
    End,
    /// It goes on, though it had ended.
    Resume,
}

/// An order, and who waits for what comes of it.
#[derive(Debug)]
pub(crate) struct Ordered {
    pub(crate) order: CharterRequest,
    /// The charter that is meant: the member may run another one by now.
    pub(crate) charter: CharterId,
    pub(crate) operator: oneshot::Sender<Result<(), CharterError>>,
}

/// The orders that wait for the driver.
#[derive(Debug, Default)]
pub(crate) struct CharterRequests {
    waiting: Mutex<VecDeque<Ordered>>,
    news: Notify,
}

impl CharterRequests {
    /// Has the driver carry out an order, and waits until it has, for 30 seconds at most.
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
            waiting.push_back(Ordered {
                order,
                charter,
                operator,
            });
        }
        self.news.notify_one();
        match rt::timeout(RECOVERY, outcome).await {
            Ok(Ok(outcome)) => outcome,
            // Another replica runs by now.
            Ok(Err(_)) => Err(CharterError::NotCommitted),
            Err(_) => Err(CharterError::TimedOut),
        }
    }

    /// The next order that somebody still waits for.
    pub(crate) fn next(&self) -> Option<Ordered> {
        let mut waiting = lock(&self.waiting);
        waiting.retain(|ordered| !ordered.operator.is_closed());
        waiting.pop_front()
    }

    /// Waits for an order.
    pub(crate) async fn news(&self) {
        self.news.notified().await;
    }
}
