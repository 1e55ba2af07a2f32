//! Runs each entry on the leader's draft, and makes its [`Seal`].
//!
//! The draft must have run exactly the entries of the log. So the proposal names the entry that it has to follow, and
//! openraft rejects it anywhere else. After a rejection, a change of the membership or a panic, the leader waits until
//! its replica has shown the whole log, and clones the state again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    compact::VecSet,
    rt::{self, Instant},
};
use tracing::{debug, error};

use super::drafts::Drafts;
use crate::{
    common::guard::dropping,
    machine::{Draft, DraftError, Entry, Item, ItemReply, Machine, recorder::Recorder},
    message::result::SubmitError,
    proto::{
        log_id::LogId,
        seal::{Failure, FiredTimer, Mark, Outcome, Seal, SealedBy},
    },
    raft::{Applied, Node, Role},
};

/// After a run that took this long, the next one gets its own thread. Otherwise the draft and the replica could
/// occupy both threads of a small machine, and delay the heartbeats.
const SLOW_RUN: Duration = Duration::from_millis(10);
/// Clones after panics may take a tenth of the leader's time.
const TIME_PER_CLONE: u32 = 10;
/// How far the clones may run ahead of that rate before a method is held back.
const BURST: Duration = Duration::from_secs(1);

/// An entry that is ready for the log.
pub(super) struct Sealed {
    pub(super) bytes: Bytes,
    /// `None` for a state without a draft.
    pub(super) drafted: Option<Drafted>,
}

/// The replies from the draft's run of an entry, and the place in the log that the run has assumed.
pub(super) struct Drafted {
    /// The entry that this one has to follow.
    pub(super) after: LogId,
    pub(super) replies: Vec<ItemReply>,
    /// The proposer sets this if the entry may not have entered the log.
    pub(super) is_spoiled: Arc<AtomicBool>,
}

/// The proposer's access to the draft.
pub(crate) struct Sealer {
    pub(super) drafts: Arc<Drafts>,
    node: Node,
    applied: Applied,
    /// Decodes commands.
    checker: Arc<Machine>,
    by: SealedBy,
    was_slow: bool,
    /// The time of the last clone.
    clone_time: Duration,
    /// The time until which the clones so far have used up their share.
    spent_until: Instant,
    /// The methods that have failed since the share was last free.
    failed: VecSet<u64>,
}

impl Sealer {
    pub(crate) fn new(
        drafts: Arc<Drafts>,
        node: Node,
        applied: Applied,
        checker: Arc<Machine>,
        by: SealedBy,
    ) -> Self {
        Self {
            drafts,
            node,
            applied,
            checker,
            by,
            was_slow: false,
            clone_time: Duration::ZERO,
            spent_until: rt::now(),
            failed: VecSet::new(),
        }
    }

    /// Waits until the next entry can be sealed. The caller must hold the [append lock](Drafts::append_lock).
    pub(super) async fn prepare(&mut self) -> Result<(), SubmitError> {
        if self.recorder().is_behind() {
            Box::pin(self.until_copied()).await?;
        }
        if !self.checker.is_drafted() {
            return Ok(());
        }
        // A proposal that is rejected costs a clone, so a leader without a majority finds that out first.
        self.node.confirm_lead().await?;
        let term = self.node.term();
        let usable = self.drafts.facts();
        let usable =
            usable.filter(|facts| facts.last.term == term && !facts.is_spoiled.load(Relaxed));
        match usable {
            None => Box::pin(self.clone_state()).await,
            // If the draft is the only holder of an outcome, it must not run past that entry before it is saved.
            Some(facts) if self.drafts.has_differed_in(term) => {
                Box::pin(self.drafts.discard_if_rejected(&self.node)).await;
                match self.drafts.facts() {
                    Some(_) => Box::pin(self.until_shown(facts.last)).await,
                    None => Box::pin(self.clone_state()).await,
                }
            }
            Some(_) => Ok(()),
        }
    }

    /// Whether an item must wait, because one of its methods has just failed, and the leader has no time for more clones.
    pub(super) fn holds_back(&mut self, item: &Item) -> bool {
        if self.failed.is_empty() {
            return false;
        }
        if self.spent_until <= rt::now() + BURST {
            self.failed = VecSet::new();
            return false;
        }
        let methods = self.checker.methods(item);
        methods.iter().any(|method| self.failed.contains(method))
    }

    /// Seals an entry. After a failed call, `hold_back` gets the position of each later item that is taken out of the entry.
    pub(super) async fn seal(
        &mut self,
        mut entry: Entry,
        mark: Option<Mark>,
        mut hold_back: impl FnMut(usize),
    ) -> Result<Sealed, SubmitError> {
        let mut seal = Seal {
            by: self.by,
            failures: Vec::new(),
            outcome: None,
            mark,
            fired: Vec::new(),
        };
        let mut bytes = entry.encode().map_err(malformed)?;
        if !self.checker.is_drafted() {
            if mark.is_some() {
                bytes = Entry::sealed(&bytes, &seal).map_err(malformed)?;
            }
            let drafted = None;
            return Ok(Sealed { bytes, drafted });
        }
        // Each round finds a failure in an item that had none, or at an earlier command of that item.
        loop {
            let failure = match self.run(&bytes, &seal.failures).await {
                Ok((outcome, fired, drafted)) => {
                    seal.outcome = Some(outcome);
                    seal.fired = fired;
                    let bytes = Entry::sealed(&bytes, &seal).map_err(malformed)?;
                    let drafted = Some(drafted);
                    return Ok(Sealed { bytes, drafted });
                }
                Err(DraftError::Failed(failure)) => failure,
                Err(DraftError::Fatal(fatal)) => {
                    error!(%fatal, "the leader cannot run an entry, so it rejects the entry's calls");
                    return Err(SubmitError::Malformed);
                }
            };
            let failed = failure.item as usize;
            let methods = self.checker.methods(&entry.items[failed]);
            let method = methods.get(failure.command as usize).copied();
            seal.failures.retain(|known| known.item != failure.item);
            seal.failures.push(failure);

            Box::pin(self.clone_state()).await?;
            self.charge(self.clone_time, method);
            // The failures refer to items by position, so only the items behind all of them may go.
            let last_failed = seal.failures.iter().map(|known| known.item as usize).max();
            for position in (last_failed.unwrap_or(failed) + 1..entry.items.len()).rev() {
                if self.holds_back(&entry.items[position]) {
                    entry.items.remove(position);
                    hold_back(position);
                }
            }
            bytes = entry.encode().map_err(malformed)?;
        }
    }

    /// Counts the time that a failure of `method` has cost the other callers.
    fn charge(&mut self, cost: Duration, method: Option<u64>) {
        self.spent_until = self.spent_until.max(rt::now()) + cost * TIME_PER_CLONE;
        self.failed.extend(method);
    }

    /// Runs an entry on the draft. After an error, there is no draft.
    async fn run(
        &mut self,
        entry: &Bytes,
        failures: &[Failure],
    ) -> Result<(Outcome, Vec<FiredTimer>, Drafted), DraftError> {
        let mut draft = self.drafts.take();
        let after = draft.as_ref().and_then(Draft::last);
        let after = after
            .expect("the proposer prepares a draft, and holds the append lock until it has run");
        let id = LogId {
            index: after.index + 1,
            ..after
        };
        let entry = entry.clone();
        let failures = failures.to_vec();
        let run = move |draft: &mut Option<Draft>| {
            let draft = draft.as_mut().expect("only the stand-in is empty");
            let began = rt::now();
            (draft.run(id, &entry, &failures), began.elapsed())
        };
        let (ran, took) = match self.was_slow {
            true => Box::pin(rt::lend(&mut draft, None, run)).await,
            false => run(&mut draft),
        };
        self.was_slow = took >= SLOW_RUN;
        match (ran, draft) {
            (Ok((outcome, replies)), Some(mut draft)) => {
                let fired = draft.take_fired();
                let drafted = Drafted {
                    after,
                    replies,
                    is_spoiled: self.drafts.put(draft, id),
                };
                Ok((outcome, fired, drafted))
            }
            (Ok(_), None) => unreachable!("a lent draft comes back"),
            (Err(error), torn) => {
                dropping(|| drop(torn));
                self.drafts.discard();
                Err(error)
            }
        }
    }

    /// Replaces the draft with a clone of the replica's state at the end of the log.
    async fn clone_state(&mut self) -> Result<(), SubmitError> {
        let end = self
            .node
            .log_end()
            .await
            .map_err(|_| SubmitError::Stopped)?;
        let status = self.node.status().borrow().clone();
        let is_own = |end: &LogId| status.role == Role::Leader && end.term == status.term;
        let Some(end) = end.filter(is_own) else {
            let leader = status.leader.filter(|_| status.role != Role::Leader);
            return Err(SubmitError::NotLeader { leader });
        };
        self.until_shown(end).await?;
        // The replica has all that the old draft had, and the leader must not hold the state three times.
        self.drafts.discard();
        self.recorder().set_drafted_term(end.term);
        let began = rt::now();
        let cloned = self.node.draft().await.map_err(|_| SubmitError::Stopped)?;
        self.clone_time = began.elapsed();
        debug!(took = ?self.clone_time, "the leader has cloned its state for a draft");
        self.recorder()
            .set_clone_failure(cloned.as_ref().err().cloned());
        match cloned {
            Ok(draft) if draft.last() == Some(end) => {
                self.drafts.put(draft, end);
                Ok(())
            }
            // Another leader has continued the log.
            Ok(_) => Err(SubmitError::NotLeader { leader: None }),
            Err(_) => Err(SubmitError::Busy),
        }
    }

    async fn until_shown(&mut self, last: LogId) -> Result<(), SubmitError> {
        let applied = self.applied.clone();
        loop {
            tokio::select! {
                biased;
                () = applied.visible().wait_for(last.index) => return Ok(()),
                () = self.node.leads_no_longer() => return Err(SubmitError::NotLeader { leader: None }),
                () = applied.recorder().until(|standing| standing.behind.is_some()) => {}
            }
            self.until_copied().await?;
        }
    }

    /// Waits until the replica is no longer behind. If no copy comes, the callers must learn that nothing has run.
    async fn until_copied(&mut self) -> Result<(), SubmitError> {
        let began = rt::now();
        let patience = self.node.timing().election_max * 2;
        let copied = self.recorder().until(|standing| standing.behind.is_none());
        let copied = rt::timeout(patience, copied).await;
        if let Some(method) = self.recorder().suspect() {
            self.charge(began.elapsed(), Some(method));
        }
        copied.map_err(|_| SubmitError::Busy)
    }

    fn recorder(&self) -> &Recorder {
        self.applied.recorder()
    }
}

fn malformed(error: impl std::fmt::Display) -> SubmitError {
    debug!(%error, "an entry cannot be encoded");
    SubmitError::Malformed
}
