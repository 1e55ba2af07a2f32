//! Inspects and mends the outboxes of any group, as `mosaik outbox` does.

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
    positions::{Ends, SavedLink},
};
