//! Reads, writes and watches collections. No route reaches a write of a whole collection, such as `Clear` of a map.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse as _, Response},
};
use mosaik::dynamic::{
    CollectionKind as Kind, Input, JsonText, PageOptions, Reading, Store, WatchOptions,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::leases::parse_id;
use crate::{
    conditions::{Conditions, etag},
    events::{self, Ending, watch},
    gateway::Gateway,
    memory::Charge,
    problem::{Code, Problem},
    request::{
        ACCESS_TOKEN, Handled, JsonBody, LEASE, MAX_ANSWER, Names, Query, TTL, check_memory, json,
        json_text, refuse_idempotency_key, resumed_after,
    },
    rules::{ONLY_FIELD, Right},
    tokens::Caller,
};

/// The most tries of a conditional write whose value keeps changing in ways that its conditions allow.
const MAX_EXCHANGES: usize = 16;

#[derive(Deserialize)]
pub(super) struct Target {
    name: String,
    field: String,
    #[serde(default)]
    key: String,
}

impl Target {
    fn field(&self) -> Option<&str> {
        (self.field != ONLY_FIELD).then_some(&self.field)
    }

    fn check(&self, caller: &Caller, right: Right) -> Result<(), Problem> {
        let field = self.field().unwrap_or_default();
        caller.rules.check(right, &self.name, field)
    }

    async fn open(&self, gateway: &Gateway) -> Result<(Arc<Store>, Kind), Problem> {
        let store = gateway.handles.store(&self.name).await?;
        let kind = store.collection(self.field()).await?.kind;
        Ok((store, kind))
    }

    async fn open_for_write(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> Result<(Arc<Store>, Kind), Problem> {
        self.check(caller, Right::Write)?;
        refuse_idempotency_key(headers, "a repeated write would undo the writes in between")?;
        self.open(gateway).await
    }

    /// Reads the item of a map, or without a key the value of a cell, with its `ETag`.
    async fn read(&self, store: &Store, key: Option<Input>, headers: &HeaderMap) -> Handled {
        let conditions = Conditions::of(headers)?;
        let found = store.versioned(self.field(), key.as_ref()).await?;
        let Some((value, version)) = found else {
            if key.is_some() {
                let why = format!("the collection has no item `{}`", self.key);
                return Err(Code::NotFound.because(why));
            }
            conditions.check_read(None)?;
            return json(&Value::Null);
        };
        let mut response = match conditions.check_read(Some(version))? {
            true => json(&value)?,
            false => StatusCode::NOT_MODIFIED.into_response(),
        };
        response.headers_mut().insert(header::ETAG, etag(version));
        Ok(response)
    }

    /// Sets the item of a map, or without a key the value of a cell. Without a value, removes it.
    async fn write(
        &self,
        store: &Store,
        key: Option<Input>,
        value: Option<Input>,
        headers: &HeaderMap,
    ) -> Handled {
        let field = self.field();
        let conditions = Conditions::of(headers)?;
        if conditions.is_empty() {
            let Some(value) = value else {
                return json(&store.remove(field, key.as_ref()).await?);
            };
            let parts = Vec::from_iter(key.into_iter().chain([value]));
            store.put(field, &parts).await?;
            return json(&Value::Null);
        }

        // The store compares only one version. Each failed try reports the actual version, and the
        // write takes effect only at a version that meets the conditions.
        let mut expected = conditions.first_guess();
        for _ in 0..MAX_EXCHANGES {
            let exchange = store.compare_exchange(field, key.as_ref(), expected, value.as_ref());
            match Box::pin(exchange).await? {
                Ok(()) if value.is_some() => return json(&Value::Null),
                Ok(()) => return json(&expected.is_some()),
                Err(actual) => {
                    conditions.check_write(actual)?;
                    expected = actual;
                }
            }
        }
        Err(Code::Busy.because("other clients keep changing the value"))
    }

    /// Writes the item of a map or a set, so that it vanishes with a lease or after a time.
    async fn put_expiring(
        &self,
        store: &Store,
        parts: &[Input],
        query: &Query,
        headers: &HeaderMap,
    ) -> Handled {
        let field = self.field();
        let conditions = Conditions::of(headers)?;
        let lease = query.one(LEASE)?.map(parse_id).transpose()?;
        match (lease, query.ttl()?) {
            (Some(lease), None) if conditions.is_empty() => {
                store.put_with(lease, field, parts).await?;
            }
            (Some(lease), None) if conditions.only_creates() => {
                if !store.claim(lease, field, parts).await? {
                    let why = "`If-None-Match` does not hold: the item exists";
                    return Err(Code::ConditionFailed.because(why));
                }
            }
            (None, Some(time)) if conditions.is_empty() => {
                store.put_for(time, field, parts).await?;
            }
            _ => {
                let why =
                    "give `ttl` without a condition, or `lease` with at most `If-None-Match: *`";
                return Err(Code::Invalid.because(why));
            }
        }
        json(&Value::Null)
    }
}

fn asks_for_expiry(query: &Query) -> bool {
    query.all(LEASE).chain(query.all(TTL)).next().is_some()
}

pub(super) async fn get(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let (store, kind) = target.open(&gateway).await?;
    if kind == Kind::Cell {
        return target.read(&store, None, &headers).await;
    }
    Conditions::reject(&headers)?;
    let mut reading = store.read(target.field(), None);
    if matches!(kind, Kind::Once | Kind::Counter | Kind::Lock) {
        return only_value(reading).await;
    }
    let mut text = String::from("[");
    let mut charge = Charge::default();
    while let Some(items) = reading.page().await? {
        check_memory()?;
        let before = text.len();
        for item in items {
            text += if text.len() > 1 { "," } else { "" };
            text += item.as_str();
        }
        charge.add(text.len() - before);
        if text.len() >= MAX_ANSWER {
            return Err(Code::TooLarge.because(format!(
                "the collection has more than {MAX_ANSWER} bytes as JSON; read it in pages, at `items`"
            )));
        }
    }
    Ok(json_text(text + "]"))
}

pub(super) async fn page(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let query = Query::only(&uri, &["after", "limit", "from", "to"])?;
    let mut options = PageOptions::default();
    options.from = query.one("from")?.map(Input::text);
    options.to = query.one("to")?.map(Input::text);
    options.after = query.one("after")?.map(str::to_owned);
    options.limit = query.limit()? as u32;
    let store = gateway.handles.store(&target.name).await?;
    let page = store.page(target.field(), &options).await?;
    let mut members = vec![
        ("items", JsonText::array(page.items)),
        ("more", json!(page.next.is_some()).into()),
    ];
    members.extend(page.next.map(|next| ("next", json!(next).into())));
    json(&JsonText::object(members))
}

pub(super) async fn get_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let (store, kind) = target.open(&gateway).await?;
    let key = Some(Input::text(&target.key));
    if matches!(kind, Kind::Map | Kind::SortedMap) {
        return target.read(&store, key, &headers).await;
    }
    Conditions::reject(&headers)?;
    only_value(store.read(target.field(), key)).await
}

async fn only_value(mut reading: Reading) -> Handled {
    while let Some(values) = reading.page().await? {
        if let Some(value) = values.first() {
            return json(value);
        }
    }
    Err(Code::Failed.because("the member has sent no value"))
}

pub(super) async fn put(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Handled {
    let (store, Kind::Cell) = target.open_for_write(&gateway, &caller, &headers).await? else {
        return Ok(unwritable());
    };
    if asks_for_expiry(&Query::of(&uri)) {
        return Err(
            Code::Invalid.because("a `Cell` never expires, so it takes no `lease` or `ttl`")
        );
    }
    let body = JsonBody::read(&headers, body).await?;
    let value = Input::json(body.text);
    target.write(&store, None, Some(value), &headers).await
}

pub(super) async fn delete(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
) -> Handled {
    let (store, Kind::Cell) = target.open_for_write(&gateway, &caller, &headers).await? else {
        return Ok(unwritable());
    };
    target.write(&store, None, None, &headers).await
}

pub(super) async fn put_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Handled {
    let (store, kind) = target.open_for_write(&gateway, &caller, &headers).await?;
    let key = Input::text(&target.key);
    let value = match kind {
        Kind::Set => None,
        Kind::Map | Kind::SortedMap => {
            Some(Input::json(JsonBody::read(&headers, body).await?.text))
        }
        _ => return Ok(unwritable()),
    };
    // With a mistyped `lease`, the item would never vanish.
    let query = Query::only(&uri, &[LEASE, TTL])?;
    if asks_for_expiry(&query) {
        let parts = Vec::from_iter([key].into_iter().chain(value));
        return Box::pin(target.put_expiring(&store, &parts, &query, &headers)).await;
    }
    if value.is_some() {
        return target.write(&store, Some(key), value, &headers).await;
    }
    Conditions::reject(&headers)?;
    store.put(target.field(), &[key]).await?;
    json(&Value::Null)
}

pub(super) async fn delete_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
) -> Handled {
    let (store, kind) = target.open_for_write(&gateway, &caller, &headers).await?;
    match kind {
        Kind::Map | Kind::SortedMap => {}
        Kind::Set => Conditions::reject(&headers)?,
        _ => return Ok(unwritable()),
    }
    let key = Input::text(&target.key);
    target.write(&store, Some(key), None, &headers).await
}

fn unwritable() -> Response {
    let why = "the gateway writes only a `Cell`, and the items of maps and sets";
    (
        [(header::ALLOW, "GET,HEAD")],
        Code::WrongMethod.because(why),
    )
        .into_response()
}

pub(super) async fn events(
    gateway: State<Arc<Gateway>>,
    Extension(caller): Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    uri: Uri,
    headers: HeaderMap,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let query = Query::only(
        &uri,
        &["key", "prefix", "from", "to", "after", ACCESS_TOKEN],
    )?;
    let mut options = WatchOptions::default();
    options.key = query.one("key")?.map(Input::text);
    options.prefix = query.one("prefix")?.map(str::to_owned);
    options.from = query.one("from")?.map(Input::text);
    options.to = query.one("to")?.map(Input::text);
    options.after = resumed_after(&headers, &query)?.map(str::to_owned);
    let frames = watch::frames(&gateway, &target.name, target.field(), options).await?;
    Ok(events::respond(&gateway, caller, frames, Ending::Reconnect))
}
