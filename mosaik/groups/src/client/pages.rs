//! Waits for the next page of events, for local event followers and for clients.
//!
//! A client asks with a query that has a reserved number. The member holds that query until it has
//! events. So following shares the client's connection, admission and failover.

use std::{pin::pin, sync::Mutex, time::Duration};

use futures::FutureExt as _;
use mosaik_base::rt::{self, lock};

use crate::{
    machine::{applied_index::AppliedIndex, number},
    proto::{
        cursor::Cursor,
        journal::{Journal, Page},
    },
};

/// The number of the query. No method can have this name. A cursor is in the request, and follows the page.
pub const FOLLOW_FROM: u64 = number("mosaik::follow_from");

/// The prefix of a query that a member [holds](crate::common::hooks::HeldQueries) for a higher layer.
pub const HELD: [u8; 8] = number("mosaik::held").to_le_bytes();

/// A member holds a query for at most this time, so that the client notices another charter.
pub const MAX_WAIT: Duration = Duration::from_secs(2);

/// A client's cursor, and the BLAKE3 digest of the schema that it has.
pub(crate) type PageRequest = (Cursor, [u8; 32]);

/// Returns the next events or a reset, and the place after them. After `MAX_WAIT`, returns an empty
/// page.
///
/// If `from` is ahead of the replica, either the replica lags or `from` is of another history.
/// `catch_up` decides that: it returns `true` once the replica has all committed entries.
pub async fn next_page(
    journal: &Mutex<Journal>,
    applied: &AppliedIndex,
    mut from: Cursor,
    catch_up: impl Future<Output = bool>,
) -> (Page, Cursor) {
    let deadline = rt::now() + MAX_WAIT;
    let mut catch_up = pin!(catch_up.fuse());
    let mut is_current = false;
    loop {
        let visible = applied.get();
        if let Some(visible) = visible {
            let (page, next) = lock(journal).resume(from, visible, is_current);
            // After a reset, the follower reads the state, which must have reached the new place.
            if (page.is_reset && next.after <= visible) || !page.entries.is_empty() {
                return (page, next);
            }
            if !page.is_reset {
                from = next;
            }
        }
        let is_ahead = visible.is_some_and(|visible| from.after > visible);
        tokio::select! {
            biased;
            () = rt::sleep_until(deadline) => return (Page::empty(false, from.into()), from),
            is_done = &mut catch_up, if is_ahead => is_current = is_done,
            () = applied.wait_for(visible.map_or(0, |index| index + 1)) => {}
        }
    }
}
