//! Records the cursor of the state that answers a query.
//!
//! The generated query methods return only their answer. So `with_cursor` runs such a method in a
//! scope, and the code that reads the state leaves the cursor there.

use std::{
    cell::Cell,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    id::GroupId,
    rt::{self, lock},
};

use crate::{
    machine::number,
    proto::{cursor::Cursor, journal::Journal},
};

/// The prefix of a query whose answer must begin with a cursor.
pub(crate) const WITH_CURSOR: u64 = number("mosaik::with_cursor");

/// Polling interval while entries are being applied.
const POLL: Duration = Duration::from_millis(1);

tokio::task_local! {
    /// The group whose queries are recorded, their number, and the last cursor.
    static SCOPE: (GroupId, Cell<(usize, Cursor)>);
}

/// Runs `query`. Returns the cursor too if exactly one query of `group` was answered.
pub async fn scope<T>(group: GroupId, query: impl Future<Output = T>) -> (T, Option<Cursor>) {
    let recording = async {
        let answer = query.await;
        let (count, cursor) = SCOPE.with(|(_, recorded)| recorded.get());
        (answer, (count == 1).then_some(cursor))
    };
    SCOPE
        .scope((group, Cell::new((0, Cursor::START))), recording)
        .await
}

/// Whether the caller wants the cursor of a query of `group`.
pub fn is_wanted(group: GroupId) -> bool {
    SCOPE.try_with(|(wanted, _)| *wanted == group) == Ok(true)
}

/// Records the cursor of a query for which it [is wanted](is_wanted).
pub fn record(cursor: Cursor) {
    SCOPE.with(|(_, recorded)| recorded.set((recorded.get().0 + 1, cursor)));
}

/// Calls `read` between two log entries, and returns the cursor of the state that it saw.
pub async fn read_settled<T>(journal: &Mutex<Journal>, read: impl FnOnce() -> T) -> (T, Cursor) {
    let (_journal, cursor) = settled(journal).await;
    (read(), cursor)
}

/// Waits until the state is between two log entries. No entry is applied while the guard is held.
pub async fn settled(journal: &Mutex<Journal>) -> (MutexGuard<'_, Journal>, Cursor) {
    loop {
        {
            let journal = lock(journal);
            if let Some(cursor) = journal.settled {
                return (journal, cursor);
            }
        }
        rt::sleep(POLL).await;
    }
}
