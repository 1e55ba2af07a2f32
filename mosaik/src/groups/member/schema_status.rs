//! Describes a member's schema to other members and to operators.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::local_member::LocalMember;
use crate::{
    groups::{
        message::peer::Header,
        proto::upgrade::Wait,
        schema::{GroupSchema, SchemaId, SchemaState},
    },
    id::GroupId,
    rt,
    transport::{CloseCode, Connection, Halves, Link, LinkError},
    wire,
};

/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A member's view of the group's schema.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SchemaStatus {
    /// The number of switches so far.
    pub(crate) number: u32,
    /// The ids of the program's current types and of its previous types.
    pub(crate) program: (SchemaId, Option<SchemaId>),
    /// Set if the program has newer types than the group.
    pub(crate) wait: Option<Wait>,
    pub(crate) is_held: bool,
    /// Whether the member has met another program, directly or through a peer.
    pub(crate) is_rolling: bool,
    /// Whether the member's log holds values, and whether the member has a replica. A member takes
    /// its base schema only from a peer of at least its own rank.
    pub(crate) rank: (bool, bool),
    pub(crate) schemas: Option<StoredSchemas>,
}

/// The schemas of a replica's values. The encoding is part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredSchemas {
    pub(crate) base: Arc<GroupSchema>,
    pub(crate) state: SchemaState,
}

impl SchemaStatus {
    /// Asks a peer. The first release does not answer.
    pub(crate) async fn fetch(
        connection: Connection,
        group: GroupId,
        is_full: bool,
    ) -> Result<Self, LinkError> {
        let fetched = rt::timeout(TIMEOUT, async {
            let mut link = Link::<Header, ()>::open(&connection, wire::MAX_FRAME).await?;
            link.tx.send(&Header::Schema { group, is_full }).await?;
            Self::receive(link.into_halves()).await
        });
        fetched
            .await
            .map_err(|_| LinkError::Stream(CloseCode::TimedOut))?
    }

    /// Reads the response to a `Header::Schema`.
    pub(crate) async fn receive(halves: Halves) -> Result<Self, LinkError> {
        let mut link = Link::<(), Self>::resume(halves, wire::MAX_FRAME);
        link.rx.recv().await?.ok_or(LinkError::Truncated)
    }
}

impl LocalMember {
    pub(crate) fn schema_status(&self, is_full: bool) -> SchemaStatus {
        let schemas = self.shared().program().schemas();
        let (now, upgrade) = (schemas.get(), schemas.upgrade().clone());
        SchemaStatus {
            number: now.state.tag.number,
            program: schemas.ids(),
            wait: now.is_pending().then(|| upgrade.wait.unwrap_or(Wait::Due)),
            is_held: now.state.is_held,
            is_rolling: upgrade.is_rolling,
            rank: (upgrade.has_values, self.serving().borrow().is_some()),
            schemas: is_full.then(|| StoredSchemas {
                base: now.base.clone(),
                state: now.state.clone(),
            }),
        }
    }

    /// Answers any node that was admitted to the network.
    pub(crate) async fn serve_schema(
        &self,
        is_full: bool,
        halves: Halves,
    ) -> Result<(), LinkError> {
        let mut link = Link::<SchemaStatus, ()>::resume(halves, wire::MAX_FRAME);
        let sent = rt::timeout(TIMEOUT, async {
            link.tx.send(&self.schema_status(is_full)).await?;
            link.tx.finish().await
        });
        sent.await
            .map_err(|_| LinkError::Stream(CloseCode::TimedOut))?
    }
}
