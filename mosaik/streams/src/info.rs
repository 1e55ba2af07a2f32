//! State and statistics of a channel between a producer and a consumer, and of a share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::{PeerId, Sentence},
    status::{Missing, Obstacle},
};
use mosaik_net::transport::CloseCode;

/// A snapshot of one channel between a producer and a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChannelInfo {
    /// The peer at the other end. For a local channel, this is the local peer.
    pub peer: PeerId,
    /// The current connection state.
    pub state: ChannelState,
    /// Messages sent or received since the channel connected.
    pub datums: u64,
    /// Bytes sent or received, including 4 bytes of framing per message.
    pub bytes: u64,
    /// For a producer, the number of unacknowledged messages. For a consumer, the bytes received but
    /// not yet consumed.
    pub lag: u64,
    /// Round-trip time of the connection. `None` for a local channel or before the first sample.
    pub rtt: Option<Duration>,
    /// Whether the last messages travelled over TCP.
    pub is_tcp: bool,
}

/// The connection state of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChannelState {
    /// Dialing the peer or requesting the subscription.
    Connecting,
    /// The subscription is established.
    Connected,
    /// The connection is lost; the position is kept for a while.
    Reconnecting,
    /// The consumer stalled for too long, so it is notified and disconnected. For a limited time it
    /// can resume from the messages still buffered.
    Cut,
    /// One side refused the subscription for the given reason. The consumer retries with back-off.
    Refused(String),
}

impl ChannelState {
    /// Why no messages flow to or from `peer`. A refusal has the given kind.
    pub(super) fn missing(&self, peer: PeerId, refusal: Obstacle) -> Option<Missing> {
        let (obstacle, what) = match self {
            Self::Connecting | Self::Connected => return None,
            Self::Reconnecting => (Obstacle::Route, "is lost".into()),
            Self::Cut => (
                Obstacle::Other,
                "was cut, because its consumer has stalled".into(),
            ),
            Self::Refused(reason) => (refusal, format!("was refused: {reason}")),
        };
        let cause = Sentence::about("the subscription with ", peer, &format!(" {what}"));
        Some(Missing::new(obstacle, cause))
    }
}

/// A snapshot of one share at one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareInfo {
    /// The name that the workers use.
    pub name: String,
    /// The number of connected workers.
    pub workers: usize,
    /// The number of workers that fail most of their jobs.
    pub failing_workers: usize,
    /// Whether no worker has taken jobs for the topic's `stall`, because the workers have left or hang.
    pub is_unattended: bool,
    /// Whether the share has no room for a further job, and keeps `send` from succeeding.
    pub is_full: bool,
    /// The number of jobs that are neither acknowledged nor abandoned.
    pub open: u64,
    /// The number of jobs that the share has abandoned since it began.
    pub abandoned: u64,
    /// The number of keys whose jobs have failed for 2 s or more. A job without a key counts as a key.
    pub failing_keys: u64,
    /// The number of jobs that wait behind the first job of a failing key.
    pub blocked: u64,
    /// Describes the last failure of the failing key with the most jobs.
    pub failure: Option<String>,
    /// Whether the jobs of failing keys take half of the share's capacity or more, beside those in the reserve.
    pub is_full_of_failures: bool,
}

/// The totals that all consumers of one topic and share have in common. The totals do not fall when a handle is dropped.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) received: Counters,
    pub(crate) missed: AtomicU64,
    /// Held by the one worker that runs a suspect, because the workers of a node die together.
    pub(crate) suspect_lock: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    datums: AtomicU64,
    bytes: AtomicU64,
    /// In nanoseconds; zero for not measured.
    rtt: AtomicU64,
    is_tcp: AtomicBool,
}

impl Counters {
    pub(crate) fn add(&self, messages: u64, bytes: usize) {
        self.datums.fetch_add(messages, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn set_rtt(&self, rtt: Duration) {
        let nanos = u64::try_from(rtt.as_nanos()).unwrap_or(u64::MAX);
        self.rtt.store(nanos, Ordering::Relaxed);
    }

    pub(crate) fn set_tcp(&self, is_tcp: bool) {
        self.is_tcp.store(is_tcp, Ordering::Relaxed);
    }

    pub(crate) fn is_tcp(&self) -> bool {
        self.is_tcp.load(Ordering::Relaxed)
    }

    pub(crate) fn datums(&self) -> u64 {
        self.datums.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn rtt(&self) -> Option<Duration> {
        match self.rtt.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(Duration::from_nanos(nanos)),
        }
    }
}

/// Classifies the refusal of a subscription.
pub(super) fn obstacle(code: CloseCode) -> Obstacle {
    match code {
        CloseCode::SchemaMismatch => Obstacle::Type,
        CloseCode::NotAllowed | CloseCode::TicketExpired => Obstacle::Ticket,
        CloseCode::NotFound | CloseCode::ShuttingDown => Obstacle::Absent,
        _ => Obstacle::Other,
    }
}
