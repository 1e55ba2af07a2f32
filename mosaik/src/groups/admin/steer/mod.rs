//! Steering: moves a lead, retires a member, and drains a node.
//!
//! - `operator` has the methods of [`Groups`](crate::Groups).
//! - `retire` runs on the node that gives up its place, and makes that node an observer.
//! - `pursue` finds the leader, and repeats a goal until a leader has met or refused it.
//! - `lead` is one such attempt on the leader.
//!
//! Only the leader decides, one goal at a time. Two drains therefore never count on each other's vote.

mod lead;
mod message;
mod operator;
mod pursue;
mod retire;

pub use operator::{SteerError, Steered};

pub(super) use message::{Answer, NO_GROUP, Order};
pub(super) use retire::{execute, seal_without_key};
