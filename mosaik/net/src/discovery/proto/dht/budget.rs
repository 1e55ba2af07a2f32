//! Limits the packets that one node sends to each node of a small DHT.
//!
//! In a small DHT, each request reaches nearly all nodes. libtorrent bans an address for 5 minutes once it has sent 50
//! packets in 10 s. The budget lets six nodes share an address.

use std::{collections::VecDeque, time::Duration};

use super::listing::part;
use crate::discovery::proto::Time;

/// The packets of a read: the request, and a ping that the `mainline` crate adds. A new client sends as many.
pub(crate) const READ: usize = 2;
/// The packets of a write that follows a read.
pub(crate) const WRITE: usize = 1;
/// Maximum number of packets in one `WINDOW`.
const PACKETS: usize = 8;
/// libtorrent's 10 s, and the time that a request takes to reach all nodes.
const WINDOW: Duration = Duration::from_secs(11);
/// Maximum jitter added to a wait, so that nodes that start together drift apart.
const SPREAD: Duration = Duration::from_secs(1);

/// The times of the last packets, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Budget(VecDeque<Time>);

impl Budget {
    /// The earliest time at which this number of packets fits the budget.
    pub(crate) fn due(&self, packets: usize, random: u64) -> Time {
        let last_to_expire = (self.0.len() + packets).checked_sub(PACKETS + 1);
        let sent = last_to_expire.and_then(|at| self.0.get(at));
        sent.map_or(Time::default(), |sent| {
            sent.after(WINDOW + part(SPREAD, random))
        })
    }

    pub(crate) fn on_sent(&mut self, packets: usize, now: Time) {
        self.0.extend(std::iter::repeat_n(now, packets));
        self.0.drain(..self.0.len().saturating_sub(PACKETS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_ten_seconds_hold_more_than_the_budget() {
        let mut budget = Budget::default();
        let mut now = Time(0);
        let mut sent = Vec::new();
        for (random, packets) in (0..100).zip([READ, READ, WRITE, READ, READ].into_iter().cycle()) {
            now = now.max(budget.due(packets, random * 37));
            budget.on_sent(packets, now);
            sent.extend(std::iter::repeat_n(now, packets));
        }
        assert_eq!(sent[6], Time(0), "the first requests do not wait");
        let is_spread = |run: &[Time]| run[PACKETS].since(run[0]) > Duration::from_secs(10);
        assert!(sent.windows(PACKETS + 1).all(is_spread));
        assert!(now < Time(0).after((WINDOW + SPREAD) * 26));
    }
}
