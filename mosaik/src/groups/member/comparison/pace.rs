//! Decides when a replica records a point besides the regular points under load.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::{
    groups::{
        machine::{
            Machine,
            recorder::{Position, REST, Recorder, Wish},
            state::DIGEST_EVERY,
        },
        proto::comparison::Reports,
    },
    rt::{self, Instant, lock},
};

/// How long the log must rest before a burst counts as ended.
const IDLE: Duration = Duration::from_millis(250);
/// A copy of the state is in vain if a command arrives meanwhile. So the log must first rest for this multiple of a copy's time.
const IDLE_PER_COPY: u32 = 10;
/// Maximum time between the points of a group whose bursts follow each other closely.
const MAX_GAP: Duration = Duration::from_secs(16);
/// The mean time between two such points of all groups of a node.
const SPACING: Duration = Duration::from_millis(250);
/// How far a node may run ahead of that rate.
const BURST: Duration = Duration::from_secs(1);

/// Gives the groups of a node their turns to record a point. Each point costs an exchange with all peers.
///
/// Without the turns, the row "100 groups, a command a second each" takes 12 % more processor time than
/// with them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Turns(Arc<Mutex<Option<Instant>>>);

impl Turns {
    /// Returns the time of the next free turn.
    fn reserve(&self) -> Instant {
        let now = rt::now();
        let mut taken = lock(&self.0);
        let next = taken.map_or(now, |taken| taken.max(now));
        *taken = Some(next + SPACING);
        now + next.duration_since(now).saturating_sub(BURST)
    }
}

/// The times of a replica's last points, and of its next points.
pub(super) struct Pace {
    recorder: Arc<Recorder>,
    /// Shares the replica's state.
    checker: Arc<Machine>,
    /// The last applied index, and when the review first saw it.
    seen: (Option<u64>, Instant),
    /// The indices of the last point and of the last attempt to digest the state.
    done: (Option<u64>, Option<u64>),
    /// The earliest times of the next point and of the next digest of the state.
    due: (Instant, Instant),
    /// The time between points. It grows while bursts follow each other closely.
    gap: Duration,
    turns: Turns,
    /// The turn that this replica has reserved.
    turn: Option<Instant>,
}

impl Pace {
    pub(super) fn new(recorder: Arc<Recorder>, checker: Arc<Machine>, turns: Turns) -> Self {
        let now = rt::now();
        Self {
            recorder,
            checker,
            seen: (None, now),
            done: (None, None),
            due: (now, now),
            gap: IDLE,
            turns,
            turn: None,
        }
    }

    /// The index of the first entry that the review has not seen.
    pub(super) fn next_index(&self) -> u64 {
        self.seen.0.map_or(0, |index| index + 1)
    }

    /// Whether the last burst has ended.
    pub(super) fn is_resting(&self) -> bool {
        self.seen.1.elapsed() >= IDLE
    }

    /// Records the points that peers have or want, and a point at the end of a burst. Returns the time
    /// at which a point may be due. Without `has_states`, no point digests the state.
    pub(super) async fn record(
        &mut self,
        position: Position,
        peers: &Reports,
        wanted: Option<u64>,
        has_states: bool,
    ) -> Option<Instant> {
        let mut requests: Vec<_> = wanted
            .map(|index| (index, Wish::State))
            .into_iter()
            .collect();
        let copies = self.recorder.copy_budget();
        for report in peers.values() {
            let states = report.last_state().map(|point| point.index);
            requests.extend(report.wanted.map(|index| (index, Wish::State)));
            requests.extend(states.map(|index| (index, Wish::AffordableState)));
            requests.extend(report.points.last().map(|point| (point.index, Wish::Point)));
        }
        let mut requested = None;
        for (index, wish) in requests {
            let possible = if has_states { wish } else { Wish::Point };
            self.recorder.want(index, possible);
            let has_state = copies.grants(wish);
            requested = requested.max((Some(index) == position.index).then_some(has_state));
        }
        let now = rt::now();
        if self.seen.0 != position.index {
            self.seen = (position.index, now);
        }
        let index = position.index?;
        let lacks_point = self.done.0 != Some(index);
        let lacks_state = self.done.1 != Some(index) && has_states;
        let rested = self.seen.1 + IDLE;
        let state_due = rested
            .max(self.due.1)
            .max(self.seen.1 + copies.last * IDLE_PER_COPY)
            .max(copies.due.unwrap_or(rested));
        let due = match (position.has_history, lacks_point, lacks_state) {
            (true, true, _) => Some(rested.max(self.due.0)),
            (true, false, true) => Some(state_due),
            _ => None,
        };
        let due = due.map(|due| match due <= now && requested.is_none() {
            true => *self.turn.get_or_insert_with(|| self.turns.reserve()),
            false => due,
        });
        let is_due = due.is_some_and(|due| due <= now);
        let has_state = lacks_state && (requested == Some(true) || is_due && state_due <= now);
        if has_state || lacks_point && (is_due || requested.is_some()) {
            // A peer's point replaces a turn that is near. A later turn stays, so that each group holds one at most.
            self.turn.take_if(|turn| *turn <= now + BURST);
            let recorder = self.recorder.clone();
            let checker = self.checker.clone();
            rt::blocking(move || recorder.capture(index, has_state.then_some(&*checker))).await;
            // If an entry came between, the capture wakes nobody.
            self.seen.1 = rt::now();
            return Some(self.seen.1 + IDLE);
        }
        (rested > now).then_some(rested).or(due)
    }

    /// Delays the next digest of the state, after the digest at `index` has taken `cost`.
    pub(super) fn digested(&mut self, index: u64, cost: Duration) {
        (self.done.1, self.due.1) = (Some(index), rt::now() + cost * REST);
    }

    /// Delays the next point, after the point at `index`.
    pub(super) fn recorded(&mut self, index: u64) {
        // The points under load have their own limit, and must not delay the point after a burst.
        if self.done.0.replace(index) == Some(index) || index.is_multiple_of(DIGEST_EVERY) {
            return;
        }
        let now = rt::now();
        self.gap = match now < self.due.0 + self.gap {
            true => (self.gap * 2).min(MAX_GAP),
            false => IDLE,
        };
        self.due.0 = now + self.gap;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn turns_are_spaced_after_a_burst() {
        let turns = Turns::default();
        for _ in 0..2 {
            let now = rt::now();
            let waits = [(); 7].map(|()| turns.reserve().duration_since(now).as_millis());
            assert_eq!(waits, [0, 0, 0, 0, 0, 250, 500]);
            rt::sleep(Duration::from_secs(60)).await;
        }
    }
}
