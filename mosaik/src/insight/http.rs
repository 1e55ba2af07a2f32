//! A small read-only HTTP server, and the probes and metrics that a node serves with it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use mosaik_base::{compact::VecMap, rt, status::text::escaped_lines};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Mutex,
};
use tracing::{debug, warn};

use super::node::Insight;

/// The number of open connections. A further connection replaces the oldest, so idle clients cannot lock a probe out.
const MAX_CONNECTIONS: usize = 64;
/// The size of a request's line and headers, in bytes.
const MAX_REQUEST: usize = 16 * 1024;
/// The time in which a client must send its request and read the response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(250);

const TEXT: &str = "text/plain; charset=utf-8";

/// The response to a request, once it is computed.
type Answer = BoxFuture<'static, Response<Bytes>>;

/// Answers `/live` at once, and computes all other answers on blocking threads.
///
/// A large status takes long. `/ready` has one thread and the other paths share another, so scrapes delay no probe.
pub(crate) async fn serve_probes(
    listener: TcpListener,
    compute: impl Fn(&Parts) -> Response<Bytes> + Clone + Send + Sync + 'static,
) {
    let ready = Arc::new(Mutex::new(()));
    let others = Arc::new(Mutex::new(()));
    let answer = move |request: Parts| -> Answer {
        let lane = match request.uri.path() {
            "/live" => return Box::pin(async { response(StatusCode::OK, TEXT, "live\n") }),
            "/ready" => ready.clone(),
            _ => others.clone(),
        };
        let compute = compute.clone();
        Box::pin(async move {
            let turn = lane.lock_owned().await;
            rt::blocking(move || {
                // The work keeps its turn even if the client is cut off.
                let _turn = turn;
                compute(&request)
            })
            .await
        })
    };
    serve(listener, answer).await;
}

/// Answers a request for a path that describes the node.
pub(crate) fn probe(insight: &Insight, request: &Parts) -> Response<Bytes> {
    match request.uri.path() {
        "/ready" => {
            let health = insight.status().health;
            let code = if health.is_ready {
                StatusCode::OK
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            };
            response(code, TEXT, health.to_string())
        }
        "/metrics" => response(
            StatusCode::OK,
            "text/plain; version=0.0.4; charset=utf-8",
            insight.metrics(),
        ),
        "/status" => match serde_json::to_string(&insight.status()) {
            Ok(json) => response(StatusCode::OK, "application/json", json + "\n"),
            Err(error) => response(StatusCode::INTERNAL_SERVER_ERROR, TEXT, error.to_string()),
        },
        "/explain" => response(
            StatusCode::OK,
            TEXT,
            escaped_lines(&insight.explain().to_string()),
        ),
        _ => response(
            StatusCode::NOT_FOUND,
            TEXT,
            "the paths are /live, /ready, /metrics, /status and /explain\n",
        ),
    }
}

pub(crate) fn response(
    code: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Bytes> {
    let mut response = Response::new(body.into());
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Answers one `GET` or `HEAD` request on each connection, until the future is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    answer: impl Fn(Parts) -> Answer + Send + Sync + 'static,
) {
    let mut connections = FuturesUnordered::new();
    let mut open: VecMap<u64, AbortHandle> = VecMap::new();
    let mut is_failing = false;
    for number in 0_u64.. {
        let accepted = tokio::select! {
            biased;
            Some(ended) = connections.next() => {
                open.remove(&ended);
                continue;
            }
            accepted = listener.accept() => accepted.map_err(rt::shortage::noted),
        };
        let had_failed = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok((stream, _)) => {
                let (connection, handle) = abortable(serve_connection(stream, &answer));
                connections.push(connection.map(move |_| number));
                open.insert(number, handle);
            }
            Err(error) if had_failed => {
                debug!(%error, "cannot accept an HTTP connection");
                rt::sleep(ACCEPT_PAUSE).await;
            }
            Err(error) => warn!(%error, "cannot accept an HTTP connection"),
        }
        if open.len() > MAX_CONNECTIONS
            && let Some((_, oldest)) = open.pop_first()
        {
            oldest.abort();
        }
    }
}

async fn serve_connection(stream: TcpStream, answer: &(dyn Fn(Parts) -> Answer + Sync)) {
    let service = service_fn(|request: Request<Incoming>| async move {
        let (request, _) = request.into_parts();
        let response = match request.method {
            Method::GET | Method::HEAD => answer(request).await,
            _ => {
                let mut refusal = response(
                    StatusCode::METHOD_NOT_ALLOWED,
                    TEXT,
                    "this server is read-only\n",
                );
                refusal
                    .headers_mut()
                    .insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
                refusal
            }
        };
        Ok::<_, !>(response.map(Full::new))
    });
    let mut server = http1::Builder::new();
    server
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(MAX_REQUEST);
    match rt::timeout(
        TIMEOUT,
        server.serve_connection(TokioIo::new(stream), service),
    )
    .await
    {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "an HTTP request has failed"),
        Err(_) => debug!("an HTTP client was too slow"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        sync::Notify,
    };

    use super::*;

    #[tokio::test]
    async fn blocked_metrics_delay_no_probe() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let shared = Arc::new((Notify::new(), Mutex::new(())));
        let seen = shared.clone();
        let closed = shared.1.lock().await;
        let serving = serve_probes(listener, move |request| {
            if request.uri.path() == "/metrics" {
                seen.0.notify_one();
                drop(seen.1.blocking_lock());
            }
            response(StatusCode::OK, TEXT, "")
        });
        let get = async |path: &str| {
            let mut stream = TcpStream::connect(addr).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\n\r\n");
            let mut text = String::new();
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut text).await.unwrap();
            assert!(text.contains(" 200 "), "{path}: {text}");
        };
        let probes = async {
            shared.0.notified().await;
            get("/live").await;
            get("/ready").await;
            drop(closed);
        };
        tokio::select! {
            biased;
            () = serving => unreachable!(),
            _ = futures::future::join(get("/metrics"), probes) => {}
        }
    }
}
