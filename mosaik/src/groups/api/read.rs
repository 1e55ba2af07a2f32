//! Linearizable reads of the local state.

use std::{sync::MutexGuard, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::rt;
use mosaik_groups::{
    client::with_cursor,
    common::error::{GroupError, Unavailable},
    machine::Local,
    proto::{cursor::Cursor, journal::Journal},
    supervisor::node::JoinedGroup,
};

use super::caller::Caller;

/// Polling interval while the state is being restored.
const POLL: Duration = Duration::from_millis(2);
const RESTORING: GroupError = GroupError::Unavailable(Unavailable::Restoring);

/// The moment at which the local state can serve a linearizable read.
pub(super) struct ReadPoint<'a> {
    joined: &'a JoinedGroup,
    /// The number of entries that the state must hold.
    entries: u64,
    /// The cursor of the state, if the caller wants it. The guard keeps the state at that cursor.
    settled: Option<(MutexGuard<'a, Journal>, Cursor)>,
}

impl<'a> ReadPoint<'a> {
    /// Waits until the replica has caught up. The future is boxed, so that a user's crate does not
    /// compile it.
    pub(super) fn reach(
        caller: Caller,
        joined: &'a JoinedGroup,
        has_state: bool,
    ) -> BoxFuture<'a, Result<Self, GroupError>> {
        Box::pin(async move {
            let entries = caller.read().await?;
            wait_until_restored(joined, has_state, entries).await?;
            let settled = match joined.shared.program().events() {
                Some((journal, _)) if with_cursor::is_wanted(joined.shared.id()) => {
                    let settled = rt::timeout(caller.timeout, with_cursor::settled(journal));
                    Some(settled.await.map_err(|_| RESTORING)?)
                }
                _ => None,
            };
            Ok(Self {
                joined,
                entries,
                settled,
            })
        })
    }

    pub(super) fn read<M, R>(
        self,
        local: &Local<M>,
        look: impl FnOnce(&M) -> R,
    ) -> Result<R, GroupError> {
        // A repair may put an older snapshot in place at any time, so the check happens under the
        // state's lock.
        let read = local.read(|state| match self.is_covered() {
            true => Some(look(state)),
            false => None,
        });
        let Some(Some(answer)) = read else {
            return Err(RESTORING);
        };
        self.record();
        Ok(answer)
    }

    fn is_covered(&self) -> bool {
        self.joined.shared.progress().covers(self.entries)
    }

    fn record(self) {
        if let Some((_, cursor)) = self.settled {
            with_cursor::record(cursor);
        }
    }
}

/// Waits until the state is not being restored, and holds the first `entries` entries.
async fn wait_until_restored(
    joined: &JoinedGroup,
    has_state: bool,
    entries: u64,
) -> Result<(), GroupError> {
    let is_covered = || joined.shared.progress().covers(entries);
    let is_restored = || match has_state {
        true => joined.local.is_readable_and(is_covered),
        false => is_covered(),
    };
    if is_restored() {
        return Ok(());
    }
    let restored = async {
        while !is_restored() {
            rt::sleep(POLL).await;
        }
    };
    let restored = rt::timeout(joined.options.command_timeout, restored).await;
    restored.map_err(|_| RESTORING)
}
