//! The deadlines at which the driver takes a turn without an event.
//!
//! Some concerns know when their next step is due. Others wait for a fact whose change sends no event, such as the end of
//! a lookup or the silence of a peer. They ask for a turn after a short interval, but only while they wait. So an idle
//! group costs one turn in ten seconds.

use std::time::Duration;

/// The interval of a wait that holds up calls or a shutdown.
pub(super) const URGENT: Duration = Duration::from_millis(20);
/// The interval of a wait that is measured in seconds.
pub(super) const ROUTINE: Duration = Duration::from_secs(1);
/// The longest time between two turns.
pub(super) const IDLE: Duration = Duration::from_secs(10);

/// A reason for a turn that no event announces. Every turn runs all steps, whichever deadline has caused it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deadline {
    /// A timer of the founding protocol fires, or the wait for a holder of the group's data ends.
    Founding,
    /// Founding waits for peers or lookups, whose answers show only in the catalog.
    PeerAnswers,
    /// Assent waits for the end of the search for other writers.
    Search,
    /// Calls wait for a switch of the types that has no delay.
    Switch,
    /// The quiesce protocol has a step to take.
    Quiesce,
    /// The judgement of the members' health may change.
    Health,
    /// This member stops, and waits for its successor, its removal or its last commit.
    Departure,
    /// The group is not quiesced. The timeouts of a busy or unsettled member, such as the retries of a repair and the
    /// delays of membership changes, have no deadline of their own, and are checked at this one.
    Awake,
    /// This leader has quiesced without a member, which may return or become due for removal.
    Absence,
    /// The quorum is lost, so a recovery may become due.
    Recovery,
    /// The election timeouts are stretched, and may be due to shrink.
    Stretch,
    /// Nothing is expected. The turn keeps the status of a quiesced group fresh.
    Idle,
}

impl Deadline {
    pub(super) const ALL: [Self; 12] = [
        Self::Founding,
        Self::PeerAnswers,
        Self::Search,
        Self::Switch,
        Self::Quiesce,
        Self::Health,
        Self::Departure,
        Self::Awake,
        Self::Absence,
        Self::Recovery,
        Self::Stretch,
        Self::Idle,
    ];
}
