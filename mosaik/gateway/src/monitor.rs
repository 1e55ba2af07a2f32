//! Counts each request in the metrics, and writes its line in the access log.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use axum::{
    extract::{MatchedPath, Request},
    http::{Method, Uri},
    response::Response,
};
use mosaik::Network;
use percent_encoding::percent_decode_str;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry, TextEncoder,
};
use serde_json::json;
use tracing::{debug, warn};

use crate::{
    access_log::AccessLog,
    memory,
    problem::{Code, Problem},
    rules::Rule,
    tokens::Caller,
};

/// The status of a request whose client has left before the response, as nginx logs it.
const CLIENT_LEFT: u16 = 499;
/// The upper bounds of the buckets for a request's duration, in seconds.
const BUCKETS: [f64; 12] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];

pub(crate) struct Monitor {
    requests: IntCounterVec,
    durations: HistogramVec,
    pub(crate) connections: IntGauge,
    pub(crate) access_log: Option<AccessLog>,
}

/// The address from which a request has come.
#[derive(Clone, Copy)]
pub(crate) struct ClientAddress(pub(crate) SocketAddr);

/// One request. It is recorded when this value is dropped, so also if its client leaves while a command runs.
pub(crate) struct Record<'a> {
    monitor: &'a Monitor,
    began: Instant,
    client: Option<ClientAddress>,
    method: Method,
    uri: Uri,
    route: Option<MatchedPath>,
    pub(crate) caller: Option<Arc<Caller>>,
    status: u16,
    problem: Option<Problem>,
}

impl Monitor {
    /// Adds the gateway's metrics to those of its node.
    pub(crate) fn new(network: &Network, access_log: Option<AccessLog>) -> anyhow::Result<Self> {
        let requests = IntCounterVec::new(
            Opts::new("requests_total", "Requests that have ended."),
            &["method", "route", "name", "token", "status"],
        )?;
        let help = "The time from the headers of a request to those of its response.";
        let durations = HistogramVec::new(
            HistogramOpts::new("request_duration_seconds", help).buckets(BUCKETS.into()),
            &["method", "route", "name"],
        )?;
        let connections = IntGauge::new("connections", "Open connections of HTTP clients.")?;
        let help = "The size of the requests, responses and events that the gateway holds.";
        let buffered = IntGauge::new("buffered_bytes", help)?;

        let registry = Registry::new_custom(Some("mosaik_gateway".into()), None)?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(durations.clone()))?;
        registry.register(Box::new(connections.clone()))?;
        registry.register(Box::new(buffered.clone()))?;
        if let Some(access_log) = &access_log {
            registry.register(Box::new(access_log.dropped.clone()))?;
        }
        network.add_metrics(move || {
            buffered.set(memory::used() as i64);
            let text = TextEncoder::new().encode_to_string(&registry.gather());
            text.expect("each gathered family has a name and a series")
        });
        Ok(Self {
            requests,
            durations,
            connections,
            access_log,
        })
    }

    pub(crate) fn begin(&self, request: &Request) -> Record<'_> {
        Record {
            monitor: self,
            began: Instant::now(),
            client: request.extensions().get().copied(),
            method: request.method().clone(),
            uri: request.uri().clone(),
            route: request.extensions().get().cloned(),
            caller: None,
            status: CLIENT_LEFT,
            problem: None,
        }
    }
}

impl Record<'_> {
    pub(crate) fn end(mut self, response: &Response) {
        self.status = response.status().as_u16();
        self.problem = response.extensions().get().cloned();
    }

    fn token(&self) -> Option<&str> {
        self.caller.as_ref()?.name.as_deref()
    }

    /// Clients choose methods and paths, so only known values become labels.
    fn count(&self) {
        let method = match self.method.as_str() {
            known @ ("GET" | "HEAD" | "POST" | "PUT" | "DELETE") => known,
            _ => "other",
        };
        let route = self.route.as_ref().map_or("", MatchedPath::as_str);
        // Each path with a name has the form `/v1/KIND/NAME`.
        let given = self.uri.path().split('/').nth(3).unwrap_or_default();
        let given = percent_decode_str(given).decode_utf8_lossy();
        let rules = self.caller.iter().flat_map(|caller| caller.rules.iter());
        let listed = rules.flat_map(Rule::names).find(|name| *name == given);
        let name = listed.unwrap_or_default();
        let token = self.token().unwrap_or_default();
        let status = self.status.to_string();

        let requests = &self.monitor.requests;
        let durations = &self.monitor.durations;
        requests
            .with_label_values(&[method, route, name, token, &status])
            .inc();
        durations
            .with_label_values(&[method, route, name])
            .observe(self.began.elapsed().as_secs_f64());
    }

    fn write_to(&self, access_log: &AccessLog) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let problem = self.problem.as_ref();
        let line = json!({
            "time_ms": now.unwrap_or_default().as_millis() as u64,
            "client": self.client.map(|client| client.0),
            "token": self.token(),
            "method": self.method.as_str(),
            "path": self.uri.path(),
            "status": self.status,
            "code": problem.map(|problem| problem.code),
            "outcome": problem.map(Problem::outcome_name),
            "duration_us": self.began.elapsed().as_micros() as u64,
        });
        access_log.push(format!("{line}\n"));
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        self.count();
        if let Some(access_log) = &self.monitor.access_log {
            self.write_to(access_log);
        }
        // The query may hold a token, so no log shows it.
        let path = self.uri.path();
        let method = &self.method;
        // Log filters select these events by the guard's name.
        const TARGET: &str = "mosaik_gateway::guard";
        match &self.problem {
            Some(problem) if matches!(problem.code, Code::Failed | Code::InDoubt) => {
                warn!(target: TARGET, %method, path, detail = problem.detail, "a request has failed");
            }
            _ => debug!(target: TARGET, %method, path, status = self.status, "answered"),
        }
    }
}
