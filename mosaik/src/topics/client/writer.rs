//! Appends one batch: registers its layout, and waits while the tail is full.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use super::{
    access::{RETRY, call},
    codec::Codec,
};
use crate::{
    groups::{GroupError, layer::Caller},
    rt,
    topics::{
        error::AppendError,
        state::{
            append::{Append, Appended, Declined, Registration},
            block::Layout,
        },
    },
};

/// The pause after a full topic, so that a producer that retries at once does not flood the log.
const FULL_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Writer {
    pub(crate) caller: Caller,
    pub(crate) codec: Codec,
    pub(crate) layout: u64,
    /// Whether a command has been in flight for longer than its timeout.
    is_overdue: AtomicBool,
    was_full: AtomicBool,
}

impl Writer {
    pub(crate) fn new(caller: Caller, codec: Codec) -> Self {
        Self {
            caller,
            layout: codec.layout.id(),
            codec,
            is_overdue: AtomicBool::new(false),
            was_full: AtomicBool::new(false),
        }
    }

    /// Returns only once the batch is no longer in flight, so that no later batch can overtake it.
    pub(crate) async fn append(&self, mut batch: Append) -> Result<Appended, AppendError> {
        let mut retry = RETRY;
        let mut declined_at = None;
        let mut is_probing = false;
        let probe = Append::default();
        batch.layout = self.layout;
        if self.was_full.swap(false, Relaxed) {
            rt::sleep(FULL_PAUSE).await;
        }
        loop {
            // A declined batch has passed through the log, so an empty batch finds out when to repeat it.
            match self
                .submit(if is_probing { &probe } else { &batch })
                .await?
            {
                Ok(_) if is_probing => is_probing = false,
                // The command is committed, so a majority has synced the batch in its log.
                Ok(appended) => return Ok(appended),
                Err(Declined::Full(why)) => {
                    self.was_full.store(true, Relaxed);
                    return Err(AppendError::Full(why));
                }
                Err(Declined::Invalid(why)) => return Err(AppendError::Refused(why)),
                Err(Declined::Unregistered(known)) => {
                    batch.registration = Some(self.registration(&known)?)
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
        (is_offline && self.is_overdue.load(Relaxed)).then(obstacle)
    }

    async fn submit(&self, batch: &Append) -> Result<Result<Appended, Declined>, AppendError> {
        match call(&self.caller, batch).await {
            Err(GroupError::Timeout(pending)) => {
                self.is_overdue.store(true, Relaxed);
                let outcome = pending.outcome().await;
                self.is_overdue.store(false, Relaxed);
                outcome.map_err(|error| AppendError::InDoubt(error.to_string()))
            }
            result => result.map_err(AppendError::of_group),
        }
    }

    /// Lists the layouts that the own type reads. Fails unless those include all retained layouts.
    pub(super) fn registration(
        &self,
        known: &[(Layout, bool)],
    ) -> Result<Registration, AppendError> {
        let mut readable = Vec::new();
        for (layout, is_retained) in known {
            match self.codec.check_reads(layout) {
                Ok(variants) => {
                    if *is_retained && !variants.is_empty() {
                        tracing::warn!(topic = %self.caller.shared.name(), ?variants, "the producer's type cannot read retained datums with these variants");
                    }
                    readable.push(layout.id());
                }
                Err(why) if *is_retained => {
                    return Err(AppendError::Refused(format!(
                        "its type cannot read the datums that the topic retains: {why}"
                    )));
                }
                Err(_) => {}
            }
        }
        Ok((self.codec.layout.clone(), readable))
    }
}
