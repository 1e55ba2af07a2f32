//! The route of a node without a replica: a member forwards its commands and answers its queries.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::id::MemberId;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    client::leader_client::LeaderClient,
    machine::{Item, applied_index::AppliedIndex},
    message::{client::Answered, result::SubmitResult, traces::Traces},
    proto::founding::charter::CharterId,
    schema::Translation,
};

/// The route to the member that serves a client.
pub struct ViaMember {
    pub charter_id: CharterId,
    pub member: MemberId,
    pub route: Arc<dyn MemberRoute>,
    pub progress: Arc<AppliedIndex>,
    /// The member closes the route when the schema changes.
    pub(crate) translation: Arc<Translation>,
    /// The sessions that are being opened on this route.
    pub(crate) openings: TaskTracker,
    /// Cancelled when the client moves to another member.
    pub replaced: CancellationToken,
}

/// The way to the serving member: a stream to another node, or a function call if this node has a member too.
pub trait MemberRoute: Send + Sync {
    /// Has the member pass an item to the leader, and waits for the result.
    fn submit(&self, item: Item, traces: Traces) -> BoxFuture<'_, SubmitResult>;

    /// Has the member answer a query from its own state.
    fn query(&self, query: Bytes) -> BoxFuture<'_, Answered>;

    /// Whether the member's answers and events may have been wrong.
    fn is_disowned(&self) -> bool;
}

impl MemberRoute for LeaderClient {
    fn submit(&self, item: Item, traces: Traces) -> BoxFuture<'_, SubmitResult> {
        async move { Self::submit(self, item, &traces).await }.boxed()
    }

    fn query(&self, query: Bytes) -> BoxFuture<'_, Answered> {
        Self::query(self, query).boxed()
    }

    fn is_disowned(&self) -> bool {
        Self::is_disowned(self)
    }
}

impl ViaMember {
    pub fn charter_id(&self) -> CharterId {
        self.charter_id
    }

    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Submits an item, and advances the client's applied index to the item's log index.
    pub fn submit(
        self: &Arc<Self>,
        item: Item,
        traces: Traces,
    ) -> BoxFuture<'static, SubmitResult> {
        let remote = self.clone();
        async move {
            let result = remote.route.submit(item, traces).await;
            if let Ok((at, _)) = &result {
                remote.progress.advance(at.index);
            }
            result
        }
        .boxed()
    }

    /// Sends a query, and advances the client's applied index to the version of the answer.
    pub async fn query(&self, query: Bytes) -> Answered {
        let answered = self.route.query(query).await;
        if let Ok(Ok(answer)) = &answered {
            self.progress.advance(answer.version);
        }
        answered
    }
}

impl fmt::Debug for ViaMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ViaMember")
            .field("charter_id", &self.charter_id)
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}
