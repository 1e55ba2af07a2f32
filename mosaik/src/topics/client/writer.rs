//! Appends one batch: registers its layout, and waits while the tail is full.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use mosaik_base::{rt, schema::Schema, status, wire};

use super::{
    access::{RETRY, call, newest_layout},
    codec::Codec,
};
use crate::{
    groups::{
        GroupError,
        layer::{Caller, Principal},
    },
    topics::{
        error::AppendError,
        proto::pipeline::{Mode, Outcome},
        state::{
            append::{Declined, Registration},
            block::Layout,
            log::Command,
            once::{AppendOnce, AppendedOnce},
            runs::{AppendInRun, Place},
        },
    },
};

/// The pause after a full topic, so that a producer that retries at once does not flood the log.
const FULL_PAUSE: Duration = Duration::from_millis(200);
/// From this size on, a writer's first batch is worth a round trip that saves its repetition.
const LARGE_BYTES: usize = 256 << 10;

/// The result of a command. The outer error says that an overdue command is in doubt.
type Submitted<T> = Result<Result<T, GroupError>, AppendError>;

pub(crate) struct Writer {
    pub(crate) caller: Caller,
    pub(crate) codec: Codec,
    layout: u64,
    /// Each command that has been in flight for longer than its timeout holds a clone.
    overdue: Arc<()>,
    was_full: AtomicBool,
    has_stored: AtomicBool,
    /// Decoded at the first idempotency key.
    schema: OnceLock<Schema>,
}

impl Writer {
    pub(crate) fn new(caller: Caller, codec: Codec) -> Self {
        Self {
            caller,
            layout: codec.layout.id(),
            codec,
            overdue: Arc::default(),
            was_full: AtomicBool::new(false),
            has_stored: AtomicBool::new(false),
            schema: OnceLock::new(),
        }
    }

    /// Digests a request that sends these encoded messages under one idempotency key.
    pub(crate) fn request_digest<'a>(
        &self,
        principal: Option<Principal>,
        payloads: impl IntoIterator<Item = &'a [u8]>,
    ) -> u64 {
        let schema = self.schema.get_or_init(|| self.codec.schema());
        let each = payloads
            .into_iter()
            .map(|payload| schema.content_digest(payload));
        Principal::digest(principal, each.fold(0, wire::mix))
    }

    /// Makes one call of a producer's pipeline.
    pub(super) async fn send(
        &self,
        mut batch: AppendOnce,
        mode: Mode,
    ) -> Outcome<AppendedOnce, AppendError> {
        let result = match mode {
            Mode::Alone => self.append(batch).await,
            Mode::Again => self.keep_appending(batch, true).await,
            Mode::InRun(place) => {
                batch.batch.layout = self.layout;
                match self.submit_in_run(batch, place).await {
                    Ok(Ok(Some(appended))) => Ok(appended),
                    Ok(Ok(None)) => return Outcome::Declined,
                    Ok(Err(error)) => Err(AppendError::of_group(error)),
                    Err(error) => Err(error),
                }
            }
        };
        match result {
            Ok(appended) => Outcome::Stored(appended),
            Err(error) if error.outcome() == status::Outcome::DidNotRun => Outcome::Failed(error),
            Err(error) => Outcome::InDoubt(error),
        }
    }

    /// Returns only once the batch is no longer in flight, so that no later batch can overtake it.
    pub(crate) async fn append(&self, batch: AppendOnce) -> Result<AppendedOnce, AppendError> {
        self.keep_appending(batch, false).await
    }

    /// With `is_probing`, first waits until the tail has room.
    async fn keep_appending(
        &self,
        mut batch: AppendOnce,
        mut is_probing: bool,
    ) -> Result<AppendedOnce, AppendError> {
        let mut retry = RETRY;
        let mut declined_at = None;
        let probe = AppendOnce::default();
        batch.batch.layout = self.layout;
        if self.was_full.swap(false, Relaxed) {
            rt::sleep(FULL_PAUSE).await;
        }
        if self.is_large_and_first(&batch) && self.probe_is_new().await? {
            batch.batch.registration = Some(self.registration(&[]).await?);
        }
        loop {
            // A declined batch has passed through the log, so an empty batch finds out when to repeat it.
            let command = if is_probing { &probe } else { &batch };
            match self
                .submit_alone(command)
                .await?
                .map_err(AppendError::of_group)?
            {
                Ok(_) if is_probing => is_probing = false,
                // The command is committed, so a majority has synced the batch in its log.
                Ok(appended) => {
                    self.has_stored.store(true, Relaxed);
                    return Ok(appended);
                }
                Err(Declined::Full(why)) => {
                    self.was_full.store(true, Relaxed);
                    return Err(AppendError::Full(why));
                }
                Err(Declined::Invalid(why)) => return Err(AppendError::Refused(why)),
                Err(Declined::Unregistered(known)) => {
                    batch.batch.registration = Some(self.registration(&known).await?)
                }
                Err(Declined::Later(why)) => {
                    if declined_at.get_or_insert_with(rt::now).elapsed() >= self.caller.timeout {
                        return Err(AppendError::Unavailable(why));
                    }
                    is_probing = true;
                    rt::sleep(retry.delay()).await;
                }
            }
        }
    }

    /// An outbox has a new writer for each batch, so its batches never count as the first.
    fn is_large_and_first(&self, batch: &AppendOnce) -> bool {
        let delayed = batch.delayed.iter().map(|message| message.payload.len());
        !self.has_stored.load(Relaxed)
            && batch.batch.delivery.is_none()
            && batch.batch.records.len() + delayed.sum::<usize>() >= LARGE_BYTES
    }

    /// Waits until the topic has its limits, and returns whether its log has never had a message.
    ///
    /// A new topic would decline a batch twice: first it lacks its limits, and then the layout.
    async fn probe_is_new(&self) -> Result<bool, AppendError> {
        let mut retry = RETRY;
        let began = rt::now();
        let probe = AppendOnce::default();
        loop {
            let answer = self.submit_alone(&probe).await?;
            match answer.map_err(AppendError::of_group)? {
                Ok(empty) => return Ok(empty.appended.position(0).offset() == 1),
                Err(why)
                    if why == Declined::undeclared() && began.elapsed() < self.caller.timeout => {}
                // Even a full topic takes repetitions and delayed messages, so the batch needs its own answer.
                Err(_) => return Ok(false),
            }
            rt::sleep(retry.delay()).await;
        }
    }

    /// Why no answer to an overdue command is in sight. On a slow link the group stays online, and the answer will come.
    pub(crate) fn outage(&self) -> Option<String> {
        let is_offline = !self.caller.shared.status().borrow().online;
        let obstacle = || {
            self.caller
                .shared
                .obstacle()
                .map_or("the topic is offline".into(), |obstacle| {
                    obstacle.to_string()
                })
        };
        (is_offline && Arc::strong_count(&self.overdue) > 1).then(obstacle)
    }

    /// Sends a batch once. Without idempotency keys and delayed messages, the plain command suffices.
    async fn submit_alone(&self, batch: &AppendOnce) -> Submitted<Result<AppendedOnce, Declined>> {
        if !batch.is_plain() {
            return self.submit(batch).await;
        }
        let output = self.submit(&batch.batch).await?;
        Ok(output.map(|appended| appended.map(AppendedOnce::from)))
    }

    /// Like `submit_alone`, for a batch in a run. The output is `None` if the topic has declined the batch.
    async fn submit_in_run(
        &self,
        mut batch: AppendOnce,
        place: Place,
    ) -> Submitted<Option<AppendedOnce>> {
        if !batch.is_plain() {
            batch.place = Some(place);
            return Ok(self.submit(&batch).await?.map(Result::ok));
        }
        let batch = batch.batch;
        let output = self.submit(&AppendInRun { place, batch }).await?;
        Ok(output.map(|appended| appended.map(AppendedOnce::from)))
    }

    /// Waits for a command beyond its timeout.
    async fn submit<C: Command>(&self, command: &C) -> Submitted<C::Output> {
        match call(&self.caller, command).await {
            Err(GroupError::Timeout(pending)) => {
                let _overdue = self.overdue.clone();
                match pending.outcome().await {
                    // The log has decided that no attempt was applied.
                    outcome @ (Ok(_) | Err(GroupError::Unsupported(_))) => Ok(outcome),
                    Err(error) => Err(AppendError::InDoubt(error.to_string())),
                }
            }
            result => Ok(result),
        }
    }

    /// Lists the layouts that the own type reads. Fails unless those include all retained layouts.
    async fn registration(&self, known: &[(Layout, bool)]) -> Result<Registration, AppendError> {
        let unfit = |why| {
            AppendError::Refused(format!(
                "its type cannot read the messages that the topic retains: {why}"
            ))
        };
        let mut readable = Vec::new();
        let mut may_have_renamed = false;
        for (layout, is_retained) in known {
            may_have_renamed |= *is_retained && self.codec.check_renames(layout).is_err();
            match self.codec.check_reads(layout) {
                Ok(variants) => {
                    if *is_retained && !variants.is_empty() {
                        tracing::warn!(topic = %self.caller.shared.name(), ?variants, "the producer's type cannot read retained messages with these variants");
                    }
                    readable.push(layout.id());
                }
                Err(why) if *is_retained => return Err(unfit(why)),
                Err(_) => {}
            }
        }
        // After this type's first message, consumers could no longer tell a rename from a removal and a later addition.
        if may_have_renamed {
            let newest = newest_layout(&self.caller).await;
            let newest = newest.map_err(|error| AppendError::Unavailable(error.to_string()))?;
            if let Some(newest) = newest {
                self.codec.check_renames(&newest).map_err(unfit)?;
            }
        }
        Ok((self.codec.layout.clone(), readable))
    }
}
