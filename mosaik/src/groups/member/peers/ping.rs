//! Waits until peers have received all control messages, before a stopping node closes its
//! connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;

use super::{Control, PeerConnection, PeerTable};
use crate::rt::{self, watch};

/// The pings sent and acknowledged on one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingTracker {
    asked: Arc<AtomicU64>,
    heard: watch::Sender<u64>,
}

impl PingTracker {
    /// Records that the peer has received everything up to this ping.
    pub(crate) fn heard(&self, question: u64) {
        self.heard.send_if_modified(|heard| {
            let news = *heard < question;
            *heard = (*heard).max(question);
            news
        });
    }

    fn ask(&self) -> u64 {
        self.asked.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl PeerTable {
    /// Waits up to `limit` until every peer has received all earlier messages or has disconnected.
    /// Messages arrive in order, so a ping reply confirms all earlier messages.
    pub(crate) async fn flush(&self, limit: Duration) {
        let peer_connections = self.peer_connections();
        let flushed = rt::timeout(
            limit,
            join_all(peer_connections.iter().map(PeerConnection::flush)),
        )
        .await;
        if flushed.is_err() {
            tracing::debug!("timed out flushing control messages");
        }
    }
}

impl PeerConnection {
    /// Waits until the peer has received all earlier messages or has disconnected.
    pub(crate) async fn flush(&self) {
        let question = self.pings.ask();
        let mut heard = self.pings.heard.subscribe();
        self.send(Control::Echo { question });
        tokio::select! {
            biased;
            // `self` owns the sender, so this cannot fail.
            Ok(_) = heard.wait_for(|heard| *heard >= question) => {}
            _ = self.connection.closed() => {}
        }
    }
}
