//! The datums of a volatile topic. No client slows a producer, and each loss shows as a gap.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use mosaik::{
    dynamic::{ErrorKind, Subscriber},
    streams::Event,
};
use serde_json::{Value, json};

use super::{
    feed::{Feed, Reader, Step, Subject},
    frames::{Frames, frame},
};
use crate::{
    gateway::Gateway,
    problem::{Code, Problem},
    request::limited,
};

/// The id of each such stream. A browser sends the id back, which shows that it has been away.
pub(crate) const ID: &str = "volatile";
/// A subscription outlasts its last client by this time, so that a reloaded page finds it connected.
const LINGER: Duration = Duration::from_secs(5);

pub(crate) fn frames(
    gateway: &Gateway,
    topic: &str,
    keys: &[String],
    is_resumed: bool,
) -> Result<Frames, Problem> {
    let subject = Subject::Volatile {
        topic: topic.into(),
        keys: keys.into(),
    };
    let source = |feed| read(feed, gateway.handles.client(topic).subscriber(topic, keys));
    let reader = gateway
        .feeds
        .join_or_start(&subject, None, LINGER, source)?;
    let mut first = vec![Ok(frame("start", Some(ID), "{}"))];
    first.extend(is_resumed.then(|| Ok(gap("the client was not connected"))));
    let rest = stream::unfold(reader, |mut reader| async move {
        Some((next(&mut reader).await, reader))
    });
    Ok(stream::iter(first).chain(rest).boxed())
}

async fn next(reader: &mut Reader) -> Result<Bytes, Problem> {
    reader.ready().await;
    match reader.take() {
        Step::Frame(frame, _) => Ok(frame),
        Step::Behind => {
            reader.skip_all();
            Ok(gap("the client has fallen behind"))
        }
        Step::Ended(ended) => {
            ended?;
            Err(Code::Unavailable.because("the subscription has ended"))
        }
    }
}

async fn read(feed: Arc<Feed>, mut subscriber: Subscriber) -> Result<(), Problem> {
    loop {
        let frame = match subscriber.recv().await {
            Ok(Event::Datum(value)) => match limited(&Value::from_iter([("value", value)])) {
                Ok(text) => frame("", None, &text),
                Err(problem) => gap(&problem.detail),
            },
            Ok(Event::Lagged { .. }) => gap("the gateway has fallen behind"),
            Ok(Event::Fenced { .. }) => gap("a producer was replaced"),
            Ok(Event::Left(_) | Event::Restarted(_)) => gap("a producer has left or restarted"),
            Ok(_) => continue,
            Err(error) if error.kind() == ErrorKind::Unreadable => gap(&error.to_string()),
            Err(error) => return Err(error.into()),
        };
        feed.push(frame, None);
        // A burst must not fill the feed before any client has had its turn.
        tokio::task::consume_budget().await;
    }
}

fn gap(detail: &str) -> Bytes {
    frame("gap", None, &json!({ "detail": detail }).to_string())
}
