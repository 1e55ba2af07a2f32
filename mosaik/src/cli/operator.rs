//! The node of a command that works on outboxes, and the search for the groups that have any.

use std::{cell::OnceCell, time::Duration};

use futures::{StreamExt as _, stream};
use mosaik_base::id::{GroupId, PeerId};

use super::{
    keys::Keys,
    node,
    signal::{End, Interrupt},
};
use crate::{
    groups::Unanswered,
    network::{Builder, Network},
    outbox::operator::{FieldKinds, Operator},
};

/// The number of a group's members that are asked for its schema at a time.
const MAX_ASKED: usize = 3;

/// Like [`node::with`]. The node stops only after the release of all holds, also if the work fails or is interrupted.
pub(super) async fn with(
    builder: Builder,
    interrupt: &Interrupt,
    keys: Keys,
    timeout: Duration,
    work: impl AsyncFnOnce(&Network, &Operator) -> anyhow::Result<End>,
) -> anyhow::Result<End> {
    let cell = &OnceCell::<Operator>::new();
    let work = |network: Network| async move {
        keys.discovery.get_or_init(|| network.discovery().clone());
        let operator = Operator::new(network.groups())
            .timeout(timeout)
            .keys(move |group| keys.of(group).map(str::to_owned));
        work(&network, cell.get_or_init(|| operator)).await
    };
    let release = async {
        if let Some(operator) = cell.get() {
            operator.released().await;
        }
    };
    node::with_cleanup(builder, interrupt, work, release).await
}

/// Asks a member, which needs neither a key nor a quorum.
pub(super) async fn fields_at(
    network: &Network,
    group: &str,
    member: PeerId,
) -> Result<FieldKinds, Unanswered> {
    let schema = network
        .groups()
        .written_types(GroupId::from_name(group), member)
        .await?;
    Ok(FieldKinds::of(&schema))
}

/// The first answer of any member, which may be behind.
pub(super) async fn fields_of(network: &Network, group: &str) -> Option<FieldKinds> {
    let catalog = network.discovery().catalog();
    let id = GroupId::from_name(group);
    let members = catalog.iter().filter(|entry| entry.group(id).is_some());
    let asked = stream::iter(members).map(|member| fields_at(network, group, member.peer()));
    let mut answers = asked.buffer_unordered(MAX_ASKED);
    loop {
        if let Ok(fields) = answers.next().await? {
            return Some(fields);
        }
    }
}
