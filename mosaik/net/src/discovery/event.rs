//! Streams of discovery events and catalog snapshots.

use std::{fmt, time::Duration};

use futures::{
    StreamExt as _,
    stream::{BoxStream, Fuse},
};
use mosaik_base::{
    id::PeerId,
    rt::{watch, wrapped_stream},
};
use tokio::sync::broadcast::{self, error::RecvError};

use super::{Catalog, DepartReason, Entry, Refusal};

/// Number of events that a listener may lag behind before it receives [`Event::Missed`].
pub(super) const EVENT_BACKLOG: usize = 1024;

/// A discovery event. The catalog already reflects the event when it arrives.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A peer appeared.
    Discovered(Entry),
    /// A peer changed its entry (such as an address, a tag or a topic) or restarted.
    Updated(Entry),
    /// A peer was removed from the catalog.
    Departed {
        /// The removed peer.
        peer: PeerId,
        /// Why the peer was removed.
        reason: DepartReason,
    },
    /// A peer's clock is ahead of ours. Discovery still works, but one of the clocks should be
    /// corrected.
    ClockSkew {
        /// The peer whose clock is ahead.
        peer: PeerId,
        /// A lower bound of the skew.
        ahead: Duration,
    },
    /// An entry, a connection or a message was refused.
    Refused {
        /// The sender, or the peer that was dialed.
        peer: PeerId,
        /// The kind and cause of the refusal.
        reason: Refusal,
    },
    /// This listener was too slow and lost this many events; read the catalog again.
    Missed(u64),
}

/// A stream of discovery events. The stream ends when the network shuts down.
pub struct Events {
    inner: Fuse<BoxStream<'static, Event>>,
}

impl Events {
    pub(super) fn new(receiver: Option<broadcast::Receiver<Event>>) -> Self {
        let inner = futures::stream::unfold(receiver, |receiver| async move {
            let mut receiver = receiver?;
            let event = match receiver.recv().await {
                Ok(event) => event,
                Err(RecvError::Lagged(lost)) => Event::Missed(lost),
                Err(RecvError::Closed) => return None,
            };
            Some((event, Some(receiver)))
        });
        Self {
            inner: inner.boxed().fuse(),
        }
    }
}

wrapped_stream!(Events, Event);

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

/// A stream of catalog snapshots: first the current snapshot, then the latest after each change.
///
/// Intermediate snapshots are skipped. The stream ends when the network shuts down.
pub struct Snapshots {
    inner: Fuse<BoxStream<'static, Catalog>>,
}

impl Snapshots {
    pub(super) fn new(mut receiver: watch::Receiver<Catalog>) -> Self {
        receiver.mark_changed();
        let inner = futures::stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let snapshot = receiver.borrow_and_update().clone();
            Some((snapshot, receiver))
        });
        Self {
            inner: inner.boxed().fuse(),
        }
    }
}

wrapped_stream!(Snapshots, Catalog);

impl fmt::Debug for Snapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshots").finish_non_exhaustive()
    }
}
