//! Reads the parts of a request, and writes a JSON answer.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use axum::{
    body::Body,
    extract::{FromRequestParts, Path},
    http::{HeaderMap, Uri, header, request::Parts},
    response::{IntoResponse as _, Response},
};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use mosaik::{
    dynamic::{Answer, JsonText},
    services::Outcome,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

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
/// The number of messages or items in a page, unless the request has a `limit`.
pub(crate) const DEFAULT_PAGE: usize = 100;
/// The highest `limit` of such a page.
pub(crate) const MAX_PAGE: usize = 10_000;
/// The parameters with which clients ask for a part of a result, here or in other APIs.
const PAGING: [&str; 9] = [
    "limit", "after", "from", "to", "since", "last", "offset", "page", "cursor",
];
pub(crate) const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
/// The longest value of that header, in bytes.
const MAX_KEY: usize = 256;
pub(crate) const ACCESS_TOKEN: &str = "access_token";
pub(crate) const LEASE: &str = "lease";
pub(crate) const TTL: &str = "ttl";
/// The units of that parameter, each with its milliseconds. `ms` precedes `s`, which is its suffix.
const TTL_UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];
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

    /// For a route without parameters. It ignores other names, with which clients may bypass caches.
    pub(crate) fn reject_paging(&self) -> Result<(), Problem> {
        match self.0.iter().find(|(name, _)| PAGING.contains(&&**name)) {
            Some((name, _)) => Err(Code::Invalid.because(format!(
                "the parameter `{name}` cannot be honoured; only `stores/STORE/FIELD/items` and `topics/TOPIC` have pages"
            ))),
            None => Ok(()),
        }
    }

    /// The most entries of a page.
    pub(crate) fn limit(&self) -> Result<usize, Problem> {
        let limit = self.one("limit")?.map_or(Ok(DEFAULT_PAGE), str::parse);
        let limit = limit.ok().filter(|limit| (1..=MAX_PAGE).contains(limit));
        limit.ok_or_else(|| Code::Invalid.because(format!("`limit` must be from 1 to {MAX_PAGE}")))
    }

    /// The time to live of a lease or an item, such as `10s`.
    pub(crate) fn ttl(&self) -> Result<Option<Duration>, Problem> {
        let Some(text) = self.one(TTL)? else {
            return Ok(None);
        };
        let millis = TTL_UNITS.iter().find_map(|(unit, millis)| {
            let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
            Some(u64::from(count) * millis)
        });
        match millis {
            Some(millis) if millis > 0 => Ok(Some(Duration::from_millis(millis))),
            _ => Err(Code::Invalid.because(
                "give `ttl` as a whole number above zero with a unit, such as `500ms`, `10s`, `5m`, `1h` or `1d`",
            )),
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
}

impl JsonBody {
    /// `body` is complete, because the guard has [received](receive_body) it.
    pub(crate) async fn read(headers: &HeaderMap, body: Body) -> Result<Self, Problem> {
        let content_type = header(headers, "Content-Type")?.unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default();
        // A page of any site can post other types without asking first.
        if !media_type.trim().eq_ignore_ascii_case(JSON) {
            let why = format!("the request needs the header `Content-Type: {JSON}`");
            return Err(Code::NotJson.because(why));
        }
        let collected = body.collect().await;
        let bytes = collected.map_err(|error| Code::Invalid.because(error))?;
        let bytes = bytes.to_bytes();
        let text = str::from_utf8(&bytes);
        let text = text.map_err(|_| Code::Invalid.because("the body is no UTF-8"))?;
        // Some Windows tools begin their text with a byte-order mark.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Ok(Self { text: text.into() })
    }

    /// The arguments of a method, for which an empty body stands for none.
    pub(crate) fn arguments(&self) -> &str {
        match self.text.trim() {
            "" => "{}",
            text => text,
        }
    }
}

/// Splits a JSON array into its elements. They stay text, because parsing them would round their numbers.
pub(crate) fn json_elements(array: &str) -> Result<Vec<&str>, Problem> {
    let elements: Vec<&RawValue> = parse_json(array)?;
    Ok(elements.into_iter().map(RawValue::get).collect())
}

/// Finds the text of a member's value in a JSON object. Any other JSON value has no members.
pub(crate) fn json_member<'a>(json: &'a str, name: &str) -> Result<Option<&'a str>, Problem> {
    let value: &RawValue = parse_json(json)?;
    if !value.get().starts_with('{') {
        return Ok(None);
    }
    // The map hides a repeated member, but the library rejects the object for it later.
    let mut members: BTreeMap<String, &RawValue> = parse_json(json)?;
    Ok(members.remove(name).map(RawValue::get))
}

fn parse_json<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, Problem> {
    serde_json::from_str(text)
        .map_err(|error| Code::Invalid.because(format!("the body is not valid JSON: {error}")))
}

/// Reads a body. The charge also stands for the copies that the call makes.
pub(crate) async fn receive_body(body: Body) -> Result<(Vec<u8>, Charge), Problem> {
    let mut bytes = Vec::new();
    let mut charge = Charge::default();
    let keep = |data: &[u8]| {
        check_memory()?;
        charge.add(4 * data.len());
        bytes.extend_from_slice(data);
        Ok(())
    };
    read_body(body, keep).await?;
    Ok((bytes, charge))
}

/// Reads the body of a rejected request.
pub(crate) async fn discard_body(body: Body) -> Result<(), Problem> {
    read_body(body, |_| Ok(())).await
}

async fn read_body(
    mut body: Body,
    mut take: impl FnMut(&[u8]) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let read = async {
        let mut len = 0;
        loop {
            if body.size_hint().lower().saturating_add(len) > MAX_BODY as u64 {
                let why = format!("a body may have {MAX_BODY} bytes");
                return Err(Code::TooLarge.because(why));
            }
            let Some(frame) = body.frame().await else {
                return Ok(());
            };
            let frame = frame.map_err(|error| Code::Invalid.because(error))?;
            if let Some(data) = frame.data_ref() {
                len += data.len() as u64;
                take(data)?;
            }
        }
    };
    // Chromium repeats a request after a status of 408, which is safe because no route has seen this one.
    let late = |_| Code::TooSlow.because(format!("the body took more than {SEND_TIME:?}"));
    tokio::time::timeout(SEND_TIME, read).await.map_err(late)?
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
pub(crate) fn method_error(error: JsonText) -> Problem {
    match limited(&error) {
        Ok(_) => Problem::of_method(error),
        Err(too_large) => too_large,
    }
}

/// Answers a request that has run. `value` displays as JSON.
pub(crate) fn json(value: &impl Display) -> Handled {
    Ok(json_text(limited(value)?))
}

pub(crate) fn json_text(text: String) -> Response {
    ([(header::CONTENT_TYPE, JSON)], charged(text)).into_response()
}

/// The text of a value that has been returned or emitted.
pub(crate) fn limited(value: &impl Display) -> Result<String, Problem> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_is_split_into_the_text_of_its_elements() {
        for (text, parts) in [
            (" [ ] ", &[][..]),
            (
                r#"[1e400,"],",[2, 3] ,null]"#,
                &["1e400", r#""],""#, "[2, 3]", "null"],
            ),
        ] {
            assert_eq!(json_elements(text).unwrap(), parts, "{text}");
        }
        for text in ["[1,]", "[1] 2", "[1", ""] {
            assert!(json_elements(text).is_err(), "{text}");
        }
    }

    #[test]
    fn ttl_needs_a_whole_number_and_a_unit() {
        let ttl = |text: &str| Query(vec![(TTL.into(), text.into())]).ttl();
        for (text, millis) in [
            ("250ms", 250),
            ("10s", 10_000),
            ("2m", 120_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(ttl(text).unwrap(), Some(Duration::from_millis(millis)));
        }
        for text in [
            "",
            "10",
            "s",
            "0s",
            "-1s",
            "1.5s",
            "10 s",
            "1w",
            "99999999999d",
        ] {
            assert!(ttl(text).is_err(), "{text}");
        }
    }

    #[test]
    fn member_is_found_only_in_an_object() {
        let object = " {\"a\" :\n1e400 ,\"\\u0062\":{\"c\": 7}}";
        for (json, name, value) in [
            (object, "a", Some("1e400")),
            (object, "b", Some(r#"{"c": 7}"#)),
            (object, "c", None),
            (r#"["a",7]"#, "a", None),
            ("7", "a", None),
        ] {
            assert_eq!(json_member(json, name).unwrap(), value, "{json}");
        }
        for json in [r#"{"a":7,}"#, r#"{"a":7} 8"#, "a"] {
            assert!(json_member(json, "a").is_err(), "{json}");
        }
    }
}
