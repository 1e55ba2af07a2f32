//! Appends to durable topics, and reads topics of both kinds.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, Uri},
};
use mosaik::{
    dynamic::{DurableSubscriber, Input},
    topics::{ReadError, operator::Place},
};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::{
    events::{
        self, Ending, Subject,
        resumable::{self, datum_json, of_read, parse_position},
        volatile,
    },
    gateway::Gateway,
    memory::Charge,
    problem::{Code, Problem},
    request::{
        ACCESS_TOKEN, DEFAULT_PAGE, Handled, JsonBody, MAX_PAGE, Names, Query, idempotency_key,
        json, json_text, limited, resumed_after,
    },
    rules::Right,
    tokens::Caller,
};

/// A page takes no further datum once it has this size: 1 MiB.
const PAGE_BYTES: usize = 1024 * 1024;
/// The most datum keys that a request selects.
const MAX_KEYS: usize = 256;

pub(super) async fn publish(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(name): Names<String>,
    headers: HeaderMap,
    body: Body,
) -> Handled {
    caller.rules.check(Right::Write, &name, "")?;
    check_durable(&gateway, &name)?;
    let key = idempotency_key(&headers)?;
    let body = JsonBody::read(&headers, body).await?;
    let publisher = gateway.handles.publisher(&name).await?;
    let datum = Input::json(&body.text);
    let position = match key {
        Some(key) => publisher.send_once(key, &datum).await?,
        None => publisher.send(&datum).await?,
    };
    json(&json!({ "position": position.to_string() }))
}

pub(super) async fn page(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(name): Names<String>,
    uri: Uri,
) -> Handled {
    caller.rules.check(Right::Read, &name, "")?;
    check_durable(&gateway, &name)?;
    let query = Query::only(&uri, &["after", "limit", "key"])?;
    let place = query.one("after")?.map_or(Ok(Place::Oldest), parse_place)?;
    let limit = query.one("limit")?.map_or(Ok(DEFAULT_PAGE), str::parse);
    let limit = limit.ok().filter(|limit| (1..=MAX_PAGE).contains(limit));
    let wanted = || Code::Invalid.because(format!("`limit` must be from 1 to {MAX_PAGE}"));
    let limit = limit.ok_or_else(wanted)?;
    let topic = gateway.handles.topic(&name).await?;
    let deadline = Instant::now() + gateway.handles.timeout;
    read_page(topic.subscriber(place, &keys(&query)?), limit, deadline).await
}

async fn read_page(mut subscriber: DurableSubscriber, limit: usize, deadline: Instant) -> Handled {
    let mut datums = Vec::new();
    let mut bytes = 0;
    let mut charge = Charge::default();
    let mut has_gap = false;
    let mut has_more = true;
    while datums.len() < limit && bytes < PAGE_BYTES {
        // The search for a rare key may take longer than one request. The page then ends where the search is.
        let Ok(next) = timeout_at(deadline, subscriber.recv_stored()).await else {
            break;
        };
        match next {
            Ok(Some(datum)) => {
                let text = limited(&datum_json(datum))?;
                bytes += text.len();
                charge.add(text.len());
                datums.push(text);
            }
            Ok(None) => {
                has_more = false;
                break;
            }
            // The next page begins with that error, so a gap always precedes the datums of its page.
            Err(_) if !datums.is_empty() => break,
            Err(ReadError::Dropped { .. } | ReadError::Lost { .. }) => {
                has_gap = true;
                subscriber.skip_gap();
            }
            Err(error) => return Err(of_read(error)),
        }
    }
    let next = subscriber.position();
    let next =
        next.ok_or_else(|| Code::Unavailable.because("the topic has not answered in time"))?;
    let datums = datums.join(",");
    Ok(json_text(format!(
        r#"{{"datums":[{datums}],"gap":{has_gap},"more":{has_more},"next":"{next}"}}"#
    )))
}

pub(super) async fn events(
    gateway: State<Arc<Gateway>>,
    Extension(caller): Extension<Arc<Caller>>,
    Names(topic): Names<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Handled {
    caller.rules.check(Right::Read, &topic, "")?;
    let query = Query::only(&uri, &["after", "key", ACCESS_TOKEN])?;
    let keys = keys(&query)?;
    let after = resumed_after(&headers, &query)?;
    if gateway.handles.is_volatile(&topic) {
        let frames = match after {
            None | Some("latest") => volatile::frames(&gateway, &topic, &keys, false)?,
            Some(volatile::ID) => volatile::frames(&gateway, &topic, &keys, true)?,
            Some(_) => return Err(not_durable(&topic)),
        };
        return Ok(events::respond(&gateway, caller, frames, Ending::Reconnect));
    }
    let handle = gateway.handles.topic(&topic).await?;
    let position = match after.map_or(Ok(Place::Latest), parse_place)? {
        Place::After(position) => position,
        place => handle.locate(place).await?,
    };
    let subject = Subject::Durable { topic, keys };
    let frames = resumable::frames(&gateway, subject, &position.to_string()).await?;
    Ok(events::respond(&gateway, caller, frames, Ending::Reconnect))
}

fn check_durable(gateway: &Gateway, topic: &str) -> Result<(), Problem> {
    match gateway.handles.is_volatile(topic) {
        true => Err(not_durable(topic)),
        false => Ok(()),
    }
}

fn not_durable(topic: &str) -> Problem {
    Code::NotFound.because(format!(
        "`{topic}` is volatile, so the gateway serves only its new datums, at `events`"
    ))
}

fn parse_place(text: &str) -> Result<Place, Problem> {
    match text {
        "oldest" => Ok(Place::Oldest),
        "latest" => Ok(Place::Latest),
        position => parse_position(position).map(Place::After),
    }
}

/// The keys in order, so that equal selections share a feed.
fn keys(query: &Query) -> Result<Vec<String>, Problem> {
    let mut keys = Vec::from_iter(query.all("key").map(str::to_owned));
    keys.sort();
    keys.dedup();
    match keys.len() {
        ..=MAX_KEYS => Ok(keys),
        _ => Err(Code::Invalid.because(format!("a request may select {MAX_KEYS} keys"))),
    }
}
