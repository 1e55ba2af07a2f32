//! Acts on a replica whose outcome is not the one that the leader has [sealed](crate::proto::seal).
//!
//! The applier compares each entry with its seal. If the replica falls behind there, `catch_up` gets a copy of the
//! state while Raft keeps running. `review` compares the state at marks. If that state is wrong, the driver reads so in
//! the [`Finding`], and restarts the replica from a peer's snapshot. `alarm` puts both into words. `peers` has the
//! questions that members ask each other, and `verify` compares all replicas for an operator.

mod alarm;
mod catch_up;
mod handle;
mod peers;
mod review;
mod verify;

pub(crate) use handle::{Comparison, ComparisonParts, Finding, RepairOrder};
pub use verify::Verified;
