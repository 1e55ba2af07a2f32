//! The driver's state while its program has newer types than the group.

use tokio::sync::oneshot;

use super::schema_survey::Survey;
use crate::{
    groups::{member::local_member::SwitchOrder, proto::upgrade::Countdown, schema::SchemaId},
    rt::Instant,
};

/// The state of a pending switch.
#[derive(Default)]
pub(super) struct Upgrading {
    pub(super) survey: Survey,
    /// The ids of the local program.
    pub(super) program: Option<(SchemaId, Option<SchemaId>)>,
    pub(super) countdown: Countdown,
    /// The origin of the countdown's clock.
    pub(super) began: Option<Instant>,
    /// When a leader was first known.
    pub(super) led: Option<Instant>,
    pub(super) orders: Vec<SwitchOrder>,
    /// Receives the failure of the attempt in flight.
    pub(super) attempt: Option<oneshot::Receiver<String>>,
    /// Why the last attempt failed. Only an order starts another attempt.
    pub(super) failure: Option<String>,
}

impl Upgrading {
    /// Resets the state, because the group writes the program's types.
    pub(super) fn finish(&mut self) {
        self.answer(&Ok(()));
        if self.began.is_some() {
            *self = Self::default();
        }
    }

    pub(super) fn collect_failure(&mut self) {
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
