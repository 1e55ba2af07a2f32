//! The datums of a volatile topic. No client slows a producer, and each loss shows as a gap.
//!
//! Only a new subscription gets a producer's history, so each client begins with a feed of its own. After the
//! history, the id of each frame is the subscriber's [place](Subscriber::live_place). The client moves to an
//! older feed as soon as that feed has passed the same place, so the clients soon share one subscription again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use mosaik::{
    dynamic::{ErrorKind, JsonText, Subscriber},
    streams::Event,
};
use serde_json::json;
use tokio::time::timeout;

use super::{
    feed::{Feed, Feeds, Reader, Ring, Step, Subject},
    frames::{Frames, frame},
};
use crate::{
    gateway::Gateway,
    problem::{Code, Problem},
    request::limited,
};

/// The id of each such stream. A browser sends the id back, which shows that it has been away.
pub(crate) const ID: &str = "volatile";
/// The event `start` waits this long for a producer, so that it usually precedes no missed message.
const CONNECT_TIME: Duration = Duration::from_secs(1);
/// Stands in a feed for a change of place. A client would take it for a comment, but does not get it.
const PLACE_ONLY: &[u8] = b":\n\n";

pub(crate) async fn frames(
    gateway: &Gateway,
    topic: &str,
    keys: &[String],
    is_resumed: bool,
) -> Result<Frames, Problem> {
    let subject = Subject::Volatile {
        topic: topic.into(),
        keys: keys.into(),
    };
    let handle = gateway.handles.volatile_topic(topic).await?;
    let source = |feed| read(feed, handle.subscriber(keys));
    let mut client = Client {
        reader: gateway.feeds.start(&subject, source)?,
        feeds: gateway.feeds.clone(),
        subject,
        place: None,
    };
    // A topic without producers has a stream too.
    let connected = timeout(CONNECT_TIME, client.reader.ready());
    connected.await.unwrap_or_default();
    let mut first = vec![Ok(frame("start", Some(ID), "{}"))];
    first.extend(is_resumed.then(|| Ok(gap("the client was not connected"))));
    let rest = stream::unfold(client, |mut client| async move {
        Some((client.next().await, client))
    });
    Ok(stream::iter(first).chain(rest).boxed())
}

struct Client {
    feeds: Arc<Feeds>,
    subject: Subject,
    reader: Reader,
    /// The place after the client's last frame, unless that frame belongs to a history.
    place: Option<Arc<str>>,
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
                Step::Frame(frame, place) => {
                    self.place = place;
                    if frame != PLACE_ONLY {
                        return Ok(frame);
                    }
                }
                Step::Behind => {
                    self.reader.skip_all();
                    self.place = None;
                    return Ok(gap("the client has fallen behind"));
                }
                Step::Ended(ended) => {
                    ended?;
                    return Err(Code::Unavailable.because("the subscription has ended"));
                }
            }
        }
    }

    /// Returns whether the client has moved.
    fn prefer_older_feed(&mut self) -> bool {
        let Some(place) = &self.place else {
            return false;
        };
        // A place returns after another producer has come and gone. A client that has yet to take that
        // producer's frames from its own feed would skip them.
        if !self.reader.is_after(place) {
            return false;
        }
        self.feeds
            .prefer_older(&self.subject, place, &mut self.reader)
    }
}

async fn read(feed: Arc<Feed>, mut subscriber: Subscriber) -> Result<(), Problem> {
    loop {
        let frame = match subscriber.recv_text().await {
            Ok(Event::Datum(value)) => match limited(&JsonText::object([("value", value)])) {
                Ok(text) => frame("", None, &text),
                Err(problem) => gap(&problem.detail),
            },
            Ok(Event::Lagged { .. }) => gap("the gateway has fallen behind"),
            Ok(Event::Fenced { .. }) => gap("a producer was replaced"),
            Ok(Event::Left(_) | Event::Restarted(_)) => gap("a producer has left or restarted"),
            Ok(Event::Joined(_)) => {
                // A client that joined at an earlier place would get old messages of this producer.
                feed.change(Ring::forget_ids);
                Bytes::from_static(PLACE_ONLY)
            }
            Ok(_) => Bytes::from_static(PLACE_ONLY),
            Err(error) if error.kind() == ErrorKind::Unreadable => gap(&error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let place = subscriber.live_place();
        feed.push(frame, place.as_deref());
        // A history arrives all at once, and may be larger than the feed. If the gateway is short of
        // memory, this does not wait, and a slow client gets a gap.
        if place.is_none() {
            feed.until_wanted().await;
        }
        // A burst must not fill the feed before any client has had its turn.
        tokio::task::consume_budget().await;
    }
}

fn gap(detail: &str) -> Bytes {
    frame("gap", None, &json!({ "detail": detail }).to_string())
}
