//! The requests of members and clients, and their responses.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    client::{Answered, GroupStatusUpdate},
    result::{ReadIndexResult, SubmitResult},
    traces::Traces,
};
use crate::groups::machine::{Batch, Item};

/// A request from a member to the leader, or from a client to any member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Applies an item.
    Submit { id: u64, item: Item },
    /// Asks for the read index. Only members send this.
    Read { id: u64 },
    /// Runs a query. Only clients send this.
    Query { id: u64, query: Bytes },
    /// Like `Submit`, for an item with traced calls. Needs [`Protocol::V2`](crate::wire::Protocol::V2).
    SubmitTraced { id: u64, item: Item, traces: Traces },
}

impl Request {
    /// The approximate size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Submit {
                item:
                    Item::Commands { commands, .. }
                    | Item::Calls { commands, .. }
                    | Item::Tagged(Batch { commands, .. }),
                ..
            } => commands.len(),
            Self::Submit {
                item: Item::Import(step),
                ..
            } => step.len(),
            Self::SubmitTraced { item, traces, .. } => item.size() + traces.size(),
            Self::Query { query, .. } => query.len(),
            Self::Submit { .. } | Self::Read { .. } => 0,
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
    /// A doubtful status update, for a client of version 0.1.2 or later.
    Doubtful(GroupStatusUpdate),
}
