//! Reads, writes and watches collections. No route reaches a write of a whole collection, such as `Clear` of a map.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, Uri, header},
    response::{IntoResponse as _, Response},
};
use mosaik::dynamic::{CollectionKind as Kind, Input, Reading, Store};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    events::{self, Ending, watch},
    gateway::Gateway,
    memory::Charge,
    problem::{Code, Problem},
    request::{
        ACCESS_TOKEN, Handled, JsonBody, MAX_ANSWER, Names, Query, check_memory, json, json_text,
        refuse_idempotency_key,
    },
    rules::{ONLY_FIELD, Right},
    tokens::Caller,
};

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
}

pub(super) async fn get(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let (store, kind) = target.open(&gateway).await?;
    let mut reading = store.read(target.field(), None);
    if matches!(kind, Kind::Cell | Kind::Once | Kind::Counter | Kind::Lock) {
        return only_value(reading).await;
    }
    let mut text = String::from("[");
    let mut charge = Charge::default();
    while let Some(items) = reading.page().await? {
        check_memory()?;
        let before = text.len();
        for item in items {
            text += if text.len() > 1 { "," } else { "" };
            text += &item.to_string();
        }
        charge.add(text.len() - before);
        if text.len() >= MAX_ANSWER {
            return Err(Code::TooLarge.because(format!(
                "the collection has more than {MAX_ANSWER} bytes as JSON; read its items, or watch it"
            )));
        }
    }
    Ok(json_text(text + "]"))
}

pub(super) async fn get_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
) -> Handled {
    target.check(&caller, Right::Read)?;
    let store = gateway.handles.store(&target.name).await?;
    only_value(store.read(target.field(), Some(Input::text(&target.key)))).await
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
    headers: HeaderMap,
    body: Body,
) -> Handled {
    let (store, Kind::Cell) = target.open_for_write(&gateway, &caller, &headers).await? else {
        return Ok(unwritable());
    };
    let body = JsonBody::read(&headers, body).await?;
    store
        .put(target.field(), &[Input::json(&body.text)])
        .await?;
    json(&Value::Null)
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
    json(&store.remove(target.field(), None).await?.into())
}

pub(super) async fn put_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
    body: Body,
) -> Handled {
    let (store, kind) = target.open_for_write(&gateway, &caller, &headers).await?;
    let key = Input::text(&target.key);
    match kind {
        Kind::Set => store.put(target.field(), &[key]).await?,
        Kind::Map | Kind::SortedMap => {
            let body = JsonBody::read(&headers, body).await?;
            let parts = [key, Input::json(&body.text)];
            store.put(target.field(), &parts).await?;
        }
        _ => return Ok(unwritable()),
    }
    json(&Value::Null)
}

pub(super) async fn delete_item(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(target): Names<Target>,
    headers: HeaderMap,
) -> Handled {
    let (store, kind) = target.open_for_write(&gateway, &caller, &headers).await?;
    if !matches!(kind, Kind::Map | Kind::SortedMap | Kind::Set) {
        return Ok(unwritable());
    }
    let key = Input::text(&target.key);
    json(&store.remove(target.field(), Some(&key)).await?.into())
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
) -> Handled {
    target.check(&caller, Right::Read)?;
    Query::only(&uri, &[ACCESS_TOKEN])?;
    let frames = watch::frames(&gateway, &target.name, target.field()).await?;
    Ok(events::respond(&gateway, caller, frames, Ending::Reconnect))
}
