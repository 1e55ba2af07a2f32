//! Grants, renews and revokes the leases of a store. The caller renews a lease, so the gateway keeps nothing about it.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, Uri},
};
use mosaik::{
    collections::LeaseId,
    dynamic::{ErrorKind, Store},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    gateway::Gateway,
    problem::{Code, Problem},
    request::{Handled, Names, Query, TTL, json, refuse_idempotency_key},
    rules::Right,
    tokens::Caller,
};

/// The longest lease. Only its holder knows its id, so a lease that a faulty caller forgets must soon end by itself.
const MAX_TTL: Duration = Duration::from_secs(3600);

#[derive(Deserialize)]
pub(super) struct Target {
    name: String,
    #[serde(default)]
    lease: String,
}

pub(super) async fn grant(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
    headers: HeaderMap,
) -> Handled {
    let store = open(&gateway, &caller, &target.name).await?;
    refuse_idempotency_key(&headers, "each request opens another lease")?;
    let missing = || Code::Invalid.because("give the lease's duration, as in `?ttl=10s`");
    let duration = Query::of(&uri).ttl()?.ok_or_else(missing)?;
    if duration > MAX_TTL {
        return Err(
            Code::Invalid.because("a lease's `ttl` is at most `1h`; renew it to keep it longer")
        );
    }
    describe(store.grant_lease(duration).await?, duration)
}

pub(super) async fn renew(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
) -> Handled {
    let store = open(&gateway, &caller, &target.name).await?;
    if Query::of(&uri).one(TTL)?.is_some() {
        return Err(Code::Invalid.because("a lease keeps the `ttl` with which it was granted"));
    }
    let lease = parse_id(&target.lease)?;
    describe(lease, store.renew_lease(lease).await?.ok_or_else(ended)?)
}

pub(super) async fn revoke(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
) -> Handled {
    let store = open(&gateway, &caller, &target.name).await?;
    match store.revoke_lease(parse_id(&target.lease)?).await? {
        true => json(&Value::Null),
        false => Err(ended()),
    }
}

pub(super) fn parse_id(text: &str) -> Result<LeaseId, Problem> {
    let invalid = |_| Code::Invalid.because("give the `id` that the lease got when it was granted");
    text.parse().map_err(invalid)
}

/// Opens a store for a caller that may write at least one of its fields.
async fn open(gateway: &Gateway, caller: &Caller, name: &str) -> Result<Arc<Store>, Problem> {
    if caller.rules.allow(Right::Write, name, "") {
        return gateway.handles.store(name).await;
    }
    // A name can contain dots, so a rule such as `eu.till` may mean something else than a field of `eu`.
    for rule in &caller.rules.write {
        let Some(field) = rule.part_of(name) else {
            continue;
        };
        let store = gateway.handles.store(name).await?;
        match store.collection(Some(field)).await {
            Ok(_) => return Ok(store),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
    }
    let why = format!("the caller's list `write` lacks `{name}` and each of its fields");
    Err(Code::NotAllowed.because(why))
}

fn describe(lease: LeaseId, duration: Duration) -> Handled {
    json(&json!({ "id": lease.to_string(), "ttl_ms": duration.as_millis() as u64 }))
}

fn ended() -> Problem {
    Code::LeaseEnded.because("the lease has expired or was revoked; take a new one")
}
