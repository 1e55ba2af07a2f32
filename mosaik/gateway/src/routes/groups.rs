//! The commands, queries, events and keys of groups.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderValue, Uri},
    response::IntoResponse as _,
};
use mosaik::{
    dynamic::{Answer, ErrorKind, Group, GroupMethod, Input},
    groups::{GroupError, Unavailable},
    keyed::KeyError,
    services::Outcome,
};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    events::{
        self, Ending, Subject,
        resumable::{self, cursor_text, parse_cursor},
    },
    gateway::Gateway,
    handles::of_key,
    problem::{Code, Problem},
    request::{
        ACCESS_TOKEN, Handled, JsonBody, Names, Query, answer, idempotency_key, json, json_member,
        refuse_idempotency_key, resumed_after,
    },
    rules::{EVENTS, KEYS, Right},
    tokens::Caller,
};

/// The header with the place of the state that has answered a query.
pub(super) const CURSOR: &str = "mosaik-cursor";

#[derive(Deserialize)]
pub(super) struct Target {
    name: String,
    key: Option<String>,
    #[serde(default)]
    method: String,
}

pub(super) async fn call(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(Target { name, key, method }): Names<Target>,
    headers: HeaderMap,
    body: Body,
) -> Handled {
    // Only the group knows which list applies, and a caller with neither must not learn whether the group exists.
    if !caller.rules.allow(Right::Read, &name, &method) {
        caller
            .rules
            .check(Right::Write, &name, &method)
            .map_err(|_| {
                let why = format!("the caller's lists lack `{name}` and `{name}.{method}`");
                Code::NotAllowed.because(why)
            })?;
    }
    let body = JsonBody::read(&headers, body).await?;
    let open = gateway.handles.group(&name, key.as_deref()).await?;
    let found = open.methods.iter().find(|known| known.name == method);
    let unknown = || Code::NotFound.because(format!("`{name}` has no method `{method}`"));
    let found = found.ok_or_else(unknown)?;
    if found.is_command {
        caller.rules.check(Right::Write, &name, &method)?;
        return answer(command(&open.group, &caller, found, &headers, body.arguments()).await?);
    }
    caller.rules.check(Right::Read, &name, &method)?;
    let arguments = [Input::json(body.arguments())];
    let (result, cursor) = open.group.query_with_cursor(&method, &arguments).await?;
    let mut response = answer(result).into_response();
    let cursor = cursor.and_then(|cursor| HeaderValue::try_from(cursor_text(cursor)).ok());
    if let Some(cursor) = cursor {
        response.headers_mut().insert(CURSOR, cursor);
    }
    Ok(response)
}

async fn command(
    group: &Group,
    caller: &Caller,
    method: &GroupMethod,
    headers: &HeaderMap,
    arguments: &str,
) -> Result<Answer, Problem> {
    let client = caller.name.as_deref();
    let run = async |arguments: &str| {
        group
            .command_for(client, &method.name, &[Input::json(arguments)])
            .await
    };
    let key = idempotency_key(headers)?;
    let Some((once, key)) = method.once.as_ref().zip(key) else {
        // Ignoring a key would let the client believe that a retry is safe.
        let why = "no single argument is the command's request key in `once = table[argument]`";
        refuse_idempotency_key(headers, why)?;
        return Ok(run(arguments).await?);
    };
    if let Some(in_body) = json_member(arguments, once)? {
        let text = serde_json::from_str::<String>(in_body);
        if text.as_deref().unwrap_or(in_body) != key {
            let why = format!("`Idempotency-Key` differs from the argument `{once}`");
            return Err(Code::Invalid.because(why));
        }
        return Ok(run(arguments).await?);
    }
    let as_string = run(&with_member(arguments, once, &key.into())).await;
    match (as_string, key.parse::<i64>()) {
        // JSON that does not fit is not sent. An integer below 64 bits fits only as a number.
        (Err(error), Ok(number))
            if error.kind() == ErrorKind::Invalid && error.outcome() == Outcome::DidNotRun =>
        {
            let as_number = run(&with_member(arguments, once, &number.into())).await;
            // The first error is the clearer one, unless the number has fitted.
            Ok(as_number.map_err(|other| match other.kind() {
                ErrorKind::Invalid => error,
                _ => other,
            })?)
        }
        (result, _) => Ok(result?),
    }
}

/// Adds a member to the text of an object. Parsing the text would round its numbers, and hide a repeated member.
fn with_member(object: &str, name: &str, value: &Value) -> String {
    let Some(rest) = object.strip_prefix('{') else {
        return object.into();
    };
    let comma = if rest.trim_start().starts_with('}') {
        ""
    } else {
        ","
    };
    format!("{{{}:{value}{comma}{rest}", Value::from(name))
}

pub(super) async fn events(
    gateway: State<Arc<Gateway>>,
    Extension(caller): Extension<Arc<Caller>>,
    Names(Target { name, key, .. }): Names<Target>,
    uri: Uri,
    headers: HeaderMap,
) -> Handled {
    caller.rules.check(Right::Read, &name, EVENTS)?;
    let query = Query::only(&uri, &["after", ACCESS_TOKEN])?;
    let given = resumed_after(&headers, &query)?.map(parse_cursor);
    let given = given.transpose()?;
    let open = gateway.handles.group(&name, key.as_deref()).await?;
    if open.group.event_type().is_none() {
        return Err(Code::NotFound.because(format!("`{name}` declares no events")));
    }
    let after = match given {
        Some(cursor) => cursor,
        None => open.group.cursor().await?,
    };
    let subject = Subject::Group { name, key };
    let frames = resumable::frames(&gateway, subject, &cursor_text(after), false).await?;
    Ok(events::respond(&gateway, caller, frames, Ending::Reconnect))
}

pub(super) async fn list_keys(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names(name): Names<String>,
) -> Handled {
    caller.rules.check(Right::Read, &name, KEYS)?;
    let listed = gateway.handles.directory(&name).await?.list().await;
    let existing = listed.map_err(of_key)?.into_iter().filter(|key| key.exists);
    json(&existing.map(|info| info.key).collect::<Value>())
}

/// A repetition changes nothing, so this route accepts an `Idempotency-Key`.
pub(super) async fn create_key(
    gateway: State<Arc<Gateway>>,
    caller: Extension<Arc<Caller>>,
    Names((name, key)): Names<(String, String)>,
) -> Handled {
    caller.rules.check(Right::Write, &name, KEYS)?;
    match gateway.handles.directory(&name).await?.create(&key).await {
        Ok(()) => json(&Value::Null),
        Err(error) if is_refusal(&error) => Err(of_key(error)),
        // The directory may have planned the key in an earlier try, and the hosts then found the key by themselves.
        Err(error) => Err(Code::InDoubt
            .because(error)
            .with_outcome(Outcome::MayHaveRun)),
    }
}

/// Whether no try can have planned the key.
fn is_refusal(error: &KeyError) -> bool {
    matches!(
        error,
        KeyError::Invalid(_)
            | KeyError::Deleted
            | KeyError::TooManyKeys
            | KeyError::Directory(
                GroupError::Refused(_) | GroupError::Unavailable(Unavailable::Refused { .. })
            )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_added_to_the_text_of_an_object() {
        for (object, expected) in [
            ("{ }", r#"{"id":"a\"" }"#),
            (r#"{"n":1e400}"#, r#"{"id":"a\"","n":1e400}"#),
            ("[1]", "[1]"),
        ] {
            assert_eq!(with_member(object, "id", &"a\"".into()), expected);
        }
    }
}
