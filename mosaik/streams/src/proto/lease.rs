//! A producer's promise to give a worker's jobs to no other worker for some time.
//!
//! A worker starts a job only within its lease. The producer states the end of the lease relative to a *stamp*, the
//! worker's time at which it sent a message. So a lease that has waited in a buffer ends on time, and the two clocks
//! need only run at the same rate.
//!
//! See C. Gray, D. Cheriton, *Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency*.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The length of a lease. A silent connection lasts longer, so the jobs of a dead worker rarely wait for a lease.
const TERM: Duration = Duration::from_secs(3);
/// The length of a lease whose end cancels handlers. It outlasts a short pause of the producer, or a burst of
/// jobs on a slow link. In return, the jobs of a dead worker wait up to two seconds longer.
const HANDLER_TERM: Duration = Duration::from_secs(6);
/// The longest lease on a slow link.
const MAX_TERM: Duration = Duration::from_secs(60);
/// A worker gives up one part of this many, because its clock may be slower.
const DRIFT_DIVISOR: u32 = 100;

/// A worker's request for a longer lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The time since the worker has asked for its subscription.
    stamp: Duration,
    /// How long the worker has waited for a grant. On a slow link, grants travel behind jobs.
    lag: Duration,
}

/// A lease that lasts for `term` from the arrival of `stamp` at the producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    stamp: Duration,
    term: Duration,
    /// The number of receipts that the producer has handled.
    receipts: u64,
}

/// The producer's side, on the producer's clock.
#[derive(Debug)]
pub(crate) struct Promise {
    term: Duration,
    stamp: Duration,
    stamp_arrived: Duration,
    pub(crate) until: Duration,
    pub(crate) owes_grant: bool,
}

impl Promise {
    /// The request for the subscription has the stamp zero.
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            term: TERM,
            stamp: Duration::ZERO,
            stamp_arrived: now,
            until: now,
            owes_grant: false,
        }
    }

    /// Lengthens the further leases, because the worker cancels its handlers when a lease ends.
    pub(crate) fn cover_handlers(&mut self) {
        self.term = HANDLER_TERM;
    }

    pub(crate) fn renew(&mut self, Renewal { stamp, lag }: Renewal, now: Duration) {
        let term = self
            .term
            .saturating_add(lag.saturating_mul(2))
            .min(MAX_TERM);
        self.stamp = stamp;
        self.stamp_arrived = now;
        self.until = self.until.max(now + term);
        self.owes_grant = true;
    }

    /// Lets an idle worker start a job without a round trip.
    pub(crate) fn offer(&mut self, now: Duration) {
        if self.until < now + self.term * 2 / 3 {
            self.until = now + self.term;
            self.owes_grant = true;
        }
    }

    pub(crate) fn take_grant(&mut self, receipts: u64) -> Option<Grant> {
        std::mem::take(&mut self.owes_grant).then(|| Grant {
            stamp: self.stamp,
            term: self.until.saturating_sub(self.stamp_arrived),
            receipts,
        })
    }
}

/// The worker's side. Times count from the request for the subscription.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    until: Duration,
    last_stamp: Duration,
    /// Set while a renewal has no answer.
    awaited_since: Option<Duration>,
    /// The number of receipts that the producer is known to have handled.
    pub(crate) confirmed: u64,
}

impl Lease {
    pub(crate) fn holds(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Whether the lease has ended, and no renewal is in flight.
    pub(crate) fn needs_renewal(&self, now: Duration) -> bool {
        !self.holds(now) && self.awaited_since.is_none()
    }

    pub(crate) fn renewal(&mut self, now: Duration) -> Renewal {
        self.last_stamp = now;
        let lag = now.saturating_sub(*self.awaited_since.get_or_insert(now));
        Renewal { stamp: now, lag }
    }

    pub(crate) fn extend(&mut self, grant: Grant) {
        let term = grant.term - grant.term / DRIFT_DIVISOR;
        self.until = self.until.max(grant.stamp.saturating_add(term));
        self.confirmed = grant.receipts;
        self.awaited_since = match self.awaited_since {
            // This grant answers an older renewal, so the worker still waits for the latest one.
            Some(since) if grant.stamp < self.last_stamp => Some(since.max(grant.stamp)),
            _ => None,
        };
    }
}
