//! Carries a worker's receipts to the subscription that delivered the jobs.

use std::sync::{Arc, Mutex};

use super::{consumed::ConsumedBytes, proto::share::Receipt};
use crate::rt::lock;

/// The receipts that are not sent yet. The number of held jobs bounds them.
#[derive(Debug)]
pub(crate) struct Receipts {
    unsent: Mutex<Vec<Receipt>>,
    session: Arc<ConsumedBytes>,
}

impl Receipts {
    pub(super) fn new(session: Arc<ConsumedBytes>) -> Arc<Self> {
        Arc::new(Self {
            unsent: Mutex::default(),
            session,
        })
    }

    pub(super) fn add(&self, receipt: Receipt) {
        lock(&self.unsent).push(receipt);
        self.session.wake();
    }

    pub(super) fn take(&self) -> Vec<Receipt> {
        std::mem::take(&mut lock(&self.unsent))
    }
}
