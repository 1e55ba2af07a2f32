//! Names of the metrics, which are public as `metric_names`, and helpers to record them.

use std::time::Duration;

/// Counter: incoming connections refused for a wrong network, version or secret, or a timeout.
pub const CONNECTIONS_REFUSED: &str = "mosaik_connections_refused_total";

/// Gauge: other live peers in the catalog.
pub const DISCOVERY_PEERS: &str = "mosaik_discovery_peers";
/// Gauge: gossip neighbours.
pub const DISCOVERY_NEIGHBOURS: &str = "mosaik_discovery_neighbours";
/// Gauge: open discovery connections.
pub const DISCOVERY_CONNECTIONS: &str = "mosaik_discovery_connections";
/// Counter: announcements of the local catalog entry.
pub const DISCOVERY_ANNOUNCEMENTS: &str = "mosaik_discovery_announcements_total";
/// Counter: catalog exchanges completed, initiated by either side.
pub const DISCOVERY_SYNCS: &str = "mosaik_discovery_syncs_total";
/// Counter: catalog exchanges that failed.
pub const DISCOVERY_SYNC_FAILURES: &str = "mosaik_discovery_sync_failures_total";
/// Counter: entries refused, because they were forged, foreign, malformed or over a limit.
pub const DISCOVERY_ENTRIES_REFUSED: &str = "mosaik_discovery_entries_refused_total";
/// Counter: gossip messages dropped because a neighbour read too slowly or sent too many, or because this node is overloaded.
pub const DISCOVERY_GOSSIP_DROPPED: &str = "mosaik_discovery_gossip_dropped_total";
/// Counter: probes of peers that were suspected to be gone.
pub const DISCOVERY_PROBES: &str = "mosaik_discovery_probes_total";
/// Counter: peers found dead by a probe.
pub const DISCOVERY_DEATHS: &str = "mosaik_discovery_deaths_total";
/// Counter: peers whose clock was found ahead of ours.
pub const DISCOVERY_CLOCK_SKEWS: &str = "mosaik_discovery_clock_skews_total";

/// Counter: messages handed to the transport, once for each consumer.
pub const STREAM_DATUMS_SENT: &str = "mosaik_stream_datums_sent_total";
/// Counter: bytes of messages sent, including framing.
pub const STREAM_BYTES_SENT: &str = "mosaik_stream_bytes_sent_total";
/// Counter: messages received.
pub const STREAM_DATUMS_RECEIVED: &str = "mosaik_stream_datums_received_total";
/// Counter: bytes of messages received, including framing.
pub const STREAM_BYTES_RECEIVED: &str = "mosaik_stream_bytes_received_total";
/// Counter: consumers disconnected because they stalled for too long.
pub const STREAM_CONSUMERS_CUT: &str = "mosaik_stream_consumers_cut_total";
/// Counter: subscriptions refused, on either side.
pub const STREAM_REFUSALS: &str = "mosaik_stream_refusals_total";
/// Counter: messages reported to a consumer as missed.
pub const STREAM_DATUMS_MISSED: &str = "mosaik_stream_datums_missed_total";
/// Counter: messages that a producer dropped for a slow consumer, or for a share without members.
pub const STREAM_DATUMS_DROPPED: &str = "mosaik_stream_datums_dropped_total";
/// Counter: messages that a consumer dropped because it knew a greater fencing token.
pub const STREAM_DATUMS_FENCED: &str = "mosaik_stream_datums_fenced_total";
/// Counter: messages that a share gave up after all tries.
pub const STREAM_DATUMS_ABANDONED: &str = "mosaik_stream_datums_abandoned_total";
/// Counter: messages that could not be decoded.
pub const STREAM_DATUMS_UNDECODABLE: &str = "mosaik_stream_datums_undecodable_total";
/// Counter: malformed messages from peers.
pub const STREAM_MALFORMED: &str = "mosaik_stream_malformed_total";

/// Gauge: groups that currently accept commands from this process.
pub const GROUPS_ONLINE: &str = "mosaik_groups_online";
/// Gauge: groups that this process leads.
pub const GROUPS_LED: &str = "mosaik_groups_led";
/// Gauge: voters that the members in this process miss, summed over their groups.
pub const GROUP_VOTERS_MISSING: &str = "mosaik_group_voters_missing";
/// Counter: times that a new group leader was observed, whether local or remote.
pub const GROUP_LEADER_CHANGES: &str = "mosaik_group_leader_changes_total";
/// Counter: descendant charters founded, or joined, after a quorum was lost.
pub const GROUP_REFOUNDED: &str = "mosaik_group_refounded_total";
/// Counter: voters that a descendant charter could not fence. Writes that these voters acknowledge
/// later are lost.
pub const GROUP_VOTERS_UNFENCED: &str = "mosaik_group_voters_unfenced_total";
/// Counter: charters that were superseded by another one.
pub const GROUP_SUPERSEDED: &str = "mosaik_group_superseded_total";
/// Counter: replicas that failed and were rebuilt from their logs.
pub const GROUP_REBUILDS: &str = "mosaik_group_rebuilds_total";
/// Counter: differences that a local replica found, from other replicas or from itself before a restart.
pub const GROUP_DIFFERENCES: &str = "mosaik_group_differences_total";
/// Counter: local states that were replaced with the snapshot of a peer.
pub const GROUP_REPAIRS: &str = "mosaik_group_repairs_total";
/// Counter: times that a local disk was found rolled back to an older image.
pub const GROUP_ROLLBACKS: &str = "mosaik_group_rollbacks_total";
/// Counter: times that this node's logs were found damaged.
pub const GROUP_LOGS_DAMAGED: &str = "mosaik_group_logs_damaged_total";
/// Counter: times that damaged logs were moved aside, to be fetched from the peers.
pub const GROUP_LOGS_REPLACED: &str = "mosaik_group_logs_replaced_total";

/// Histogram: duration of a command call in seconds, including failed calls. A batch is one call.
pub const GROUP_COMMAND_SECONDS: &str = "mosaik_group_command_seconds";
/// Histogram: duration of a query in seconds, including failed queries. On a node with a replica,
/// this is the time until the replica may answer, excluding the application's query code. Local
/// queries are not counted.
pub const GROUP_QUERY_SECONDS: &str = "mosaik_group_query_seconds";

/// Histogram: duration of a call to a service in seconds, including failed calls. For an answer stream, the
/// time until its first item.
pub const SERVICE_CALL_SECONDS: &str = "mosaik_service_call_seconds";
/// Counter: calls of this process that ended with a `CallError`.
pub const SERVICE_CALLS_FAILED: &str = "mosaik_service_calls_failed_total";
/// Counter: repeats and hedges that the clients of this process sent.
pub const SERVICE_REPEATS: &str = "mosaik_service_repeats_total";
/// Counter: calls that the servers of this process refused as busy.
pub const SERVICE_CALLS_BUSY: &str = "mosaik_service_calls_busy_total";
/// Counter: handlers of this process that panicked.
pub const SERVICE_PANICS: &str = "mosaik_service_panics_total";

/// Counts messages handed to the transport.
pub fn sent(messages: u64, bytes: usize) {
    metrics::counter!(STREAM_DATUMS_SENT).increment(messages);
    metrics::counter!(STREAM_BYTES_SENT).increment(bytes as u64);
}

pub fn received(messages: u64, bytes: usize) {
    metrics::counter!(STREAM_DATUMS_RECEIVED).increment(messages);
    metrics::counter!(STREAM_BYTES_RECEIVED).increment(bytes as u64);
}

pub fn consumer_cut() {
    metrics::counter!(STREAM_CONSUMERS_CUT).increment(1);
}

pub fn subscription_refused() {
    metrics::counter!(STREAM_REFUSALS).increment(1);
}

pub fn missed(messages: u64) {
    metrics::counter!(STREAM_DATUMS_MISSED).increment(messages);
}

pub fn message_undecodable() {
    metrics::counter!(STREAM_DATUMS_UNDECODABLE).increment(1);
}

pub fn command_ended(took: Duration) {
    metrics::histogram!(GROUP_COMMAND_SECONDS).record(took);
}

pub fn query_ended(took: Duration) {
    metrics::histogram!(GROUP_QUERY_SECONDS).record(took);
}

pub fn malformed() {
    metrics::counter!(STREAM_MALFORMED).increment(1);
}

pub fn dropped(messages: u64) {
    metrics::counter!(STREAM_DATUMS_DROPPED).increment(messages);
}

pub fn fenced(messages: u64) {
    metrics::counter!(STREAM_DATUMS_FENCED).increment(messages);
}

pub fn abandoned(messages: u64) {
    metrics::counter!(STREAM_DATUMS_ABANDONED).increment(messages);
}

pub fn call_ended(took: Duration) {
    metrics::histogram!(SERVICE_CALL_SECONDS).record(took);
}

pub fn call_failed() {
    metrics::counter!(SERVICE_CALLS_FAILED).increment(1);
}

pub fn call_repeated() {
    metrics::counter!(SERVICE_REPEATS).increment(1);
}

pub fn call_busy() {
    metrics::counter!(SERVICE_CALLS_BUSY).increment(1);
}

pub fn handler_panicked() {
    metrics::counter!(SERVICE_PANICS).increment(1);
}
