//! Whether a member is connected to a quorum of its charter, and for how long.

use std::time::Duration;

use crate::rt::Instant;

/// What stands for a charter that has only just got its quorum: zero says that it has none.
const JUST_NOW: Duration = Duration::from_nanos(1);

/// Whether a member is connected to a quorum of its charter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumContact {
    /// It was at this moment. By then the charter had had one for so long, without a break.
    Yes(Instant, Duration),
    /// It has not been since then.
    No(Instant),
}

impl QuorumContact {
    /// How it is now. `known` is for how long the charter has had a quorum by what other members claim: one that was
    /// restarted goes on from there.
    pub(crate) fn look(self, now: Instant, reached: bool, known: Duration) -> Self {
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

    /// For how long the charter has had a quorum without a break; zero if it has none.
    pub(crate) fn duration(self) -> Duration {
        match self {
            Self::Yes(_, served) => served,
            Self::No(_) => Duration::ZERO,
        }
    }

    /// For how long it has had none, if it has none.
    pub(crate) fn lacking(self, now: Instant) -> Option<Duration> {
        match self {
            Self::Yes(..) => None,
            Self::No(since) => Some(now.duration_since(since)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn restarted_member_goes_on_from_what_the_others_saw() {
        let began = rt::now();
        let started = QuorumContact::No(began);
        // Alone, it knows of no time before.
        let alone = started.look(began, true, Duration::ZERO);
        assert_eq!(alone.duration(), JUST_NOW);
        let alone = alone.look(began + MINUTE, true, Duration::ZERO);
        assert_eq!(alone.duration(), MINUTE + JUST_NOW);
        // Another member claims more, then restarts as well, and claims less.
        let told = alone.look(began + MINUTE, true, DAY);
        assert_eq!(told.duration(), DAY);
        let told = told.look(began + 2 * MINUTE, true, MINUTE);
        assert_eq!(told.duration(), DAY + MINUTE);
    }

    #[tokio::test]
    async fn lack_of_a_quorum_lasts_from_its_loss_on() {
        let began = rt::now();
        let served = QuorumContact::No(began).look(began, true, DAY);
        assert_eq!(served.lacking(began + MINUTE), None);
        let lost = served.look(began + MINUTE, false, DAY);
        let lost = lost.look(began + 2 * MINUTE, false, DAY);
        assert_eq!(lost.duration(), Duration::ZERO);
        assert_eq!(lost.lacking(began + 3 * MINUTE), Some(2 * MINUTE));
        let back = lost.look(began + 3 * MINUTE, true, Duration::ZERO);
        assert_eq!(back.duration(), JUST_NOW);
    }
}
