//! The methods of a lab that read and move the messages of outboxes.

use std::any::type_name;

use mosaik_base::{error_text::ErrorText, rt::lock};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    error::LabError,
    lab::{Lab, or_panic},
    now::Now as _,
};
#[cfg(feature = "topics")]
use crate::topics::DurableTopic;
use crate::{
    groups::{Group, decode_all, solo::LEADER},
    outbox::solo::{Job, SoloOutbox},
};

/// The longest chain of messages that cause each other, in one call.
const MAX_ROUNDS: usize = 1000;
/// After this many messages, a call begins no further round. Messages that multiply would never reach `MAX_ROUNDS`.
const MAX_MOVED: usize = 200_000;

impl Lab {
    /// Returns the messages that wait in an outbox. `outbox` is the field's name, or a lane such as `orders/7`.
    #[track_caller]
    pub fn messages<T: Clone + 'static>(&self, group: &Group<impl Sized>, outbox: &str) -> Vec<T> {
        let messages = self.outbox(group, outbox).messages();
        or_panic(messages.ok_or_else(|| {
            format!(
                "the messages of `{outbox}` are not of type `{}`",
                type_name::<T>()
            )
        }))
    }

    /// Delivers all messages to their groups, keys and topics, and then the messages that those cause. Returns their number.
    ///
    /// If a key is not open and the outbox declares `otherwise`, that method gets the message.
    ///
    /// # Errors
    /// If a receiver panics or is not open, its message stays. The other outboxes continue, and the call returns the first error.
    /// The call also fails if messages still cause new messages after 1,000 rounds or 200,000 messages.
    pub fn deliver(&self) -> Result<usize, LabError> {
        self.drain(true).now()
    }

    /// Delivers the oldest message of one outbox or lane, so that a test can choose the order between outboxes.
    ///
    /// # Errors
    /// Fails if there is no message, or if the receiver panics or is not open.
    #[track_caller]
    pub fn deliver_next<M>(&self, group: &Group<M>, outbox: &str) -> Result<(), LabError> {
        let outbox = self.outbox(group, outbox);
        self.deliver_oldest(&outbox)
            .map_err(|why| stuck(&outbox, why.into()))
    }

    /// Returns all messages of a durable topic that outboxes have [delivered](Self::deliver) to it, oldest first.
    #[track_caller]
    #[cfg(feature = "topics")]
    pub fn published<T: DurableTopic>(&self) -> Vec<T> {
        let messages = lock(&self.datums);
        let topic = T::declaration().name;
        let messages = messages.iter().filter(|(name, _)| *name == topic);
        or_panic(
            messages
                .map(|(_, bytes)| decode_all(bytes))
                .collect::<Result<_, _>>(),
        )
    }

    /// Sets the [resource](crate::Builder::resource) of this type, which effects take by reference.
    pub fn resource<T: Send + Sync + 'static>(&self, value: T) {
        lock(&self.resources).insert(value);
    }

    /// Calls the effects of all outboxes with `run`, one at a time, and applies each `then`. Returns the number of messages.
    ///
    /// Each message gets one try. If that try reaches the outbox's `tries` or `give_up_after`, `otherwise` gets the message.
    ///
    /// # Errors
    /// If an effect fails or lacks a resource, or its `then` panics, the message stays. The next call repeats the effect with the
    /// same key, but a declared back-off, or a delay that the effect has [named](crate::outbox::NextTry), must first pass on the
    /// [lab's clock](Self::advance). With a `concurrency` above 1, the later messages continue after a failed effect. The other
    /// outboxes continue too, within the limits of [`deliver`](Self::deliver).
    ///
    /// # Panics
    /// In a tokio runtime without timers. Inside a runtime, each effect is limited to its `timeout`.
    pub async fn run_effects(&self) -> Result<usize, LabError> {
        self.drain(false).await
    }

    /// Skips the effect of an outbox's oldest message, and applies `then` with this output. Without `then`, pass `()`.
    ///
    /// # Errors
    /// Fails if there is no message, if the output has the wrong type, or if `then` panics.
    #[track_caller]
    pub fn complete<M, O: Serialize + DeserializeOwned + Send + 'static>(
        &self,
        group: &Group<M>,
        outbox: &str,
        output: O,
    ) -> Result<(), LabError> {
        let outbox = self.outbox(group, outbox);
        self.as_leader(|| outbox.complete(&output))
            .map_err(|why| stuck(&outbox, why.into()))
    }

    /// Gives up the oldest message of an outbox with `run` or `otherwise`, as `mosaik outbox skip` does. `otherwise` gets the message.
    ///
    /// # Errors
    /// Fails if there is no message, or if `otherwise` panics.
    #[track_caller]
    pub fn skip<M>(&self, group: &Group<M>, outbox: &str) -> Result<(), LabError> {
        let outbox = self.outbox(group, outbox);
        outbox.skip().map_err(|why| stuck(&outbox, why.into()))
    }

    /// Empties the links, or else the outboxes with effects.
    async fn drain(&self, links: bool) -> Result<usize, LabError> {
        let mut moved = 0;
        let mut failed = Vec::<(SoloOutbox, String)>::new();
        for round in 0.. {
            let mut busy = Vec::from_iter(self.groups.all().iter().flat_map(SoloOutbox::busy));
            busy.retain(|outbox| {
                outbox.is_link() == links && failed.iter().all(|(other, _)| other != outbox)
            });
            let Some(first) = busy.first() else { break };
            if round == MAX_ROUNDS || moved >= MAX_MOVED {
                return Err(stuck(
                    first,
                    format!("after {moved} messages, they still cause new messages"),
                ));
            }
            for outbox in busy {
                match self.pass_backlog(&outbox).await {
                    Ok(count) => moved += count,
                    Err(why) => failed.push((outbox, why.into())),
                }
            }
        }
        failed
            .into_iter()
            .next()
            .map_or(Ok(moved), |(outbox, why)| Err(stuck(&outbox, why)))
    }

    /// Passes on the messages that an outbox holds now, and returns their number.
    async fn pass_backlog(&self, outbox: &SoloOutbox) -> Result<usize, ErrorText> {
        let backlog = outbox.backlog();
        if outbox.is_link() {
            return (0..backlog)
                .try_for_each(|_| self.deliver_oldest(outbox))
                .map(|()| backlog);
        }
        outbox.check_resources(&lock(&self.resources))?;
        let mut first_failure = None;
        for job in outbox.jobs()? {
            match self.try_job(outbox, job).await? {
                Some(why) if outbox.is_concurrent() => first_failure = first_failure.or(Some(why)),
                Some(why) => return Err(why.into()),
                None => {}
            }
        }
        first_failure.map_or(Ok(backlog), |why| Err(why.into()))
    }

    /// Gives a job one try. Returns why its messages stay, or fails if a method of the state panics.
    async fn try_job(
        &self,
        outbox: &SoloOutbox,
        mut job: Job,
    ) -> Result<Option<String>, ErrorText> {
        // An earlier `otherwise` may have panicked.
        self.as_leader(|| outbox.give_up(&mut job, None))?;
        if job.is_empty() {
            return Ok(None);
        }
        let resources = lock(&self.resources).clone();
        let now = self.groups.inputs().now;
        let call = match outbox
            .run_effect(&job, resources, &self.failures, now)
            .await
        {
            Ok(Ok(outputs)) => {
                for done in outputs {
                    self.as_leader(|| outbox.finish(done))?;
                }
                return Ok(None);
            }
            Ok(Err(call)) => call,
            Err(back_off) => return Ok(Some(back_off.into())),
        };
        self.as_leader(|| {
            outbox.count_failure(&job, &call, &self.failures, now)?;
            outbox.give_up(&mut job, Some(&call.error))
        })?;
        Ok((!job.is_empty()).then(|| format!("its effect fails: {}", call.error)))
    }

    fn deliver_oldest(&self, outbox: &SoloOutbox) -> Result<(), ErrorText> {
        let message = self.as_leader(|| outbox.deliver(&self.groups))?;
        lock(&self.datums).extend(message);
        Ok(())
    }

    fn as_leader<T>(&self, act: impl FnOnce() -> T) -> T {
        let caller = self.set_caller(LEADER);
        let result = act();
        self.set_caller(caller);
        result
    }

    #[track_caller]
    fn outbox<M>(&self, group: &Group<M>, name: &str) -> SoloOutbox {
        or_panic(SoloOutbox::named(self.own(group), name))
    }
}

fn stuck(outbox: &SoloOutbox, why: String) -> LabError {
    LabError::Outbox {
        group: outbox.sender.group.name().into(),
        outbox: outbox.name(),
        why,
    }
}
