//! Notices a disk that completes no append.
//!
//! openraft acknowledges a heartbeat without waiting for earlier entries. The leader's failure detector counts these
//! acknowledgements, and no membership change may rely on a member that stores nothing. So such a member withholds them.

use std::time::Duration;

use mosaik_base::rt::{self, Instant, watch};

/// Tracks the appends in flight of one log. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskWatch(watch::Sender<InFlight>);

#[derive(Debug, Default)]
struct InFlight {
    appends: usize,
    /// Since when appends have been in flight and none has completed.
    since: Option<Instant>,
}

impl DiskWatch {
    pub(super) fn begin(&self) -> Appending {
        self.0.send_modify(|in_flight| {
            in_flight.appends += 1;
            in_flight.since.get_or_insert_with(rt::now);
        });
        Appending(self.clone())
    }

    /// If the disk has made no progress for `limit`, waits until an append completes.
    pub(super) async fn wait_while_stuck(&self, limit: Duration) {
        let works =
            |in_flight: &InFlight| in_flight.since.is_none_or(|since| since.elapsed() < limit);
        // Cannot fail, because `self` owns a sender.
        drop(self.0.subscribe().wait_for(works).await);
    }
}

/// Counts as an append in flight until it is dropped.
#[derive(Debug)]
pub(super) struct Appending(DiskWatch);

impl Drop for Appending {
    fn drop(&mut self) {
        let Self(DiskWatch(sender)) = self;
        sender.send_modify(|in_flight| {
            in_flight.appends -= 1;
            in_flight.since = (in_flight.appends > 0).then(rt::now);
        });
    }
}
