//! Counts the messages that a group has yet to pass on.

use serde::{Deserialize, Serialize};

use super::message::{LIST, Listing};
use crate::groups::{GroupClient, GroupError, layer::Caller, number};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    pub(crate) count: u64,
    pub(crate) has_outboxes: bool,
}

/// Counts the messages in all outboxes of the group behind a client. The answer is linearizable.
pub(crate) async fn undelivered(caller: &Caller) -> Result<Undelivered, GroupError> {
    let client = GroupClient::<()>::new(caller.clone());
    match client.ask::<_, Listing>(number(LIST), &()).await {
        Ok(listing) => Ok(Undelivered {
            count: listing.outboxes.iter().map(|it| it.backlog).sum(),
            has_outboxes: !listing.outboxes.is_empty(),
        }),
        // A state without any of the fields lacks the query.
        Err(GroupError::Unsupported(it)) if it.schema.is_none() => Ok(Undelivered::default()),
        Err(error) => Err(error),
    }
}
