//! Waits for the next page of events, for local followers and for clients.
//!
//! A client asks with a query that has a reserved number. The member holds that query until it has
//! events. So following shares the client's connection, admission and failover.

use std::{sync::Mutex, time::Duration};

use crate::{
    groups::{
        machine::{applied_index::AppliedIndex, number},
        proto::journal::{Bookmark, Journal, Page},
    },
    rt::{self, lock},
};

/// The number of the query. No method can have this name.
pub(crate) const FOLLOW: u64 = number("mosaik::follow");

/// A wait ends after this time, so that a follower notices another charter.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// A client's place, and the BLAKE3 digest of the schema that it has.
pub(crate) type PageRequest = (Bookmark, [u8; 32]);

/// Returns the next events or a reset. After `MAX_WAIT`, returns an empty page.
pub(crate) async fn next_page(
    journal: &Mutex<Journal>,
    applied: &AppliedIndex,
    mut from: Bookmark,
) -> Page {
    let deadline = rt::now() + MAX_WAIT;
    loop {
        let visible = applied.get();
        if let Some(visible) = visible {
            let page = lock(journal).page(from, visible);
            // After a reset, the follower reads the state, which must have reached the new place.
            if (page.is_reset && page.next.after <= visible) || !page.entries.is_empty() {
                return page;
            }
            if !page.is_reset {
                from = page.next;
            }
        }
        let advanced = applied.wait_for(visible.map_or(0, |index| index + 1));
        if rt::timeout_at(deadline, advanced).await.is_err() {
            return Page {
                is_reset: false,
                schema: Default::default(),
                entries: Default::default(),
                next: from,
            };
        }
    }
}
