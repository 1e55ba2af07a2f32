//! The limits of a topic, and the clock that measures the age of its messages.

use std::{collections::VecDeque, time::Duration};

use mosaik_base::error_text::ErrorText;
use serde::{Deserialize, Serialize};

/// The least and the greatest `retain_bytes`: 64 KiB and 1 TiB. The greatest bounds the manifest.
pub(crate) const RETAIN_BYTES: (u64, u64) = (64 << 10, 1 << 40);
/// The size at which a segment is sealed: 8 MiB, or less in a topic with room for fewer than `MIN_SEGMENTS`.
const SEGMENT_BYTES: u64 = 8 << 20;
const MIN_SEGMENTS: u64 = 16;
/// The shortest and the longest step of the age clock, in milliseconds.
pub(super) const TICK: (u64, u64) = (1_000, 30_000);
/// The clock knows the age of a message to this part of `retain`.
const AGE_STEPS: u64 = 64;

/// The limits of a topic. A greater value keeps more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) retain_millis: u64,
    pub(crate) retain_bytes: u64,
    /// The least time for which a key of `send_once` is known.
    pub(crate) remember_millis: u64,
    /// Whether retention waits for named consumers and shares.
    pub(crate) keeps_unread: bool,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        retain_millis: u64::MAX,
        retain_bytes: RETAIN_BYTES.1,
        remember_millis: 120_000,
        keeps_unread: true,
    };

    pub(crate) fn check(&self) -> Result<(), ErrorText> {
        if !(RETAIN_BYTES.0..=RETAIN_BYTES.1).contains(&self.retain_bytes) {
            return Err("`retain_bytes` must be between 64 KiB and 1 TiB".into());
        }
        match self.retain_millis.min(self.remember_millis) {
            0 => Err("`retain` and `remember` must be longer than 0".into()),
            _ => Ok(()),
        }
    }

    /// Takes each value of `program` that exceeds both the own value and that of the `earlier` programs. So a restart does not
    /// undo an operator's change.
    pub(crate) fn raised(self, earlier: Self, program: Self) -> Self {
        fn raise<T: Ord>(own: T, earlier: T, program: T) -> T {
            if program > earlier {
                own.max(program)
            } else {
                own
            }
        }
        Self {
            retain_millis: raise(
                self.retain_millis,
                earlier.retain_millis,
                program.retain_millis,
            ),
            retain_bytes: raise(
                self.retain_bytes,
                earlier.retain_bytes,
                program.retain_bytes,
            ),
            remember_millis: raise(
                self.remember_millis,
                earlier.remember_millis,
                program.remember_millis,
            ),
            keeps_unread: raise(
                self.keeps_unread,
                earlier.keeps_unread,
                program.keeps_unread,
            ),
        }
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        SEGMENT_BYTES.min(self.retain_bytes / MIN_SEGMENTS)
    }

    pub(crate) fn tick(&self) -> Duration {
        Duration::from_millis((self.retain_millis / AGE_STEPS).clamp(TICK.0, TICK.1))
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// A number of messages beside the log, and the size of their payloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capacity {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Capacity {
    /// Whether one more message of this size fits beside the `used` room.
    pub(crate) fn admits(self, used: Self, len: usize) -> bool {
        used.count < self.count && used.bytes + len as u64 <= self.bytes
    }

    pub(crate) fn is_reached_by(self, used: Self) -> bool {
        used.count >= self.count || used.bytes >= self.bytes
    }
}

/// Adds up the time that leaders have measured with their monotonic clocks, so a jump of all wall clocks erases nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgeClock {
    /// In milliseconds.
    pub(super) now: u64,
    /// Past times, each with the last offset at that time.
    marks: VecDeque<(u64, u64)>,
}

impl AgeClock {
    /// The last offset that is older than `millis`, which must not exceed `retain`.
    pub(crate) fn older_than(&self, millis: u64) -> u64 {
        let old = self
            .marks
            .iter()
            .rfind(|(time, _)| self.now - time >= millis);
        old.map_or(0, |(_, offset)| *offset)
    }

    /// Advances the clock, and returns the last offset that is older than `retain`.
    pub(super) fn advance(&mut self, millis: u64, end: u64, retain: u64) -> u64 {
        self.now += millis.min(TICK.1);
        let now = self.now;
        if self
            .marks
            .back()
            .is_none_or(|(time, offset)| *offset < end && now - time >= retain / AGE_STEPS)
        {
            self.marks.push_back((now, end));
        }
        let old = self.marks.partition_point(|(time, _)| now - time >= retain);
        self.marks.drain(..old.saturating_sub(1));
        self.older_than(retain)
    }
}
