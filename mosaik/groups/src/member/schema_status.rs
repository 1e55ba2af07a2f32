//! Describes a member's schema to other members and to operators.

use std::{sync::Arc, time::Duration};

use mosaik_base::{id::GroupId, schema::FullSchema, wire};
use mosaik_net::transport::{Connection, Halves, Link, LinkError, within};
use serde::{Deserialize, Serialize};

use super::local_member::LocalMember;
use crate::{
    message::peer::Header,
    proto::upgrade::Wait,
    schema::{GroupSchema, SchemaId, SchemaState},
};

/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A member's view of the group's schema.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SchemaStatus {
    /// The number of switches so far.
    pub number: u32,
    /// The ids of the program's current types and of its previous types.
    pub program: (SchemaId, Option<SchemaId>),
    /// Set if the program has newer types than the group.
    pub wait: Option<Wait>,
    pub is_held: bool,
    /// Whether the member has met another program, directly or through a peer.
    pub(crate) is_rolling: bool,
    /// Whether the member's log holds values, and whether the member has a replica. A member takes
    /// its base schema only from a peer of at least its own rank.
    pub rank: (bool, bool),
    pub schemas: Option<StoredSchemas>,
}

/// The schemas of a replica's values. The encoding is part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchemas {
    pub base: Arc<GroupSchema>,
    pub state: SchemaState,
}

/// The schema of the type that runs on a member, with its queries, and the schema of its events.
pub type RunningTypes = (Arc<GroupSchema>, Option<Arc<FullSchema>>);

impl SchemaStatus {
    pub fn of(member: &LocalMember, is_full: bool) -> Self {
        let schemas = member.shared().program().schemas();
        let now = schemas.get();
        let upgrade = schemas.upgrade().clone();
        Self {
            number: now.state.tag.number,
            program: schemas.ids(),
            wait: now
                .awaits_switch()
                .then(|| upgrade.wait.unwrap_or(Wait::Due)),
            is_held: now.state.is_held,
            is_rolling: upgrade.is_rolling,
            rank: (upgrade.has_values, member.serving().borrow().is_some()),
            schemas: is_full.then(|| StoredSchemas {
                base: now.base.clone(),
                state: now.state.clone(),
            }),
        }
    }

    /// Asks a peer.
    pub async fn fetch(
        connection: Connection,
        group: GroupId,
        is_full: bool,
    ) -> Result<Self, LinkError> {
        within(TIMEOUT, Header::Schema { group, is_full }.ask(&connection)).await
    }
}

/// Answers any node that was admitted to the network.
pub(crate) async fn serve_interface(member: &LocalMember, halves: Halves) -> Result<(), LinkError> {
    let running = member.shared().program().schemas().get().running.clone();
    let types = (running.schema.clone(), running.events.clone());
    let link = Link::<RunningTypes, ()>::resume(halves, wire::MAX_FRAME);
    within(TIMEOUT, link.tx.reply(&types)).await
}

/// Answers any node that was admitted to the network.
pub(crate) async fn serve_schema(
    member: &LocalMember,
    is_full: bool,
    halves: Halves,
) -> Result<(), LinkError> {
    let link = Link::<SchemaStatus, ()>::resume(halves, wire::MAX_FRAME);
    within(TIMEOUT, link.tx.reply(&SchemaStatus::of(member, is_full))).await
}
