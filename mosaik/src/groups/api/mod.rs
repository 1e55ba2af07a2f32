//! The public types of groups: handles, options, errors and events.
//!
//! Start with [`group`]. A handle encodes a command and passes the bytes to [`client`](super::client).

pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod condition;
pub(crate) mod declared;
mod finish;
pub(crate) mod follow;
pub(crate) mod group;
pub(crate) mod group_client;
pub(crate) mod handle;
mod hosted;
pub(crate) mod layer_task;
pub(crate) mod lead;
pub(crate) mod listing;
pub(super) mod outage;
mod read;
pub(crate) mod setters;
pub(crate) mod solo;
pub(super) mod transfer;
pub(crate) mod turn;
pub(crate) mod turn_task;
