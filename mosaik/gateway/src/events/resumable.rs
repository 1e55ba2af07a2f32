//! The streams that a client can resume at any gateway: the events of a group, and the messages of a durable topic.
//!
//! A client joins any feed that has its last id, or else starts a feed at that id. A client moves to an older feed
//! as soon as that feed has its id too. So the clients that have caught up share one feed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use futures::{StreamExt as _, stream};
use mosaik::{
    dynamic::{DurableTopic, JsonText, StoredDatum},
    groups::Cursor,
    topics::{ReadError, TopicPosition, operator::Place},
};
use serde_json::json;

use super::{
    feed::{Feed, Reader, Ring, Step, Subject},
    frames::{Frames, frame},
};
use crate::{
    gateway::Gateway,
    handles::OpenGroup,
    problem::{Code, Problem},
    request::limited,
};

/// The interval at which a quiet source checks its handle.
const CHECK: Duration = Duration::from_secs(1);

/// Returns the frames after `id`, which must be a [cursor](cursor_text) or a position. `has_gap` says that the client
/// has asked for an earlier start, whose messages are gone.
pub(crate) async fn frames(
    gateway: &Arc<Gateway>,
    subject: Subject,
    id: &str,
    has_gap: bool,
) -> Result<Frames, Problem> {
    let client = Client {
        reader: join(gateway, &subject, id).await?,
        gateway: gateway.clone(),
        subject,
        id: id.into(),
    };
    let rest = stream::unfold(client, |mut client| async move {
        Some((client.next().await, client))
    });
    let first = first_frames(id, has_gap).into_iter().map(Ok);
    Ok(stream::iter(first).chain(rest).boxed())
}

/// Without the id, a client that has got no event yet would reconnect at a later place. Only the last frame has it,
/// because a client that is cut off before the gap must not resume behind it.
fn first_frames(id: &str, has_gap: bool) -> Vec<Bytes> {
    match has_gap {
        true => vec![frame("start", None, "{}"), frame("gap", Some(id), "{}")],
        false => vec![frame("start", Some(id), "{}")],
    }
}

struct Client {
    gateway: Arc<Gateway>,
    subject: Subject,
    /// The id of the last frame that the client has got.
    id: Arc<str>,
    reader: Reader,
}

impl Client {
    async fn next(&mut self) -> Result<Bytes, Problem> {
        loop {
            self.prefer_older_feed();
            self.reader.ready().await;
            // The older feed may have been a moment later with the last frame.
            if self.prefer_older_feed() {
                continue;
            }
            match self.reader.take() {
                Step::Frame(frame, id) => {
                    self.id = id.unwrap_or_else(|| self.id.clone());
                    return Ok(frame);
                }
                Step::Ended(Err(problem)) => return Err(problem),
                Step::Behind | Step::Ended(Ok(())) => {
                    self.reader = join(&self.gateway, &self.subject, &self.id).await?;
                }
            }
        }
    }

    /// Returns whether the client has moved.
    fn prefer_older_feed(&mut self) -> bool {
        let feeds = &self.gateway.feeds;
        feeds.prefer_older(&self.subject, &self.id, &mut self.reader)
    }
}

async fn join(gateway: &Gateway, subject: &Subject, id: &str) -> Result<Reader, Problem> {
    let feeds = &gateway.feeds;
    match subject {
        Subject::Group { name, key } => {
            let after = parse_cursor(id)?;
            let group = gateway.handles.group(name, key.as_deref()).await?;
            let source = |feed| follow(feed, group, after);
            feeds.join_or_start(subject, Some(id), source)
        }
        Subject::Durable { topic, keys } => {
            let after = parse_position(id)?;
            let topic = gateway.handles.topic(topic).await?;
            let source = |feed| read(feed, topic, keys.clone(), after);
            feeds.join_or_start(subject, Some(id), source)
        }
        Subject::Volatile { .. } => Err(Code::Failed.because("the stream cannot be resumed")),
    }
}

/// Feeds the events of a group. Returns `Ok` once the handle may show events in outdated forms.
async fn follow(feed: Arc<Feed>, open: Arc<OpenGroup>, after: Cursor) -> Result<(), Problem> {
    let mut follower = open.group.follow(after)?;
    while feed.until_wanted().await {
        let Some(step) = while_current(follower.recv(), || open.group.is_current()).await else {
            return Ok(());
        };
        let step = step?;
        let id = cursor_text(step.cursor);
        match step.events {
            Some(events) => feed.push(
                frame("", Some(&id), &limited(&JsonText::array(events))?),
                Some(&id),
            ),
            None => reset(&feed, &id),
        }
    }
    Ok(())
}

/// Feeds the messages of a durable topic. Returns `Ok` once the handle may convert messages to an outdated type.
async fn read(
    feed: Arc<Feed>,
    topic: Arc<DurableTopic>,
    keys: Vec<String>,
    after: TopicPosition,
) -> Result<(), Problem> {
    let mut subscriber = topic.subscriber(Place::After(after), &keys);
    while feed.until_wanted().await {
        match while_current(subscriber.recv(), || topic.is_current()).await {
            None => return Ok(()),
            Some(Ok(message)) => {
                let id = message.position.to_string();
                let text = limited(&message_json(message))?;
                feed.push(frame("", Some(&id), &text), Some(&id));
            }
            Some(Err(ReadError::Dropped { through } | ReadError::Lost { through })) => {
                subscriber.skip_gap();
                let id = through.to_string();
                feed.push(frame("gap", Some(&id), "{}"), Some(&id));
            }
            Some(Err(ReadError::OtherHistory)) => {
                let start = topic.locate(Place::Oldest).await?;
                subscriber = topic.subscriber(Place::After(start), &keys);
                reset(&feed, &start.to_string());
            }
            Some(Err(error)) => return Err(of_read(error)),
        }
    }
    Ok(())
}

/// Returns `None` if the handle is outdated before the step, or with it. A deleted group never ends its stream by itself.
async fn while_current<T>(
    step: impl Future<Output = T>,
    is_current: impl Fn() -> bool,
) -> Option<T> {
    let mut step = std::pin::pin!(step);
    loop {
        let taken = tokio::time::timeout(CHECK, &mut step).await;
        if !is_current() {
            return None;
        }
        if let Ok(taken) = taken {
            return Some(taken);
        }
    }
}

fn reset(feed: &Feed, id: &str) {
    feed.change(Ring::forget_ids);
    feed.push(frame("reset", Some(id), "{}"), Some(id));
}

pub(crate) fn message_json(message: StoredDatum) -> JsonText {
    let content = match message.value {
        value
            if !message.is_decoded
                && let Some(bytes) = value.get("undecoded") =>
        {
            ("undecoded", bytes)
        }
        value => ("value", value),
    };
    JsonText::object([
        ("position", json!(message.position.to_string()).into()),
        ("time_ms", json!(message.time_ms).into()),
        content,
    ])
}

pub(crate) fn of_read(error: ReadError) -> Problem {
    let code = match error {
        ReadError::OtherHistory => Code::OtherHistory,
        ReadError::Refused(_) => Code::Refused,
        ReadError::Unreadable { .. } => Code::Failed,
        _ => Code::Unavailable,
    };
    code.because(error)
}

pub(crate) fn parse_position(text: &str) -> Result<TopicPosition, Problem> {
    text.parse().map_err(|why| Code::Invalid.because(why))
}

/// The whole cursor, which also names its history.
pub(crate) fn cursor_text(cursor: Cursor) -> String {
    let bytes = postcard::to_stdvec(&cursor).expect("postcard can encode numbers");
    BASE64URL_NOPAD.encode(&bytes)
}

pub(crate) fn parse_cursor(text: &str) -> Result<Cursor, Problem> {
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
    match postcard::take_from_bytes(&bytes) {
        Ok((cursor, [])) => Ok(cursor),
        _ => Err(Code::Invalid
            .because("the place is neither the id of an event nor the `Mosaik-Cursor` of a query")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_gap_comes_before_any_id_to_resume_at() {
        let expected = "event: start\ndata: {}\n\nevent: gap\nid: 7\ndata: {}\n\n";
        assert_eq!(first_frames("7", true).concat(), expected.as_bytes());
    }
}
