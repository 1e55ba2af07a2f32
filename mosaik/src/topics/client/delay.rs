//! Sends one delayed message, and registers its layout. Each such message is a command of its own, and the group's client
//! batches those.

use futures::future::BoxFuture;

use super::{
    access::{Access, RETRY, call},
    writer::Writer,
};
use crate::topics::{
    error::AppendError,
    state::{
        append::Declined,
        delayed::{Delay, DueTime, Waiting},
        limits::Capacity,
        once::{DelayOnce, KeyUse},
    },
};

/// The future is boxed here, so that a user's crate need not compile it.
pub(crate) fn send<'a>(
    access: &'a Access,
    writer: &'a Writer,
    message: Waiting,
    time: DueTime,
    limit: Capacity,
) -> BoxFuture<'a, Result<KeyUse, AppendError>> {
    let delay = Delay {
        message,
        time,
        registration: None,
        limit,
    };
    Box::pin(store(access, writer, delay))
}

async fn store(access: &Access, writer: &Writer, mut delay: Delay) -> Result<KeyUse, AppendError> {
    let patience = access.reach.patience();
    let mut retry = RETRY;
    loop {
        let result = if delay.message.is_once {
            let request = writer.request_digest(None, [&*delay.message.payload]);
            let delay = delay.clone();
            call(&access.caller, &DelayOnce { delay, request }).await
        } else {
            let result = call(&access.caller, &delay).await;
            result.map(|stored| stored.map(|()| KeyUse::New))
        };
        match result.map_err(AppendError::of_group)? {
            // The command is committed, so a majority has synced the message in its log.
            Ok(key) => return Ok(key),
            Err(Declined::Full(why)) => return Err(AppendError::Full(why)),
            Err(Declined::Invalid(why)) => return Err(AppendError::Refused(why)),
            Err(Declined::Unregistered(known)) => {
                delay.registration = Some(writer.registration(&known).await?);
            }
            Err(Declined::Later(why)) => {
                let error = AppendError::Unavailable(why);
                patience.wait_or(retry.delay(), error).await?;
            }
        }
    }
}
