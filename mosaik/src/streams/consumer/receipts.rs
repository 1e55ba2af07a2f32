//! Carries a worker's receipts to the subscription that delivered the jobs.
//!
//! A worker may hold several jobs of one key. If one job goes back, the later jobs must not run before it.
//! So the worker remembers each such *setback* until the producer has received it, and hands back the jobs
//! of that key that the producer has sent before.
//!
//! A lost connection may lose the last acknowledgements. The next subscription to the same producer repeats
//! them, and does not show these jobs to the application again.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex},
};

use crate::{
    rt::lock,
    streams::{
        consumed::ConsumedBytes,
        proto::{
            receipt::{Outcome, Receipt},
            record::{JobHeader, KeyOrder},
        },
    },
};

/// The receipts of one subscription.
#[derive(Debug)]
pub(crate) struct Receipts {
    /// Whether the producer runs version 0.1.1, which knows only `Done`, `Failed` and `Ready`.
    pub(crate) is_legacy: bool,
    /// The producer's epoch.
    pub(crate) epoch: u64,
    /// The number of jobs that the worker may hold, so no more acknowledgements can be lost.
    prefetch: usize,
    state: Mutex<State>,
    session: Arc<ConsumedBytes>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of held jobs bounds these receipts.
    unsent: Vec<Receipt>,
    /// The number of receipts so far.
    count: u64,
    /// The key of each setback, with the number of earlier receipts.
    setbacks: VecDeque<KeyOrder>,
    /// The last acknowledged jobs.
    done: VecDeque<u64>,
    /// The jobs that were acknowledged in an earlier subscription.
    done_before: BTreeSet<u64>,
    /// The next subscription, once this one has ended.
    successor: Option<Arc<Receipts>>,
}

impl Receipts {
    pub(crate) fn new(
        session: Arc<ConsumedBytes>,
        is_legacy: bool,
        epoch: u64,
        prefetch: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            is_legacy,
            epoch,
            prefetch: prefetch.max(1) as usize,
            state: Mutex::default(),
            session,
        })
    }

    /// Sends the last acknowledgements again through the next subscription, and all later ones too.
    pub(super) fn hand_over(&self, successor: &Arc<Self>) {
        let done = {
            let mut state = lock(&self.state);
            state.successor = Some(successor.clone());
            std::mem::take(&mut state.done)
        };
        done.into_iter()
            .for_each(|seq| successor.acknowledge(seq, true));
    }

    fn acknowledge(&self, seq: u64, is_inherited: bool) {
        let mut state = lock(&self.state);
        if let Some(successor) = state.successor.clone() {
            drop(state);
            return successor.acknowledge(seq, true);
        }
        if state.done.len() >= self.prefetch {
            state.done.pop_front();
        }
        state.done.push_back(seq);
        state.done_before.extend(is_inherited.then_some(seq));
        drop(state);
        self.add(Receipt::Done(seq));
    }

    pub(crate) fn add(&self, receipt: Receipt) {
        self.add_with_setback(receipt, None);
    }

    fn add_with_setback(&self, receipt: Receipt, key: Option<u64>) {
        let receipt = match receipt {
            _ if !self.is_legacy => receipt,
            Receipt::Unfinished(_, Outcome::Unseen) | Receipt::Paused(_) | Receipt::Alive => return,
            Receipt::Unfinished(seq, _) => Receipt::Failed(seq),
            Receipt::Done(_) | Receipt::Failed(_) | Receipt::Ready => receipt,
        };
        {
            let mut state = lock(&self.state);
            let receipts = state.count;
            (state.setbacks).extend(key.map(|key| KeyOrder { key, receipts }));
            state.count += 1;
            state.unsent.push(receipt);
        }
        self.session.wake();
    }

    pub(crate) fn take(&self) -> Vec<Receipt> {
        std::mem::take(&mut lock(&self.state).unsent)
    }
}

/// One delivery of a job, and the means to answer it.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub(crate) header: JobHeader,
    pub(crate) order: Option<KeyOrder>,
    pub(crate) receipts: Arc<Receipts>,
}

impl Ticket {
    pub(crate) fn acknowledge(&self) {
        self.receipts.acknowledge(self.header.seq, false);
    }

    /// Whether the application has acknowledged the job in an earlier subscription.
    pub(crate) fn is_repeat(&self) -> bool {
        let mut state = lock(&self.receipts.state);
        state.done_before.remove(&self.header.seq) && !self.header.is_abandoned
    }

    pub(crate) fn give_back(&self, outcome: Outcome) {
        let is_retried = !matches!(outcome, Outcome::Rejected(_) | Outcome::Fenced);
        let key = self.order.filter(|_| is_retried).map(|order| order.key);
        let receipt = Receipt::Unfinished(self.header.seq, outcome);
        self.receipts.add_with_setback(receipt, key);
    }

    /// Whether an earlier job of the key has gone back since the producer sent this job. Tickets must be
    /// checked in the order of their arrival.
    pub(crate) fn is_out_of_order(&self) -> bool {
        self.order.is_some_and(|order| {
            let setbacks = &mut lock(&self.receipts.state).setbacks;
            let is_known = |setback: &mut KeyOrder| setback.receipts < order.receipts;
            while setbacks.pop_front_if(is_known).is_some() {}
            setbacks.iter().any(|setback| setback.key == order.key)
        })
    }
}
