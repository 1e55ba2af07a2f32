//! Durable timers, which a replica keeps beside the user's state.
//!
//! Commands set timers through a [`Timer`]. If a timer is due, the leader proposes an `Item::Fire`
//! (`leader/alarm.rs`). That item names no timer: each replica fires the timers that are due at the entry's
//! time. A repeated or stale item therefore fires nothing twice, and nothing early.
//!
//! The timer methods are part of the group's schema. If the schema has any, each encoded state ends with
//! the pending timers, so snapshots, exports and imports carry them.

mod handle;
mod key;
mod shared;
pub(crate) mod trailer;

pub use handle::Timer;
pub use key::TimerKey;
pub use key::key_text;
pub(crate) use shared::{Fired, Firing, TimerStatus};
pub(super) use shared::{Scope, SharedTimers};
