//! The stream of an export, an import, a recording or a list of timers, on either side.
//!
//! All of them have one rule for stalls: a transfer may take any time, but fails once a single frame has waited for
//! [`STALL_TIMEOUT`]. A transfer is complete only with its end marker, so a side that fails simply drops the stream.

use std::time::Duration;

use mosaik_groups::member::peers::PeerConnection;
use mosaik_net::transport::{Halves, Link, LinkError, within};
use serde::{Serialize, de::DeserializeOwned};

/// How long either side waits for the other to take or send a frame.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A link whose every operation fails with [`LinkError::TIMED_OUT`] if the other side stalls.
pub(super) struct Transfer<Tx, Rx> {
    link: Link<Tx, Rx>,
    /// Held to keep the connection open.
    connection: PeerConnection,
    max_frame: usize,
}

impl<Tx: Serialize, Rx: DeserializeOwned> Transfer<Tx, Rx> {
    pub(super) fn new(connection: PeerConnection, halves: Halves, max_frame: usize) -> Self {
        Self {
            link: Link::resume(halves, max_frame),
            connection,
            max_frame,
        }
    }

    /// Continues the stream with frames of other types.
    pub(super) fn retype<T: Serialize, R: DeserializeOwned>(self) -> Transfer<T, R> {
        Transfer::new(self.connection, self.link.into_halves(), self.max_frame)
    }

    pub(super) async fn send(&mut self, frame: &Tx) -> Result<(), LinkError> {
        within(STALL_TIMEOUT, self.link.tx.send(frame)).await
    }

    /// Returns the next frame, or `None` after the end marker.
    pub(super) async fn recv(&mut self) -> Result<Option<Rx>, LinkError> {
        within(STALL_TIMEOUT, self.link.rx.recv()).await
    }

    /// Returns a frame that must come. The caller sets the time limit, because the other side may have work to do first.
    pub(super) async fn expect(&mut self, time_limit: Duration) -> Result<Rx, LinkError> {
        within(time_limit, self.link.rx.answer()).await
    }

    /// Sends the end marker, and waits until the other side has received everything.
    pub(super) async fn finish(self) -> Result<(), LinkError> {
        within(STALL_TIMEOUT, self.link.tx.finish()).await
    }
}
