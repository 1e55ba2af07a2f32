//! Moves the messages of a solo group step by step, with the commands that the leader's tasks send.

use std::{
    any::{Any, TypeId},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    id::keyed::group_name,
    rt::{self, lock},
};

use super::{
    declare::{Value, output_schema},
    fields::{Address, Effect, OutboxField, Receiver, Target},
    hooks::Hooks,
    message::{
        Change, Done, FAILURE, Failure, GIVE_UP, LastError, ORDER, Order, pair_outputs,
        then_arguments, timed_out,
    },
    state::{
        failures::Failures,
        inbox::Envelope,
        lanes::{lane_name, split_lane},
        ledger::{Kept, Mark},
        position::Position,
        queue::{Outbox, Queue},
        retries::{FailedCall, NextTry, Try},
    },
};
use crate::groups::{
    Resources, append,
    layer::Caller,
    number,
    solo::{SoloGroup, SoloGroups},
};

const TAKEN: &str = "another call has removed the message";

/// The messages of one call of an effect.
pub(crate) type Job = Vec<Mark>;

/// The outputs of one call of an effect, or its error.
pub(crate) type Call = Result<Vec<Done>, FailedCall>;

/// Stands in for the leader's in-memory record of failed calls. Each message is identified by its stamp.
#[derive(Default)]
pub(crate) struct Uncommitted {
    /// The failures of effects without a limit.
    failures: Mutex<VecMap<u128, Failures>>,
    /// The delay that the last failed call has named.
    delays: Mutex<VecMap<u128, Option<Duration>>>,
}

impl Uncommitted {
    /// Lets the declared back-offs apply again, as on a new leader.
    pub(crate) fn forget_delays(&self) {
        lock(&self.delays).clear();
    }

    fn delay(&self, mark: &Mark) -> Option<Duration> {
        *lock(&self.delays).get(&mark.position.stamp)?
    }
}

/// An outbox of a solo group, or one of its lanes.
pub(crate) struct SoloOutbox {
    pub(crate) sender: Arc<SoloGroup>,
    field: &'static OutboxField,
    key: Option<String>,
}

impl SoloOutbox {
    /// The outboxes and lanes that hold messages.
    pub(crate) fn busy(sender: &Arc<SoloGroup>) -> Vec<Self> {
        let mut busy = Vec::new();
        for field in fields(sender) {
            sender.look(|state| {
                let queues = field
                    .queues(state)
                    .filter(|(_, queue)| !queue.ledger().marks.is_empty());
                busy.extend(queues.map(|(key, _)| Self {
                    sender: sender.clone(),
                    field,
                    key: key.map(Into::into),
                }));
            });
        }
        busy
    }

    /// Finds an outbox by the name of its field.
    pub(crate) fn named(sender: Arc<SoloGroup>, name: &str) -> Result<Self, ErrorText> {
        let (name, key) = split_lane(name);
        let all = fields(&sender);
        let Some(field) = all.iter().find(|outbox| outbox.field.label.name == name) else {
            let known = Vec::from_iter(all.iter().map(|outbox| outbox.field.label.name));
            return Err(error_text!(
                "`{}` has no outbox `{name}`; it has {known:?}",
                sender.group.name()
            ));
        };
        match (key, &field.lanes) {
            (None, Some(_)) => Err(error_text!(
                "`{name}` has a lane for each key: write `{name}/KEY`"
            )),
            (Some(_), None) => Err(error_text!("`{name}` has no keys")),
            _ => Ok(Self {
                sender,
                field,
                key: key.map(Into::into),
            }),
        }
    }

    pub(crate) fn name(&self) -> String {
        self.with_key(self.field.field.label.name)
    }

    pub(crate) fn backlog(&self) -> usize {
        self.read(|queue| queue.ledger().marks.len())
    }

    pub(crate) fn is_link(&self) -> bool {
        self.field.is_link()
    }

    /// Returns `None` if the messages have another type.
    pub(crate) fn messages<T: Clone + 'static>(&self) -> Option<Vec<T>> {
        self.read(|queue| {
            Some(
                (queue as &dyn Any)
                    .downcast_ref::<Outbox<T>>()?
                    .iter()
                    .cloned()
                    .collect(),
            )
        })
    }

    /// Delivers the oldest message. If the receiver is a topic, returns its name and the encoded message.
    pub(crate) fn deliver(
        &self,
        groups: &SoloGroups,
    ) -> Result<Option<(&'static str, Vec<u8>)>, ErrorText> {
        let Target::Group(receiver) = &self.field.target else {
            return Err("it has an effect: call `run_effects` or `complete`".into());
        };
        let position = self.oldest()?;
        let message = match receiver.address {
            Address::Topic(name, encode) => Some((
                name(),
                self.read(|queue| encode(queue, 0)).map_err(ErrorText::of)?,
            )),
            Address::Group(name) => {
                let to = self
                    .key
                    .as_ref()
                    .map_or(name().into(), |key| group_name(name(), key));
                let found = groups.get(&to);
                if found.is_none() && self.field.otherwise.is_some() {
                    // A lab stores no charters, and closes no key.
                    let returned = Failure::Returned {
                        offered_to: None,
                        through: position,
                    };
                    return self.report(&returned).map(|()| None);
                }
                let found = found.ok_or_else(|| {
                    format!("its receiver `{to}` is not in the lab: open it first")
                })?;
                self.send(receiver, found.group.caller(), position)?;
                None
            }
        };
        self.change(Change::Drop(position)).map(|()| message)
    }

    /// The queued messages, in the batches of the effect.
    pub(crate) fn jobs(&self) -> Result<Vec<Job>, ErrorText> {
        let marks = self.read(|queue| Vec::from(queue.ledger().marks.clone()));
        Ok(marks.chunks(self.effect()?.batch).map(Vec::from).collect())
    }

    /// Whether later messages pass a message whose effect has failed.
    pub(crate) fn is_concurrent(&self) -> bool {
        self.effect().is_ok_and(|effect| effect.concurrency > 1)
    }

    pub(crate) fn check_resources(&self, resources: &Resources) -> Result<(), ErrorText> {
        let provided = [TypeId::of::<Try>(), TypeId::of::<NextTry>()];
        let is_missing = |id: TypeId| !provided.contains(&id) && !resources.has(id);
        match self.effect()?.needs.iter().find(|(id, _)| is_missing(*id)) {
            Some((_, name)) => Err(error_text!(
                "its effect needs a `{name}`: call `resource`, or skip the effect with `complete`"
            )),
            None => Ok(()),
        }
    }

    /// Calls the effect once for a job, unless a declared back-off or a named delay lasts at the time `now`.
    pub(crate) async fn run_effect(
        &self,
        job: &[Mark],
        mut resources: Resources,
        uncommitted: &Uncommitted,
        now: u64,
    ) -> Result<Call, ErrorText> {
        let retries = self.effect()?.retries;
        let failures = |mark: &Mark| self.failures(mark, uncommitted);
        let rests = job.iter().filter_map(|mark| {
            let retries = retries.with_delay(uncommitted.delay(mark));
            let rest = retries.rest_of_pause(mark.sent, failures(mark), now);
            retries.has_backoff().then_some(rest)
        });
        let rest = rests.max().unwrap_or_default();
        if !rest.is_zero() {
            return Err(error_text!(
                "its effect is in a back-off for {rest:?} more: call `advance`"
            ));
        }
        let failed = job.iter().map(|mark| failures(mark).count).max();
        resources.insert(Try(failed.unwrap_or(0).saturating_add(1)));
        let next = NextTry::default();
        resources.insert(next.clone());
        let outputs = self.attempt(job, &resources).await;
        Ok(outputs.map_err(|error| FailedCall {
            error: error.into(),
            delay: next.delay(),
        }))
    }

    /// Counts a failed call.
    pub(crate) fn count_failure(
        &self,
        job: &[Mark],
        call: &FailedCall,
        uncommitted: &Uncommitted,
        now: u64,
    ) -> Result<(), ErrorText> {
        lock(&uncommitted.delays).extend(job.iter().map(|mark| (mark.position.stamp, call.delay)));
        let next = |mark: &Mark| self.failures(mark, uncommitted).count.saturating_add(1);
        let counts = Vec::from_iter(job.iter().map(|mark| (mark.position, next(mark))));
        if self.effect()?.retries.has_limit() {
            return self.report(&Failure::Counted(counts));
        }
        for (position, count) in counts {
            lock(&uncommitted.failures).insert(position.stamp, Failures { count, last: now });
        }
        Ok(())
    }

    /// Passes the messages of a job that have reached a limit to `otherwise`, and takes them out of the job.
    pub(crate) fn give_up(
        &self,
        job: &mut Vec<Mark>,
        last_error: Option<&str>,
    ) -> Result<(), ErrorText> {
        let retries = self.effect()?.retries;
        let mut ended = Vec::new();
        job.retain(|mark| {
            let failures = self.read(|queue| queue.ledger().failures(mark.position));
            let verdict = retries.verdict(mark.sent, failures);
            ended.extend(verdict.map(|why| (mark.position, why)));
            verdict.is_none()
        });
        if ended.is_empty() {
            return Ok(());
        }
        let otherwise = self.field.otherwise.as_ref();
        let takes_error = otherwise.is_some_and(|method| method.last_error.is_some());
        match last_error.filter(|_| takes_error) {
            Some(error) => {
                let arguments = LastError::new(&self.stored_name(), &ended, error);
                applied(self.sender.group.call(number(GIVE_UP), &arguments))
            }
            None => self.report(&Failure::GivenUp(ended)),
        }
    }

    /// Gives the oldest message of an effect or of a lane with `otherwise` up, as an operator does.
    pub(crate) fn skip(&self) -> Result<(), ErrorText> {
        if self.field.otherwise.is_none() {
            self.effect()?;
        }
        self.change(Change::Remove(vec![self.oldest()?]))
    }

    fn failures(&self, mark: &Mark, uncommitted: &Uncommitted) -> Failures {
        let known = lock(&uncommitted.failures)
            .get(&mark.position.stamp)
            .copied();
        known.unwrap_or_else(|| self.read(|queue| queue.ledger().failures(mark.position)))
    }

    fn report(&self, failure: &Failure) -> Result<(), ErrorText> {
        let arguments = (self.stored_name(), failure);
        applied(self.sender.group.call(number(FAILURE), &arguments))
    }

    async fn attempt(&self, job: &[Mark], resources: &Resources) -> Result<Vec<Done>, ErrorText> {
        let effect = self.effect()?;
        let (positions, running) = self.read(|queue| {
            let found = job
                .iter()
                .filter_map(|mark| Some((queue.ledger().find(mark.position)?, mark.position)));
            let (indices, positions): (Vec<_>, Vec<_>) = found.unzip();
            let caller = self.sender.group.caller();
            let start = || (effect.start)(queue, &indices, resources.clone(), caller);
            (positions, (!indices.is_empty()).then(start))
        });
        let running = running.ok_or(TAKEN)?;
        // An effect that does not wait needs no runtime.
        let outputs = match tokio::runtime::Handle::try_current() {
            Ok(_) => rt::timeout(effect.timeout, running)
                .await
                .map_err(|_| timed_out(effect.timeout))?,
            Err(_) => running.await,
        };
        pair_outputs(positions, outputs?)
    }

    /// Finishes the oldest message as if its effect had returned `output`.
    pub(crate) fn complete<O: Value>(&self, output: &O) -> Result<(), ErrorText> {
        let effect = self.effect()?;
        let position = self.oldest()?;
        let schema = output_schema::<O>();
        let value = append(self.sender.group.rules(), Vec::new(), output).map_err(ErrorText::of)?;
        let output = match &effect.then {
            Some(then) => (then.revive)(&Kept {
                position,
                schema,
                value,
            }),
            None if value.is_empty() => Ok(value),
            None => Err("without `then`, the output is `()`".into()),
        };
        self.finish((
            position,
            output.map_err(|why| format!("the output has the wrong type: {why}"))?,
        ))
    }

    fn send(&self, receiver: &Receiver, to: Caller, position: Position) -> Result<(), ErrorText> {
        let envelope = Envelope {
            link: (self.sender.group.name().into(), self.stored_name()),
            after: self.read(|queue| queue.ledger().head.dropped),
            first: position,
            last: position,
            block: None,
        };
        let receipt =
            applied(self.read(|queue| (receiver.deliver)(to.clone(), &envelope, queue, 0..1)))?;
        match receipt.progress.position {
            reached if reached == position => Ok(()),
            other => Err(self.read(|queue| queue.ledger().head.misfit(other)).into()),
        }
    }

    /// Removes a message whose effect has run, and applies `then`.
    pub(crate) fn finish(&self, (position, output): Done) -> Result<(), ErrorText> {
        let Some(then) = &self.effect()?.then else {
            return self.change(Change::Remove(vec![position]));
        };
        let arguments =
            then_arguments(&self.stored_name(), &[(position, output)]).map_err(ErrorText::of)?;
        removed(applied(
            self.sender.group.call_encoded(then.command, &arguments),
        )?)
    }

    fn change(&self, change: Change) -> Result<(), ErrorText> {
        let order = Order::Outbox(self.stored_name(), change);
        removed(applied(self.sender.group.call(number(ORDER), &order))?)
    }

    fn effect(&self) -> Result<&'static Effect, ErrorText> {
        match &self.field.target {
            Target::Effect(effect) => Ok(effect),
            Target::Group(_) => Err("it has no effect: call `deliver`".into()),
        }
    }

    fn oldest(&self) -> Result<Position, ErrorText> {
        let oldest = self.read(|queue| queue.ledger().marks.front().copied());
        Ok(oldest.ok_or("it holds no message")?.position)
    }

    fn stored_name(&self) -> String {
        self.sender
            .look(|state| self.with_key(self.field.name(state)))
    }

    fn with_key(&self, name: &str) -> String {
        self.key
            .as_ref()
            .map_or(name.into(), |key| lane_name(name, key))
    }

    /// The empty trunk stands in for a lane that has not begun.
    fn read<T>(&self, mut read: impl FnMut(&dyn Queue) -> T) -> T {
        self.sender.look(|state| {
            let queue = self.field.queue(state, self.key.as_deref());
            read(queue.unwrap_or_else(|| self.field.field.of(state)))
        })
    }
}

impl PartialEq for SoloOutbox {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.sender, &other.sender) && self.name() == other.name()
    }
}

fn fields(group: &SoloGroup) -> &'static [OutboxField] {
    let hooks = group
        .layer
        .and_then(|layer| (layer as &dyn Any).downcast_ref::<Hooks>());
    hooks
        .map(|hooks| hooks.fields.outboxes.as_slice())
        .unwrap_or_default()
}

fn applied<T, E: std::fmt::Display>(
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, ErrorText> {
    let result = command.now_or_never().expect("a solo group never waits");
    result.map_err(ErrorText::of)
}

fn removed(is_removed: bool) -> Result<(), ErrorText> {
    if is_removed {
        Ok(())
    } else {
        Err(TAKEN.into())
    }
}
