//! The answers of the page's server.

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    header::{self, HeaderValue},
    http::{request::Parts, uri::Authority},
};

use crate::insight::http;

/// The path, type and content of each file of the page.
const FILES: [(&str, &str, &str); 4] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("page/index.html"),
    ),
    (
        "/page.css",
        "text/css; charset=utf-8",
        include_str!("page/page.css"),
    ),
    (
        "/page.js",
        "text/javascript; charset=utf-8",
        include_str!("page/page.js"),
    ),
    ("/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
];

/// Allows only the page's own files. Trusted types make a browser refuse any script that parses text as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Answers a request with a file of the page, or with `view`.
pub(super) fn answer(request: &Parts, view: Bytes) -> Response<Bytes> {
    let path = request.uri.path();
    let refusal = |status, text: &'static str| (status, "text/plain", text.into());
    let (status, kind, body) = match FILES.iter().find(|(served, ..)| *served == path) {
        _ if !names_loopback(request) => refusal(
            StatusCode::FORBIDDEN,
            "open this page as 127.0.0.1 or localhost\n",
        ),
        Some(&(_, kind, content)) => (StatusCode::OK, kind, content.into()),
        None if path == "/view.json" => (StatusCode::OK, "application/json", view),
        None => refusal(StatusCode::NOT_FOUND, "not found\n"),
    };
    let mut response = http::response(status, kind, body);
    let policy = HeaderValue::from_static(POLICY);
    response
        .headers_mut()
        .insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

/// Keeps out a web site whose name resolves to 127.0.0.1 (DNS rebinding). Any port passes, because a tunnel may change it.
fn names_loopback(request: &Parts) -> bool {
    let host = request.headers.get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| {
        let names = ["127.0.0.1", "localhost", "[::1]"];
        (names.iter()).any(|name| host.host().eq_ignore_ascii_case(name))
    })
}
