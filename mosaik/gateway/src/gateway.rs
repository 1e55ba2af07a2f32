//! The state that all requests share.

use std::sync::Arc;

use axum::http::HeaderValue;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::{
    events::Feeds,
    handles::Handles,
    monitor::Monitor,
    tokens::{Caller, Tokens},
};

/// The most requests that wait for their answers at once. A stream counts only until it has begun.
pub(crate) const MAX_CALLS: usize = 1024;

pub(crate) struct Gateway {
    pub(crate) handles: Handles,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) callers: Callers,
    /// The names that the header `Host` may have, besides `localhost` and IP addresses.
    pub(crate) hosts: Vec<String>,
    pub(crate) origins: Vec<HeaderValue>,
    pub(crate) calls: Semaphore,
    pub(crate) monitor: Monitor,
    /// Cancelled when the process begins to stop.
    pub(crate) stopping: CancellationToken,
}

pub(crate) enum Callers {
    /// Each request has the lists of the command line.
    Anyone(Arc<Caller>),
    WithTokens(Tokens),
}
