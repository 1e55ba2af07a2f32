//! Carries a worker's receipts to the subscription that delivered the jobs.
//!
//! A worker may hold several jobs of one key. If one job goes back, the later jobs must not run before it.
//! So the worker remembers each such *setback* until the producer has received it, and hands back the jobs
//! of that key that the producer has sent before.
//!
//! A lost connection may lose the last acknowledgements. The next subscription to the same producer repeats
//! them, and does not show these jobs to the application again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use mosaik_base::rt::{Instant, lock};

use crate::{
    consumed::ConsumedBytes,
    proto::{
        lease::{Grant, Lease},
        receipt::{Outcome, Receipt},
        record::{JobHeader, KeyOrder},
    },
};

/// The receipts and the lease of one subscription.
#[derive(Debug)]
pub struct Receipts {
    /// A time before the request for the subscription, from which the lease counts.
    began: Instant,
    /// The producer's epoch.
    pub epoch: u64,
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
    /// The jobs that were acknowledged after their delivery had ended.
    done_before: BTreeSet<u64>,
    /// The keys of which an older job has come again, each with the last job that must follow.
    rewound: BTreeMap<u64, u64>,
    /// The next subscription, once this one has ended.
    successor: Option<Arc<Receipts>>,
    lease: Lease,
    /// The number of times that the producer has revoked all jobs.
    revocations: u64,
    has_ended: bool,
}

impl Receipts {
    pub(crate) fn new(
        session: Arc<ConsumedBytes>,
        began: Instant,
        epoch: u64,
        prefetch: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            began,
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
        for seq in done {
            successor.acknowledge(seq, None);
        }
    }

    /// Acknowledges a job. Without a `ticket`, the delivery has ended before.
    fn acknowledge(&self, seq: u64, ticket: Option<&Ticket>) {
        let mut state = lock(&self.state);
        if let Some(successor) = state.successor.clone() {
            drop(state);
            return successor.acknowledge(seq, None);
        }
        if state.done.len() >= self.prefetch {
            state.done.pop_front();
        }
        state.done.push_back(seq);
        if let Some(ticket) = ticket.filter(|ticket| ticket.revocations == state.revocations) {
            return self.answer(&mut state, ticket, Receipt::Done(seq));
        }
        state.done_before.insert(seq);
        if state.done_before.len() > self.prefetch.saturating_mul(2) {
            state.done_before.pop_first();
        }
        self.push(&mut state, Receipt::DoneLate(seq));
    }

    /// Sends the receipt that ends a delivery.
    fn answer(&self, state: &mut State, ticket: &Ticket, receipt: Receipt) {
        self.push(state, receipt);
        if let Some(answered) = &ticket.suspect {
            answered.get_or_init(|| state.count);
            self.push_renewal(state);
        }
    }

    pub fn add(&self, receipt: Receipt) {
        self.push(&mut lock(&self.state), receipt);
    }

    fn push(&self, state: &mut State, receipt: Receipt) {
        state.count += 1;
        state.unsent.push(receipt);
        self.session.wake();
    }

    fn push_renewal(&self, state: &mut State) {
        let renewal = state.lease.renewal(self.began.elapsed());
        self.push(state, Receipt::Renew(renewal));
    }

    /// Asks for a grant. Returns the number of receipts that the grant will confirm.
    pub(super) fn renew(&self) -> u64 {
        let mut state = lock(&self.state);
        self.push_renewal(&mut state);
        state.count
    }

    pub(crate) fn extend_lease(&self, grant: Grant) {
        let mut state = lock(&self.state);
        state.lease.extend(grant);
        if state.lease.needs_renewal(self.began.elapsed()) {
            self.push_renewal(&mut state);
        }
    }

    /// Whether the producer has handled this number of receipts.
    pub(super) fn is_confirmed(&self, count: u64) -> bool {
        lock(&self.state).lease.confirmed >= count
    }

    /// Ends all deliveries so far, so that their receipts are not taken for those of later deliveries.
    pub(crate) fn revoke(&self) {
        let mut state = lock(&self.state);
        state.revocations += 1;
        self.push(&mut state, Receipt::Revoked);
    }

    /// Gives the lease up.
    pub fn end(&self) {
        let mut state = lock(&self.state);
        if !std::mem::replace(&mut state.has_ended, true) {
            self.push(&mut state, Receipt::Leaving);
        }
    }

    pub fn take(&self) -> Vec<Receipt> {
        std::mem::take(&mut lock(&self.state).unsent)
    }

    pub fn ticket(self: &Arc<Self>, header: JobHeader) -> Ticket {
        Ticket {
            header,
            receipts: self.clone(),
            revocations: lock(&self.state).revocations,
            suspect: header.is_suspect.then(Arc::default),
        }
    }
}

/// One delivery of a job, and the means to answer it.
#[derive(Clone, Debug)]
pub struct Ticket {
    pub header: JobHeader,
    pub(crate) receipts: Arc<Receipts>,
    /// The number of revocations before the delivery.
    revocations: u64,
    /// Set for a suspect. Gets the number of receipts up to the job's answer.
    suspect: Option<Arc<OnceLock<u64>>>,
}

impl Ticket {
    pub fn acknowledge(&self) {
        self.receipts.acknowledge(self.header.seq, Some(self));
    }

    /// Acknowledges a job that has gone back.
    pub(crate) fn acknowledge_late(&self) {
        self.receipts.acknowledge(self.header.seq, None);
    }

    /// Whether the application has acknowledged an earlier delivery of the job, and that still counts.
    pub fn is_repeat(&self) -> bool {
        let mut state = lock(&self.receipts.state);
        let seq = self.header.seq;
        let key = self.key();
        let Some(&last) = state.done_before.last().filter(|last| seq <= **last) else {
            return false;
        };
        let is_rewound = key.and_then(|key| state.rewound.get(&key)) >= Some(&seq);
        let is_void = self.header.is_abandoned || self.header.must_repeat || is_rewound;
        if state.done_before.remove(&seq) && !is_void {
            return true;
        }
        let oldest = state.done_before.first().copied().unwrap_or(u64::MAX);
        state.rewound.extend(key.map(|key| (key, last)));
        state.rewound.retain(|_, last| oldest <= *last);
        false
    }

    pub(crate) fn give_back(&self, outcome: Outcome) {
        let mut state = lock(&self.receipts.state);
        if self.revocations != state.revocations {
            return;
        }
        let is_retried = !matches!(outcome, Outcome::Rejected(_) | Outcome::Fenced);
        // This job will run again, so the later jobs of its key must not overtake it.
        if is_retried && let Some(order) = self.header.order {
            let receipts = state.count;
            state.setbacks.push_back(KeyOrder { receipts, ..order });
        }
        let receipt = Receipt::Unfinished(self.header.seq, outcome);
        self.receipts.answer(&mut state, self, receipt);
    }

    /// Whether the job stays this worker's for `time`, even without a further grant. This reads the clock, because no other
    /// task may have run since a pause.
    pub(super) fn is_leased_for(&self, time: Duration) -> bool {
        let receipts = &self.receipts;
        let state = lock(&self.receipts.state);
        !self.is_void(&state) && state.lease.holds(receipts.began.elapsed() + time)
    }

    /// The short digest of the job's key.
    pub(super) fn key(&self) -> Option<u64> {
        self.header.order.map(|order| order.key)
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.suspect.is_some()
    }

    /// Whether both tickets stand for one delivery of a suspect.
    pub(super) fn is_same_suspect(&self, other: &Self) -> bool {
        matches!((&self.suspect, &other.suspect), (Some(one), Some(other)) if Arc::ptr_eq(one, other))
    }

    /// Whether the producer has the answer to this suspect, or expects none.
    pub(super) fn is_cleared(&self) -> bool {
        let state = lock(&self.receipts.state);
        let answered = self.suspect.as_ref().and_then(|answer| answer.get());
        self.is_void(&state) || answered.is_some_and(|count| state.lease.confirmed >= *count)
    }

    fn is_void(&self, state: &State) -> bool {
        state.has_ended || self.revocations != state.revocations
    }

    /// Whether an earlier job of the key has gone back since the producer sent this job. Tickets must be
    /// checked in the order of their arrival.
    pub(crate) fn is_out_of_order(&self) -> bool {
        self.header.order.is_some_and(|order| {
            let setbacks = &mut lock(&self.receipts.state).setbacks;
            let is_known = |setback: &mut KeyOrder| setback.receipts < order.receipts;
            while setbacks.pop_front_if(is_known).is_some() {}
            setbacks.iter().any(|setback| setback.key == order.key)
        })
    }
}
