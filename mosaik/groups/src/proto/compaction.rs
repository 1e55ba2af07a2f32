//! Decides when to take a snapshot and how much of the log to keep afterwards.
//!
//! An unbounded log fills memory and disk and takes ever longer to replay. So a snapshot is due
//! once the log after the last snapshot reaches a limit in entries or bytes. Some entries covered
//! by the snapshot are kept, so that a slightly lagging follower can catch up without a snapshot
//! transfer.
//!
//! Each snapshot writes the whole state. On disk, a snapshot therefore also waits until the log has
//! outgrown the last snapshot, so that the cost of a written byte does not grow with the state.
//!
//! Some groups have a *size limit*, and drop old data to stay within it. A log of the usual length
//! could be many times as large as such a group, so its limits shrink with the size limit.

use std::{ops::Range, time::Duration};

use super::log_size_index::LogSizeIndex;

/// A log on disk grows to this multiple of the last snapshot before the next snapshot. Snapshots then
/// add a third of a byte to each byte of log, or four thirds while all writes enlarge the state.
const LOG_PER_SNAPSHOT: u64 = 3;
/// The same multiple if the log grows so slowly that its snapshots are rare anyway. The log then takes less of the disk.
const SLOW_LOG_PER_SNAPSHOT: u64 = 1;

/// The log that is kept for a slow follower or for the receiver of a snapshot is at most this multiple of the snapshot,
/// or of [`Limits::every`].
const LOG_PER_TRANSFER: u64 = 4;

/// A snapshot begins with a copy of the state, which holds up commands. While such copies have used up their budget of time,
/// the log grows to this multiple of [`Limits::every`] before a snapshot is due.
const PATIENCE: u64 = 4;

/// However small the size limit of a group is, its log grows by this much between two snapshots: 1 MiB.
const MIN_EVERY_BYTES: u64 = 1024 * 1024;

/// A purge shortens the log in steps of this length. The database reads each entry that it removes, while the writes of all groups wait.
///
/// Gain in `tests/compare`, row "another group, beside half the rate, p99.9": 39 ms with these steps, 66 ms with steps of 128 MiB.
const PURGE_STEP: Length = Length {
    entries: 4096,
    bytes: 4 * 1024 * 1024,
};
/// A step also removes as much as was appended since the last step, up to this length. So writes do not outrun the steps.
const MAX_CATCH_UP: Length = Length {
    entries: 100_000,
    bytes: 128 * 1024 * 1024,
};
/// The pause between two steps of a purge, in which the writer serves the groups of the node.
pub(crate) const STEP_PAUSE: Duration = Duration::from_millis(25);

/// A log length in entries and in bytes. The limit that is reached first applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Length {
    pub(crate) entries: u64,
    /// Approximate size of the entries in memory.
    pub(crate) bytes: u64,
}

/// Limits on the length of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Log growth that triggers the next snapshot. Default 50,000 entries or 64 MiB.
    ///
    /// Small commands, batched many to an entry, seldom reach the byte limit. Entries of the
    /// maximum size, 1 MiB, never reach the entry limit. After twenty million small commands the
    /// log takes at most `every` plus `keep`: about 100 MiB in memory. The file on disk may take up
    /// to 400 MiB, because its pages are not full and it grows by doubling.
    pub(crate) every: Length,
    /// How much log is kept although a snapshot covers it. Default 10,000 entries or 32 MiB. This
    /// is twice the in-flight limit per follower, so a follower that keeps up never needs a
    /// snapshot.
    pub(crate) keep: Length,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            every: Length {
                entries: 50_000,
                bytes: 64 * 1024 * 1024,
            },
            keep: Length {
                entries: 10_000,
                bytes: 32 * 1024 * 1024,
            },
        }
    }
}

/// The compaction policy of one log.
///
/// No request is repeated, so a failure cannot put a polling caller into a busy loop. A refused or
/// lost snapshot is requested again only after the log has grown by `every` again. A failed purge
/// is retried only together with further entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Compaction {
    limits: Limits,
    /// One past the last applied index when a snapshot was last requested.
    requested: u64,
    /// Index of the first entry that the last purge request kept.
    kept: u64,
    /// The end of the log at the last purge request, while further steps must follow.
    last_step: Option<u64>,
    /// The entries below this index are dropped regardless of the limits.
    floor: u64,
    /// The entries below this index are dropped too, but step by step, and not while a receiver needs them.
    expired: u64,
    /// The floor and `covered` when a snapshot was last requested because of `floor` or `expired`.
    forced: Option<(u64, u64)>,
    /// The size of the last snapshot on disk, in bytes.
    stored: u64,
    /// The most bytes of data that the group retains, or `u64::MAX`.
    size_limit: u64,
    /// The first entry that the receiver of a snapshot needs.
    needed: Option<u64>,
    /// The first entry that the slowest connected follower needs.
    slowest_follower: Option<u64>,
    /// The most bytes of log that are kept for either of them, although a snapshot covers the entries.
    max_backlog: u64,
    /// Whether a copy of the state would now hold the commands up for too much of their time.
    is_copy_budget_spent: bool,
    /// Whether the last snapshot is long ago, compared with the time that it took.
    is_rested: bool,
}

impl Compaction {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            requested: 0,
            kept: 0,
            last_step: None,
            floor: 0,
            expired: 0,
            forced: None,
            stored: 0,
            size_limit: u64::MAX,
            needed: None,
            slowest_follower: None,
            max_backlog: limits.every.bytes.saturating_mul(LOG_PER_TRANSFER),
            is_copy_budget_spent: false,
            is_rested: false,
        }
    }

    /// Sets the size of the last snapshot on disk, in bytes. A log in memory passes 0, and so keeps
    /// within the limits at any size of the state.
    pub(crate) fn set_stored(&mut self, bytes: u64) {
        self.stored = bytes;
    }

    /// Sets the most bytes of data that the group retains, if it has such a limit.
    pub(crate) fn set_size_limit(&mut self, bytes: Option<u64>) {
        self.size_limit = bytes.unwrap_or(u64::MAX);
    }

    /// The limits for this group's size: a snapshot is due after half of the size limit, and a quarter stays in the log.
    ///
    /// The backlog of a connected follower does not shrink, because more than that may be in flight.
    fn sized_limits(&self) -> Limits {
        let every = (self.size_limit / 2).max(MIN_EVERY_BYTES);
        let mut limits = self.limits;
        limits.every.bytes = limits.every.bytes.min(every);
        limits.keep.bytes = limits.keep.bytes.min(every / 2);
        limits
    }

    /// Sets whether a further copy of the state would exceed its budget of time.
    pub(crate) fn set_copy_early(&mut self, is_early: bool) {
        self.is_copy_budget_spent = is_early;
    }

    /// Sets whether the last snapshot is long ago, compared with the time that it took.
    pub(crate) fn set_rested(&mut self, is_rested: bool) {
        self.is_rested = is_rested;
    }

    /// Keeps the log from the entry `first` on, for the receiver of a snapshot of this size.
    pub(crate) fn keep_from(&mut self, first: Option<u64>, snapshot_bytes: u64) {
        self.max_backlog = snapshot_bytes
            .max(self.limits.every.bytes)
            .saturating_mul(LOG_PER_TRANSFER);
        self.needed = first;
    }

    /// Keeps the log from the entry `first` on, for the slowest connected follower.
    pub(crate) fn set_slowest_follower(&mut self, first: Option<u64>) {
        self.slowest_follower = first;
    }

    /// The entries whose purge has been requested, and that are too far back to keep for any follower. The caller ends the
    /// streams that still need them, because openraft would postpone the purge for those streams.
    pub(crate) fn given_up(&self, log: &LogSizeIndex, covered: u64) -> Range<u64> {
        log.first()..self.kept.min(log.tail(covered, self.max_backlog))
    }

    /// Asks to drop the log up to and including `index`, because another member could not replay those entries. They go in
    /// one step, regardless of the limits and of followers.
    pub(crate) fn drop_through(&mut self, index: Option<u64>) {
        self.floor = index.map_or(0, |index| index.saturating_add(1));
    }

    /// Asks to drop the log up to and including `index`, because those entries may hold data that was deleted since. They go
    /// however short the log is, but in steps, and may stay for a follower or a transfer.
    pub(crate) fn expire_through(&mut self, index: Option<u64>) {
        self.expired = index.map_or(0, |index| index.saturating_add(1));
    }

    /// Returns whether to take a snapshot now. `covered` is one past the last snapshot's last
    /// index, and `applied` is one past the last applied index.
    pub(crate) fn snapshot(&mut self, log: &LogSizeIndex, covered: u64, applied: u64) -> bool {
        let from = covered.max(self.requested);
        let every = self.sized_limits().every;
        let factor = if self.is_copy_budget_spent {
            PATIENCE
        } else {
            1
        };
        let per_snapshot = match self.is_rested {
            true => SLOW_LOG_PER_SNAPSHOT,
            false => LOG_PER_SNAPSHOT,
        };
        // The log outgrows the size limit only as far as the snapshot itself does.
        let least_bytes = self.stored.saturating_mul(per_snapshot);
        let least_bytes = least_bytes.min(self.size_limit.max(self.stored));
        let is_due = applied > from
            && ((applied - from) / factor >= every.entries
                || log.bytes(from..applied) / factor >= every.bytes)
            && log.bytes(from..applied) >= least_bytes;
        // A request is ignored while an earlier snapshot is built, so repeat it after that snapshot.
        let floor = self.floor.max(self.expired);
        let request = (floor, covered);
        let is_forced =
            covered < floor && floor <= applied && self.forced.replace(request) != Some(request);
        let is_due = is_due || is_forced;
        if is_due {
            self.requested = applied;
        }
        is_due
    }

    /// Returns the last index to purge now, inclusive. The result is always below `covered`, which
    /// is one past the last snapshot's last index.
    pub(crate) fn purge(&mut self, log: &LogSizeIndex, covered: u64) -> Option<u64> {
        let goal = self.first_to_keep(log, covered);
        // The first entry always goes once a snapshot covers it. A new member then starts from the snapshot, and replays no
        // old command with its own build.
        let floor = self.floor.max(1).min(covered);
        // Raft may postpone the previous step, and then resumes only for a higher index. So ask for at least one more entry.
        let step = self.end_of_step(log).max(self.kept + 1);
        let kept = goal.min(step).max(floor);
        self.last_step = (kept < goal).then(|| log.next());
        if kept <= self.kept.max(log.first()) {
            return None;
        }
        self.kept = kept;
        kept.checked_sub(1)
    }

    /// Whether [`purge`](Self::purge) has further steps, even without new entries.
    pub(crate) fn has_steps_left(&self) -> bool {
        self.last_step.is_some()
    }

    /// The first entry that the limits, a transfer or a follower keep.
    fn first_to_keep(&self, log: &LogSizeIndex, covered: u64) -> u64 {
        let keep = self.sized_limits().keep;
        let kept = covered.saturating_sub(keep.entries);
        let kept = kept.max(log.tail(covered, keep.bytes));
        let kept = kept.max(self.expired.min(covered));
        let mut needed = self.needed.unwrap_or(kept);
        if let Some(next) = self.slowest_follower.filter(|next| *next < kept) {
            // A purge costs syncs, so it waits for a whole step instead of trailing each acknowledgement.
            let is_step = next.saturating_sub(log.first()) >= PURGE_STEP.entries
                || log.bytes(log.first()..next) >= PURGE_STEP.bytes;
            needed = needed.min(if is_step { next } else { log.first() });
        }
        kept.min(needed.max(log.tail(covered, self.max_backlog)))
    }

    /// One past the last entry that the next step may remove.
    fn end_of_step(&self, log: &LogSizeIndex) -> u64 {
        let recent = log.next().saturating_sub(MAX_CATCH_UP.entries);
        let recent = recent.max(log.tail(log.next(), MAX_CATCH_UP.bytes));
        let last_end = self.last_step.unwrap_or(u64::MAX).clamp(recent, log.next());
        // `older` is the log without the recent appends. This step leaves the log one `PURGE_STEP` shorter than `older`, so it
        // also makes up for those appends.
        let older = log.first()..last_end;
        let entries = older.end.saturating_sub(older.start);
        let by_entries = log.next() - entries.saturating_sub(PURGE_STEP.entries);
        match log.bytes(older).checked_sub(PURGE_STEP.bytes) {
            Some(bytes_left) => by_entries.min(log.tail(log.next(), bytes_left)),
            None => by_entries,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    fn compaction() -> Compaction {
        let length = |entries, kib| Length {
            entries,
            bytes: kib * KIB,
        };
        Compaction::new(Limits {
            every: length(100, 1000),
            keep: length(10, 300),
        })
    }

    #[test]
    fn slow_follower_keeps_entries_up_to_the_limit() {
        // Each entry has 1 MiB. The columns: all entries, the follower's next entry, and the first entry that stays.
        for (entries, next, expected) in
            [(200, 200, 168), (200, 50, 50), (200, 3, 1), (400, 50, 144)]
        {
            let mut log = LogSizeIndex::new(0);
            for index in 0..entries {
                log.append(index, 1024 * 1024);
            }
            let mut compaction = Compaction::new(Limits::default());
            compaction.set_slowest_follower(Some(next));
            let last = std::iter::from_fn(|| compaction.purge(&log, entries)).last();
            assert_eq!(last, Some(expected - 1), "{entries} {next}");
            assert_eq!(
                compaction.given_up(&log, entries).contains(&next),
                expected > next
            );
        }
    }

    #[test]
    fn early_copy_delays_a_snapshot_only_so_far() {
        for (entries, is_early, expected) in
            [(100, false, true), (399, true, false), (400, true, true)]
        {
            let mut compaction = compaction();
            compaction.set_copy_early(is_early);
            let is_due = compaction.snapshot(&log(entries, 1), 0, entries);
            assert_eq!(is_due, expected, "{entries} {is_early}");
        }
    }

    #[test]
    fn slow_log_grows_only_to_the_size_of_its_snapshot() {
        for (entries, is_rested, expected) in [
            (190, true, false),
            (210, true, true),
            (590, false, false),
            (610, false, true),
        ] {
            let mut compaction = compaction();
            compaction.set_stored(2000 * KIB);
            compaction.set_rested(is_rested);
            let is_due = compaction.snapshot(&log(entries, 10), 0, entries);
            assert_eq!(is_due, expected, "{entries} {is_rested}");
        }
    }

    #[test]
    fn log_of_a_small_group_follows_its_size_limit() {
        // All columns are in KiB: the size limit, the last snapshot, the log at the next snapshot, and the log that stays.
        for (size_limit, stored, due, kept) in [
            (64, 0, 1024, 512),
            (4096, 0, 2048, 1024),
            (4096, 1024, 3072, 1024),
            (4096, 3072, 4096, 1024),
            (4096, 8192, 8192, 1024),
            (1 << 20, 0, 65_536, 32_768),
            (1 << 20, 32_768, 98_304, 32_768),
        ] {
            let log = log(2000, 64);
            let mut compaction = Compaction::new(Limits::default());
            compaction.set_size_limit(Some(size_limit * KIB));
            compaction.set_stored(stored * KIB);
            let first_due = (0..2000).find(|applied| compaction.snapshot(&log, 0, *applied));
            assert_eq!(first_due, Some(due / 64), "{size_limit} {stored}");
            let first_kept = compaction.first_to_keep(&log, 2000);
            assert_eq!(2000 - first_kept, kept / 64, "{size_limit} {stored}");
        }
    }

    /// A log of `entries` entries of `kib` KiB each.
    fn log(entries: u64, kib: u64) -> LogSizeIndex {
        let mut log = LogSizeIndex::new(0);
        for index in 0..entries {
            log.append(index, usize::try_from(kib * KIB).unwrap());
        }
        log
    }

    #[test]
    fn log_stays_for_a_transfer_within_a_limit() {
        let purged = |first, snapshot_kib| {
            let mut compaction = compaction();
            compaction.keep_from(first, snapshot_kib * KIB);
            let mut log = log(100, 300);
            while let Some(upto) = compaction.purge(&log, 100) {
                log.purge(upto + 1);
            }
            assert!(!compaction.has_steps_left());
            log.first().checked_sub(1)
        };
        assert_eq!(purged(None, 0), Some(98));
        assert_eq!(purged(Some(90), 0), Some(89));
        assert_eq!(purged(Some(20), 0), Some(86));
        assert_eq!(purged(Some(20), 10_000), Some(19));
    }

    #[test]
    fn snapshot_is_due_by_entries_or_bytes() {
        let check = |log: &LogSizeIndex, covered, applied, expected| {
            let due = compaction().snapshot(log, covered, applied);
            assert_eq!(due, expected, "{covered} to {applied}");
        };
        let small = log(500, 0);
        check(&small, 0, 0, false);
        check(&small, 0, 99, false);
        check(&small, 0, 100, true);
        check(&small, 50, 149, false);
        check(&small, 50, 150, true);
        let large = log(50, 100);
        check(&large, 0, 9, false);
        check(&large, 0, 10, true);
        check(&large, 30, 39, false);
        check(&large, 30, 40, true);
        // Unapplied entries do not count.
        check(&large, 40, 40, false);
        // An installed snapshot is ahead of the applied index.
        check(&large, 40, 20, false);
    }

    #[test]
    fn failed_snapshot_is_retried_once_per_interval() {
        let mut compaction = compaction();
        let log = log(50, 100);
        let requested = (0..=50).filter(|applied| compaction.snapshot(&log, 0, *applied));
        assert_eq!(requested.collect::<Vec<_>>(), [10, 20, 30, 40, 50]);
        assert!(!compaction.snapshot(&log, 0, 50));
    }

    #[test]
    fn kept_log_is_bounded_by_entries_and_bytes() {
        let check = |log: &LogSizeIndex, covered, expected| {
            let upto = compaction().purge(log, covered);
            assert_eq!(upto, expected, "{covered}");
        };
        let small = log(500, 0);
        check(&small, 0, None);
        check(&small, 10, Some(0));
        check(&small, 11, Some(0));
        check(&small, 500, Some(489));
        let large = log(50, 100);
        check(&large, 3, Some(0));
        check(&large, 4, Some(0));
        check(&large, 20, Some(16));
        // A single entry exceeds the `keep` limit.
        check(&log(5, 400), 3, Some(2));
        let mut purged = log(50, 100);
        purged.purge(30);
        check(&purged, 33, None);
        check(&purged, 20, None);
        check(&purged, 34, Some(30));
    }

    #[test]
    fn snapshots_cost_little_at_any_size_of_state() {
        for (state, kib) in [(10 << 20, 1024), (500 << 20, 1024), (50 << 20, 1)] {
            let log = log(200_000, kib);
            let mut compaction = Compaction::new(Limits::default());
            let mut written = 0;
            compaction.set_stored(state);
            for applied in 0..log.next() {
                written += state * u64::from(compaction.snapshot(&log, 0, applied));
            }
            let logged = log.bytes(0..u64::MAX);
            assert!(written > 0 && written * 3 <= logged, "{state}: {written}");
        }
    }

    #[test]
    fn long_log_is_purged_in_steps() {
        for (entries, kib, step) in [(1000, 1024, 4), (100, 9000, 1), (500_000, 0, 4096)] {
            let mut log = log(entries, kib);
            let mut compaction = compaction();
            let goal = if kib == 0 { entries - 10 } else { entries };
            while let Some(upto) = compaction.purge(&log, entries) {
                assert!(upto < log.first() + step, "{upto}");
                log.purge(upto + 1);
                assert_eq!(compaction.has_steps_left(), log.first() < goal);
            }
            assert_eq!(log.first(), goal);
        }
    }

    #[test]
    fn writes_do_not_outrun_a_purge() {
        for (entries, kib, between_steps) in [(100, 1024, 50), (100_000, 0, 20_000)] {
            let mut log = log(entries, kib);
            let mut compaction = compaction();
            let mut length = entries;
            while length > 2 * between_steps / 5 {
                // Each step follows a new snapshot, which covers the whole log.
                let upto = compaction.purge(&log, log.next()).unwrap();
                log.purge(upto + 1);
                let left = log.next() - log.first();
                assert!(left < length, "{left} after {length}");
                length = left;
                for index in log.next()..log.next() + between_steps {
                    log.append(index, usize::try_from(kib * KIB).unwrap());
                }
            }
        }
    }

    #[test]
    fn step_that_is_not_done_grows_by_one_entry() {
        let log = log(7, 1024);
        let mut compaction = compaction();
        let requests = [(); 5].map(|()| compaction.purge(&log, 7));
        assert_eq!(requests, [Some(3), Some(4), Some(5), Some(6), None]);
        assert!(!compaction.has_steps_left());
    }

    #[test]
    fn delayed_step_is_limited() {
        for (entries, kib, limit) in [(1000, 1024, 133), (500_000, 0, 104_096)] {
            let mut compaction = compaction();
            let first = compaction.purge(&log(entries / 10, kib), entries / 10);
            let first = first.unwrap() + 1;
            let mut grown = log(entries, kib);
            grown.purge(first);
            let upto = compaction.purge(&grown, entries).unwrap();
            assert!((first..first + limit).contains(&upto), "{upto}");
        }
    }

    #[test]
    fn purge_request_is_not_repeated() {
        let mut compaction = compaction();
        let log = log(50, 100);
        assert_eq!(compaction.purge(&log, 20), Some(16));
        assert_eq!(compaction.purge(&log, 20), None);
        assert_eq!(compaction.purge(&log, 21), Some(17));
    }
}
