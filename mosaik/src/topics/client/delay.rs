//! Sends one delayed message: makes sure of the topic's format level, and registers the message's layout.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::future::BoxFuture;

use super::{
    access::{Access, RETRY, call},
    writer::Writer,
};
use crate::{
    groups::GroupError,
    topics::{
        error::AppendError,
        message::{Failure, Request},
        state::{
            append::Declined,
            delayed::{Delay, DueTime, Waiting},
            limits::Capacity,
        },
    },
};

/// The part of a producer that sends delayed messages. Each is a command of its own, and the group's client batches those.
pub(crate) struct Delayer {
    limit: Capacity,
    /// Whether the topic was at format level 5 when this producer last asked.
    has_level: AtomicBool,
}

impl Delayer {
    pub(crate) fn new(limit: Capacity) -> Self {
        Self {
            limit,
            has_level: AtomicBool::new(false),
        }
    }

    /// The future is boxed here, so that a user's crate need not compile it.
    pub(crate) fn send<'a>(
        &'a self,
        access: &'a Access,
        writer: &'a Writer,
        message: Waiting,
        time: DueTime,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        let delay = Delay {
            message,
            time,
            registration: None,
            limit: self.limit,
        };
        Box::pin(self.store(access, writer, delay))
    }

    async fn store(
        &self,
        access: &Access,
        writer: &Writer,
        mut delay: Delay,
    ) -> Result<(), AppendError> {
        let patience = access.reach.patience();
        let mut retry = RETRY;
        loop {
            // We ask first, because the topic's health would report a rejected command.
            let had_level = self.has_level.load(Relaxed);
            if !had_level {
                require_level(access).await?;
                self.has_level.store(true, Relaxed);
            }
            match call(&access.caller, &delay).await {
                // The command is committed, so a majority has synced the message in its log.
                Ok(Ok(())) => return Ok(()),
                Ok(Err(Declined::Full(why))) => return Err(AppendError::Full(why)),
                Ok(Err(Declined::Invalid(why))) => return Err(AppendError::Refused(why)),
                Ok(Err(Declined::Unregistered(known))) => {
                    delay.registration = Some(writer.registration(&known)?);
                }
                Ok(Err(Declined::Later(why))) => {
                    let error = AppendError::Unavailable(why);
                    patience.wait_or(retry.delay(), error).await?;
                }
                // A topic that was restored or founded again is back at level 4.
                Err(GroupError::Unsupported(_)) if had_level => {
                    self.has_level.store(false, Relaxed)
                }
                Err(error) => return Err(AppendError::of_group(error)),
            }
        }
    }
}

/// Asks the leader to raise the format level, unless it has risen. Nothing is stored after an error.
async fn require_level(access: &Access) -> Result<(), AppendError> {
    let patience = access.reach.patience();
    let mut retry = RETRY;
    loop {
        access.check_open().map_err(AppendError::of_read)?;
        let answer = match access.group().leader() {
            Some(leader) => access.ask(leader, &Request::RequireLevel).await,
            None => Err(Failure::unavailable("no leader is known")),
        };
        let why = match answer {
            Ok(raised) => return Result::<(), String>::map_err(raised, AppendError::Unavailable),
            Err(failure) if failure.is_unknown_request() => {
                let why = "delayed datums need version 0.1.5 or later on the topic's leader and its other members";
                return Err(AppendError::Unavailable(why.into()));
            }
            Err(Failure::Read(error)) => return Err(AppendError::of_read(error)),
            Err(Failure::Unavailable(why)) => why,
        };
        let error = AppendError::Unavailable(why);
        patience.wait_or(retry.delay(), error).await?;
    }
}
