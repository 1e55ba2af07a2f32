//! Waits until a consumer or a worker has its place in the topic.

use std::future::pending;

use tokio::sync::watch;

use crate::groups::When;

/// The conditions of a durable consumer or worker.
#[derive(Clone, Debug)]
pub struct TopicWhen {
    pub(super) group: When,
    pub(super) has_place: watch::Receiver<bool>,
}

impl TopicWhen {
    /// Waits until the topic is online, and the handle has its start and its name. The handle then misses no message that is sent
    /// later. If the handle is refused, this never completes, and `recv` returns the error.
    pub fn online(&self) -> impl Future<Output = ()> + Send + use<> {
        let group = self.group.clone();
        let mut has_place = self.has_place.clone();
        async move {
            if has_place.wait_for(|has_place| *has_place).await.is_err() {
                pending::<()>().await;
            }
            group.online().await;
        }
    }

    /// Waits until the topic is not online, or the handle has no place in it.
    pub fn offline(&self) -> impl Future<Output = ()> + Send + use<> {
        let group = self.group.clone();
        let mut has_place = self.has_place.clone();
        async move {
            tokio::select! {
                biased;
                _ = has_place.wait_for(|has_place| !has_place) => {}
                () = group.offline() => {}
            }
        }
    }

    pub(super) fn is_online(&self) -> bool {
        self.group.online().holds() && *self.has_place.borrow()
    }
}
