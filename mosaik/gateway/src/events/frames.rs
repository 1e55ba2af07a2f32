//! The format `text/event-stream`, and the response that carries it.

use std::{borrow::Cow, sync::Arc, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use mosaik::services::Outcome;

use crate::{
    gateway::Gateway,
    memory::charged,
    problem::{Code, Problem},
    tokens::Caller,
};

pub(crate) const CONTENT_TYPE: &str = "text/event-stream";
/// The longest silence of a stream. Proxies close a connection that is quiet for a minute.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Asks a browser to reconnect after a second.
const RETRY: &str = "retry: 1000\n\n";

/// The frames of one response. A problem ends them.
pub(crate) type Frames = BoxStream<'static, Result<Bytes, Problem>>;

/// Whether a client can continue a stream that has broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Reconnect,
    /// The stream is the answer of a call that has run.
    Final,
}

/// One event. An empty `name` stands for `message`. `data` must be JSON.
pub(crate) fn frame(name: &str, id: Option<&str>, data: &str) -> Bytes {
    let mut parts = Vec::new();
    if !name.is_empty() {
        parts.extend(["event: ", name, "\n"]);
    }
    if let Some(id) = id {
        parts.extend(["id: ", id, "\n"]);
    }
    let data = on_one_line(data);
    parts.extend(["data: ", &data, "\n\n"]);
    charged(parts.concat())
}

/// Sets the id after which a client resumes. Without data, this is no event.
pub(super) fn id_frame(id: &str) -> Bytes {
    charged(format!("id: {id}\n\n"))
}

/// Returns equal JSON without any character that a client may take for the end of a line.
///
/// Python's `splitlines` also splits at three characters that JSON allows in a string. Without their escapes,
/// a user's text could pose as a line of the event.
fn on_one_line(json: &str) -> Cow<'_, str> {
    let mut json = Cow::Borrowed(json);
    for (line_end, replacement) in [
        ('\n', " "),
        ('\r', " "),
        ('\u{85}', r"\u0085"),
        ('\u{2028}', r"\u2028"),
        ('\u{2029}', r"\u2029"),
    ] {
        if json.contains(line_end) {
            json = json.replace(line_end, replacement).into();
        }
    }
    json
}

/// Sends the frames until they end, the caller's token is revoked, or the gateway stops.
pub(crate) fn respond(
    gateway: &Gateway,
    caller: Arc<Caller>,
    frames: Frames,
    ending: Ending,
) -> Response {
    let stopping = gateway.stopping.clone();
    let cut = Box::pin(async move {
        tokio::select! {
            () = stopping.cancelled() => Code::Unavailable.because("the gateway is stopping"),
            () = caller.revoked.cancelled() => {
                Code::Unauthorized.because("the token has been removed or changed")
            }
        }
    });
    let body = stream::unfold(Some((frames, cut)), move |open| async move {
        let (mut frames, mut cut) = open?;
        let next = tokio::select! {
            biased;
            problem = &mut cut => Err(problem),
            next = frames.next() => next?,
            () = tokio::time::sleep(HEARTBEAT) => Ok(Bytes::from_static(b":\n\n")),
        };
        Some(match next {
            Ok(frame) => (frame, Some((frames, cut))),
            Err(problem) => (last_frame(problem, ending), None),
        })
    });
    let retry = (ending == Ending::Reconnect).then_some(Bytes::from_static(RETRY.as_bytes()));
    let body = stream::iter(retry).chain(body);
    response(Body::from_stream(body.map(Ok::<_, !>)))
}

/// Answers a transient problem so that an `EventSource` tries again.
pub(crate) fn come_again(problem: &Problem) -> Response {
    let last = last_frame(problem.clone(), Ending::Reconnect);
    response([RETRY.as_bytes(), &last].concat().into())
}

fn last_frame(mut problem: Problem, ending: Ending) -> Bytes {
    let name = match ending {
        Ending::Reconnect if problem.is_transient() => "unavailable",
        Ending::Reconnect => "failed",
        Ending::Final => {
            problem = Code::Failed
                .because(problem.detail)
                .with_outcome(Outcome::Ran);
            "failed"
        }
    };
    frame(name, None, &problem.to_json().to_string())
}

fn response(body: Body) -> Response {
    let headers = [
        // Without a charset, Python's `requests` reads any text as Latin-1.
        ("content-type", "text/event-stream; charset=utf-8"),
        ("cache-control", "no-store"),
        // Without this header, nginx holds the events back.
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}
