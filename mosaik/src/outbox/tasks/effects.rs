//! Runs the effects of an outbox, and commits their outputs.
//!
//! A *job* is one call of the effect with all its retries. A job keeps its slot until its messages are removed. So with one slot, a
//! new leader repeats at most the last job, and the outside world sees the messages in order.

use std::{collections::BTreeSet, sync::Mutex};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tracing::warn;

use super::turn::{OwnOutbox, RETRY, Trouble};
use crate::{
    compact::VecMap,
    groups::{GroupError, turns::caught},
    outbox::{
        fields::{Effect, Then},
        message::{Change, Done, culprit, pair_outputs, then_arguments},
        state::{
            ledger::{Kept, Ledger},
            position::{Block, Position},
            queue::Queue,
        },
    },
    rt::{self, lock},
};

const OVERSIZED: &str = "deploy an effect with a smaller output, which then runs again";

pub(super) struct Effects<'a> {
    outbox: &'a OwnOutbox<'a>,
    effect: &'static Effect,
    /// The trouble of each job that has failed, by its first number.
    failing: Mutex<VecMap<u64, Trouble>>,
}

impl<'a> Effects<'a> {
    pub(super) fn new(outbox: &'a OwnOutbox<'a>, effect: &'static Effect) -> Self {
        Self {
            outbox,
            effect,
            failing: Mutex::default(),
        }
    }

    pub(super) async fn run(&self) {
        let (mut jobs, mut taken) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let has_slot = jobs.len() < self.effect.concurrency;
            let (job, is_done) = tokio::select! {
                biased;
                Some(job) = jobs.next() => (job, true),
                job = self.outbox.until(|it| self.next_job(it.ledger(), &taken)), if has_slot => (job, false),
            };
            if is_done {
                self.post(job[0].number, None);
                job.iter().for_each(|it| _ = taken.remove(&it.number));
            } else {
                taken.extend(job.iter().map(|it| it.number));
                jobs.push(self.work(job).boxed());
            }
        }
    }

    /// The oldest messages that no job has. Either all of them have a stored output, or none.
    fn next_job(&self, ledger: &Ledger, taken: &BTreeSet<u64>) -> Option<Vec<Position>> {
        let is_kept = |position: &Position| ledger.output(*position).is_some();
        let free = ledger
            .marks
            .iter()
            .map(|it| it.position)
            .filter(|it| !taken.contains(&it.number));
        let first = free
            .clone()
            .next()
            .filter(|_| ledger.head.block.is_none())?;
        Some(
            free.take(self.effect.batch)
                .take_while(|it| is_kept(it) == is_kept(&first))
                .collect(),
        )
    }

    async fn work(&self, job: Vec<Position>) -> Vec<Position> {
        let (first, mut retry) = (job[0].number, RETRY);
        for failures in 1_u64.. {
            // A shutdown waits for the step, so a deployment repeats no effect.
            let Some(step) = self.outbox.turn.control.step() else {
                return std::future::pending().await;
            };
            let (what, error) = match rt::timeout(self.effect.timeout, self.attempt(&job)).await {
                Ok(Ok(done)) => {
                    self.commit(first, done).await;
                    break;
                }
                Ok(Err(error)) => ("fails".into(), error),
                Err(elapsed) => (
                    format!("exceeds its `timeout` of {:?}", self.effect.timeout),
                    elapsed.to_string(),
                ),
            };
            drop(step);
            self.fail(
                first,
                failures,
                Trouble::Down(format!("the effect of message {first} {what}")),
                &error,
            );
            rt::sleep(retry.delay()).await;
        }
        job
    }

    /// Returns the outputs for the messages of a job that no operator has skipped.
    async fn attempt(&self, job: &[Position]) -> Result<Vec<Done>, String> {
        let turn = self.outbox.turn;
        let _running = turn
            .attempts
            .begin((self.outbox.at, job[0].number), self.effect.timeout);
        let start = |queue: &dyn Queue| {
            let ledger = queue.ledger();
            let left = job.iter().filter(|_| ledger.head.block.is_none());
            let (positions, indices): (Vec<_>, Vec<_>) =
                left.filter_map(|it| Some((*it, ledger.find(*it)?))).unzip();
            let kept = positions.iter().map(|at| ledger.output(*at).cloned());
            let revive = self.effect.then.as_ref().map(|it| it.revive);
            let outputs = match kept.collect::<Option<Vec<_>>>() {
                Some(kept) => async move {
                    kept.iter()
                        .map(revive.unwrap_or(|_| Ok(Vec::new())))
                        .collect()
                }
                .boxed(),
                None => (self.effect.start)(
                    queue,
                    &indices,
                    turn.resources.clone(),
                    turn.group.caller(),
                ),
            };
            (positions, outputs)
        };
        let (positions, outputs) = self.outbox.read(start).await;
        let outputs = caught(outputs.map(Ok))
            .await
            .map_err(|panic| panic.to_string())??;
        pair_outputs(positions, outputs).map_err(|why| format!("it {why}"))
    }

    /// Retries until the group has all outputs. The effect does not run again meanwhile.
    async fn commit(&self, first: u64, mut done: Vec<Done>) {
        let (mut most, mut block, mut retry, mut failures) = (done.len(), None::<Block>, RETRY, 0);
        while let Some((next, _)) = done.first() {
            let (next, limit) = (next.number, block.as_ref().map_or(u64::MAX, |it| it.number));
            // The messages before a panic get their `then`. The outputs of the others are stored.
            let count = done
                .iter()
                .take(most)
                .take_while(|(it, _)| (it.number < limit) == (next < limit))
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
            if let Some(found) = culprit(&error, next).filter(|it| it.number < limit) {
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
                    .read(|queue| done.retain(|(it, _)| queue.ledger().find(*it).is_some()))
                    .await;
            }
        }
    }

    async fn finish(&self, done: &[Done], block: Option<Block>) -> Result<(), GroupError> {
        let change = match &self.effect.then {
            None => Change::Remove(done.iter().map(|(it, _)| *it).collect()),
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

    /// The error can hold the application's data, so only the log has it.
    fn fail(&self, job: u64, failures: u64, trouble: Trouble, error: &str) {
        if failures.is_power_of_two() || failures.is_multiple_of(64) {
            warn!(
                group = self.outbox.turn.group.name(),
                outbox = self.outbox.name,
                failures,
                error,
                "the outbox {}",
                trouble.text()
            );
        }
        self.post(job, Some(trouble));
    }

    fn post(&self, job: u64, trouble: Option<Trouble>) {
        let mut failing = lock(&self.failing);
        failing.remove(&job);
        failing.extend(trouble.map(|it| (job, it)));
        self.outbox.post(failing.values().next().cloned());
    }
}
