//! Whether a member is connected to a quorum of its charter, and for how long.

use std::time::Duration;

use mosaik_base::rt::Instant;

/// The duration reported for a quorum that was just reached. Zero would mean no quorum.
const JUST_NOW: Duration = Duration::from_nanos(1);

/// Whether a member is connected to a quorum of its charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumContact {
    /// Connected at this instant, when the charter had had an uninterrupted quorum for this
    /// duration.
    Yes(Instant, Duration),
    /// Not connected since this instant.
    No(Instant),
}

impl QuorumContact {
    /// Returns the updated state. `known` is the quorum duration that other members claim, from
    /// which a restarted member continues counting.
    pub(crate) fn refresh(self, now: Instant, reached: bool, known: Duration) -> Self {
        match (reached, self) {
            (false, Self::No(_)) => self,
            (false, Self::Yes(..)) => Self::No(now),
            (true, Self::No(_)) => Self::Yes(now, known.max(JUST_NOW)),
            (true, Self::Yes(at, served)) => {
                let served = served.saturating_add(now.duration_since(at));
                Self::Yes(now, served.max(known))
            }
        }
    }

    /// How long the charter has had an uninterrupted quorum. Zero if it has no quorum.
    pub(crate) fn duration(self) -> Duration {
        match self {
            Self::Yes(_, served) => served,
            Self::No(_) => Duration::ZERO,
        }
    }

    /// How long the quorum has been missing, or `None` if there is a quorum.
    pub(crate) fn lacking(self, now: Instant) -> Option<Duration> {
        match self {
            Self::Yes(..) => None,
            Self::No(since) => Some(now.duration_since(since)),
        }
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn restarted_member_adopts_claimed_duration() {
        let began = rt::now();
        let started = QuorumContact::No(began);
        // Without claims from other members, counting starts now.
        let alone = started.refresh(began, true, Duration::ZERO);
        assert_eq!(alone.duration(), JUST_NOW);
        let alone = alone.refresh(began + MINUTE, true, Duration::ZERO);
        assert_eq!(alone.duration(), MINUTE + JUST_NOW);
        // Another member claims more, then restarts as well, and claims less.
        let adopted = alone.refresh(began + MINUTE, true, DAY);
        assert_eq!(adopted.duration(), DAY);
        let adopted = adopted.refresh(began + 2 * MINUTE, true, MINUTE);
        assert_eq!(adopted.duration(), DAY + MINUTE);
    }

    #[tokio::test]
    async fn missing_quorum_is_timed_from_loss() {
        let began = rt::now();
        let served = QuorumContact::No(began).refresh(began, true, DAY);
        assert_eq!(served.lacking(began + MINUTE), None);
        let lost = served.refresh(began + MINUTE, false, DAY);
        let lost = lost.refresh(began + 2 * MINUTE, false, DAY);
        assert_eq!(lost.duration(), Duration::ZERO);
        assert_eq!(lost.lacking(began + 3 * MINUTE), Some(2 * MINUTE));
        let back = lost.refresh(began + 3 * MINUTE, true, Duration::ZERO);
        assert_eq!(back.duration(), JUST_NOW);
    }
}
