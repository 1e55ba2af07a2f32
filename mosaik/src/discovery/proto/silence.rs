//! Notices that the keep-alives of a connection have stopped.
//!
//! The transport sends keep-alives in any case, so this failure detector costs no traffic. It counts checks instead of
//! reading a clock: a pause of this process is no silence of the peer.

use std::time::Duration;

/// Time between two checks.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The silence of one connection.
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
