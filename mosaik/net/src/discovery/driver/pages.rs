//! Fetches the pages of entries that are too large for one message.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mosaik_base::{id::PeerId, rt};

use super::context::Context;
use crate::discovery::{outbound, proto::pages::PageId};

/// Mean delay before a failed page fetch is retried.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum number of peers whose pages are fetched concurrently. More fetches would starve the
/// serving node's other requests.
const MAX_PAGING: usize = 16;

#[derive(Default)]
pub(super) struct Pages {
    /// Peers whose pages are being fetched.
    paging: BTreeSet<PeerId>,
    /// Peers queued for a page fetch, each with the sender of its entry.
    unpaged: BTreeMap<PeerId, Option<PeerId>>,
}

impl Pages {
    /// Fetches the missing pages of a peer's entry. Tries `from`, the sender of the entry, before
    /// the peer itself.
    pub(super) fn fetch(&mut self, cx: &mut Context, peer: PeerId, from: Option<PeerId>) {
        self.fetch_after(cx, Duration::ZERO, peer, from);
    }

    fn fetch_after(
        &mut self,
        cx: &mut Context,
        wait: Duration,
        peer: PeerId,
        from: Option<PeerId>,
    ) {
        let live = cx.catalog.live(&peer);
        let missing = live.map_or(Vec::new(), |record| record.missing());
        if missing.is_empty() || cx.has_departed() || self.paging.contains(&peer) {
            return;
        }
        if self.paging.len() >= MAX_PAGING {
            self.unpaged.insert(peer, from);
            return;
        }
        self.paging.insert(peer);
        let from = from.filter(|from| *from != peer);
        let sources = from.into_iter().chain([peer]);
        let sources: Vec<_> = sources.filter_map(|source| cx.addr(&source)).collect();
        for source in &sources {
            cx.peers.on_asking(source.peer, rt::now());
        }
        let fetch = outbound::pages(cx.shared.clone(), wait, peer, missing, sources);
        cx.shared.leaving.spawn(fetch);
    }

    /// Handles a finished page fetch, after the catalog was offered the pages `ids`. The entry may have
    /// changed in the meantime and need other pages.
    pub(super) fn on_fetched(&mut self, cx: &mut Context, peer: PeerId, ids: &[PageId]) {
        self.paging.remove(&peer);
        let missing = cx.catalog.live(&peer).map(|record| record.missing());
        // A full catalog refuses the pages.
        let is_refused = missing.is_some_and(|missing| missing.iter().any(|id| ids.contains(id)));
        let wait = if ids.is_empty() || is_refused {
            rt::jitter(RETRY)
        } else {
            Duration::ZERO
        };
        self.fetch_after(cx, wait, peer, None);
        while self.paging.len() < MAX_PAGING
            && let Some((peer, from)) = self.unpaged.pop_first()
        {
            self.fetch(cx, peer, from);
        }
    }
}
