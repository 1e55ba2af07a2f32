//! The frames of a discovery connection.
//!
//! The first frame determines the purpose of a stream. Gossip streams stay open, and each side
//! sends on its own stream. Two peers that become neighbours simultaneously thus need not agree on
//! which stream to keep. All other streams end with the response.

use bytes::Bytes;
use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::proto::{
    entry::SignedEntry,
    pages::PageId,
    sync::{Aged, Message},
};
use crate::transport::Link;

/// Largest frame of discovery, in bytes: 320 KiB, a full batch of a sync with room to spare.
pub(super) const MAX_FRAME: usize = 320 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Frame {
    /// A message of the gossip protocol.
    Gossip(Bytes),
    /// A message of a catalog exchange.
    Sync(Message),
    /// Requests a peer's entry.
    Fetch(PeerId),
    /// The entry asked for, if it is known.
    Fetched(Option<Aged>),
    /// Requests a page of an entry.
    FetchPage(PageId),
    /// The page asked for, if it is known.
    Page(Option<Bytes>),
    /// A heartbeat or probe.
    Ping,
    Pong,
    /// The tombstone of the sender, which is leaving.
    Departed(SignedEntry),
}

pub(super) type FrameLink = Link<Frame, Frame>;
