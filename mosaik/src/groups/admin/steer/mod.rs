//! Steering: moves a lead, retires a member, and drains a node.
//!
//! - `operator` has the methods of [`Groups`](crate::Groups).
//! - `retire` runs on the node that gives up its place, and makes that node an observer.
//! - `seal` ends a drain on that node, unless its data directory shows a further vote.
//! - `undo` reverses a drain on that node.
//! - `requester` says what the sender of an order has proved.
//! - `pursue` finds the leader, and repeats a goal until a leader has met or refused it.
//! - `lead` is one such attempt on the leader.
//!
//! Only the leader decides, one goal at a time. Two drains therefore never count on each other's vote.

mod lead;
mod message;
mod operator;
mod pursue;
mod requester;
mod retire;
mod seal;
mod undo;

pub use operator::{SteerError, Steered};

pub(super) use message::{Answer, NO_GROUP, Order};
pub(super) use requester::{Requester, is_upkeep};
pub(super) use retire::execute;
pub(super) use seal::seal_without_group;
pub(super) use undo::undo_without_group;
