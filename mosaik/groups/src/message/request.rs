//! The requests of members and clients, and their responses.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    client::{Answered, GroupStatusUpdate},
    result::{ReadIndexResult, SubmitResult},
    traces::Traces,
};
use crate::{machine::Item, storage::Vote};

/// A request from a member to the leader, or from a client to any member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Applies an item. `traces` has the contexts of its traced calls.
    Submit { id: u64, item: Item, traces: Traces },
    /// Asks for the read index. Only members send this. `vote` is the sender's stored vote, which it has read after
    /// its queries had arrived.
    Read { id: u64, vote: Option<Vote> },
    /// Runs a query. Only clients send this.
    Query { id: u64, query: Bytes },
}

impl Request {
    /// The approximate size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Submit { item, traces, .. } => item.payload_len() + traces.size(),
            Self::Query { query, .. } => query.len(),
            Self::Read { .. } => 0,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Submitted {
        id: u64,
        result: SubmitResult,
    },
    Read {
        id: u64,
        result: ReadIndexResult,
    },
    Queried {
        id: u64,
        result: Answered,
    },
    /// A status update, pushed to clients without a request.
    Standing(GroupStatusUpdate),
}
