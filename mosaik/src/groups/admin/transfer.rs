//! The stream of an export, an import, a recording or a list of timers, on either side.
//!
//! All of them have one rule for stalls: a transfer may take any time, but fails once no byte has moved for
//! [`STALL_TIMEOUT`]. A transfer is complete only with its end marker, so a side that fails simply drops the stream.

use std::time::Duration;

use mosaik_groups::member::peers::PeerConnection;
use mosaik_net::transport::{Halves, Link, LinkError, within};
use serde::{Serialize, de::DeserializeOwned};

/// How long either side waits for the other to take or send further bytes.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the end of a transfer may take. A sender cannot see the last 2 MiB leave, so this allows for 4 KiB a second.
const FINISH_TIMEOUT: Duration = Duration::from_secs(512);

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
        self.link.tx.send_unless_stalled(frame, STALL_TIMEOUT).await
    }

    /// Returns the next frame, or `None` after the end marker.
    pub(super) async fn recv(&mut self) -> Result<Option<Rx>, LinkError> {
        self.link.rx.wait_for_frame(STALL_TIMEOUT, || ()).await?;
        self.link.rx.recv().await
    }

    /// Returns a frame that must come. The caller sets how long the other side may be silent, because that side may
    /// have work to do first.
    pub(super) async fn expect(&mut self, silence: Duration) -> Result<Rx, LinkError> {
        self.link.rx.wait_for_frame(silence, || ()).await?;
        self.link.rx.answer().await
    }

    /// Sends the end marker, and waits until the other side has received everything.
    pub(super) async fn finish(self) -> Result<(), LinkError> {
        within(FINISH_TIMEOUT, self.link.tx.finish()).await
    }
}
