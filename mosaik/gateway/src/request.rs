//! Reads the parts of a request, and writes a JSON answer.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{FromRequestParts, Path},
    http::{HeaderMap, Uri, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use mosaik::{dynamic::Answer, services::Outcome};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    memory::{self, Charge, MAX_BUFFERS, charged},
    problem::{Code, Problem},
};

/// The time in which a client must send the headers of a request, and again its body.
pub(crate) const SEND_TIME: Duration = Duration::from_secs(10);
/// The largest body: 1 MiB.
const MAX_BODY: usize = 1024 * 1024;
/// The largest answer or event: 16 MiB.
pub(crate) const MAX_ANSWER: usize = 16 * 1024 * 1024;
/// The number of datums in a page of a topic, unless the request has a `limit`.
pub(crate) const DEFAULT_PAGE: usize = 100;
/// The highest `limit` of such a page.
pub(crate) const MAX_PAGE: usize = 10_000;
pub(crate) const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
/// The longest value of that header, in bytes.
const MAX_KEY: usize = 256;
pub(crate) const ACCESS_TOKEN: &str = "access_token";
pub(crate) const JSON: &str = "application/json";

pub(crate) type Handled = Result<Response, Problem>;

/// The variable parts of a path. The router splits the path before it decodes them, so a part may contain a slash.
pub(crate) struct Names<T>(pub(crate) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Names<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(names)) => Ok(Self(names)),
            Err(rejection) => Err(Code::Invalid.because(rejection.body_text())),
        }
    }
}

/// The parameters after the path.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn of(uri: &Uri) -> Self {
        let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        Self(pairs.into_owned().collect())
    }

    /// Refuses other names, because a mistyped `after` would silently choose another start.
    pub(crate) fn only(uri: &Uri, known: &[&str]) -> Result<Self, Problem> {
        let query = Self::of(uri);
        match query.0.iter().find(|(name, _)| !known.contains(&&**name)) {
            Some((name, _)) => Err(Code::Invalid.because(format!(
                "the parameter `{name}` is unknown; this route takes `{}`",
                known.join("`, `")
            ))),
            None => Ok(query),
        }
    }

    pub(crate) fn all(&self, wanted: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.iter().filter(move |(name, _)| name == wanted);
        pairs.map(|(_, value)| value.as_str())
    }

    pub(crate) fn one(&self, name: &str) -> Result<Option<&str>, Problem> {
        only(self.all(name), name)
    }
}

fn only<T>(mut values: impl Iterator<Item = T>, name: &str) -> Result<Option<T>, Problem> {
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(Code::Invalid.because(format!("`{name}` is given twice"))),
    }
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let Some(value) = only(headers.get_all(name).iter(), name)? else {
        return Ok(None);
    };
    let text = str::from_utf8(value.as_bytes());
    text.map(Some)
        .map_err(|_| Code::Invalid.because(format!("`{name}` is no UTF-8")))
}

/// The place after which a stream begins. A browser that reconnects sends its last id beside the `after` of its first request.
pub(crate) fn resumed_after<'a>(
    headers: &'a HeaderMap,
    query: &'a Query,
) -> Result<Option<&'a str>, Problem> {
    let last_id = header(headers, "Last-Event-ID")?.filter(|id| !id.is_empty());
    Ok(last_id.or(query.one("after")?))
}

pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(value) = header(headers, IDEMPOTENCY_KEY)? else {
        return Ok(None);
    };
    // The draft of the IETF puts the key in quotes, and most clients do not.
    let quoted = value
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    match quoted.unwrap_or(value) {
        key if (1..=MAX_KEY).contains(&key.len()) => Ok(Some(key)),
        _ => Err(Code::Invalid.because(format!(
            "`{IDEMPOTENCY_KEY}` must have 1 to {MAX_KEY} bytes"
        ))),
    }
}

/// Some HTTP libraries repeat any request with that header, so a write that cannot honour it must not run.
pub(crate) fn refuse_idempotency_key(headers: &HeaderMap, why: &str) -> Result<(), Problem> {
    match headers.contains_key(IDEMPOTENCY_KEY) {
        true => Err(Code::Invalid.because(format!(
            "`{IDEMPOTENCY_KEY}` cannot be honoured, because {why}"
        ))),
        false => Ok(()),
    }
}

/// The text of a body. The library checks that the text is JSON.
pub(crate) struct JsonBody {
    pub(crate) text: String,
    /// Also stands for the copies that the call makes.
    _charge: Charge,
}

impl JsonBody {
    pub(crate) async fn read(headers: &HeaderMap, body: Body) -> Result<Self, Problem> {
        let content_type = header(headers, "Content-Type")?.unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default();
        // A page of any site can post other types without asking first.
        if !media_type.trim().eq_ignore_ascii_case(JSON) {
            let why = format!("the request needs the header `Content-Type: {JSON}`");
            return Err(Code::NotJson.because(why));
        }
        let collected = tokio::time::timeout(SEND_TIME, Self::collect(body)).await;
        // Chromium repeats a request after a status of 408.
        let late = || Code::Invalid.because(format!("the body took more than {SEND_TIME:?}"));
        collected.map_err(|_| late())?
    }

    /// The arguments of a method, for which an empty body stands for none.
    pub(crate) fn arguments(&self) -> &str {
        match self.text.trim() {
            "" => "{}",
            text => text,
        }
    }

    async fn collect(mut body: Body) -> Result<Self, Problem> {
        let mut bytes = Vec::new();
        let mut charge = Charge::default();
        loop {
            if bytes.len() as u64 + body.size_hint().lower() > MAX_BODY as u64 {
                let why = format!("a body may have {MAX_BODY} bytes");
                return Err(Code::TooLarge.because(why));
            }
            let Some(frame) = body.frame().await else {
                break;
            };
            let frame = frame.map_err(|error| Code::Invalid.because(error))?;
            if let Some(data) = frame.data_ref() {
                check_memory()?;
                charge.add(3 * data.len());
                bytes.extend_from_slice(data);
            }
        }
        let text = String::from_utf8(bytes);
        Ok(Self {
            text: text.map_err(|_| Code::Invalid.because("the body is no UTF-8"))?,
            _charge: charge,
        })
    }
}

pub(crate) fn check_memory() -> Result<(), Problem> {
    match memory::used() < MAX_BUFFERS {
        true => Ok(()),
        false => Err(Code::Busy.because("the gateway's buffers are full")),
    }
}

/// Answers with a method's value, or with its `Err`.
pub(crate) fn answer(answer: Answer) -> Handled {
    json(&answer.into_result().map_err(method_error)?)
}

/// The problem for a method's own `Err`.
pub(crate) fn method_error(error: Value) -> Problem {
    match limited(&error) {
        Ok(_) => Problem::of_method(error),
        Err(too_large) => too_large,
    }
}

/// Answers a request that has run.
pub(crate) fn json(value: &Value) -> Handled {
    Ok(json_text(limited(value)?))
}

pub(crate) fn json_text(text: String) -> Response {
    ([(header::CONTENT_TYPE, JSON)], charged(text)).into_response()
}

/// The text of a value that has been returned or emitted.
pub(crate) fn limited(value: &Value) -> Result<String, Problem> {
    let text = value.to_string();
    if text.len() > MAX_ANSWER {
        let why = format!(
            "the value has {} bytes as JSON, and the limit is {MAX_ANSWER}",
            text.len()
        );
        return Err(Code::Failed.because(why).with_outcome(Outcome::Ran));
    }
    Ok(text)
}
