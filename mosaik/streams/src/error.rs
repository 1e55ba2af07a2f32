//! Errors from sending and receiving messages.

use std::fmt;

use mosaik_base::id::PeerId;

/// Why a message was not sent or not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The network is shut down. Build a new network to continue.
    #[error("the producer is closed: its network is shut down")]
    Closed,
    /// The handle was refused at creation. The error's text explains the remedy.
    #[error("the producer was refused: {0}")]
    Refused(String),
    /// The message exceeds 16 MiB, fails to serialize, or would decode to a different value. The
    /// error's text includes the cause, the topic and the message's type.
    #[error("the message cannot be sent: {0}")]
    Encode(String),
    /// This number of messages has reached no consumer, or was not acknowledged in a share. Only
    /// [`Producer::flush`](super::Producer::flush) and closing a sink return it.
    ///
    /// A job counts once for each share that has [abandoned](super::Producer::abandoned) it. If any message counts,
    /// so do the jobs that [`Unacknowledged`](Self::Unacknowledged) would report.
    ///
    /// Outside shares, a message counts if consumers were connected when it was sent, but all of them left or timed
    /// out without acknowledging it. A message received by at least one consumer does not count.
    /// Neither do:
    ///
    /// - Messages sent while no consumer was connected, which `online_when = 0` permits.
    /// - Messages missed only by consumers that were cut or skipped for being slow. Such a consumer sees
    ///   [`Event::Lagged`](super::Event::Lagged) when it reconnects.
    #[error("{0} message(s) reached no consumer, or no worker has completed them")]
    Undelivered(u64),
    /// This number of messages waits in a share that has had no member for the topic's `stall`. The next
    /// member receives them. Only `flush` and closing a sink return this error.
    #[error("{0} message(s) wait in a share without members: start a worker, and flush again")]
    Unacknowledged(u64),
    /// The share of this name is full, and has kept sends waiting for ten minutes in which no worker took jobs.
    ///
    /// The message was sent to nobody, and the share keeps its earlier jobs. Further sends fail at once, until a worker
    /// returns or you call [`Producer::remove_share`](super::Producer::remove_share). Only a topic with `lag = block`
    /// returns this error. With another policy, the share abandons its oldest jobs instead.
    #[error(
        "share `{0}` is full, and no worker has taken its jobs for ten minutes: start a worker, or call \
         `remove_share` if its workers are gone for good"
    )]
    NoWorker(String),
    /// A producer of the topic has a greater fencing token, or all consumers know of one. Stop sending.
    #[error("a producer with a greater fencing token has replaced this producer")]
    Fenced,
}

/// Why a message could not be sent immediately. Contains the message if a retry may succeed.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TrySendError<T> {
    /// The slowest consumer is a full buffer behind; try again, or `send` and wait.
    Full(T),
    /// Fewer consumers are connected than the topic requires. Wait for `when().online()`.
    Offline(T),
    /// An error of `send`. Retrying will not help while its cause remains.
    Failed(SendError),
}

impl<T> TrySendError<T> {
    /// The message, if it could be sent later.
    pub fn into_datum(self) -> Option<T> {
        match self {
            Self::Full(message) | Self::Offline(message) => Some(message),
            Self::Failed(_) => None,
        }
    }
}

impl<T> fmt::Display for TrySendError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(_) => f.write_str("the slowest consumer is a full buffer behind"),
            Self::Offline(_) => f.write_str("fewer consumers than the topic asks for"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl<T> fmt::Debug for TrySendError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(_) => f.write_str("Full(..)"),
            Self::Offline(_) => f.write_str("Offline(..)"),
            Self::Failed(error) => f.debug_tuple("Failed").field(error).finish(),
        }
    }
}

impl<T> std::error::Error for TrySendError<T> {}

/// Why a share was not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveShareError {
    /// The producer has no share of this name.
    #[error("the producer has no share of this name")]
    NotFound,
    /// This number of workers is connected.
    #[error("the share has {0} worker(s): stop them first")]
    HasWorkers(usize),
}

/// Why `recv` has returned no message. Only after [`Lagged`](Self::Lagged) can further messages follow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecvError {
    /// The network is shut down. Build a new network to continue.
    #[error("the consumer is closed: its network is shut down")]
    Closed,
    /// The handle was refused at creation. The message explains the remedy.
    #[error("the consumer was refused: {0}")]
    Refused(String),
    /// The consumer has missed messages at this point in the stream. The next call continues after the gap.
    /// [`Consumer::recv`](super::Consumer::recv) says when this happens.
    #[error("the consumer has missed {missed} message(s) of {}; the next call continues after the gap", .producer.short())]
    Lagged {
        /// The producer.
        producer: PeerId,
        /// The number of missed messages.
        missed: u64,
    },
}

/// Why there is no message now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TryRecvError {
    /// No message is available yet. Try again, or wait with `recv`.
    #[error("no message has arrived")]
    Empty,
    /// The consumer has missed messages, as in [`RecvError::Lagged`]. The next call continues after the gap.
    #[error("the consumer has missed {missed} message(s) of {}; the next call continues after the gap", .producer.short())]
    Lagged {
        /// The producer.
        producer: PeerId,
        /// The number of missed messages.
        missed: u64,
    },
    /// No more messages will arrive.
    #[error(transparent)]
    Closed(#[from] RecvError),
}
