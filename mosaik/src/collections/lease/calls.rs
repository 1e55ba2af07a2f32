//! Sends single commands of leases, on a node with or without a replica. Nothing here renews a lease by itself.

use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::id::PeerId;

use super::table::MAX_KEYS;
use crate::{
    collections::{
        lock::state::LockWrite,
        state::{
            leased::{LeaseId, LeaseWrite, Leased, Mode, Standing, Terms},
            ttl::millis,
        },
    },
    groups::{GroupError, LEASE, LEASED, append, decode_all, layer::Caller, number},
};

/// A request for a lock, which a new lease is to hold.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockRequest {
    /// The number of the lock's write command.
    pub(crate) number: u64,
    /// `Acquire` or `TryAcquire`.
    pub(crate) mode: Mode,
}

/// The peer and the token of the holder that has kept a request from its lock.
pub(crate) type Taken = (PeerId, u64);

/// Opens a lease, which the caller must renew.
pub(crate) async fn grant(caller: &Caller, duration: Duration) -> Result<LeaseId, GroupError> {
    let id = LeaseId::random();
    let grant = LeaseWrite::Grant(id, millis(duration));
    send(caller, &grant, move |standing| match standing {
        Standing::Ended => Err(GroupError::Busy),
        _ => Ok(id),
    })
    .await
}

/// Renews a lease from [`grant`], and returns its duration. Returns `None` if it has ended.
pub(crate) async fn renew(caller: &Caller, id: LeaseId) -> Result<Option<Duration>, GroupError> {
    let renewal = LeaseWrite::Renew(vec![id]);
    send(caller, &renewal, |standing| match standing {
        Standing::Open(millis) => Ok(Some(Duration::from_millis(millis))),
        _ => Ok(None),
    })
    .await
}

/// Ends a lease, and returns whether it was open.
pub(crate) async fn revoke(caller: &Caller, id: LeaseId) -> Result<bool, GroupError> {
    send(caller, &LeaseWrite::Revoke(id), |before| {
        Ok(before != Standing::Ended)
    })
    .await
}

/// Ties `command`, a whole insert into a map or a set, to a lease. Returns whether the key was absent.
pub(crate) fn insert(
    caller: Caller,
    command: Result<Bytes, GroupError>,
    lease: LeaseId,
    claims: bool,
) -> BoxFuture<'static, Result<bool, GroupError>> {
    let mode = if claims { Mode::Claim } else { Mode::Insert };
    let finish = |output: &[u8]| match decode_all::<Leased>(output)? {
        Leased::Inserted => Ok(true),
        Leased::Present => Ok(false),
        Leased::Ended => Err(GroupError::LeaseEnded),
        Leased::Full => Err(GroupError::LeaseFull { limit: MAX_KEYS }),
        _ => Err(unfit()),
    };
    let insert = async move {
        let command = leased(&caller, &command?, Terms { lease, mode })?;
        caller.run(1, command, finish).await
    };
    insert.boxed()
}

/// Opens a lease, for a lock if there is a `request`. Waits for the outcome without a deadline.
pub(super) async fn open(
    caller: &Caller,
    duration: Duration,
    request: Option<LockRequest>,
) -> Result<Result<(LeaseId, Standing), Taken>, GroupError> {
    let Some(LockRequest { number, mode }) = request else {
        let id = await_outcome(grant(caller, duration).await).await?;
        return Ok(Ok((id, Standing::Open(millis(duration)))));
    };
    let write = LockWrite::Acquire {
        peer: caller.shared.peer(),
        lease: millis(duration),
    };
    let lease = LeaseId::random();
    let command = caller.encode_call(number, &write)?;
    let command = leased(caller, &command, Terms { lease, mode })?;
    let sent = caller.clone().run(1, command, decode_all::<Leased>).await;
    match await_outcome(sent).await? {
        Leased::Granted(standing) => Ok(Ok((lease, standing))),
        Leased::Taken(peer, token) if mode == Mode::TryAcquire => Ok(Err((peer, token))),
        Leased::Full => Err(GroupError::Busy),
        _ => Err(unfit()),
    }
}

/// Renews several leases in one command, and returns their standings.
pub(super) async fn renew_all(
    caller: &Caller,
    ids: Vec<LeaseId>,
) -> Result<Vec<Standing>, GroupError> {
    let command = caller.encode_call(number(LEASE), &LeaseWrite::Renew(ids))?;
    caller
        .clone()
        .run(1, command, decode_all::<Vec<Standing>>)
        .await
}

/// Waits for the outcome of a command whose call has timed out.
pub(super) async fn await_outcome<T: 'static>(
    sent: Result<T, GroupError>,
) -> Result<T, GroupError> {
    match sent {
        Err(GroupError::Timeout(pending)) => pending.outcome().await,
        sent => sent,
    }
}

/// Whether a renewal or a revocation may still succeed. Both are safe to repeat.
pub(super) fn is_retryable(error: &GroupError) -> bool {
    !matches!(
        error,
        GroupError::Closed { .. }
            | GroupError::Stopped { .. }
            | GroupError::Refused(_)
            | GroupError::Superseded { .. }
            | GroupError::Unsupported(_)
    )
}

/// Sends a command that names one lease. `finish` also gets a result that arrives after a timeout.
async fn send<T: Send + 'static>(
    caller: &Caller,
    write: &LeaseWrite,
    finish: impl FnOnce(Standing) -> Result<T, GroupError> + Send + 'static,
) -> Result<T, GroupError> {
    let command = caller.encode_call(number(LEASE), write)?;
    let finish = move |output: &[u8]| match decode_all::<Vec<Standing>>(output)?[..] {
        [standing] => finish(standing),
        _ => Err(GroupError::ResultEncoding(
            "the result is not about one lease".into(),
        )),
    };
    caller.clone().run(1, command, finish).await
}

fn leased(caller: &Caller, command: &[u8], terms: Terms) -> Result<Bytes, GroupError> {
    let bytes = [&number(LEASED).to_le_bytes(), command].concat();
    append(caller.rules(), bytes, &terms).map(Bytes::from)
}

fn unfit() -> GroupError {
    GroupError::ArgumentEncoding(
        "a lease covers only an insert into a map or a set, or a lock".into(),
    )
}
