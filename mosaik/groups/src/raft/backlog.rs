//! Tracks how much of the leader's log each connected follower still needs.
//!
//! openraft postpones a purge while any replication stream has yet to send one of its entries, and a later request
//! replaces the postponed one. A follower that always lags would thus prevent every purge. So [`compact`](super::compact)
//! only asks for the entries that all streams have passed. If a follower falls too far behind even so, its stream is
//! ended here, and openraft sends it a snapshot instead.

use std::{
    ops::Range,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{self, Instant, lock},
};
use tokio_util::sync::CancellationToken;

/// How long a follower is reported as too slow after its stream was ended. A snapshot hides its lag for a while.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// The replication streams of a leader. An unreachable follower has none, and so keeps no entry in the log.
#[derive(Debug, Default)]
pub(super) struct Backlogs {
    streams: Mutex<Vec<Weak<Backlog>>>,
    /// When each follower last fell too far behind.
    overruns: Mutex<VecMap<MemberId, Instant>>,
}

/// The position of one replication stream, which counts until this value is dropped.
#[derive(Debug)]
pub(super) struct Backlog {
    follower: MemberId,
    /// The first entry that the follower has not acknowledged.
    next: AtomicU64,
    /// Cancelled when the stream must end.
    pub(super) overrun: CancellationToken,
}

impl Backlogs {
    /// Registers a stream that starts at the entry `next`.
    pub(super) fn open(&self, follower: MemberId, next: u64) -> Arc<Backlog> {
        let backlog = Arc::new(Backlog {
            follower,
            next: next.into(),
            overrun: CancellationToken::new(),
        });
        let mut streams = lock(&self.streams);
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&backlog));
        backlog
    }

    /// The first entry that the slowest stream still needs.
    pub(super) fn first_needed(&self) -> Option<u64> {
        let streams = lock(&self.streams);
        let open = streams.iter().filter_map(Weak::upgrade);
        open.map(|backlog| backlog.next.load(Relaxed)).min()
    }

    /// Ends the streams that still need one of these entries.
    ///
    /// A stream can also begin before the first entry of the log, while the leader knows nothing of a new member. It
    /// carries no entries, and says nothing about that member's speed.
    pub(super) fn end_within(&self, entries: Range<u64>) {
        let mut overruns = lock(&self.overruns);
        overruns.retain(|_, at| at.elapsed() < REPORTED_FOR);
        for backlog in lock(&self.streams).iter().filter_map(Weak::upgrade) {
            if entries.contains(&backlog.next.load(Relaxed)) {
                backlog.overrun.cancel();
                overruns.insert(backlog.follower, rt::now());
            }
        }
    }

    /// The followers whose streams were ended recently.
    pub(super) fn too_slow(&self) -> Vec<MemberId> {
        let overruns = lock(&self.overruns);
        let recent = overruns
            .iter()
            .filter(|(_, at)| at.elapsed() < REPORTED_FOR);
        recent.map(|(follower, _)| *follower).collect()
    }
}

impl Backlog {
    /// Records that the follower has all entries before `next`.
    pub(super) fn advance(&self, next: u64) {
        self.next.fetch_max(next, Relaxed);
    }
}
