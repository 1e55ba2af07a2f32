//! Appends to durable topics, and reads topics of both kinds.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, Uri},
};
use chrono::DateTime;
use mosaik::{
    dynamic::{DurablePublisher, DurableSubscriber, DurableTopic, ErrorKind, Input},
    topics::{ReadError, TopicPosition, operator::Place},
};
use serde_json::json;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    events::{
        self, Ending, Subject,
        resumable::{self, message_json, of_read, parse_position},
        volatile,
    },
    gateway::Gateway,
    memory::Charge,
    problem::{Code, Problem},
    request::{
        ACCESS_TOKEN, Handled, JsonBody, Names, Query, idempotency_key, json, json_elements,
        json_text, limited, resumed_after,
    },
    rules::Right,
    tokens::Caller,
};

/// A page takes no further message once it has this size: 1 MiB.
const PAGE_BYTES: usize = 1024 * 1024;
/// The most message keys that a request selects.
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
    let message = Input::json(&body.text);
    let sent = publisher
        .send_for(caller.name.as_deref(), key, &message)
        .await?;
    json(&json!({ "position": sent.value.to_string(), "repeated": sent.is_repetition }))
}

pub(super) async fn publish_batch(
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
    if !body.text.trim_start().starts_with('[') {
        return Err(Code::Invalid.because("the body must be an array of messages"));
    }
    // One message beyond the limit is enough for the publisher's error.
    let parts = json_elements(&body.text)?.into_iter();
    let messages = Vec::from_iter(parts.take(DurablePublisher::MAX_BATCH + 1).map(Input::json));
    let publisher = gateway.handles.publisher(&name).await?;
    let sent = publisher
        .send_batch_for(caller.name.as_deref(), key, &messages)
        .await?;
    let positions = Vec::from_iter(sent.value.iter().map(TopicPosition::to_string));
    json(&json!({ "positions": positions, "repeated": sent.is_repetition }))
}

pub(super) async fn page(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(name): Names<String>,
    uri: Uri,
) -> Handled {
    caller.rules.check(Right::Read, &name, "")?;
    check_durable(&gateway, &name)?;
    let query = Query::only(&uri, &["after", "since", "last", "limit", "key"])?;
    let start = Start::of(&query, query.one("after")?)?;
    let limit = query.limit()?;
    let topic = gateway.handles.topic(&name).await?;
    let place = start
        .unwrap_or(Start::At(Place::Oldest))
        .place(&topic)
        .await?;
    let deadline = Instant::now() + gateway.handles.timeout;
    read_page(topic.subscriber(place, &keys(&query)?), limit, deadline).await
}

async fn read_page(mut subscriber: DurableSubscriber, limit: usize, deadline: Instant) -> Handled {
    let mut messages = Vec::new();
    let mut bytes = 0;
    let mut charge = Charge::default();
    let mut has_gap = false;
    let mut has_more = true;
    while messages.len() < limit && bytes < PAGE_BYTES {
        // The search for a rare key may take longer than one request. The page then ends where the search is.
        let Ok(next) = timeout_at(deadline, subscriber.recv_stored()).await else {
            break;
        };
        match next {
            Ok(Some(message)) => {
                let text = limited(&message_json(message))?;
                bytes += text.len();
                charge.add(text.len());
                messages.push(text);
            }
            Ok(None) => {
                has_more = false;
                break;
            }
            // The next page begins with that error, so a gap always precedes the messages of its page.
            Err(_) if !messages.is_empty() => break,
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
    let messages = messages.join(",");
    Ok(json_text(format!(
        r#"{{"datums":[{messages}],"gap":{has_gap},"more":{has_more},"next":"{next}"}}"#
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
    let query = Query::only(&uri, &["after", "since", "last", "key", ACCESS_TOKEN])?;
    let keys = keys(&query)?;
    let after = resumed_after(&headers, &query)?;
    if gateway.handles.is_volatile(&topic) {
        let is_resumed = match after {
            _ if query.one("since")?.or(query.one("last")?).is_some() => {
                return Err(not_durable(&topic));
            }
            None | Some("latest") => false,
            Some(volatile::ID) => true,
            Some(_) => return Err(not_durable(&topic)),
        };
        let frames = volatile::frames(&gateway, &topic, &keys, is_resumed).await?;
        return Ok(events::respond(&gateway, caller, frames, Ending::Reconnect));
    }
    // The topic may turn out to be of either kind, so it is too early to reject the client's last id.
    if !gateway.handles.is_durable(&topic) {
        let why = format!("no live peer produces or stores `{topic}`");
        return Err(Code::Unavailable.because(why));
    }
    let start = Start::of(&query, after)?.unwrap_or(Start::At(Place::Latest));
    let handle = gateway.handles.topic(&topic).await?;
    let place = start.place(&handle).await?;
    let (position, has_gap) = locate(&handle, place, gateway.handles.timeout).await?;
    let subject = Subject::Durable { topic, keys };
    let frames = resumable::frames(&gateway, subject, &position.to_string(), has_gap).await?;
    Ok(events::respond(&gateway, caller, frames, Ending::Reconnect))
}

/// Returns the position before a stream's first message, and whether messages after `place` are gone.
async fn locate(
    topic: &DurableTopic,
    place: Place,
    limit: Duration,
) -> Result<(TopicPosition, bool), Problem> {
    if let Place::After(position) = place {
        return Ok((position, false));
    }
    let refusal = match topic.locate(place).await {
        Ok(position) => return Ok((position, false)),
        Err(error) if error.kind() == ErrorKind::Refused => error,
        Err(error) => return Err(error.into()),
    };
    // The topic also refuses a place whose messages are gone. Only a subscriber learns where that gap ends.
    match timeout(limit, topic.subscriber(place, &[]).recv_stored()).await {
        Ok(Err(ReadError::Dropped { through } | ReadError::Lost { through })) => {
            Ok((through, true))
        }
        _ => Err(refusal.into()),
    }
}

/// Where a page or a stream of a durable topic begins.
enum Start {
    At(Place),
    /// Before this number of the newest messages.
    Last(u64),
}

impl Start {
    /// `after` may be the last id of a browser, which repeats the parameters of its first request beside that id.
    fn of(query: &Query, after: Option<&str>) -> Result<Option<Self>, Problem> {
        let since = query.one("since")?;
        let last = query.one("last")?;
        if [query.one("after")?, since, last].iter().flatten().count() > 1 {
            return Err(Code::Invalid.because("give only one of `after`, `since` and `last`"));
        }
        if last.is_some() && query.all("key").next().is_some() {
            let why = "`last` counts the messages of all keys, so it cannot be combined with `key`";
            return Err(Code::Invalid.because(why));
        }
        let no_count = |_| Code::Invalid.because("`last` must be a number of messages");
        Ok(match (after, since, last) {
            (Some(after), _, _) => Some(Self::At(parse_place(after)?)),
            (_, Some(since), _) => Some(Self::At(parse_time(since)?)),
            (_, _, Some(last)) => Some(Self::Last(last.parse().map_err(no_count)?)),
            _ => None,
        })
    }

    async fn place(self, topic: &DurableTopic) -> Result<Place, Problem> {
        let count = match self {
            Self::At(place) => return Ok(place),
            Self::Last(count) => count,
        };
        let end = topic.locate(Place::Latest).await?;
        let offset = end.offset().saturating_sub(count);
        // A topic that retains fewer messages gives all of them, which is no gap.
        Ok(match offset > topic.locate(Place::Oldest).await?.offset() {
            true => Place::AfterOffset(offset),
            false => Place::Oldest,
        })
    }
}

/// Parses a time of RFC 3339, or a number of milliseconds as in `time_ms`.
fn parse_time(text: &str) -> Result<Place, Problem> {
    /// The years 1973 to 5138. A number outside of them counts seconds, or parts of a millisecond.
    const PLAUSIBLE_MILLIS: Range<u64> = 100_000_000_000..100_000_000_000_000;
    // A plus sign that the client has not escaped arrives as a blank.
    let as_date = || match text.rsplit_once(' ') {
        Some((local, zone)) if zone.len() == "00:00".len() => {
            DateTime::parse_from_rfc3339(&format!("{local}+{zone}"))
        }
        _ => DateTime::parse_from_rfc3339(text),
    };
    let millis = match text.parse::<u64>() {
        Ok(millis) if millis == 0 || PLAUSIBLE_MILLIS.contains(&millis) => Some(millis),
        Ok(_) => None,
        Err(_) => (as_date().ok()).map(|time| time.timestamp_millis().max(0).unsigned_abs()),
    };
    let time = millis.and_then(|millis| UNIX_EPOCH.checked_add(Duration::from_millis(millis)));
    let wanted = "`since` must be a time with its zone, such as `2027-03-01T08:00:00Z`, or milliseconds since 1970; multiply Unix seconds by 1000";
    time.map(Place::Since)
        .ok_or_else(|| Code::Invalid.because(wanted))
}

fn check_durable(gateway: &Gateway, topic: &str) -> Result<(), Problem> {
    match gateway.handles.is_volatile(topic) {
        true => Err(not_durable(topic)),
        false => Ok(()),
    }
}

fn not_durable(topic: &str) -> Problem {
    Code::NotFound.because(format!(
        "`{topic}` is volatile, so the gateway serves only its new messages, at `events`"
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
