//! Fetches and serves the pages of entries that are too large for one message.

use std::{sync::Arc, time::Duration};

use super::event_loop::Driver;
use crate::{
    discovery::{
        outbound,
        proto::{
            catalog::Input,
            entry::SignedEntry,
            pages::{Page, PageId},
            sync::Aged,
        },
    },
    id::PeerId,
    rt,
};

/// Mean delay before a failed page fetch is retried.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum number of peers whose pages are fetched concurrently. More fetches would starve the
/// serving node's other requests.
const MAX_PAGING: usize = 16;

impl Driver {
    /// Fetches the missing pages of a peer's entry. Tries `from`, the sender of the entry, before
    /// the peer itself.
    pub(super) fn fetch_pages(&mut self, peer: PeerId, from: Option<PeerId>) {
        self.fetch_pages_after(Duration::ZERO, peer, from);
    }

    fn fetch_pages_after(&mut self, wait: Duration, peer: PeerId, from: Option<PeerId>) {
        let live = self.catalog.live(&peer);
        let missing = live.map_or(Vec::new(), |record| record.missing());
        if missing.is_empty() || self.departed || self.paging.contains(&peer) {
            return;
        }
        if self.paging.len() >= MAX_PAGING {
            self.unpaged.insert(peer, from);
            return;
        }
        self.paging.insert(peer);
        let from = from.filter(|from| *from != peer);
        let sources = from.into_iter().chain([peer]);
        let sources: Vec<_> = sources.filter_map(|source| self.addr(&source)).collect();
        for source in &sources {
            self.asking.start(source.peer, rt::now());
        }
        let fetch = outbound::pages(self.shared.clone(), wait, peer, missing, sources);
        self.shared.leaving.spawn(fetch);
    }

    /// Handles a finished page fetch. The entry may have changed in the meantime and need other
    /// pages.
    pub(super) fn on_pages(&mut self, peer: PeerId, pages: Vec<Arc<Page>>) {
        self.paging.remove(&peer);
        let ids: Vec<PageId> = pages.iter().map(|page| *page.id()).collect();
        self.update_catalog(Input::Pages { peer, pages });
        let missing = self.catalog.live(&peer).map(|record| record.missing());
        // A full catalog refuses the pages.
        let is_refused = missing.is_some_and(|missing| missing.iter().any(|id| ids.contains(id)));
        let wait = if ids.is_empty() || is_refused {
            rt::jitter(RETRY)
        } else {
            Duration::ZERO
        };
        self.fetch_pages_after(wait, peer, None);
        while self.paging.len() < MAX_PAGING
            && let Some((peer, from)) = self.unpaged.pop_first()
        {
            self.fetch_pages(peer, from);
        }
    }

    /// Returns a page in the form of a fetch response.
    pub(super) fn find_page(&self, id: &PageId) -> Option<Aged> {
        Some(Aged {
            entry: SignedEntry::of_page(self.catalog.page(id)?),
            age_millis: 0,
        })
    }
}
