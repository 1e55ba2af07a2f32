//! Sets the [marks](Mark) at which replicas compare a state that is too large for a digest in each seal.
//!
//! A mark takes two entries, which under load are entries that carry commands anyway. The first makes each replica
//! digest a clone of its state, and the second brings the leader's digest.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, Instant, lock};
use tokio::sync::Notify;
use tracing::debug;

use super::{
    drafts::Drafts,
    proposer::{InFlight, Proposer, ask},
    supported_commands::SupportedCommands,
};
use crate::{
    machine::{Item, recorder::REST, state::DIGEST_EVERY},
    message::result::SubmitError,
    proto::{log_id::LogId, seal::Mark},
    raft::{Applied, Node, Role},
};

/// The time from a command to the mark that covers it, and the least time between two marks.
const DELAY: Duration = Duration::from_millis(250);
/// Maximum time between the marks of a group whose commands follow each other closely.
const MAX_GAP: Duration = Duration::from_secs(16);
/// The mean time between two such marks of all groups of a node.
const SPACING: Duration = Duration::from_millis(250);
/// How far a node may run ahead of that rate.
const BURST: Duration = Duration::from_secs(1);

/// Gives the groups of a node their turns to set a mark, so that many large groups cost no more entries than a few.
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

/// Sets the marks of one member while it leads.
#[derive(Debug)]
pub(crate) struct Marker {
    pub(crate) node: Node,
    pub(crate) applied: Applied,
    pub(crate) gate: Arc<SupportedCommands>,
    pub(crate) proposer: Proposer,
    /// `None` for a state whose commands are the library's own.
    pub(crate) drafts: Option<Arc<Drafts>>,
    pub(crate) turns: Turns,
    /// Notified when a member has run commands of another build, or an operator has found a difference.
    pub(crate) wanted: Arc<Notify>,
    /// The entry of the last mark. It is locked while a mark is set.
    pub(crate) last: tokio::sync::Mutex<u64>,
}

impl Marker {
    /// Runs until the task is cancelled.
    pub(crate) async fn run(self: Arc<Self>) {
        let recorder = self.applied.recorder();
        let mut gap = DELAY;
        let mut marked_at = rt::now();
        loop {
            let is_urgent = tokio::select! {
                biased;
                () = self.wanted.notified() => true,
                () = self.until_due(marked_at + gap) => false,
            };
            // Even an urgent mark keeps the digests within their share of a core.
            let rested = marked_at + DELAY.max(recorder.cost() * REST);
            rt::sleep_until(rested).await;
            // The marks of a hand-over count too. Otherwise a command that has waited for the last of them and for the
            // successor's draft could wait for a further digest.
            recorder.until_rested().await;
            if let Err(error) = self.mark(is_urgent).await {
                debug!(?error, "no mark was set");
            }
            gap = match rt::now() < marked_at + gap * 2 + DELAY {
                true => (gap * 2).min(MAX_GAP),
                false => DELAY,
            };
            marked_at = rt::now();
        }
    }

    /// Sets a mark, and returns the entry that brings the leader's digest. A state without a digest needs no such entry.
    pub(crate) async fn mark(&self, is_urgent: bool) -> Result<Option<LogId>, SubmitError> {
        let recorder = self.applied.recorder();
        let mut last = self.last.lock().await;
        if recorder.is_unstable() {
            return Ok(None);
        }
        let at = self.submit(Mark::Set { is_urgent }).await?;
        *last = at.index;
        // A mark digests the replica. Only a follower's failed mark would reveal that the draft has drawn other values.
        let membership = self.node.status().borrow().membership.clone();
        if let Some(drafts) = &self.drafts
            && membership.is_some_and(|membership| membership.members().len() == 1)
        {
            drafts.spoil();
        }
        // The replica has skipped the mark if a copy has covered that entry, or if it has no time for a clone.
        let mut open = recorder.open_marks().into_iter();
        let own = open.find(|mark| mark.capture.point.index == at.index);
        let own = own.ok_or(SubmitError::Busy)?;
        let Some(state) = recorder.digest(&own.capture).await else {
            return Ok(None);
        };
        let index = at.index;
        self.submit(Mark::Value { index, state }).await.map(Some)
    }

    /// Waits until this member leads, and commands have changed a state that no seal has a digest of.
    async fn until_due(&self, earliest: Instant) {
        let mut progress = self.applied.watch();
        let mut seen = *self.last.lock().await;
        loop {
            // `applied` keeps the channel open.
            drop(progress.wait_for(|now| now.last_command > Some(seen)).await);
            // The pause also spares a busy member a wake-up for each entry.
            rt::sleep(DELAY).await;
            seen = progress.borrow().last_command.unwrap_or(seen);
            if self.is_needed(seen).await {
                break;
            }
        }
        let copies_due = self.applied.recorder().copy_budget().due;
        rt::sleep_until(earliest.max(copies_due.unwrap_or(earliest))).await;
        rt::sleep_until(self.turns.reserve()).await;
    }

    async fn is_needed(&self, last_command: u64) -> bool {
        let unmarked = last_command.saturating_sub(*self.last.lock().await);
        let is_worth_entries = match &self.drafts {
            Some(drafts) => unmarked > 0 && drafts.facts().is_some_and(|facts| !facts.is_small),
            // No build changes the library's commands, so such a state is compared only now and then.
            None => unmarked >= DIGEST_EVERY,
        };
        is_worth_entries && self.node.status().borrow().role == Role::Leader
    }

    async fn submit(&self, mark: Mark) -> Result<LogId, SubmitError> {
        let mut admitted = self.gate.admit_known(Item::NOTHING)?;
        admitted.mark = Some(mark);
        let sent = ask(|reply_to| self.proposer.enqueue(admitted, reply_to)).await;
        let (at, _) = InFlight::from(sent).await?;
        Ok(at)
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
