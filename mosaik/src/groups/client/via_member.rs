//! The route of a node without a replica: a member forwards its commands and answers its queries.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    groups::{
        client::leader_client::LeaderClient,
        machine::{Item, applied_index::AppliedIndex},
        message::{client::Answered, result::SubmitResult, traces::Traces},
        proto::founding::charter::CharterId,
        schema::Translation,
    },
    id::MemberId,
};

/// The route to the member that serves a client.
pub(crate) struct ViaMember {
    pub(crate) charter_id: CharterId,
    pub(crate) member: MemberId,
    pub(crate) route: Arc<dyn MemberRoute>,
    pub(crate) progress: Arc<AppliedIndex>,
    /// The member closes the route when the schema changes.
    pub(crate) translation: Arc<Translation>,
    /// The sessions that are being opened on this route.
    pub(crate) openings: TaskTracker,
    /// Cancelled when the client moves to another member.
    pub(crate) replaced: CancellationToken,
}

/// The way to the serving member: a stream to another node, or a function call if this node has a member too.
pub(crate) trait MemberRoute: Send + Sync {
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
    pub(crate) fn charter_id(&self) -> CharterId {
        self.charter_id
    }

    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    /// Submits an item, and advances the client's applied index to the item's log index.
    pub(crate) fn submit(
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
    pub(crate) async fn query(&self, query: Bytes) -> Answered {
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
