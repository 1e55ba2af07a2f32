//! Fetches events from another member, if an event follower's own member lacks them.
//!
//! A member that has joined by snapshot lacks the events before that snapshot. An older member may still
//! have them.

use std::sync::Arc;

use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::wire;
use tracing::debug;

use super::connector::{Connector, Dialer, Served};
use crate::{
    client::{local_group::LocalGroup, pages::FOLLOW_FROM},
    proto::{cursor::Cursor, journal::Page},
};

/// A connection to a member that has the events up to the version `until`.
pub struct Detour {
    served: Served,
    until: u64,
}

impl Detour {
    /// Asks all other members at once for the events after `from`. The follower's own member has answered
    /// with a reset to `reset`. Returns the first member that has the events, with its first page.
    pub async fn find(
        dialer: &Arc<Dialer>,
        shared: &Arc<LocalGroup>,
        from: Cursor,
        reset: Cursor,
    ) -> Option<(Self, (Page, Cursor))> {
        let is_same_history = from
            .charter
            .is_none_or(|charter| Some(charter) == reset.charter)
            && from.import.zip(reset.import).is_none_or(|(a, b)| a == b);
        if !is_same_history || reset.after <= from.after {
            return None;
        }
        let connector = Connector {
            shared: shared.clone(),
            peer_table: dialer.peer_table.upgrade()?,
            dialer: dialer.clone(),
            // The answers say nothing about the local replica.
            progress: Arc::default(),
            tasks: shared.tasks().clone(),
        };
        let holders = connector.holders(&connector.peer_table.catalog());
        let holders = holders
            .into_iter()
            .filter(|(_, charter)| Some(*charter) == reset.charter);
        let connector = &connector;
        let attempts = holders.map(|(peer, _)| async move {
            let served = connector.connect(peer, None).await;
            let served =
                served.inspect_err(|why| debug!(%peer, %why, "no events from this member"));
            // A member that is not online may hold entries that the group has lost.
            let served = served.ok().filter(|served| served.now.leader.is_some())?;
            let until = reset.after;
            let detour = Self { served, until };
            let page = detour.page(from).await?;
            (page.1.charter == reset.charter).then_some((detour, page))
        });
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        loop {
            if let Some(found) = attempts.next().await? {
                return Some(found);
            }
        }
    }

    /// Returns the events after `from`. Returns `None` if the detour has ended, or its member lacks them.
    pub async fn page(&self, from: Cursor) -> Option<(Page, Cursor)> {
        if from.after >= self.until {
            return None;
        }
        // No schema has this digest, so each page carries its schema.
        let request = wire::encode(&(FOLLOW_FROM.to_le_bytes(), from, [0_u8; 32])).ok()?;
        let answer = self.served.remote.query(request.into()).await;
        let answer = answer.inspect_err(|why| debug!(?why, "event fetch ended"));
        let (mut page, mut next): (Page, Cursor) = wire::decode(&answer.ok()?.ok()?.bytes).ok()?;
        // Later events may be ahead of the follower's own replica.
        page.entries.retain(|(index, _)| *index <= self.until);
        next.after = next.after.min(self.until);
        (!page.is_reset && next.after > from.after).then_some((page, next))
    }
}
