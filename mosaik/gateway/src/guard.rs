//! Checks each request before its route: the host, the origin, the token and the limits. Also receives the body.

use std::{mem, net::IpAddr, sync::Arc};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use tokio::sync::SemaphorePermit;

use crate::{
    events,
    gateway::{Callers, Gateway, MAX_CALLS},
    monitor::Record,
    problem::{Code, Problem},
    request::{ACCESS_TOKEN, Query, check_memory, discard_body, header, receive_body},
    tokens::Caller,
};

/// Marks the request of a connection that exceeds the limit on connections.
#[derive(Clone, Copy)]
pub(crate) struct Surplus;

/// Guards a route with one answer.
pub(crate) async fn call(gateway: State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    run(&gateway, request, next, false).await
}

/// Guards a route for an `EventSource`, which sends no headers, and gives up for good after any status but 200.
pub(crate) async fn stream(gateway: State<Arc<Gateway>>, request: Request, next: Next) -> Response {
    run(&gateway, request, next, true).await
}

/// Reads the whole body before any response, even a rejection, so that the connection can carry further requests.
async fn run(gateway: &Gateway, mut request: Request, next: Next, is_stream: bool) -> Response {
    let mut record = gateway.monitor.begin(&request);
    let body = mem::take(request.body_mut());
    let (mut response, is_read) = match admit(gateway, &mut request, is_stream, &mut record) {
        Ok(_permit) => match receive_body(body).await {
            Ok((bytes, _charge)) => {
                *request.body_mut() = Body::from(bytes);
                (next.run(request).await, true)
            }
            Err(problem) => (problem.into_response(), false),
        },
        Err(problem) => (problem.into_response(), discard_body(body).await.is_ok()),
    };
    record.end(&response);

    let problem = response.extensions().get::<Problem>();
    if let Some(problem) = problem.filter(|problem| is_stream && problem.is_transient()) {
        response = events::come_again(problem);
    }
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if !is_read {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Adds the caller to the request and to its record.
fn admit<'a>(
    gateway: &'a Gateway,
    request: &mut Request,
    is_stream: bool,
    record: &mut Record<'_>,
) -> Result<SemaphorePermit<'a>, Problem> {
    check_site(gateway, request)?;
    let caller = identify(gateway, request, is_stream)?;
    record.caller = Some(caller.clone());
    request.extensions_mut().insert(caller);
    if request.extensions().get::<Surplus>().is_some() {
        return Err(Code::Busy.because("the gateway has too many connections"));
    }
    check_memory()?;
    let permit = gateway.calls.try_acquire();
    let busy = |_| Code::Busy.because(format!("{MAX_CALLS} calls are in flight"));
    permit.map_err(busy)
}

/// Keeps out the pages of other sites. Such a page can point its own name at this address, and then sends that name as the host.
fn check_site(gateway: &Gateway, request: &Request) -> Result<(), Problem> {
    let given = header(request.headers(), "Host")?.unwrap_or_default();
    let host = given.parse::<Authority>().ok();
    let host = host.map_or_else(String::new, |host| host.host().to_ascii_lowercase());
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if !is_address && host != "localhost" && !gateway.hosts.contains(&host) {
        let why = format!("the host `{host}` is not among the gateway's options `--host`");
        return Err(Code::NotAllowed.because(why));
    }
    match header(request.headers(), "Origin")? {
        Some(origin) if !gateway.origins.iter().any(|known| known == origin) => {
            let why = format!("`{origin}` is not among the gateway's options `--origin`");
            Err(Code::NotAllowed.because(why))
        }
        _ => Ok(()),
    }
}

fn identify(gateway: &Gateway, request: &Request, is_stream: bool) -> Result<Arc<Caller>, Problem> {
    let tokens = match &gateway.callers {
        Callers::Anyone(caller) => return Ok(caller.clone()),
        Callers::WithTokens(tokens) => tokens,
    };
    let find = |token| {
        let unknown = || Code::Unauthorized.because("the token is unknown");
        tokens.find(token).ok_or_else(unknown)
    };
    let credentials = header(request.headers(), "Authorization")?;
    if let Some((scheme, token)) = credentials.and_then(|text| text.split_once(' '))
        && scheme.eq_ignore_ascii_case("Bearer")
    {
        return find(token.trim());
    }
    let query = Query::of(request.uri());
    let token = match query.one(ACCESS_TOKEN)? {
        // A browser's `EventSource` cannot set headers, so only a stream may have its token in the URL.
        Some(token) if is_stream => token,
        _ => {
            let why = "the request needs the header `Authorization: Bearer TOKEN`";
            return Err(Code::Unauthorized.because(why));
        }
    };
    let caller = find(token)?;
    if !caller.rules.write.is_empty() {
        let why = format!("proxies log URLs, so `{ACCESS_TOKEN}` takes no token that can write");
        return Err(Code::NotAllowed.because(why));
    }
    Ok(caller)
}
