//! Keeps a client connected while any of its handles exists.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::connector::Dialer;
use crate::{
    groups::client::{
        group_inner::{CloseReason, GroupInner},
        session::ClientSession,
    },
    rt::Tasks,
};

/// How long a dropped client tries to close its session. That time covers an election, or a restart of the members.
const GOODBYE: Duration = Duration::from_secs(30);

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
        self.shared.is_unused.store(true, Ordering::Release);
        let (shared, tasks) = (self.shared.clone(), self.tasks.clone());
        self.shared.tasks().spawn(async move {
            shared.status().send_modify(|it| it.end("left".into()));
            ClientSession::close(&shared, GOODBYE).await;
            shared.end(CloseReason::Closed);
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
