//! The driver's state while its program has newer types than the group.

use std::sync::{Mutex, PoisonError};

use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::oneshot;

use super::survey::Survey;
use crate::{
    groups::{member::local_member::SwitchOrder, proto::upgrade::Countdown, schema::SchemaId},
    rt::Instant,
};

/// The state of a pending switch.
#[derive(Default)]
pub(crate) struct Upgrading {
    pub(crate) survey: Survey,
    /// The ids of the local program.
    pub(crate) program: Option<(SchemaId, Option<SchemaId>)>,
    pub(crate) countdown: Countdown,
    /// The origin of the countdown's clock.
    pub(crate) began: Option<Instant>,
    /// When a leader was first known.
    pub(crate) led: Option<Instant>,
    pub(crate) orders: Vec<SwitchOrder>,
    /// Receives the failure of the attempt in flight.
    pub(crate) attempt: Option<oneshot::Receiver<String>>,
    /// Why the last attempt failed. Only an order starts another attempt.
    pub(crate) failure: Option<String>,
    /// Counts the early values, if the state can have any. The mutex exists only because the stream is not `Sync`.
    pub(crate) counting: Option<Mutex<BoxStream<'static, ()>>>,
}

impl Upgrading {
    /// Waits until a peer has answered, or a count has changed. This method is cancel safe.
    pub(crate) async fn news(&mut self) {
        let Some(counting) = &mut self.counting else {
            return self.survey.answered().await;
        };
        let counting = counting.get_mut().unwrap_or_else(PoisonError::into_inner);
        tokio::select! {
            biased;
            () = self.survey.answered() => {}
            _ = counting.next() => {}
        }
    }

    /// Resets the state, because the group writes the program's types.
    pub(crate) fn finish(&mut self) {
        self.answer(&Ok(()));
        if self.began.is_some() {
            *self = Self::default();
        }
    }

    pub(crate) fn collect_failure(&mut self) {
        if let Some(Ok(why)) = self.attempt.as_mut().map(oneshot::Receiver::try_recv) {
            self.answer(&Err(why.clone()));
            self.failure = Some(why);
        }
    }

    fn answer(&mut self, result: &Result<(), String>) {
        for order in self.orders.drain(..) {
            // The operator may have stopped waiting.
            drop(order.send(result.clone()));
        }
    }
}
