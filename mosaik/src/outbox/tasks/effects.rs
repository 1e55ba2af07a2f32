//! Runs the effects of an outbox, and commits their outputs.
//!
//! A *job* is one call of the effect with all its retries. A call keeps its slot until its messages are removed. If there is only one slot,
//! the job also keeps it during a back-off. A new leader then repeats at most the last job, and the outside world sees the messages in order.

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::{
    error_text::ErrorText,
    rt::{self, lock, watch},
};
use tokio::sync::{Semaphore, SemaphorePermit};
use tracing::warn;

use super::{
    setbacks::Setbacks,
    turn::{OwnOutbox, RETRY, Trouble},
};
use crate::{
    groups::{
        GroupError, Groups, number,
        turns::{HAND_OVER, Outage, announce_end, caught, to_next_voter},
    },
    outbox::{
        fields::{Effect, Then},
        message::{
            Change, Done, FAILURE, Failure, GIVE_UP, LastError, culprit, pair_outputs,
            then_arguments, timed_out,
        },
        state::{
            failures::Failures,
            ledger::{Kept, Ledger, Mark},
            position::{Block, Position},
            queue::Queue,
            retries::{FailedCall, GivenUp, NextTry, Try},
        },
    },
};

/// The most messages in a back-off, beyond those that the slots could hold. This also limits the calls to a system that is down.
const MAX_RESTING: usize = 1024;
/// The interval at which a long back-off checks whether an operator has skipped its messages.
const SKIP_CHECK: Duration = Duration::from_secs(1);
const OVERSIZED: &str = "deploy an effect with a smaller output, which then runs again";

pub(super) struct Effects<'a> {
    outbox: &'a OwnOutbox<'a>,
    effect: &'static Effect,
    slots: Semaphore,
    setbacks: Mutex<Setbacks>,
    /// Whether the failures since the last success may be this node's fault.
    is_suspect: watch::Sender<bool>,
    /// An outage that has ended, until its end is announced to the other voters.
    ended_outage: watch::Sender<Option<Outage>>,
}

impl<'a> Effects<'a> {
    pub(super) fn new(outbox: &'a OwnOutbox<'a>, effect: &'static Effect) -> Self {
        Self {
            outbox,
            effect,
            slots: Semaphore::new(effect.concurrency.min(Semaphore::MAX_PERMITS)),
            setbacks: Mutex::new(Setbacks::new(outbox.turn.control.is_unfit())),
            is_suspect: watch::Sender::new(false),
            ended_outage: watch::Sender::new(None),
        }
    }

    pub(super) async fn run(&self) {
        futures::join!(
            self.run_jobs(),
            self.yield_lead(),
            self.announce_recoveries(),
            self.follow_recoveries()
        );
    }

    /// Lets another voter lead whenever this node becomes suspect.
    async fn yield_lead(&self) {
        let turn = self.outbox.turn;
        let mut changes = self.is_suspect.subscribe();
        loop {
            // `self` owns the sender, so the channel stays open.
            drop(changes.wait_for(|is_suspect| *is_suspect).await);
            let hand_over = async {
                warn!(
                    group = turn.group.name(),
                    outbox = self.outbox.name,
                    "all effects of an outbox fail on this node, which therefore avoids the lead"
                );
                turn.control.set_unfit(true);
                rt::sleep(HAND_OVER).await;
                // The other voters avoid the lead too. If this node has worked since they failed, their cause has gone.
                if lock(&self.setbacks).has_succeeded() {
                    to_next_voter(turn.group.joined().shared.clone()).await;
                }
            };
            let calls = &turn.group.joined().shared.task_state.outside_calls;
            tokio::select! {
                biased;
                // A call that was still running has succeeded, so nothing needs to pause any longer.
                () = changes.wait_for(|is_suspect| !*is_suspect).map(drop) => continue,
                () = calls.pause_in_stages(turn.group.name(), Some(self.outbox.at), hand_over) => {}
            }
            drop(changes.wait_for(|is_suspect| !*is_suspect).await);
        }
    }

    /// Lets the other voters lead again after each outage.
    async fn announce_recoveries(&self) {
        let turn = self.outbox.turn;
        let task = turn.fields.outboxes[self.outbox.at].field.label.name;
        let mut changes = self.ended_outage.subscribe();
        while changes.wait_for(Option::is_some).await.is_ok() {
            if let Some(outage) = self.ended_outage.send_replace(None) {
                announce_end(&turn.group, task, outage).await;
            }
        }
    }

    /// Ends this outbox's mark together with the outage of another outbox, if this outbox is empty.
    ///
    /// It may have given up all its messages, and then has no success of its own for a long time.
    async fn follow_recoveries(&self) {
        let shared = &self.outbox.turn.group.joined().shared;
        let mut ends = shared.task_state.outage_ends.subscribe();
        while ends.changed().await.is_ok() {
            let is_empty = |queue: &dyn Queue| queue.ledger().marks.is_empty();
            if self.outbox.read(is_empty).await {
                self.set_fit();
                // If the outbox has worked here all along, the other voters' failures were their own.
                if let Some(outage) = lock(&self.setbacks).end_outage() {
                    self.ended_outage.send_replace(Some(outage));
                }
            }
        }
    }

    fn set_fit(&self) {
        self.is_suspect.send_if_changed(false);
        self.outbox.turn.control.set_unfit(false);
    }

    async fn run_jobs(&self) {
        let in_slots = self.effect.concurrency.saturating_mul(self.effect.batch);
        let mut jobs = FuturesUnordered::<BoxFuture<'_, Vec<Position>>>::new();
        let mut taken = BTreeSet::new();
        loop {
            let has_room = taken.len() < in_slots.saturating_add(MAX_RESTING);
            let (job, slot) = tokio::select! {
                biased;
                Some(job) = jobs.next() => (job, None),
                (job, slot) = self.next_start(&taken), if has_room => (job, Some(slot)),
            };
            match slot {
                Some(slot) => {
                    taken.extend(job.iter().map(|position| position.number));
                    jobs.push(self.work(job, slot).boxed());
                }
                None => {
                    lock(&self.setbacks).clear(self.outbox, job[0].number);
                    for position in job {
                        taken.remove(&position.number);
                    }
                }
            }
        }
    }

    /// Waits for a new job and its slot. New jobs and retries get the slots in the order in which they have asked.
    async fn next_start(&self, taken: &BTreeSet<u64>) -> (Vec<Position>, SemaphorePermit<'_>) {
        let next = |queue: &dyn Queue| self.next_job(queue.ledger(), taken);
        loop {
            self.outbox.until(next).await;
            let slot = self.slot().await;
            // A batch may have grown meanwhile.
            if let Some(job) = self.outbox.read(next).await {
                return (job, slot);
            }
        }
    }

    async fn slot(&self) -> SemaphorePermit<'_> {
        let slot = self.slots.acquire().await;
        slot.expect("the semaphore is never closed")
    }

    /// The oldest messages that no job has. Either all of them have a stored output, or none.
    fn next_job(&self, ledger: &Ledger, taken: &BTreeSet<u64>) -> Option<Vec<Position>> {
        let is_kept = |position: &Position| ledger.output(*position).is_some();
        let free = ledger
            .marks
            .iter()
            .map(|mark| mark.position)
            .filter(|position| !taken.contains(&position.number));
        if ledger.head.block.is_some() {
            return None;
        }
        let first = free.clone().next()?;
        Some(
            free.take(self.effect.batch)
                .take_while(|position| is_kept(position) == is_kept(&first))
                .collect(),
        )
    }

    async fn work<'s>(
        &'s self,
        job: Vec<Position>,
        mut slot: SemaphorePermit<'s>,
    ) -> Vec<Position> {
        let first = job[0].number;
        // The failed calls of this turn. Without a limit, the group stores none.
        let mut failed = 0;
        let mut first_failure = None;
        let mut last_error = None;
        let mut named_delay = None;
        loop {
            let left = self
                .outbox
                .read(|queue| standings(queue.ledger(), &job))
                .await;
            if left.is_empty() {
                return job;
            }
            if self.give_up(first, &left, last_error.as_deref()).await {
                continue;
            }
            let pause = self.pause(&left, failed, named_delay);
            if !pause.is_zero() {
                if failed == 0 {
                    let why =
                        format!("the effect of message {first} has failed on an earlier leader");
                    lock(&self.setbacks).post(self.outbox, first, Trouble::Down(why));
                }
                slot = self.back_off(&job, pause, slot).await;
            }
            let stored = left.iter().map(|(_, failures)| failures.count).max();
            let number = Try(stored.unwrap_or(0).max(failed).saturating_add(1));
            let Err(call) = self.call(&job, number, &left).await else {
                return job;
            };
            failed = number.0;
            last_error = Some(call.error);
            named_delay = call.delay;
            if named_delay.is_some() {
                // The outside system has answered, so this node reaches it. Another leader would also ignore the delay.
                lock(&self.setbacks).acquit();
                continue;
            }
            let since = *first_failure.get_or_insert_with(rt::now);
            let is_suspect = lock(&self.setbacks).on_failure(since);
            if is_suspect && self.has_other_voters() {
                self.is_suspect.send_if_changed(true);
            }
        }
    }

    fn has_other_voters(&self) -> bool {
        let members = self.outbox.turn.group.members();
        members.iter().filter(|member| member.voter).count() > 1
    }

    /// The pause before the next call for these messages.
    fn pause(&self, messages: &[Standing], failed: u32, named_delay: Option<Duration>) -> Duration {
        let retries = self.effect.retries.with_delay(named_delay);
        let group = &self.outbox.turn.group;
        let now = || {
            let time = Groups::of_member(group).and_then(|groups| groups.time_of(group.id()));
            time.unwrap_or_else(rt::unix_millis)
        };
        let pauses = messages.iter().map(|&(mark, stored)| match failed {
            0 if stored.count == 0 => Duration::ZERO,
            0 => retries.rest_of_pause(mark.sent, stored, now()),
            count => retries.pause(mark.sent, Failures { count, ..stored }),
        });
        let pause = pauses.max().unwrap_or_default();
        if pause.is_zero() || named_delay.is_some() {
            return pause;
        }
        // The jobs that have failed together must not all return together.
        pause + rt::jitter(pause / 8)
    }

    /// Waits for the end of a pause, and returns a slot for the next call.
    async fn back_off<'s>(
        &'s self,
        job: &[Position],
        pause: Duration,
        slot: SemaphorePermit<'s>,
    ) -> SemaphorePermit<'s> {
        let kept = (self.effect.concurrency == 1).then_some(slot);
        let skipped = async {
            loop {
                rt::sleep(SKIP_CHECK).await;
                let has_ended = |queue: &dyn Queue| standings(queue.ledger(), job).is_empty();
                if self.outbox.read(has_ended).await {
                    return;
                }
            }
        };
        // Either end of the wait leads to the next call, which finds the messages that are left.
        let _ = rt::timeout(pause, skipped).await;
        match kept {
            Some(slot) => slot,
            None => self.slot().await,
        }
    }

    /// Calls the effect once, and commits the result. `Ok` means that the job is done.
    async fn call(
        &self,
        job: &[Position],
        number: Try,
        messages: &[Standing],
    ) -> Result<(), FailedCall> {
        let turn = self.outbox.turn;
        let first = job[0].number;
        // An orderly hand-over and a shutdown wait for these guards, so neither repeats an effect.
        let calls = &turn.group.joined().shared.task_state.outside_calls;
        let _outside = calls.begin(self.outbox.at).await;
        let Some(_step) = turn.control.step() else {
            return std::future::pending().await;
        };
        let timeout = self.effect.timeout;
        let next = NextTry::default();
        let (what, error) = match rt::timeout(timeout, self.attempt(job, number, &next)).await {
            Ok(Ok(done)) => {
                if !done.is_empty() {
                    self.set_fit();
                    if let Some(outage) = lock(&self.setbacks).on_success(first) {
                        self.ended_outage.send_replace(Some(outage));
                    }
                }
                self.commit(first, done).await;
                return Ok(());
            }
            Ok(Err(error)) => ("fails".into(), error.into()),
            Err(_) => (
                format!("exceeds its `timeout` of {timeout:?}"),
                timed_out(timeout),
            ),
        };
        let trouble = Trouble::Down(format!("the effect of message {first} {what}"));
        self.fail(first, number.0.into(), trouble, &error);
        if self.has_limit() {
            let counts = messages
                .iter()
                .map(|(mark, stored)| (mark.position, stored.count.saturating_add(1)));
            self.report(first, Failure::Counted(counts.collect()), None)
                .await;
        }
        Err(FailedCall {
            error,
            delay: next.delay(),
        })
    }

    /// Passes the messages that have reached a limit to `otherwise`. Returns whether there were any.
    async fn give_up(&self, first: u64, messages: &[Standing], last_error: Option<&str>) -> bool {
        let verdict = |&(mark, stored): &Standing| -> Option<(Position, GivenUp)> {
            Some((
                mark.position,
                self.effect.retries.verdict(mark.sent, stored)?,
            ))
        };
        let ended = Vec::from_iter(messages.iter().filter_map(verdict));
        if ended.is_empty() || !self.has_limit() {
            return false;
        }
        let last_error = last_error.filter(|_| self.outbox.takes_error());
        self.report(first, Failure::GivenUp(ended), last_error)
            .await;
        true
    }

    /// Whether the outbox has a limit, and the group has switched to its `otherwise`.
    fn has_limit(&self) -> bool {
        self.effect.retries.has_limit() && self.outbox.has_otherwise()
    }

    /// Retries until the group has applied a failure. A panic in `otherwise` blocks the outbox.
    async fn report(&self, first: u64, mut failure: Failure, last_error: Option<&str>) {
        let mut retry = RETRY;
        for failures in 1_u64.. {
            let Err(error) = self.send_failure(&failure, last_error).await else {
                return;
            };
            if let Failure::GivenUp(messages) = &failure
                && let Some(block) = culprit(&error, messages[0].0.number)
                && let Some((position, _)) =
                    messages.iter().find(|(at, _)| at.number == block.number)
            {
                failure = Failure::Panicked(*position, block);
                continue;
            }
            let why = format!("the group does not take the failure of message {first}");
            self.fail(first, failures, Trouble::Down(why), &error.to_string());
            rt::sleep(retry.delay()).await;
        }
    }

    async fn send_failure(
        &self,
        failure: &Failure,
        last_error: Option<&str>,
    ) -> Result<(), GroupError> {
        let name = &self.outbox.name;
        let group = &self.outbox.turn.group;
        match (failure, last_error) {
            (Failure::GivenUp(messages), Some(error)) => {
                let arguments = LastError::new(name, messages, error);
                group.call(number(GIVE_UP), &arguments).await
            }
            _ => group.call(number(FAILURE), &(name, failure)).await,
        }
    }

    /// Returns the outputs for the messages of a job that no operator has skipped.
    async fn attempt(
        &self,
        job: &[Position],
        number: Try,
        next: &NextTry,
    ) -> Result<Vec<Done>, ErrorText> {
        let turn = self.outbox.turn;
        let _running = turn
            .attempts
            .begin((self.outbox.at, job[0].number), self.effect.timeout);
        let mut resources = turn.resources.clone();
        resources.insert(number);
        resources.insert(next.clone());
        let start = |queue: &dyn Queue| {
            let ledger = queue.ledger();
            let left = job.iter().filter(|_| ledger.head.block.is_none());
            let (positions, indices): (Vec<_>, Vec<_>) = left
                .filter_map(|position| Some((*position, ledger.find(*position)?)))
                .unzip();
            let kept = positions.iter().map(|at| ledger.output(*at).cloned());
            let revive = self.effect.then.as_ref().map(|then| then.revive);
            let outputs = match kept.collect::<Option<Vec<_>>>() {
                Some(kept) => async move {
                    kept.iter()
                        .map(revive.unwrap_or(|_| Ok(Vec::new())))
                        .collect()
                }
                .boxed(),
                None => {
                    (self.effect.start)(queue, &indices, resources.clone(), turn.group.caller())
                }
            };
            (positions, outputs)
        };
        let (positions, outputs) = self.outbox.read(start).await;
        let outputs = caught(outputs.map(Ok)).await.map_err(ErrorText::of)??;
        pair_outputs(positions, outputs)
    }

    /// Retries until the group has all outputs. The effect does not run again meanwhile.
    async fn commit(&self, first: u64, mut done: Vec<Done>) {
        let mut most = done.len();
        let mut block = None::<Block>;
        let mut retry = RETRY;
        let mut failures = 0;
        while let Some((next, _)) = done.first() {
            let next = next.number;
            let limit = block.as_ref().map_or(u64::MAX, |block| block.number);
            // The messages before a panic get their `then`. The outputs of the others are stored.
            let count = done
                .iter()
                .take(most)
                .take_while(|(position, _)| (position.number < limit) == (next < limit))
                .count();
            let Err(error) = self
                .finish(&done[..count], block.clone().filter(|_| next >= limit))
                .await
            else {
                done.drain(..count);
                continue;
            };
            let is_unfit = matches!(
                error,
                GroupError::TooLarge { .. } | GroupError::Unsupported(_)
            );
            if let Some(found) = culprit(&error, next).filter(|block| block.number < limit) {
                block = Some(found);
            } else if is_unfit && count > 1 {
                most = count / 2;
            } else {
                failures += 1;
                let why = format!("the group does not take the result of message {next}");
                let trouble = match error {
                    GroupError::TooLarge { .. } => Trouble::Stuck {
                        why: format!("{why}: {error}"),
                        remedy: OVERSIZED,
                    },
                    _ => Trouble::Down(why),
                };
                self.fail(first, failures, trouble, &error.to_string());
                rt::sleep(retry.delay()).await;
                self.outbox
                    .read(|queue| {
                        done.retain(|(position, _)| queue.ledger().find(*position).is_some())
                    })
                    .await;
            }
        }
    }

    async fn finish(&self, done: &[Done], block: Option<Block>) -> Result<(), GroupError> {
        let change = match &self.effect.then {
            None => Change::Remove(done.iter().map(|(position, _)| *position).collect()),
            Some(then) if block.is_none() && self.run_then(then, done).await? => return Ok(()),
            Some(then) => {
                let schema = (then.schema)();
                let keep = |(position, value)| Kept {
                    position,
                    schema: schema.clone(),
                    value,
                };
                Change::Keep(done.iter().cloned().map(keep).collect(), block)
            }
        };
        self.outbox.change(change).await.map(drop)
    }

    /// Returns `false` if the outbox is blocked.
    async fn run_then(&self, then: &Then, done: &[Done]) -> Result<bool, GroupError> {
        let arguments = then_arguments(&self.outbox.name, done)?;
        let group = &self.outbox.turn.group;
        match group.call_encoded(then.command, &arguments).await {
            Err(GroupError::Timeout(pending)) => pending.outcome().await,
            result => result,
        }
    }

    fn fail(&self, job: u64, failures: u64, trouble: Trouble, error: &str) {
        let mut setbacks = lock(&self.setbacks);
        setbacks.log(self.outbox, failures, &trouble, error);
        setbacks.post(self.outbox, job, trouble);
    }
}

/// A queued message with its committed failures.
type Standing = (Mark, Failures);

/// The messages of a job that are still queued. A blocked outbox ends all jobs.
fn standings(ledger: &Ledger, job: &[Position]) -> Vec<Standing> {
    if ledger.head.block.is_some() {
        return Vec::new();
    }
    let queued = job.iter().filter_map(|position| ledger.find(*position));
    let marks = queued.map(|at| ledger.marks[at]);
    marks
        .map(|mark| (mark, ledger.failures(mark.position)))
        .collect()
}
