//! Counts the messages that a group has yet to pass on.

use super::message::{LIST, Listing};
use crate::groups::{GroupClient, GroupError, layer::Caller, number};

/// The number of messages in all outboxes of the group behind a client. The answer is linearizable.
pub(crate) async fn undelivered(caller: &Caller) -> Result<u64, GroupError> {
    let client = GroupClient::<()>::new(caller.clone());
    match client.ask::<_, Listing>(number(LIST), &()).await {
        Ok(listing) => Ok(listing.outboxes.iter().map(|it| it.backlog).sum()),
        // A state without any of the fields lacks the query.
        Err(GroupError::Unsupported(it)) if it.schema.is_none() => Ok(0),
        Err(error) => Err(error),
    }
}
