//! Tracks recent actions so that they are not repeated too soon.

use std::time::Duration;

use mosaik_base::{compact::VecMap, rt::Instant};

/// Maximum number of keys. The oldest key is evicted first.
const MAX_RECENT: usize = 4096;

/// The keys that were recorded within the last `span`.
#[derive(Debug)]
pub(super) struct Cooldown<K> {
    span: Duration,
    at: VecMap<K, Instant>,
}

impl<K: Ord + Copy> Cooldown<K> {
    pub(super) fn new(span: Duration) -> Self {
        Self {
            span,
            at: VecMap::new(),
        }
    }

    /// Starts or restarts the cooldown of `key`.
    pub(super) fn start(&mut self, key: K, now: Instant) {
        self.at.insert(key, now);
        if self.at.len() > MAX_RECENT {
            let oldest = self.at.iter().min_by_key(|(_, at)| **at);
            if let Some((oldest, _)) = oldest.map(|(key, at)| (*key, *at)) {
                self.at.remove(&oldest);
            }
        }
    }

    /// Returns the remaining cooldown of `key`, or zero.
    pub(super) fn left(&self, key: &K, now: Instant) -> Duration {
        let at = self.at.get(key);
        at.map_or(Duration::ZERO, |at| {
            (*at + self.span).saturating_duration_since(now)
        })
    }

    pub(super) fn contains(&self, key: &K, now: Instant) -> bool {
        !self.left(key, now).is_zero()
    }

    /// Removes expired keys. Call periodically.
    pub(super) fn sweep(&mut self, now: Instant) {
        let span = self.span;
        self.at.retain(|_, at| *at + span > now);
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;

    #[test]
    fn keys_expire_and_memory_is_bounded() {
        let now = rt::now();
        let span = Duration::from_secs(5);
        let mut recent = Cooldown::new(span);
        recent.start(0, now);
        assert!(recent.contains(&0, now) && !recent.contains(&1, now));
        assert_eq!(recent.left(&0, now + span / 5), span * 4 / 5);
        assert!(!recent.contains(&0, now + span));
        for key in 1..=MAX_RECENT {
            recent.start(key, now + span / 2);
        }
        assert_eq!(recent.at.len(), MAX_RECENT);
        assert!(!recent.contains(&0, now));
        recent.sweep(now + span * 2);
        assert!(recent.at.is_empty());
    }
}
