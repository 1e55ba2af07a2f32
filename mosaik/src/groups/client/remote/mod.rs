//! Clients: commands and queries from nodes that hold no replica.
//!
//! A client opens one stream to one member, which answers its queries and passes its commands on to the leader. So a
//! client needs to reach any one member, whoever leads. It prefers the leader all the same, which saves each command
//! a hop, and goes elsewhere when its member is gone, or has been without a leader for a moment.
//!
//! Nobody counts clients, or waits for them: they are no members and have no bonds. A client proves in the first
//! message of its stream that it knows the group's key, and the member in its answer. Session and sequence go with
//! each command from the client to the log, so that a command is applied once, through whichever members it is sent.
//!
//! [`kept`] decides which charter may serve a client, and [`choice`] which member. [`connector`] connects the client, and
//! [`serve`] answers it at the member.

mod connected;
mod connector;
mod member_selection;
pub(crate) mod message;
mod pinned_charter;

pub(crate) use connected::{Connected, close};
pub(crate) use connector::{Connector, Remote};
pub(crate) use message::{Answer, Answered, End, GroupStatusUpdate, Unanswered, Version, proof};
