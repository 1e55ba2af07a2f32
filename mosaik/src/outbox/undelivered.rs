//! Counts the messages that a group has yet to pass on.

use serde::{Deserialize, Serialize};

use super::{
    message::{LIST, Listing},
    state::final_ends::FinalEnds,
};
use crate::groups::{GroupClient, GroupError, layer::Caller, number};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Undelivered {
    pub(crate) count: u64,
    pub(crate) has_outboxes: bool,
}

/// Counts the messages in all outboxes of the group behind a client. The answer is linearizable.
///
/// Also returns the encoded positions of the group's links. They are final if the group takes no further command.
pub(crate) async fn undelivered(caller: &Caller) -> Result<(Undelivered, Vec<u8>), GroupError> {
    let client = GroupClient::<()>::new(caller.clone());
    let listing = match client.ask::<_, Listing>(number(LIST), &()).await {
        Ok(listing) => listing,
        // A state without any of the fields lacks the query.
        Err(GroupError::Unsupported(unsupported)) if unsupported.schema.is_none() => {
            return Ok(Default::default());
        }
        Err(error) => return Err(error),
    };
    let messages = Undelivered {
        count: listing.outboxes.iter().map(|outbox| outbox.backlog).sum(),
        has_outboxes: !listing.outboxes.is_empty(),
    };
    let links = listing.outboxes.into_iter().filter(|outbox| outbox.is_link);
    let heads = links.map(|outbox| outbox.head);
    let ends = caller
        .charter()
        .map(|charter| FinalEnds::new(*charter.as_bytes(), heads, listing.inbox).encode());
    Ok((messages, ends.unwrap_or_default()))
}
