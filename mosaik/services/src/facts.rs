//! Snapshots of servers and clients, from which `explanation` and `status` are rendered.

use mosaik_base::{
    compact::VecSet,
    id::PeerId,
    status::{Counts, Missing},
};

use super::proto::episode::{Extent, Symptom};

#[derive(Debug)]
pub(crate) struct ServerFacts {
    pub(super) service: String,
    /// The methods whose requests or answers travel as JSON.
    pub(super) json_methods: Vec<&'static str>,
    pub(super) is_online: bool,
    /// Whether the server is paused, and has not closed.
    pub(super) is_paused: bool,
    /// Why the server takes no calls.
    pub(super) closed: Option<String>,
    pub(super) clients: usize,
    pub(super) running: usize,
    pub(super) queued: usize,
    pub(super) streams: usize,
    /// Whether a mistake of the program has kept the server from starting.
    pub(super) is_refused: bool,
    /// Sorted by name.
    pub(super) methods: Vec<MethodFacts>,
}

/// One method at one server.
#[derive(Debug)]
pub(super) struct MethodFacts {
    pub(super) server: PeerId,
    pub(super) method: &'static str,
    /// The calls of the last minute.
    pub(super) counts: Counts,
    pub(super) failing: Option<(Extent, Symptom)>,
    pub(super) has_last_failed: bool,
    /// The handlers that hang, with their number. Only the server knows them.
    pub(super) hung: Option<(Extent, usize)>,
    /// The arguments of connected clients that the server does not know.
    pub(super) unknown: VecSet<String>,
}

#[derive(Debug)]
pub(super) struct ClientFacts {
    pub(super) service: String,
    /// The methods whose requests or answers travel as JSON.
    pub(super) json_methods: Vec<&'static str>,
    /// Why the client is not online.
    pub(super) waits: Option<Missing>,
    /// Whether the client is new, and is still opening a session.
    pub(super) is_starting: bool,
    /// Whether all handles are dropped, or the network has stopped.
    pub(super) has_ended: bool,
    pub(super) routes: Vec<(PeerId, RouteFacts)>,
}

/// A client's view of one node that offers the service.
#[derive(Debug)]
pub(super) enum RouteFacts {
    Connecting,
    /// The server gets no calls, for this reason.
    NotAsked(String),
    Ready {
        is_node_ready: bool,
        /// The methods that this server is not asked for, each with the reason.
        unfit: Vec<(&'static str, String)>,
    },
}
