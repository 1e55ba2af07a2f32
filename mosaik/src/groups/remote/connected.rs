//! Keeps a client connected while any of its handles exists.

use std::{fmt, sync::Arc, time::Duration};

use super::connector::Dialer;
use crate::{
    groups::{
        client::group_inner::{CloseReason, GroupInner},
        machine::Item,
    },
    rt::{self, Tasks},
};

/// Time limit for a dropped client to close its session.
const GOODBYE: Duration = Duration::from_secs(1);

/// Closes a client and tries to close its session within `limit`. A session that is not closed
/// expires later.
pub(crate) async fn close(shared: Arc<GroupInner>, limit: Duration) {
    let route = shared.routes().borrow().clone().ok().flatten();
    if let (Some(route), Some((charter_id, session))) = (route, shared.client().session())
        && route.charter_id() == charter_id
    {
        let close = route.submit(Item::Close { session });
        drop(rt::timeout(limit, close).await);
    }
    shared.end(CloseReason::Closed);
    shared
        .status()
        .send_modify(|status| status.end("left".into()));
}

/// Guards a client's connection. Dropping the guard closes the session and the connection.
pub(crate) struct Connected {
    shared: Arc<GroupInner>,
    pub(crate) dialer: Arc<Dialer>,
    /// The tasks that run the connection.
    tasks: Tasks,
}

impl Connected {
    pub(crate) fn new(shared: Arc<GroupInner>, dialer: Arc<Dialer>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            shared,
            dialer,
            tasks,
        })
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        let (shared, tasks) = (self.shared.clone(), self.tasks.clone());
        self.shared.tasks().spawn(async move {
            close(shared, GOODBYE).await;
            tasks.cancel();
        });
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connected")
            .field("group", &self.shared.name())
            .finish_non_exhaustive()
    }
}
