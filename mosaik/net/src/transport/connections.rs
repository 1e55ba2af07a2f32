//! The open connections of an iroh endpoint, and the dials that have had no answer.
//!
//! iroh sends a handshake only to the selected path of a peer, and any open connection keeps that
//! selection alive. A dial therefore closes the connections that keep a dead path selected.
//! All connections close after a pause of this process that has outlasted their idle timeout.

use std::{sync::Mutex, time::Duration};

use ::iroh::{PublicKey, endpoint::Connection};
use mosaik_base::{
    compact::VecMap,
    id::PeerAddr,
    rt::{self, Instant, lock},
};
use tracing::debug;

use super::{
    CONNECTION_IDLE,
    tracked::{Tracked, WeakTracked},
};

/// The time after which iroh has forgotten an unused relay, and the addresses of an unconnected peer.
pub(super) const FORGOTTEN_AFTER: Duration = Duration::from_secs(70);
/// How often a waiting dial looks at the peer's paths.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After this time without an answer, a peer may have moved to another address or relay. A dial takes up to 5 s.
const SILENT_AFTER: Duration = Duration::from_secs(6);
/// Likewise, if one connection to the peer has just timed out while another lives.
const SILENT_AFTER_TIMEOUT: Duration = Duration::from_millis(750);
/// The interval of the timer whose lateness reveals a pause. A pause seems longer by up to this time.
const PAUSE_CHECK: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Connections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    connections: VecMap<PublicKey, Vec<WeakTracked>>,
    /// The number of connections until the closed ones are removed again.
    until_pruning: usize,
    /// The start of the first dial to each peer that no connection has followed.
    unanswered: VecMap<PublicKey, Instant>,
}

impl Connections {
    /// Records a connection that either side has dialed.
    pub(super) fn add(&self, connection: Connection) -> Tracked {
        let state = &mut *lock(&self.0);
        let peer = connection.remote_id();
        state.unanswered.remove(&peer);
        if state.until_pruning == 0 {
            state.connections.retain(|_, handles| {
                handles.retain(|handle| handle.upgrade().is_some());
                !handles.is_empty()
            });
            state.until_pruning = state.connections.len() + 1;
        }
        state.until_pruning -= 1;
        let handles = state.connections.entry(peer).or_default();
        let tracked = Tracked::new(connection);
        handles.push(tracked.downgrade());
        tracked
    }

    /// Records the start of a dial. Returns whether an earlier dial has waited in vain for some time.
    pub(super) fn on_dial(&self, peer: PublicKey) -> bool {
        let unanswered = &mut lock(&self.0).unanswered;
        unanswered.retain(|_, dialed| dialed.elapsed() < FORGOTTEN_AFTER);
        unanswered.entry(peer).or_insert_with(rt::now).elapsed() > SILENT_AFTER_TIMEOUT
    }

    /// Runs beside a dial. Closes the peer's other connections if they keep a dead path selected.
    pub(super) async fn free_stale_path(&self, addr: &PeerAddr, peer: PublicKey) -> ! {
        let open = self.open_to(&peer);
        let earlier = Vec::from_iter(open.into_iter().map(|connection| connection.downgrade()));
        let mut was_stale = false;
        let silent_at = self.silent_at(&peer, rt::now());
        loop {
            rt::sleep(POLL_INTERVAL).await;
            let has_migrated = |connection: Tracked| connection.may_have_migrated(addr);
            let open = self.open_to(&peer);
            let is_stale = !open.iter().any(Tracked::has_selected_path)
                || rt::now() >= silent_at
                    && earlier
                        .iter()
                        .filter_map(WeakTracked::upgrade)
                        .any(has_migrated);
            if std::mem::replace(&mut was_stale, is_stale && !open.is_empty()) && is_stale {
                debug!(peer = %peer.fmt_short(), "closing the connections that keep a dead path selected");
                open.iter()
                    .for_each(|connection| connection.cut("the path to the peer has changed"));
            }
        }
    }

    /// Closes all connections whenever this process has been paused for as long as their idle timeout.
    ///
    /// The peers drop such connections without a word. QUIC would not notice that for seconds, because it restarts
    /// its idle timer with the first packet that it sends after the pause, and with each that has waited in the socket.
    pub(super) async fn cut_after_pauses(&self) -> ! {
        loop {
            let began = rt::now();
            rt::sleep(PAUSE_CHECK).await;
            let pause = began.elapsed();
            if pause >= CONNECTION_IDLE {
                debug!(?pause, "closing all connections after a pause");
                for connection in self.open() {
                    connection.cut("the process was paused");
                }
            }
        }
    }

    pub(super) fn open(&self) -> Vec<Tracked> {
        let state = lock(&self.0);
        let handles = state.connections.values().flatten();
        handles.filter_map(WeakTracked::upgrade).collect()
    }

    fn open_to(&self, peer: &PublicKey) -> Vec<Tracked> {
        let state = lock(&self.0);
        let handles = state.connections.get(peer).into_iter().flatten();
        handles.filter_map(WeakTracked::upgrade).collect()
    }

    /// The time from which a dial that has begun `now` suggests that the peer has moved.
    fn silent_at(&self, peer: &PublicKey, now: Instant) -> Instant {
        let state = lock(&self.0);
        let handles = state.connections.get(peer).into_iter().flatten();
        let mut timeouts = handles.filter_map(WeakTracked::timed_out);
        match timeouts.any(|at| now < at + SILENT_AFTER) {
            true => now + SILENT_AFTER_TIMEOUT,
            false => *state.unanswered.get(peer).unwrap_or(&now) + SILENT_AFTER,
        }
    }
}
