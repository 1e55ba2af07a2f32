//! Inspects and repairs the outboxes of any group, as `mosaik outbox` does.
//!
//! Because an outbox delivers in order, one message that keeps failing can hold up the rest. An
//! [`Operator`] shows the backlog, and can retry or skip that message. It addresses groups by name,
//! so an admin tool doesn't need their Rust types.
//!
//! # Examples
//!
//! ```no_run
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! use mosaik::outbox::operator::Operator;
//!
//! let operator = Operator::new(network.groups());
//! println!("{:#?}", operator.get("shop", "parcels").await?);
//!
//! // Once the fix for the receiving command is deployed:
//! operator.retry("shop", "parcels").await?;
//! # Ok(()) }
//! ```

mod connection;
mod handle;
mod holds;
#[cfg(feature = "cli")]
mod positions;
mod view;

pub use handle::Operator;
pub use holds::Holds;
pub use view::{Condition, Message, OperatorError, OutboxView};
#[cfg(feature = "cli")]
pub(crate) use {
    super::state::lanes::split_lane,
    connection::FieldKinds,
    positions::{Ends, Partner, SavedLink},
};
