//! Notices that the keep-alives of a connection have stopped.
//!
//! The transport sends keep-alives anyway, so this failure detector costs no traffic. The detector
//! counts checks instead of reading a clock, so a pause of this process is not blamed on the peer.

use std::time::Duration;

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Tracks how long one connection has been silent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Silence {
    activity: u64,
    duration: Duration,
    reported: bool,
}

impl Silence {
    /// Returns true once for each silence that reaches `limit`. `activity` changes whenever a packet arrives.
    pub(crate) fn check(&mut self, activity: u64, limit: Duration) -> bool {
        if activity != self.activity {
            *self = Self {
                activity,
                ..Self::default()
            };
            return false;
        }
        self.duration += CHECK_INTERVAL;
        self.duration >= limit && !std::mem::replace(&mut self.reported, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_long_silence_is_reported_once() {
        let mut silence = Silence::default();
        let checks = [1, 1, 2, 2, 2, 2, 2, 3, 3, 3].into_iter().enumerate();
        let reports = checks.filter(|(_, activity)| silence.check(*activity, CHECK_INTERVAL * 2));
        assert_eq!(reports.map(|(at, _)| at).collect::<Vec<_>>(), [4, 9]);
    }
}
